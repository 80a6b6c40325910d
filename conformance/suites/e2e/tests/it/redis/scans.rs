//! The SCANs that a command sends to a database with many other keys.

use e2e::Redis;

use super::sink::{Sink, cli};
use super::{contains, filled};

const ADD_OTHER_KEYS: &str = "for key = 1, 100000 do redis.call('SET', 'other:' .. key, '') end";

/// Runs a command, and returns its output and the number of its SCANs.
async fn counted(redis: &Redis, sink: &Sink<'_>, command: &str) -> (String, u64) {
    cli(redis, &["CONFIG", "RESETSTAT"]).await;
    let output = sink.succeeds(command).await;
    let stats = cli(redis, &["INFO", "commandstats"]).await;
    let (_, calls) = stats.split_once("cmdstat_scan:calls=").unwrap();
    (output, calls.split_once(',').unwrap().0.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn verify_of_one_row_scans_in_steps_as_large_as_those_of_check() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let sink = Sink::cache(&redis, "e2e", &table, "user:{k}");
    sink.succeeds("run --once").await;
    cli(&redis, &["EVAL", ADD_OTHER_KEYS, "0"]).await;
    let (_, of_check) = counted(&redis, &sink, "check").await;
    let (output, of_verify) = counted(&redis, &sink, "verify").await;
    contains(&output, "1 row is equal");
    // The host reads up to the first row for the sink's declarations, and then everything.
    assert!(of_verify <= 2 * of_check + 6, "{of_verify}, {of_check}");
}
