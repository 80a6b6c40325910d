//! The webhook sink: sends the changes of views to an HTTP endpoint, each at least once.
//!
//! ```text
//!  batch ─► change ─► endpoint ─────────► group ───────────► Delivery ─► transport
//!           (keys,    (templates, URL     (the events of     (ordering,  (done, retry,
//!            when)     guards)             one request)       retries)    reject or stop)
//! ```
//!
//! The host keeps the checkpoint and replaces it when `write` returns. After a crash it writes the
//! last batch again, and every repeated request has the same idempotency key.

mod change;
mod config;
mod endpoint;
mod example;
mod group;
mod js_date;
mod layout;
mod liquid;
mod responses;
mod sink;
mod template;
mod transport;
mod url;
mod when;

pub use config::Config;
pub use sink::Webhook;

mz_sink_guest::export!(Webhook<mz_sink_guest::Imports>);
