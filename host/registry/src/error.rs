//! Why a component cannot be fetched.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a component cannot be fetched. The text never has what a server has said, because a server
/// can repeat a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FetchError {
    /// The HTTP client cannot be made.
    #[error("the registry client cannot be set up: {0}")]
    Setup(String),
    /// The password cannot be read.
    #[error("{0}")]
    Password(String),
    /// The folder of fetched components cannot be used.
    #[error("{path} cannot be written: {source}; check the permissions and the free disk space", path = path.display())]
    Folder {
        /// The file or folder.
        path: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// There was no answer, or only a part of one.
    #[error("{server} cannot be reached, or closed the connection: {reason}")]
    Lost {
        /// The server.
        server: String,
        /// What happened.
        reason: String,
    },
    /// It takes too long.
    #[error(
        "{server} did not deliver the component within {limit:?}; try again later, or raise \
         limits.component.fetch_timeout"
    )]
    Late {
        /// The registry.
        server: String,
        /// The limit.
        limit: Duration,
    },
    /// The registry wants a password, or another one.
    #[error("{server} denied access to {repository} (status {status}); {remedy}")]
    Refused {
        /// The registry, or its login service.
        server: String,
        /// The name of the component there.
        repository: String,
        /// 401 or 403.
        status: u16,
        /// What to do.
        remedy: &'static str,
    },
    /// It is not there.
    #[error("{server} does not have {what}; check the name and the digest")]
    Missing {
        /// The registry.
        server: String,
        /// What was asked for.
        what: String,
    },
    /// Another status than those that are expected.
    #[error("{server} responded with status {status}; {}", status_advice(*.status))]
    Status {
        /// The server.
        server: String,
        /// The status.
        status: u16,
    },
    /// The registry leads to a place that is not allowed.
    #[error("{server} redirects to {place}, {reason}")]
    Elsewhere {
        /// The registry.
        server: String,
        /// The host.
        place: String,
        /// Why it is not allowed, and what to do.
        reason: String,
    },
    /// Something has another digest than it should have.
    #[error(
        "{server} sent content that does not match {what}: it has the digest {found}; do not use \
         this registry until you know why"
    )]
    Digest {
        /// The server.
        server: String,
        /// What was asked for, with its digest.
        what: String,
        /// The digest that it has.
        found: String,
    },
    /// The digest leads to something that is not one component.
    #[error("{digest} is not a component: {reason}")]
    NotAComponent {
        /// The digest in the name.
        digest: String,
        /// What it is, and what to do.
        reason: String,
    },
    /// The component is too large.
    #[error(
        "the component has {size} bytes, but `limits.component.size` allows {allowed}; raise it \
         if you trust the component"
    )]
    TooLarge {
        /// What the manifest says.
        size: u64,
        /// The limit.
        allowed: u64,
    },
    /// An answer that should be short is not.
    #[error("{server} sent more than {allowed} bytes for {what}")]
    TooLong {
        /// The server.
        server: String,
        /// What it is.
        what: &'static str,
        /// The limit.
        allowed: u64,
    },
    /// No signature is right.
    #[error(
        "{digest} is not signed with the key of this registry: {reason}; sign it with `cosign \
         sign --key`, or remove public_key if you trust everyone with push access"
    )]
    Unsigned {
        /// The digest in the name.
        digest: String,
        /// What was found instead.
        reason: String,
    },
}

fn status_advice(status: u16) -> &'static str {
    match status {
        407 => "check username and password_secret in [grants.proxy]",
        _ => "try again later",
    }
}

impl FetchError {
    /// Whether the same may succeed later, without a change of the name or the configuration.
    pub fn may_pass(&self) -> bool {
        matches!(
            self,
            Self::Password(_)
                | Self::Folder { .. }
                | Self::Lost { .. }
                | Self::Late { .. }
                | Self::Refused { .. }
                | Self::Missing { .. }
                | Self::Status { .. }
        )
    }
}
