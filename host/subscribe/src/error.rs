//! The error type of this crate.

use mz_sink_core::catalog::CatalogError;
use mz_sink_core::checkpoint::{CheckpointError, MAX_BYTES};
use mz_sink_core::session::SessionError;
use mz_sink_message::{Audience, Message};

/// Why a subscription has ended, or a row cannot be deserialized.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: Kind,
    message: Message,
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
        Self {
            kind,
            message: Message::new(message),
        }
    }

    pub(crate) fn advise(mut self, remedy: impl ToString) -> Self {
        self.message = self.message.advise(remedy);
        self
    }

    /// The problem and the remedy as data.
    pub fn message(&self) -> &Message {
        &self.message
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
        Self {
            kind: Kind::Session(error.code()),
            message: describe(error),
        }
    }
}

/// These errors have other remedies for a subscription than for a sink.
fn describe(error: &SessionError) -> Message {
    let advised = |problem: String, remedy: &str| Message::new(problem).advise(remedy);
    match error {
        SessionError::Unreachable(error) => error.to_message("Materialize is unreachable: "),
        SessionError::RetriesSpent { last, tries, .. } => {
            describe(last).append(format!("; gave up after {tries} retries"))
        }
        SessionError::KeyViolation { object, .. }
        | SessionError::TooManyDuplicates { object, .. } => advised(
            format!("{object} has several rows with the same key"),
            "remove the key, or make it unique and start a new subscription",
        ),
        // A token is checked before the session starts, so this is the one that it would write.
        SessionError::Checkpoint(CheckpointError::TooLong(bytes)) => advised(
            format!(
                "the names and types of these views and their columns take {bytes} bytes, but a \
                 token holds at most {MAX_BYTES}"
            ),
            "split the subscription, or read views with fewer columns",
        ),
        SessionError::Spill(cause) => advised(
            format!("changes could not be spilled to disk: {cause}"),
            "check the directory, which is TMPDIR by default",
        ),
        SessionError::TimestampTooLarge { limit } => advised(
            format!("the changes of one timestamp exceed the disk buffer of {limit} bytes"),
            "subscribe without the token",
        ),
        SessionError::Catalog(CatalogError::OtherEnvironment { then, now }) => advised(
            format!(
                "the earlier batches came from the Materialize environment {then}, but the URL \
                 points to {now}"
            ),
            "correct the URL, or subscribe without the token",
        ),
        SessionError::Catalog(CatalogError::NoKeyColumn {
            object,
            column,
            columns,
        }) => advised(
            format!("{object} has no key column {column:?}"),
            &format!("choose from {columns}"),
        ),
        other => other
            .cause_message()
            .with_settings_for(&Audience::library()),
    }
}
