//! The error types with which a sink reports failures to the host.

/// The result of a sink's functions. The success type defaults to `()`.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// The error of a call to a sink. The variant decides what the host does next.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Nothing was committed; the host retries after a pause.
    #[error("{0}")]
    Retryable(Failure),
    /// Nothing was committed, and a retry cannot succeed: the host stops at once.
    #[error("{0}")]
    Permanent(Failure),
    /// The batch may have been committed: the host reads the checkpoint back.
    #[error("{0}")]
    Unknown(Failure),
    /// The stored checkpoint is not the expected one. Contains the stored checkpoint, or `None` if
    /// the target has none.
    #[error("the stored checkpoint is not the expected one")]
    Conflict(Option<String>),
}

/// Why rows could not be pulled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// The stream that feeds the batch was interrupted, so the sink must roll back. This becomes a
    /// retryable error.
    #[error("{0}")]
    SourceLost(String),
    /// A limit of the host was reached. This becomes a permanent error, because a retry would reach
    /// it again.
    #[error("{0}")]
    Limit(String),
    /// The chunk is malformed. This becomes a permanent error.
    #[error("{0}")]
    Malformed(String),
}

/// The code and message of an error. Operators see both, so they must not contain row values or
/// secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} ({code})", self.text())]
pub struct Failure {
    /// A stable, machine-readable code in lower-case-with-dashes, for example `rate-limited`.
    pub code: String,
    /// A message for the operator that says what happened, and to what. It may quote the target.
    pub message: String,
    /// What the operator should do next. See [`Failure::advise`].
    pub remedy: Option<String>,
    /// How long the target asked the client to wait.
    pub retry_after_ms: Option<u32>,
}

impl Failure {
    /// Creates a failure without `retry_after_ms`.
    pub fn new(code: impl Into<String>, message: impl Into<String>) -> Self {
        Failure {
            code: code.into(),
            message: message.into(),
            remedy: None,
            retry_after_ms: None,
        }
    }

    /// Adds what the operator should do, after any earlier remedy. The host shows it as `help:`,
    /// so it must be the sink's own words, and never text from the target.
    #[must_use]
    pub fn advise(mut self, remedy: impl Into<String>) -> Self {
        let remedy = remedy.into();
        self.remedy = Some(match self.remedy {
            Some(earlier) => join_clauses(&earlier, &remedy),
            None => remedy,
        });
        self
    }

    /// Returns the message followed by the remedy, for a place that takes only one string, such as
    /// the reason for a rejected row.
    pub fn text(&self) -> String {
        match &self.remedy {
            Some(remedy) => join_clauses(&self.message, remedy),
            None => self.message.clone(),
        }
    }

    /// Adds how long the target asked the client to wait, in milliseconds.
    #[must_use]
    pub fn retry_after_ms(mut self, pause: Option<u32>) -> Self {
        self.retry_after_ms = pause;
        self
    }
}

/// Joins two clauses as the host does: a capital letter begins a new sentence.
fn join_clauses(first: &str, second: &str) -> String {
    if second.starts_with(char::is_uppercase) {
        format!("{first}. {second}")
    } else {
        format!("{first}; {second}")
    }
}

impl Error {
    /// Creates an [`Error::Retryable`] from a code and a message.
    pub fn retryable(code: impl Into<String>, message: impl Into<String>) -> Self {
        Error::Retryable(Failure::new(code, message))
    }

    /// Creates an [`Error::Permanent`] from a code and a message.
    pub fn permanent(code: impl Into<String>, message: impl Into<String>) -> Self {
        Error::Permanent(Failure::new(code, message))
    }

    /// Creates an [`Error::Unknown`] from a code and a message.
    pub fn unknown(code: impl Into<String>, message: impl Into<String>) -> Self {
        Error::Unknown(Failure::new(code, message))
    }

    /// Adds what the operator should do, as [`Failure::advise`] does. A conflict has no remedy.
    ///
    /// ```
    /// use mz_sink_guest::Error;
    ///
    /// let error = Error::permanent("no-index", "the index does not exist")
    ///     .advise("create it, or correct sink.index");
    /// let shown = "the index does not exist; create it, or correct sink.index (no-index)";
    /// assert_eq!(error.to_string(), shown);
    /// ```
    #[must_use]
    pub fn advise(self, remedy: impl Into<String>) -> Self {
        match self {
            Error::Retryable(failure) => Error::Retryable(failure.advise(remedy)),
            Error::Permanent(failure) => Error::Permanent(failure.advise(remedy)),
            Error::Unknown(failure) => Error::Unknown(failure.advise(remedy)),
            Error::Conflict(_) => self,
        }
    }

    /// Returns the failure of an [`Error::Retryable`].
    pub fn transient(&self) -> Option<&Failure> {
        match self {
            Error::Retryable(failure) => Some(failure),
            _ => None,
        }
    }
}

impl From<PullError> for Error {
    fn from(error: PullError) -> Self {
        match error {
            PullError::SourceLost(message) => Error::retryable("source-lost", message),
            PullError::Limit(message) => Error::permanent("batch-limit", message),
            PullError::Malformed(message) => Error::permanent("malformed-chunk", message),
        }
    }
}

/// Converts a JSON error into a permanent error. The message gives the position of the problem but
/// does not quote the input, which could contain row values.
impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        let line = error.line();
        let column = error.column();
        let message = format!(
            "the JSON is invalid or has an unexpected type, at line {line}, column {column}"
        );
        Error::permanent("unexpected-json", message)
    }
}
