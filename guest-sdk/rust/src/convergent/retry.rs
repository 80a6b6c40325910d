//! Retries of one request within a write.

use crate::backoff::Backoff;
use crate::capability::{Clock, Log};
use crate::error::{Error, Failure};

/// Retries an idempotent request with [`Backoff`] for as long as `transient` classifies its error
/// as a temporary failure.
pub fn retry<T, E>(
    host: &(impl Clock + Log),
    transient: impl Fn(&E) -> Option<&Failure>,
    mut request: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let mut backoff = Backoff::default();
    loop {
        let result = request();
        match result.as_ref().err().and_then(&transient) {
            // A request that exceeds a size limit of the host would fail again, so it is not
            // retried.
            Some(failure) if failure.code != "http-limit" && backoff.wait(host, failure) => {}
            _ => return result,
        }
    }
}

/// Retries the compare-and-set of a control document, so that a temporary failure does not restart
/// a long snapshot. If any attempt had an unknown outcome, a final retryable error becomes
/// [`Error::Unknown`], because that attempt may have committed.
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
