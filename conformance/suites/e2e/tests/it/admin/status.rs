//! The status of a sink whose real workers fail. The page's tests cover every state in every interface.

use std::path::Path;
use std::time::UNIX_EPOCH;

use e2e::{Directory, Kv, Wait, World};
use kv_sim::{Fault, FaultRule};
use serde_json::Value;

use super::command;

/// Polls `acme/s0` until `is_done`. Its lag must never claim the change at `undelivered`.
async fn watch(folder: &Path, undelivered: u64, mut is_done: impl FnMut(&Value) -> bool) -> Value {
    let mut wait = Wait::new("a status of acme/s0");
    loop {
        let asked = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        let listed = command(folder, "sinks --json").await.output;
        let mut sinks = listed
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        if let Some(sink) = sinks.find(|sink: &Value| sink["tenant"] == "acme") {
            if let Some(lag) = sink["lag_ms"].as_u64() {
                assert!(asked - lag <= undelivered, "{asked} {undelivered} {sink}");
            }
            if is_done(&sink) {
                return sink;
            }
        }
        wait.pending(listed).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_lag_outlasts_failed_starts_and_lost_history_has_advice_that_works() {
    let (world, control) = World::controlled().await.unwrap();
    let kv = Kv::with(world, "kv-rust").await.unwrap();
    let directory = Directory::with(kv, 1, 2).await.unwrap();
    directory.seed_cache(directory.kv.component()).unwrap();
    std::fs::remove_file(directory.path("sinks/other/s0.toml")).unwrap();
    let root = directory.path("");
    let folder = root.parent().unwrap();
    let file = directory.path("sinks/acme/s0.toml");
    let edit = |from, to| {
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, e2e::edited(&text, from, to)).unwrap();
    };
    edit("key = ['k']", "key = ['k'], on_history_loss = 'stop'");
    // Only the write with the row fails, and the frontier advances while it is retried.
    edit("idle_interval = '50ms'", "idle_interval = '30s'");
    edit(
        "'10ms', max_backoff = '50ms'",
        "'300ms', max_backoff = '300ms'",
    );
    let mut host = directory.serve(&[]).unwrap();
    watch(folder, u64::MAX, |sink| sink["is_ready"] == true).await;

    let unavailable = Fault::Status {
        code: 503,
        retry_after_s: None,
    };
    directory.kv.server.add_faults([FaultRule {
        times: u64::MAX,
        ..FaultRule::next_change(unavailable)
    }]);
    let table = &directory.sinks[0].1;
    let row = vec![Some("1".into()), Some("v1".into())];
    let time = control.apply(&table.name, vec![(row, 1)]).unwrap();
    let first = watch(folder, time, |sink| sink["state"] == "restarting").await;
    watch(folder, time, |sink| {
        assert_eq!(sink["stuck"]["code"], "failing", "{sink}");
        sink["retries"].as_u64() > first["retries"].as_u64()
    })
    .await;
    edit("idle_interval = '30s'", "idle_interval = '50ms'");
    crate::serve::reloaded(&directory, &mut host).await;
    let redeployed = watch(folder, time, |_| true).await;
    assert!(redeployed["lag_ms"].is_u64(), "{redeployed}");

    // The next process can read the checkpoint, but cannot claim it.
    host.kill_9().unwrap();
    let mut host = directory.serve(&[]).unwrap();
    let restarted = watch(folder, time, |sink| sink["retries"] != 0).await;
    assert!(restarted["lag_ms"].is_u64(), "{restarted}");

    let now = directory.kv.world.now(table).await.unwrap();
    control.compact(&table.name, now).unwrap();
    directory.kv.server.clear_faults();
    let lost = watch(folder, time, |sink| sink["state"] == "failed").await;
    assert_eq!(lost["stuck"]["code"], "history-lost", "{lost}");
    let listed = command(folder, "sinks").await.assert_clean();
    let (_, help) = listed.split_once("help: run `mz-wasm-sink").expect(&listed);
    let advised = help.split('`').next().unwrap().split_whitespace();
    let advised: Vec<_> = advised.chain(["--yes"]).collect();
    command(folder, &advised.join(" ")).await.assert_clean();
    directory.caught_up(0, &mut host).await.unwrap();
    let recovered = watch(folder, u64::MAX, |sink| sink["is_ready"] == true).await;
    assert!(
        recovered["history_left_ms"]
            .as_i64()
            .is_none_or(|ms| ms >= 0),
        "{recovered}"
    );
}
