//! Collects the findings of the preflight checks.

use mz_sink_core::session::SessionError;
use mz_sink_message::{Finding, Level, Message};
use mz_sink_sandbox::SinkFinding;

use crate::failure::Failure;

type OnFinding = dyn FnMut(&Finding) -> Result<(), Failure> + Send;

/// The findings of a check run.
pub struct Report {
    on_finding: Box<OnFinding>,
    findings: Vec<Finding>,
    fixes: Vec<String>,
}

impl Report {
    /// Creates an empty report that calls `on_finding` as each check completes.
    pub fn new(on_finding: impl FnMut(&Finding) -> Result<(), Failure> + Send + 'static) -> Self {
        Self {
            on_finding: Box::new(on_finding),
            findings: Vec::new(),
            fixes: Vec::new(),
        }
    }

    /// Returns the findings so far, in the order in which they were added.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Returns one SQL script with the fixes that the sink has given for its findings.
    pub fn script(&self) -> Option<String> {
        let statements = String::from_iter(self.fixes.iter().map(|sql| format!("{sql};\n")));
        (!statements.is_empty()).then(|| format!("BEGIN;\n{statements}COMMIT;\n"))
    }

    /// Adds the findings of the sink, except the one that the caller adds as the error of a call.
    pub(super) fn add_sink_findings(&mut self, findings: Vec<SinkFinding>) -> Result<(), Failure> {
        for finding in findings {
            self.fixes.extend(finding.sql);
            if !finding.is_shown {
                self.add(Finding::new(
                    "target",
                    "",
                    severity(finding.is_error),
                    finding.message,
                ))?;
            }
        }
        Ok(())
    }

    /// Adds a finding.
    ///
    /// # Errors
    /// Returns the callback's error.
    pub fn add(&mut self, finding: Finding) -> Result<(), Failure> {
        (self.on_finding)(&finding)?;
        self.findings.push(finding);
        Ok(())
    }

    /// Adds findings in order.
    pub(super) fn extend(&mut self, all: impl IntoIterator<Item = Finding>) -> Result<(), Failure> {
        all.into_iter().try_for_each(|finding| self.add(finding))
    }

    /// Adds a warning of `check` for each text.
    pub(super) fn warn(
        &mut self,
        check: &'static str,
        subject: &str,
        texts: impl IntoIterator<Item = impl Into<Message>>,
    ) -> Result<(), Failure> {
        let warning = |text| Finding::new(check, subject, Level::Warning, text);
        self.extend(texts.into_iter().map(warning))
    }

    /// Adds a "skipped" finding with the reason `why` for each of `checks`.
    ///
    /// # Errors
    /// Returns the callback's error.
    pub fn skipped(&mut self, checks: &[&'static str], why: &str) -> Result<(), Failure> {
        self.extend(checks.iter().map(|check| Finding::skipped(check, "", why)))
    }
}

pub(crate) fn severity(is_error: bool) -> Level {
    if is_error {
        Level::Error
    } else {
        Level::Warning
    }
}

/// Converts an error from the server or the sink to a finding.
pub(super) fn failed(check: &'static str, subject: &str, error: &SessionError) -> Finding {
    Finding::new(check, subject, Level::Error, error.message())
}
