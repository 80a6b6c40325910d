//! Outgoing HTTP, limited to what the operator granted.
//!
//! ```text
//!   Request ──> request: reading, policy, headers, secrets ──> queue: rates, pauses ──> exchange: signing
//!                                                                  ┌───────────────────────────┘
//!   Response <── mask: secrets taken out again <── body <── route: checked addresses
//! ```
//!
//! No redirects are followed, and no proxy of the environment is used. `materialize:sink/http` and
//! `wasi:http` use the same client.

mod address;
mod basic;
mod bindings;
mod body;
mod capability;
mod client;
mod config;
mod config_error;
mod credentials;
mod denial;
mod destination;
mod endpoint_override;
mod exchange;
mod faults;
mod gateway;
mod handshake;
mod headers;
mod host;
mod identity;
mod keyring;
mod mask;
mod message;
mod observed;
mod options;
mod pause;
mod placeholder;
mod policy;
mod private_range;
mod proxy;
mod queue;
mod quota;
mod rate;
mod reading;
mod request;
mod resolver;
mod retry_after;
mod roots;
mod route;
mod secrets;
mod signing;
mod special;
mod template;
#[cfg(test)]
mod tests;
mod tls;
mod url_prefix;
mod wasi;

pub use address::AddressRules;
pub use client::{Exchange, HttpClient, HttpSetupError};
pub use config::parse_policy;
pub use config::{check_secrets, rate};
pub use config_error::PolicyError;
pub use denial::{Denial, Denied};
pub use endpoint_override::EndpointOverride;
pub use handshake::Handshake;
pub use keyring::{KeyStore, Keys};
pub use mask::{Mask, MaskError, Search};
pub use message::{HttpError, Request, Response};
pub use options::{Egress, HttpOptions, TraceHeaders};
pub use policy::{HttpGrant, HttpPolicy};
pub use private_range::{is_metadata, private_range};
pub use proxy::{EgressProxy, proxy};
pub use queue::SinkQueue;
pub use rate::{HttpRate, RateLimiter};
pub use resolver::{Found, Resolver};
pub use roots::Roots;
pub use secrets::{Binding, Secret};
pub use signing::{AwsSettings, HmacSettings, SigningRule, SigningScheme};
pub use tls::{TlsFiles, TlsSettings};
