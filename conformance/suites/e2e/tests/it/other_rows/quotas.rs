//! The host waits out the 429 responses and the quotas of a leased sink.

use e2e::indexes::Quirks;

use super::{Fixture, KEEP};
use crate::verification::start;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_throttled_write_succeeds_without_a_retry_of_the_call() {
    let fixture = Fixture::new(Quirks::default()).await;
    fixture.throttle_writes(2, 0);
    let ended = fixture.run(KEEP).await;
    ended.assert(0, &[]);
    assert!(!ended.output.contains("trying again"), "{}", ended.output);
    assert_eq!(fixture.keys("main"), "a b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_exhausted_daily_quota_fails_the_write_with_its_wait() {
    let fixture = Fixture::new(Quirks::default()).await;
    let run = "run --other-rows replace --set limits.http_rate=1/day";
    let mut host = start(&fixture.world, run);
    host.until_logged("`limits.http_rate` is exhausted").await;
    host.until_logged("wait=1h").await;
    assert_eq!(fixture.keys("main"), "");
}
