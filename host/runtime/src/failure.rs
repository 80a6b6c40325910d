//! The runtime's error type. Exit codes: 1 failed, 2 bad usage or configuration, 3 an operator is
//! needed.

use std::process::ExitCode;

use mz_sink_core::excerpt::{MAX_MESSAGE, excerpt};

/// Codes of exhausted retries. The outage may still end by itself.
const TRANSIENT: [&str; 5] = [
    "connection",
    "fell-behind",
    "sink-retryable",
    "sink-trapped",
    "sink-unknown",
];

/// Codes that persist until the configuration or the target changes.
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
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    kind: Kind,
    code: String,
    message: String,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Failed = 1,
    Usage = 2,
    NeedsOperator = 3,
}

impl From<mz_sink_config::ConfigError> for Failure {
    fn from(error: mz_sink_config::ConfigError) -> Self {
        Self::usage("config", error)
    }
}

impl Failure {
    /// Something went wrong. Starting again may or may not help.
    pub fn failed(code: &str, message: impl ToString) -> Self {
        Self::new(Kind::Failed, code, message)
    }

    /// The arguments, the configuration or the component must be changed.
    pub fn usage(code: &str, message: impl ToString) -> Self {
        Self::new(Kind::Usage, code, message)
    }

    /// Fenced, or out of retries: an operator must act.
    pub fn needs_operator(code: &str, message: impl ToString) -> Self {
        Self::new(Kind::NeedsOperator, code, message)
    }

    fn new(kind: Kind, code: &str, message: impl ToString) -> Self {
        Self {
            kind,
            code: code.into(),
            message: excerpt(&message.to_string(), MAX_MESSAGE).into(),
        }
    }

    /// Whether a later restart may succeed without intervention.
    pub fn is_transient(&self) -> bool {
        match self.kind {
            Kind::Failed => !PERSISTENT.contains(&self.code.as_str()),
            Kind::Usage => false,
            Kind::NeedsOperator => TRANSIENT.contains(&self.code.as_str()),
        }
    }

    /// Whether the sink says that a retry cannot help.
    pub fn is_permanent(&self) -> bool {
        ["sink-permanent", "sink-limit"].contains(&self.code())
    }

    /// Whether another worker has taken over.
    pub fn is_fenced(&self) -> bool {
        self.code == "fenced"
    }

    /// The message for the user.
    pub fn text(&self) -> &str {
        &self.message
    }

    /// Stable and machine-readable.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// The process exit code.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.exit_status())
    }

    /// [`Self::exit_code`] as a number. Internal.
    #[doc(hidden)]
    pub fn exit_status(&self) -> u8 {
        self.kind as u8
    }
}
