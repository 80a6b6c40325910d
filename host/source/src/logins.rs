//! Limits the rate of logins, so that the sinks of a process do not all reconnect at once.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The time between two logins to one server, after a burst.
const INTERVAL: Duration = Duration::from_millis(5);

/// Logins that do not wait.
const BURST: u32 = 200;

/// For each server, when its allowance for a burst is full again.
static REFILLED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// Waits until another login to `server` may start. Unlike a limit on concurrent logins, this does
/// not slow down when logins hang.
pub(crate) async fn wait_for_turn(server: &str) {
    let wait = {
        let mut servers = REFILLED.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        take(servers.entry(server.to_owned()).or_insert(now), now)
    };
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
}

fn take(refilled: &mut Instant, now: Instant) -> Duration {
    *refilled = now.max(*refilled) + INTERVAL;
    (*refilled - now).saturating_sub(INTERVAL * BURST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_does_not_wait_and_two_thousand_logins_take_nine_seconds() {
        let now = Instant::now();
        let mut refilled = now;
        let waits: Vec<_> = (0..2000).map(|_| take(&mut refilled, now)).collect();
        assert_eq!(waits[199..=200], [Duration::ZERO, INTERVAL]);
        assert_eq!(waits[1999], Duration::from_secs(9));
        assert!(take(&mut refilled, now + Duration::from_secs(10)).is_zero());
    }
}
