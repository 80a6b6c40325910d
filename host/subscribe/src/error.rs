//! The error type of this crate.

use mz_sink_core::catalog::CatalogError;
use mz_sink_core::checkpoint::{CheckpointError, MAX_BYTES};
use mz_sink_core::message::Audience;
use mz_sink_core::session::SessionError;

/// Why a subscription has ended, or a row cannot be deserialized.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: Kind,
    message: String,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Arguments,
    Token,
    Row,
    Key,
    Internal,
    Session(&'static str),
}

impl Error {
    pub(crate) fn new(kind: Kind, message: impl ToString) -> Self {
        let message = message.to_string();
        Self { kind, message }
    }

    /// A stable code from the manual's list, such as `bad-token` or `unknown-object`.
    pub fn code(&self) -> &'static str {
        match self.kind {
            Kind::Arguments => "arguments",
            Kind::Token => "bad-token",
            Kind::Row => "row-mismatch",
            Kind::Key => "ambiguous-key",
            Kind::Internal => "internal",
            Kind::Session(code) => code,
        }
    }

    pub(crate) fn session(error: &SessionError) -> Self {
        Self::new(Kind::Session(error.code()), describe(error))
    }
}

/// These errors have other remedies for a subscription than for a sink.
fn describe(error: &SessionError) -> String {
    match error {
        SessionError::Unreachable(error) => format!("Materialize is unreachable: {error}"),
        SessionError::RetriesSpent { last, tries, .. } => {
            format!("{}; gave up after {tries} retries", describe(last))
        }
        SessionError::KeyViolation { object, .. } | SessionError::TooManyDuplicates(object) => {
            format!(
                "{object} has several rows with the same key; remove the key, or make it unique and \
                 start a new subscription"
            )
        }
        // A token is checked before the session starts, so this is the one that it would write.
        SessionError::Checkpoint(CheckpointError::TooLong(bytes)) => format!(
            "the names and types of these views and their columns take {bytes} bytes, but a token holds \
             at most {MAX_BYTES}; split the subscription, or read views with fewer columns"
        ),
        SessionError::Spill(cause) => format!(
            "changes could not be spilled to disk: {cause}; check the directory, which is TMPDIR by default"
        ),
        SessionError::TimestampTooLarge { limit } => format!(
            "the changes of one timestamp exceed the disk buffer of {limit} bytes; subscribe without the token"
        ),
        SessionError::Catalog(CatalogError::OtherEnvironment { then, now }) => format!(
            "the earlier batches came from the Materialize environment {then}, but the URL points to \
             {now}; correct the URL, or subscribe without the token"
        ),
        SessionError::Catalog(CatalogError::NoKeyColumn {
            object,
            column,
            columns,
        }) => {
            format!("{object} has no key column {column:?}; choose from {columns}")
        }
        other => other.cause_message().text(&Audience::library()),
    }
}
