//! Why a component cannot be fetched.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use mz_sink_message::{Message, quoted_setting, setting, text};

/// Why a component cannot be fetched. The text never has what a server has said, because a server
/// can repeat a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FetchError {
    /// The HTTP client cannot be made.
    #[error("{}", self.message())]
    Setup(Message),
    /// The password cannot be read.
    #[error("{}", self.message())]
    Password(Message),
    /// The folder of fetched components cannot be used.
    #[error("{}", self.message())]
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
    #[error("{}", self.message())]
    Late {
        /// The registry.
        server: String,
        /// The limit.
        limit: Duration,
    },
    /// The registry wants a password, or another one.
    #[error("{}", self.message())]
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
    #[error("{}", self.message())]
    Missing {
        /// The registry.
        server: String,
        /// What was asked for.
        what: String,
    },
    /// Another status than those that are expected.
    #[error("{}", self.message())]
    Status {
        /// The server.
        server: String,
        /// The status.
        status: u16,
    },
    /// The registry leads to a place that is not allowed.
    #[error("{}", self.message())]
    Elsewhere {
        /// The registry.
        server: String,
        /// The host.
        place: String,
        /// Why it is not allowed, and what to do.
        reason: Message,
    },
    /// Something has another digest than it should have.
    #[error("{}", self.message())]
    Digest {
        /// The server.
        server: String,
        /// What was asked for, with its digest.
        what: String,
        /// The digest that it has.
        found: String,
    },
    /// The digest leads to something that is not one component.
    #[error("{}", self.message())]
    NotAComponent {
        /// The digest in the name.
        digest: String,
        /// What it is, and what to do.
        reason: Message,
    },
    /// The component is too large.
    #[error("{}", self.message())]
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
    #[error("{}", self.message())]
    Unsigned {
        /// The digest in the name.
        digest: String,
        /// What was found instead.
        reason: String,
    },
}

impl FetchError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Setup(reason) => reason
                .clone()
                .after("the registry client cannot be set up: "),
            Self::Password(reason) => reason.clone(),
            Self::Folder { path, source } => {
                Message::new(format!("{} cannot be written: {source}", path.display()))
                    .advise("check the permissions and the free disk space")
            }
            Self::Late { server, limit } => Message::new(format!(
                "{server} did not deliver the component within {limit:?}"
            ))
            .advise_with(
                "try again later, or raise {}",
                [setting("limits.component.fetch_timeout")],
            ),
            Self::Refused {
                server,
                repository,
                status,
                remedy,
            } => Message::new(format!(
                "{server} denied access to {repository} (status {status})"
            ))
            .advise(remedy),
            Self::Missing { server, what } => {
                Message::new(format!("{server} does not have {what}"))
                    .advise("check the name and the digest")
            }
            Self::Status { server, status } => {
                let message = Message::new(format!("{server} responded with status {status}"));
                match status {
                    407 => message.advise_with(
                        "check username and password_secret in [{}]",
                        [setting("grants.proxy")],
                    ),
                    _ => message.advise("try again later"),
                }
            }
            Self::Elsewhere {
                server,
                place,
                reason,
            } => reason
                .clone()
                .after(format!("{server} redirects to {place}, ")),
            Self::Digest {
                server,
                what,
                found,
            } => Message::new(format!(
                "{server} sent content that does not match {what}: it has the digest {found}"
            ))
            .advise("do not use this registry until you know why"),
            Self::NotAComponent { digest, reason } => reason
                .clone()
                .after(format!("{digest} is not a component: ")),
            Self::TooLarge { size, allowed } => Message::with(
                "the component has {} bytes, but {} allows {}",
                [
                    text(size),
                    quoted_setting("limits.component.size"),
                    text(allowed),
                ],
            )
            .advise("raise it if you trust the component"),
            Self::Unsigned { digest, reason } => Message::new(format!(
                "{digest} is not signed with the key of this registry: {reason}"
            ))
            .advise(
                "sign it with `cosign sign --key`, or remove public_key if you trust everyone \
                 with push access",
            ),
            other => Message::new(other),
        }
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
