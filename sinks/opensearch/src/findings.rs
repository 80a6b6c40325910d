//! Collects the problems of all views and columns, so that one inspection reports each of them.

use mz_sink_guest::wording::report_finding;
use mz_sink_guest::{Error, Failure, Level, Log};

/// The permanent errors found so far, without repeats.
#[derive(Debug, Default)]
pub(crate) struct Findings(Vec<Failure>);

impl Findings {
    /// Adds the errors of `result`, if it has any.
    pub(crate) fn add<T>(&mut self, result: Result<T, impl Into<Self>>) -> Option<T> {
        result.map_err(|errors| self.extend(errors)).ok()
    }

    pub(crate) fn extend(&mut self, errors: impl Into<Self>) {
        for failure in errors.into().0 {
            if self.0.iter().all(|known| known.message != failure.message) {
                self.0.push(failure);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reports each finding as an error, and fails with the first.
    pub(crate) fn refuse(&self, host: &impl Log) -> Result<(), Error> {
        self.report(host, Level::Error);
        let first = self.0.first().cloned();
        first.map(Error::Permanent).map_or(Ok(()), Err)
    }

    /// Passes each finding to the host; see "Diagnostics" in `wit/README.md`.
    pub(crate) fn report(&self, host: &impl Log, level: Level) {
        for failure in &self.0 {
            report_finding(host, level, failure, "");
        }
    }
}

impl From<Error> for Findings {
    fn from(error: Error) -> Self {
        Self(vec![match error {
            Error::Permanent(failure) => failure,
            other => Failure::new("invalid-config", other.to_string()),
        }])
    }
}
