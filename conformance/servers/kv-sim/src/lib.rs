//! A key-value store over HTTP with compare-and-set, in memory.
//!
//! The example sinks write to it. A *store* holds JSON values by key. It has one version, which
//! increases with every change. A change names the version that it is based on, so one comparison
//! covers a sink's data and its checkpoint.
//!
//! | request | answer |
//! | --- | --- |
//! | `GET /stores/STORE/KEY` | 200 and the value, or 404 |
//! | `GET /stores/STORE?prefix=P&after=KEY&limit=N` | 200 and `{"items": [{"key", "value"}], "next": KEY or null}`, in the order of keys; `next` is the `after` of the next page |
//! | `PATCH /stores/STORE` | 204; the body is a change, see below |
//! | `POST /stores/STORE` | the same without a condition, for sinks that use no compare-and-set |
//! | `PUT /stores/STORE/KEY` | 204; the body is the value |
//! | `DELETE /stores/STORE/KEY`, `DELETE /stores/STORE` | 204; deletes the key, or all keys, if there are any |
//! | `POST /faults` | 204; the body is a JSON list of [`FaultRule`] |
//! | `DELETE /faults` | 204; removes all rules |
//!
//! A change is `{"delete_prefix": ["P"], "set": {"KEY": VALUE, "KEY": null}}`; `null` deletes a
//! key. Both parts are optional. They are applied in this order, all or nothing.
//!
//! Every response about an existing store has its version as `ETag`, such as `"7"`. A `PATCH` needs
//! `If-Match` with the current version, or `If-None-Match: *` for a store that does not exist yet.
//!
//! | status | when |
//! | --- | --- |
//! | 400 | the request is malformed; the body says what is wrong |
//! | 404 | there is no such key, store or path |
//! | 405 | the path does not have this method |
//! | 412 | the store has another version, which is in the answer |
//! | 413 | the body is above the limit of [`Options::body_bytes`] |
//! | 428 | a change names no version |
//!
//! Values are kept exactly as the text that was sent.

mod api;
mod fault;
mod server;
mod shared;
mod store;

pub use fault::{Fault, FaultRule};
pub use server::{Options, Server};
pub use store::Contents;
