//! Retries of one request within a write.

use crate::backoff::Backoff;
use crate::capability::{Clock, Log};
use crate::error::{Error, Failure};

/// Repeats an idempotent request with [`Backoff`] while `transient` finds a temporary failure in its
/// error.
pub fn retry<T, E>(
    host: &(impl Clock + Log),
    transient: impl Fn(&E) -> Option<&Failure>,
    mut request: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let mut backoff = Backoff::default();
    loop {
        let result = request();
        match result.as_ref().err().and_then(&transient) {
            // Waiting does not help against a size limit of the host.
            Some(failure) if failure.code != "http-limit" && backoff.wait(host, failure) => {}
            _ => return result,
        }
    }
}

/// Repeats the compare-and-set of a control document, so that a temporary failure does not restart a
/// long snapshot. Once an attempt has had an unknown outcome, a final failure is unknown, too.
pub fn retry_commit(
    host: &(impl Clock + Log),
    mut replace: impl FnMut() -> Result<bool, Error>,
) -> Result<bool, Error> {
    let mut is_unknown = false;
    retry(
        host,
        |error| match error {
            Error::Retryable(failure) | Error::Unknown(failure) => Some(failure),
            _ => None,
        },
        || match replace() {
            Err(Error::Retryable(failure)) if is_unknown => Err(Error::Unknown(failure)),
            result => {
                is_unknown |= matches!(result, Err(Error::Unknown(_)));
                result
            }
        },
    )
}
