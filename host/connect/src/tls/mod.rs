//! TLS with the certificates that OpenSSL-based clients such as `psql` and `curl` accept.
//!
//! rustls implements the Web PKI profile. Private deployments often have certificates outside it: X.509
//! version 1, self-signed with `CA:TRUE`, or with the host name only in the common name. These are
//! accepted if they chain to a [`CaFile`], and never under the system's roots.
//!
//! rustls also trusts a root to sign anything, for ever. So `policy` checks the issuers of every path.

mod client;
mod files;
mod libpq;
mod policy;
mod private_pki;
mod system;
mod verifier;

pub use crate::refusal::FileError;
pub use client::client_config;
pub use client::crypto_provider;
pub use files::{CaFile, ClientCertificate};
pub(crate) use libpq::configure;
pub(crate) use policy::{Violation, parse};
pub use system::{system_roots, system_verifier};
