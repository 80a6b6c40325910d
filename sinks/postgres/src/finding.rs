//! A problem of the target, and the statement that fixes it.

use mz_sink_guest::wording::report_finding;
use mz_sink_guest::{Error, Failure, Level, Log, Result};

/// A problem of the target.
#[derive(Debug)]
pub(crate) struct Finding {
    pub severity: Severity,
    /// The problem and its remedy.
    failure: Box<Failure>,
    /// SQL that fixes the problem. It changes no rows, and keeps the rules that the application relies on.
    pub fix: Option<String>,
    /// A query that returns true if rows of the table would make the fix fail.
    pub obstacle: Option<String>,
}

/// The effect of a finding on the sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Severity {
    Warning,
    /// Columns of the view are missing. This is an error only once rows are written, because the host may
    /// be about to omit these columns.
    MissingColumns,
    Error,
}

impl Finding {
    pub fn error(code: &str, message: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            failure: Failure::new(code, message).into(),
            fix: None,
            obstacle: None,
        }
    }

    /// The finding for a table that the sink refuses.
    pub fn misfit(message: impl Into<String>) -> Self {
        Self::error("table-does-not-fit", message)
    }

    pub fn warning(message: impl Into<String>) -> Self {
        Self::error("", message).with_severity(Severity::Warning)
    }

    /// Converts the result of a check. Fails if the check could not be completed.
    pub fn of<T>(checked: Result<T>) -> Result<Option<Self>> {
        match checked {
            Err(Error::Permanent(failure)) => Ok(Some(Self {
                failure: failure.into(),
                ..Self::error("", String::new())
            })),
            other => other.map(|_| None),
        }
    }

    pub fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    /// Sets the fix, and appends it to the message.
    pub fn fixed_by(self, sql: String) -> Self {
        let remedy = format!("run {sql}");
        Self {
            fix: Some(sql),
            ..self.advise(remedy)
        }
    }

    /// Adds a remedy.
    pub fn advise(self, remedy: impl Into<String>) -> Self {
        Self {
            failure: self.failure.advise(remedy).into(),
            ..self
        }
    }

    /// Passes the finding to the host; see "Diagnostics" in `wit/README.md`.
    pub fn report(&self, host: &impl Log) {
        let level = match self.severity {
            Severity::Warning => Level::Warn,
            Severity::MissingColumns | Severity::Error => Level::Error,
        };
        let fix = self.fix.as_deref().unwrap_or_default();
        report_finding(host, level, &self.failure, fix);
    }
}

impl From<Finding> for Error {
    fn from(finding: Finding) -> Self {
        Error::Permanent(*finding.failure)
    }
}

/// Fails with the first finding, if there is one.
pub(crate) fn first(findings: impl IntoIterator<Item = Finding>) -> Result {
    let first = findings.into_iter().next();
    first.map_or(Ok(()), |finding| Err(finding.into()))
}
