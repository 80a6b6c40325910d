//! A real OCI registry for tests: Debian's `docker-registry`, which keeps everything in memory.
//!
//! ```text
//!   client ──TLS──> Front: asks for a password, redirects, cuts off, changes ──> docker-registry
//! ```
//!
//! Components are pushed with `oci-client`, as others push them. Each [`Registry`] is a process of its
//! own, which ends with the test.

mod fault;
mod front;
mod process;
mod push;
mod signer;

pub use fault::Fault;
pub use front::{Access, Front, PASSWORD, Seen, TOKEN, USER};
pub use push::Registry;
pub use signer::Signer;
