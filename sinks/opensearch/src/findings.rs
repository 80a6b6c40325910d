//! Collects the problems of all views and columns, so that one inspection reports them together.

use mz_sink_guest::{Error, Failure};

/// The permanent errors found so far, as one error with the code of the first.
#[derive(Debug, Default, Clone)]
pub(crate) struct Findings(Option<Failure>);

impl Findings {
    /// Adds the error of `result`, if it has one.
    pub(crate) fn add<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        let failure = match result {
            Ok(value) => return Some(value),
            Err(Error::Permanent(failure)) => failure,
            Err(other) => Failure::new("invalid-config", other.to_string()),
        };
        match &mut self.0 {
            None => self.0 = Some(failure),
            Some(all) if all.message.contains(&failure.message) => {}
            Some(all) => all.message += &format!(". Also, {}", failure.message),
        }
        None
    }

    /// Fails if there are any findings.
    pub(crate) fn finish(self) -> Result<(), Error> {
        self.0.map(Error::Permanent).map_or(Ok(()), Err)
    }
}
