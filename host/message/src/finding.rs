//! The result of a check.

use serde::ser::{Serialize, SerializeStruct, Serializer};

use crate::{Audience, Message};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// The check passed.
    Ok,
    /// The check did not run, because another finding prevented it or the user asked to skip it.
    Skipped,
    /// The sink can start, but the operator should know about the finding.
    Warning,
    /// The sink would fail to start, or would stop with an error.
    Error,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The short name of the check, such as `retention`.
    pub check: &'static str,
    /// The object, location or secret that was checked; empty if the check has only one subject.
    pub subject: String,
    /// The severity of the finding.
    pub level: Level,
    /// A description of the result and, for a problem, its remedy.
    pub message: Message,
}

impl Finding {
    /// Creates a finding for a check that passed.
    pub fn ok(check: &'static str, subject: &str, message: impl Into<Message>) -> Self {
        Self::new(check, subject, Level::Ok, message)
    }

    /// Creates a finding for a check that did not run.
    pub fn skipped(check: &'static str, subject: &str, why: impl Into<Message>) -> Self {
        Self::new(check, subject, Level::Skipped, why)
    }

    /// Creates a finding of any level.
    pub fn new(
        check: &'static str,
        subject: &str,
        level: Level,
        message: impl Into<Message>,
    ) -> Self {
        Self {
            check,
            subject: subject.into(),
            level,
            message: message.into(),
        }
    }
}

/// The JSON of `check --json`, in which the problem and the remedy are strings.
impl Serialize for Finding {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (message, remedy) = self.message.problem_and_remedy(&Audience::default());
        let mut fields = serializer.serialize_struct("Finding", 5)?;
        fields.serialize_field("check", self.check)?;
        fields.serialize_field("subject", &self.subject)?;
        fields.serialize_field("level", &self.level)?;
        fields.serialize_field("message", &message)?;
        fields.serialize_field("remedy", &remedy)?;
        fields.end()
    }
}
