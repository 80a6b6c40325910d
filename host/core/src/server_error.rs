//! Raw errors from a server or from the connection to it, before they are classified.

use crate::excerpt::{MAX_ERROR, excerpt};
use crate::message::{Message, foreign};

/// Where an error came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The server sent an ErrorResponse.
    Server,
    /// The connection could not be made, broke, or went silent.
    Connection,
}

/// An unclassified error from a server or its connection. Never contains credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", excerpt(&(self.report() + &part("; hint: ", .hint)), MAX_ERROR))]
pub struct ServerError {
    /// Whether the server or the connection reported the error.
    pub kind: ErrorKind,
    /// SQLSTATE; `None` when the connection itself failed.
    pub code: Option<String>,
    /// The primary message.
    pub message: String,
    /// The server's optional detail message.
    pub detail: Option<String>,
    /// Advice for the operator. A server's own hint is in quotation marks.
    pub hint: Option<String>,
}

impl ServerError {
    /// Returns the message followed by the detail. Text from the server is marked as a quotation.
    fn report(&self) -> String {
        let report = self.message.clone() + &part("; ", &self.detail);
        match self.kind {
            ErrorKind::Server => foreign(&report).into_owned(),
            ErrorKind::Connection => report,
        }
    }

    /// Converts the error to a [`Message`] that starts with `prefix` and has the host's advice as
    /// its remedy. Internal to the host.
    #[doc(hidden)]
    #[allow(
        clippy::disallowed_methods,
        reason = "`ServerError` is a released type"
    )]
    pub fn to_message(&self, prefix: &str) -> Message {
        let message = match self.kind {
            ErrorKind::Server => {
                let hint = part("; hint: ", &self.hint);
                Message::parse(&excerpt(&hint, MAX_ERROR))
                    .after(self.report())
                    .after(prefix)
            }
            ErrorKind::Connection => Message::parse(&format!("{prefix}{self}")),
        };
        message.bounded(MAX_ERROR + prefix.len())
    }
}

fn part(lead: &str, text: &Option<String>) -> String {
    text.as_ref()
        .map_or_else(String::new, |text| format!("{lead}{text}"))
}
