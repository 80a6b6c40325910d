//! Fetches components from registries that speak the OCI distribution protocol.
//!
//! ```text
//!  name@sha256:… ─> Folder: was it fetched before? ── yes ──────────────────────> Fetched: a file
//!                     │ no                                                           ^
//!                     └─> Client: manifest ─> its signature, if demanded ─> component┘
//! ```
//!
//! The digest in the name is that of the manifest. The manifest has the digest of the component, and
//! a signature has the digest of the manifest. So it does not matter who answers, or who can write
//! to the folder: whatever has another digest is not used.
//!
//! A registry is trusted with its password, and with nothing else. All answers are limited in size
//! and time. A redirect or a login service can lead only to a server with a valid certificate, and
//! only to an address that [`Options::may_reach`] allows.
//!
//! The crate `oci-client` cannot do this. It reads manifests, tokens and errors of any length into
//! memory, and follows redirects to any address, also without encryption. Only the tests use it, to
//! push components as others do.
//!
//! This crate must not know what a component is: it only compares digests.

mod access;
mod client;
mod error;
mod fetch;
mod folder;
mod manifest;
mod options;
mod signature;

pub use client::tls;
pub use error::FetchError;
pub use fetch::{Fetched, fetch, fetch_via};
pub use manifest::{Manifest, Part};
pub use options::{Login, MayReach, Options, Proxy};
pub use signature::PublicKey;
