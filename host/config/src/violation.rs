//! Errors by setting, for callers that report them in terms of flags.

use std::path::Path;

use mz_sink_message::Message;

use crate::ConfigError;

/// Checks that compare settings are reported for only one of them: that one, and the others.
const COMPARED: [(&str, &[&str]); 5] = [
    ("commit.max_bytes", &["buffer.memory", "buffer.spill"]),
    ("dead_letter.store", &["dead_letter.path"]),
    ("retry.max_backoff", &["retry.min_backoff"]),
    ("source.query", &["source.object", "source.views"]),
    ("source.views", &["source.object"]),
];

/// A setting that violates the sink's schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The path of the setting.
    pub field: String,
    /// Whether it is required and absent.
    pub is_missing: bool,
    /// What is wrong and what to do.
    pub message: Message,
    /// The path to show before the message: that of the setting, or of the table that has an
    /// unknown setting.
    pub subject: String,
}

impl Violation {
    /// A setting that has a value it cannot have.
    pub fn invalid(field: &str, message: impl Into<Message>) -> Self {
        Self {
            field: field.into(),
            is_missing: false,
            message: message.into(),
            subject: field.into(),
        }
    }

    /// Returns the message after its subject.
    pub fn to_message(&self) -> Message {
        self.message.clone().after(": ").after(&self.subject)
    }

    /// A required setting that is absent.
    pub fn missing(field: &str, description: Option<&str>) -> Self {
        let description = description.map(|description| format!(" ({description})"));
        let message = format!("is missing{}", description.unwrap_or_default());
        Self {
            is_missing: true,
            ..Self::invalid(field, message)
        }
    }

    /// The setting, and then those that it is compared with.
    pub fn causes(&self) -> impl Iterator<Item = &str> {
        let compared = COMPARED.iter().find(|entry| entry.0 == self.field);
        let others: &[&str] = compared.map_or(&[], |entry| entry.1);
        std::iter::once(self.field.as_str()).chain(others.iter().copied())
    }
}

impl ConfigError {
    /// The error for what [`crate::Config::sink_violations`] has found.
    pub fn of_sink(file: &Path, violations: &[Violation]) -> Self {
        Self::Sink {
            file: file.to_owned(),
            wrong: violations.to_vec(),
        }
    }

    /// Returns the setting that the error is about, with its problem.
    pub fn violation(&self) -> Option<Violation> {
        let (field, message) = match self {
            Self::Field { field, message, .. } => (field.clone(), message.clone()),
            Self::Refused { message, .. } => message.clone().split_first_word()?,
            _ => return None,
        };
        Some(Violation {
            is_missing: message.to_string().starts_with("is missing"),
            ..Violation::invalid(field.trim_end_matches(':'), message)
        })
    }
}
