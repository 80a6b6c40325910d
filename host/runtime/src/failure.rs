//! The runtime's error type. Exit codes: 1 failed, 2 bad usage or configuration, 3 an operator is
//! needed, 4 `--once` has caught up apart from its dead letters.

use std::process::ExitCode;

use mz_sink_core::batch::{self, SinkError};
use mz_sink_core::session::SessionError;
use mz_sink_message::excerpt::MAX_MESSAGE;
use mz_sink_message::{Audience, Message, Part};

/// The error codes of exhausted retries. They count as transient, because the outage may still end
/// without intervention.
const TRANSIENT: [&str; 5] = [
    "connection",
    "fell-behind",
    "sink-retryable",
    "sink-trapped",
    "sink-unknown",
];

/// The codes of errors that persist until the configuration or the target changes.
const PERSISTENT: [&str; 8] = [
    "bad-query",
    "checkpoint-lost",
    "checkpoint-unusable",
    "component-changed",
    "configuration-changed",
    "no-key",
    "not-durable",
    "receiver-changed",
];

/// An error with a stable code, a message and an exit code.
///
/// # Examples
///
/// ```
/// use mz_sink_runtime::{ComponentPlace, Failure, load};
///
/// fn should_restart(failure: &Failure) -> bool {
///     !failure.is_fenced() && failure.is_transient()
/// }
///
/// let component = ComponentPlace::File("builtin:postgres".into());
/// let failure = load::config(&component, Some("missing.toml".as_ref())).unwrap_err();
/// assert_eq!(failure.code(), "config");
/// assert!(!should_restart(&failure));
/// ```
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    kind: Kind,
    code: String,
    /// The message, rendered for the audience.
    text: String,
    message: Message,
    /// The audience that `text` is worded for. Set only if the error is about a sink other than the
    /// one selected on the command line.
    audience: Option<Box<Audience>>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Failed = 1,
    Usage = 2,
    NeedsOperator = 3,
    Undelivered = 4,
}

impl From<mz_sink_config::ConfigError> for Failure {
    fn from(error: mz_sink_config::ConfigError) -> Self {
        Self::usage("config", error.message())
    }
}

impl Failure {
    /// Creates a general failure (exit code 1). A restart may or may not help.
    pub fn failed(code: &str, message: impl Into<Message>) -> Self {
        Self::new(Kind::Failed, code, message)
    }

    /// Creates a usage error (exit code 2): the arguments, the configuration or the component must
    /// be changed.
    pub fn usage(code: &str, message: impl Into<Message>) -> Self {
        Self::new(Kind::Usage, code, message)
    }

    /// Creates an error that needs an operator (exit code 3), for example because the worker was
    /// fenced or ran out of retries.
    pub fn needs_operator(code: &str, message: impl Into<Message>) -> Self {
        Self::new(Kind::NeedsOperator, code, message)
    }

    /// Creates the error of a `--once` run that has caught up, but has open dead letters (exit code 4).
    pub(crate) fn incomplete(code: &str, message: Message) -> Self {
        Self::new(Kind::Undelivered, code, message)
    }

    /// Returns whether only open dead letters have failed a `--once` run.
    pub(crate) fn is_undelivered(&self) -> bool {
        matches!(self.kind, Kind::Undelivered)
    }

    fn new(kind: Kind, code: &str, message: impl Into<Message>) -> Self {
        let message = message.into().bounded(MAX_MESSAGE);
        Self {
            kind,
            code: code.into(),
            text: message.to_string(),
            message,
            audience: None,
        }
    }

    /// Converts a session error, keeping its code and remedy.
    pub fn of_session(error: &SessionError) -> Self {
        let kind = if error.needs_operator() {
            Kind::NeedsOperator
        } else {
            Kind::Failed
        };
        Self::new(kind, error.code(), error.message())
    }

    /// Adds a remedy in which each `{}` stands for one of `parts`.
    #[must_use]
    pub fn advise_with(self, remedy: &'static str, parts: impl IntoIterator<Item = Part>) -> Self {
        self.map_message(|message| message.advise_with(remedy, parts))
    }

    /// Adds a plain-text remedy. Use [`Self::advise_with`] for a remedy that names a sink's setting
    /// or command.
    #[must_use]
    pub fn advise(self, remedy: impl ToString) -> Self {
        self.map_message(|message| message.advise(remedy))
    }

    /// Replaces the message with the result of `edit`, and renders the text again.
    #[must_use]
    pub fn map_message(self, edit: impl FnOnce(Message) -> Message) -> Self {
        let message = edit(self.message).bounded(MAX_MESSAGE);
        Self {
            text: message.text(self.audience.as_deref().unwrap_or(&Audience::default())),
            message,
            ..self
        }
    }

    /// Words the error for `audience`, unless an audience was already set.
    #[must_use]
    pub fn for_audience(mut self, audience: &Audience) -> Self {
        self.audience.get_or_insert_with(|| audience.clone().into());
        self.map_message(|message| message)
    }

    /// Returns the audience that [`Self::text`] is worded for.
    pub fn audience(&self) -> Audience {
        self.audience.as_deref().cloned().unwrap_or_default()
    }

    /// Returns the structured message, which keeps the problem and the remedy apart.
    pub fn message(&self) -> &Message {
        &self.message
    }

    /// Returns whether a later restart may succeed without intervention. Check
    /// [`Self::is_fenced`] first.
    pub fn is_transient(&self) -> bool {
        match self.kind {
            Kind::Failed => !PERSISTENT.contains(&self.code.as_str()),
            Kind::Usage | Kind::Undelivered => false,
            Kind::NeedsOperator => TRANSIENT.contains(&self.code.as_str()),
        }
    }

    /// Returns whether the sink failed in a way that a retry cannot fix.
    pub fn is_permanent(&self) -> bool {
        ["sink-permanent", "sink-limit"].contains(&self.code())
    }

    /// Returns whether another worker has taken over the sink. A restart would fence that worker
    /// in turn.
    pub fn is_fenced(&self) -> bool {
        self.code == "fenced"
    }

    /// Returns the message for the user.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the stable, machine-readable error code. The manual's `error-codes.md` lists them.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// Returns the process exit code.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.exit_status())
    }

    /// Returns [`Self::exit_code`] as a number.
    pub fn exit_status(&self) -> u8 {
        self.kind as u8
    }
}

/// Creates a retryable error for a ledger or dead-letter store that is temporarily unreachable.
pub(crate) fn unreachable_store(code: &str, message: Message) -> SessionError {
    let failure = batch::Failure {
        code: code.into(),
        message,
        retry_after_ms: None,
    };
    SessionError::of_sink("open", SinkError::Retryable(failure))
}
