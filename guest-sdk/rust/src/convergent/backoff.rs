//! Retries of one request within a write.

use crate::capability::{Clock, Level, Log};
use crate::error::{Error, Failure};

const FIRST_DELAY_MS: u32 = 50;
const MAX_DELAY_MS: u32 = 10_000;

/// Half of the host's default `limits.idle_timeout`.
const BUDGET_MS: u64 = 5 * 60 * 1000;

/// Exponential backoff for a request whose failure would otherwise repeat expensive work, such as a
/// whole snapshot. It honours `retry_after_ms`, and gives up five minutes after the first failure.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backoff {
    retries: u32,
    slept_ms: u64,
    since_ns: Option<u64>,
}

impl Backoff {
    /// Logs the failure and sleeps until the next attempt. Returns false, without sleeping, if the
    /// caller should return the failure to the host instead.
    pub fn wait(&mut self, host: &(impl Clock + Log), failure: &Failure) -> bool {
        let now_ns = host.monotonic_ns();
        let elapsed_ms = now_ns.saturating_sub(*self.since_ns.get_or_insert(now_ns)) / 1_000_000;
        let delay_ms = (FIRST_DELAY_MS << self.retries.min(16))
            .min(MAX_DELAY_MS)
            .max(failure.retry_after_ms.unwrap_or(0));
        if elapsed_ms.max(self.slept_ms) + u64::from(delay_ms) > BUDGET_MS {
            return false;
        }
        host.log(
            Level::Warn,
            "retrying a request",
            &[
                ("error", &failure.to_string()),
                ("delay_ms", &delay_ms.to_string()),
            ],
        );
        host.sleep_ms(delay_ms);
        self.slept_ms += u64::from(delay_ms);
        self.retries += 1;
        true
    }
}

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
