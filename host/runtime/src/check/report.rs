//! Collects the findings of the preflight checks.

use mz_sink_preflight::{Finding, Level};

use crate::failure::Failure;

type OnFinding = dyn FnMut(&Finding) -> Result<(), Failure> + Send;

/// The findings of a check run.
pub struct Report {
    on_finding: Box<OnFinding>,
    findings: Vec<Finding>,
}

impl Report {
    /// Creates an empty report that calls `on_finding` as each check completes.
    pub fn new(on_finding: impl FnMut(&Finding) -> Result<(), Failure> + Send + 'static) -> Self {
        Self {
            on_finding: Box::new(on_finding),
            findings: Vec::new(),
        }
    }

    /// Returns the findings so far, in the order in which they were added.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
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
        texts: impl IntoIterator<Item = impl ToString>,
    ) -> Result<(), Failure> {
        let warning = |text| Finding::bad(check, subject, Level::Warning, text);
        self.extend(texts.into_iter().map(warning))
    }

    /// Adds a "skipped" finding with the reason `why` for each of `checks`.
    ///
    /// # Errors
    /// Returns the callback's error.
    pub fn skipped(&mut self, checks: &[&'static str], why: &str) -> Result<(), Failure> {
        for check in checks {
            self.add(Finding::skipped(check, "", why))?;
        }
        Ok(())
    }
}
