//! The HTTP server under the emulators of search services. It reads bodies, injects faults, and
//! keeps a log of the requests. What a request does is decided by an [`Api`].
//!
//! ```text
//! connection ─► exchange ───────────────► Api::answer
//!   (server)    body, faults, request log
//! ```
//!
//! # Control endpoints
//!
//! | request | what it does |
//! | --- | --- |
//! | `POST /_sim/faults` | adds a JSON list of [`FaultRule`] |
//! | `DELETE /_sim/faults` | removes all rules, and releases held requests |
//! | `GET /_sim/requests` | `counts` by route and status, and the `last` requests |

mod body;
mod control;
mod exchange;
mod fault;
mod requests;
mod server;
mod shared;

pub use exchange::{Answer, Api, Call};
pub use fault::{Fault, FaultRule, ItemFault, Match};
pub use requests::{RecordedRequest, RequestCount, RequestSummary};
pub use server::Server;
