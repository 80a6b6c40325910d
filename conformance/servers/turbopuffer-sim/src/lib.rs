//! An emulator of the turbopuffer HTTP API. The official clients work with it without changes.
//!
//! Its purpose is to test a sink. So conditions, schemas, limits and errors are strict, and tests
//! can inject faults. It is not a search engine: a text or vector search reads every
//! document. The state is in memory. This crate must not depend on the sink.
//!
//! ```text
//! emulator ─────► api ─┬► write: parse ► plan ► apply ─┐
//! (HTTP, faults,  key  ├► query: filter ► rank ► rows  ├─► store: one lock
//!  request log)        └► list, schema, metadata, ...  ┘   for each namespace
//! ```
//!
//! The crate `emulator` has the control endpoints for tests. `POST /v1/embeddings` imitates an embeddings
//! service.
//!
//! # Undocumented behaviour
//!
//! The public documentation does not define these cases, so a test must not depend on them:
//!
//! | case | here |
//! | --- | --- |
//! | every text of 400, 401, 404, 413 not listed as known in the API's documentation | our own |
//! | null in a vector column that is embedded natively, or too many rows for embedding | 400 |
//! | `sharding`, or another `encryption`, in a later write | 400 |
//! | an unknown field in a body | 422 |
//! | JSON that is not JSON | 400 |
//! | `deletes` without a condition, of ids that are missing | counted |
//! | a patch that changes nothing | counted |
//! | patches or deletes only, on a missing namespace | 404 |
//! | `$ref_new` of an attribute that a patch does not mention | null |
//! | a filter on an attribute that the schema does not have | 400 |
//! | `Lte null`, `Gt null` | null is the lowest value; `Gt` and `Gte` never match null |
//! | an undeclared attribute whose first value is 9.99 | float |
//! | an undeclared attribute that is null in all rows | ignored |
//! | null inside an array | 400 |
//! | `5.0` for an int or uint attribute | 400 |
//! | a query without `limit` and `top_k` | 400, unless it aggregates |
//! | `f16` vectors | rounded to nearest, ties to even; 400 if an element overflows |
//! | cosine distance of a zero vector | 1 |
//! | a patch of an attribute with `embed`; a row with neither its text nor its vector | 400 |
//! | native embeddings | a function of the text, for any model; `embed.attribute` is required |
//! | BM25 | words are runs of letters and digits; no stemming, stop words or ASCII folding |
//! | an option of `full_text_search` | 422 for an invalid value; an unknown option is stored |
//! | counts in metadata | they lag, as the real ones do: each request gets those at the time of the previous one |
//! | `limit` in a multi-query without `rerank_by` | 400 |
//! | `rerank_by` without `limit` | every row of every query |

mod account;
mod aggregate;
mod api;
mod backlog;
mod bm25;
mod coerce;
mod embeddings;
mod error;
mod filter;
mod fusion;
mod latency;
mod limits;
mod pattern;
mod plan;
mod query;
mod rank;
mod request;
mod schema;
mod server;
mod settings;
mod shared;
mod store;
mod table;
mod text;
mod value;
mod vector;
mod write;

pub use account::{Account, Permission};
pub use backlog::Indexing;
pub use emulator::{Fault, FaultRule, Match, RequestCount, RequestSummary};
pub use limits::Limits;
pub use server::{Options, Server};
