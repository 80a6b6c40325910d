//! Raw errors from a server or from the connection to it, before they are classified.

use mz_sink_message::excerpt::{MAX_ERROR, excerpt};
use mz_sink_message::{Message, foreign};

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
    /// its remedy.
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

#[cfg(test)]
mod tests {
    use mz_sink_message::Audience;

    use super::*;
    use crate::classify::{Phase, classify};

    #[test]
    fn a_servers_error_is_bounded() {
        let long = "x".repeat(1 << 20);
        let error = ServerError {
            kind: ErrorKind::Server,
            code: None,
            message: long.clone(),
            detail: Some(long.clone()),
            hint: Some(long),
        };
        assert!(error.to_string().len() <= MAX_ERROR);
    }

    #[test]
    fn a_refusal_by_a_network_policy_is_explained() {
        let error = ServerError {
            kind: ErrorKind::Server,
            code: Some("MZ011".into()),
            message: "session denied".into(),
            detail: Some("Access denied for address 192.0.2.1".into()),
            hint: None,
        };
        let class = classify(Phase::SetUp, error.code.as_deref(), &error.message);
        let message = crate::session::SessionError::Server { class, error }.message();
        for audience in [Audience::default(), Audience::library()] {
            let help = message.layout(&audience).help.unwrap_or_default();
            assert!(help.starts_with("a network policy"), "{help}");
        }
    }
}
