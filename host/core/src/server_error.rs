//! Raw errors from a server or from the connection to it, before they are classified.

use mz_sink_message::excerpt::{MAX_ERROR, excerpt};
use mz_sink_message::{Message, Part};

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
#[error("{}", self.to_message(""))]
pub struct ServerError {
    /// Whether the server or the connection reported the error.
    pub kind: ErrorKind,
    /// SQLSTATE; `None` when the connection itself failed.
    pub code: Option<String>,
    /// The primary message.
    pub message: String,
    /// The server's optional detail message, followed by its hint.
    pub detail: Option<String>,
    /// The host's advice for the operator, which may be empty. It never has the server's words.
    pub remedy: Vec<Part>,
}

impl ServerError {
    /// Sets the host's advice.
    #[must_use]
    pub fn with_remedy(self, remedy: Vec<Part>) -> Self {
        Self { remedy, ..self }
    }

    /// Returns the error without the server's hint.
    pub(crate) fn without_hint(&self) -> Self {
        let detail = self.detail.as_deref();
        let detail = detail.filter(|detail| !detail.starts_with("hint: "));
        let detail = detail.and_then(|detail| detail.split("; hint: ").next());
        Self {
            detail: detail.map(String::from),
            ..self.clone()
        }
    }

    /// Converts the error to a [`Message`] that starts with `prefix`.
    pub fn to_message(&self, prefix: &str) -> Message {
        let report = match &self.detail {
            Some(detail) => format!("{}; {detail}", self.message),
            None => self.message.clone(),
        };
        Message::new(excerpt(&report, MAX_ERROR))
            .after(prefix)
            .advise_parts(self.remedy.clone())
            .bounded(MAX_ERROR + prefix.len())
    }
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
            detail: Some(long),
            remedy: mz_sink_message::fill("check the URL", []),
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
            remedy: Vec::new(),
        };
        let class = classify(Phase::SetUp, error.code.as_deref(), &error.message);
        let message = crate::session::SessionError::Server { class, error }.message();
        for audience in [Audience::default(), Audience::library()] {
            let help = message.layout(&audience).help.unwrap_or_default();
            assert!(help.starts_with("a network policy"), "{help}");
        }
    }
}
