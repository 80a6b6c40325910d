//! Many sinks in one process: each lives, fails and changes on its own.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod budget;
mod defaults;
mod deploy;
mod fixture;
mod hostile_files;
mod last_failure;
mod limits;
mod plan;
mod preparation;
mod queries;
mod recovery;
mod rollback;
mod standby;

use std::fs;

use e2e::{Directory, Host, PATIENCE, Wait};

/// The line of `serve.toml` that keeps `serve` and `plan` from compiling this component again.
pub(crate) fn shared_cache(component: &str) -> String {
    let cache = e2e::cache(&e2e::guest(component).unwrap()).unwrap();
    format!("cache_dir = {}\n", serde_json::json!(cache))
}

/// Waits until the process has read all earlier changes to the directory, by adding an invalid file.
pub(crate) async fn reloaded(directory: &Directory, host: &mut Host) {
    directory.write("sinks/other/marker.toml", "=").unwrap();
    host.until_logged("marker.toml").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn all_sinks_go_on_after_the_process_was_killed() {
    let directory = Directory::new(5).await.unwrap();
    let all = 0..directory.sinks.len();
    for round in 0..3 {
        let mut host = directory.serve(&[]).unwrap();
        for sink in all.clone() {
            directory.insert(sink, round).await.unwrap();
        }
        for sink in all.clone() {
            directory.caught_up(sink, &mut host).await.unwrap();
        }
        for sink in all.clone() {
            directory.insert(sink, 10 + round).await.unwrap();
        }
        host.kill_9().unwrap();
    }
    let mut host = directory.serve(&[]).unwrap();
    for sink in all {
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_fails_changes_and_ends_without_the_others() {
    let directory = Directory::new(2).await.unwrap();
    fs::write(directory.path("sinks/acme/s1.wasm"), "no component").unwrap();
    let mut host = directory.serve(&[]).unwrap();
    host.until_logged("sink=acme/s1").await;
    for good in [0, 2, 3] {
        directory.insert(good, 1).await.unwrap();
        directory.caught_up(good, &mut host).await.unwrap();
    }
    // It starts when it was corrected.
    fs::copy(
        directory.kv.component(),
        directory.path("sinks/acme/s1.wasm"),
    )
    .unwrap();
    directory.insert(1, 1).await.unwrap();
    directory.caught_up(1, &mut host).await.unwrap();

    // A file with a mistake, and one that asks for more than the tenant has, change nothing.
    directory.write("sinks/acme/s0.toml", "half a fi").unwrap();
    host.until_logged("s0.toml:1: invalid TOML").await;
    directory
        .describe(0, "grants = { http = ['https://evil'] }")
        .unwrap();
    host.until_logged("grants: only the operator can set this")
        .await;
    directory.insert(0, 2).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();

    // Settings that the component refuses, and a component that cannot be opened, neither.
    directory.describe(0, "commit.interval = '1ms'").unwrap();
    host.until_logged("starting").await;
    directory.insert(0, 3).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();

    // So does a change with which the sink starts and then fails.
    let file = directory.path("sinks/acme/s0.toml");
    let good = fs::read_to_string(&file).unwrap();
    let unreachable = good.replacen("http://127.0.0.1:", "http://127.0.0.2:", 1);
    assert_ne!(unreachable, good);
    directory.write("sinks/acme/s0.toml", &unreachable).unwrap();
    host.until_logged("the change failed, so the sink runs with its previous version")
        .await;
    directory.insert(0, 33).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();

    fs::remove_file(directory.path("sinks/other/s0.toml")).unwrap();
    host.until_logged("removed").await;
    for good in [0, 1, 3] {
        directory.insert(good, 4).await.unwrap();
        directory.caught_up(good, &mut host).await.unwrap();
    }
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
    assert_eq!(
        ended.output.matches("invalid TOML").count(),
        1,
        "{}",
        ended.output
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn what_the_operator_withdraws_ends_the_sinks_that_need_it_and_no_others() {
    let directory = Directory::new(2).await.unwrap();
    let mut host = directory.serve(&[]).unwrap();
    for sink in 0..4 {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    // The host of the stores is not granted any more.
    let file = "tenants/acme.toml";
    let granted = fs::read_to_string(directory.path(file)).unwrap();
    let fewer = granted.replace("grants.http = [", "grants.http = [] #");
    directory.write(file, &fewer).unwrap();
    for sink in ["acme/s0", "acme/s1"] {
        host.until_logged(&format!("sink={sink} code=")).await;
    }
    fs::remove_file(directory.path("tenants/other.toml")).unwrap();
    host.until_logged("the operator has not granted this sink to the tenant")
        .await;
    for (sink, (_, table, kv)) in directory.sinks.iter().enumerate() {
        kv.world.unsubscribed(table).await.unwrap();
        directory.insert(sink, 2).await.unwrap();
    }
    for (_, table, kv) in &directory.sinks {
        kv.world.unsubscribed(table).await.unwrap();
        // A write in flight may still have advanced the frontier.
        let rows = kv.stored().unwrap().unwrap().texts(&table.name).count();
        assert_eq!(rows, 1, "no later row is written");
    }

    directory.write(file, &granted).unwrap();
    for sink in 0..2 {
        directory.caught_up(sink, &mut host).await.unwrap();
    }
}

/// The tenant may have four connections, and each sink needs two.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn sinks_wait_for_the_connections_of_their_tenant_and_not_of_others() {
    let directory = Directory::new(3).await.unwrap();
    directory.add_tenant("acme", "sessions = 4").unwrap();
    let mut host = directory.serve(&[]).unwrap();
    host.until_logged("waiting for connections to Materialize")
        .await;
    for sink in 3..6 {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    let started = |sink: &usize| directory.sinks[*sink].2.stored().unwrap().is_some();
    let first: Vec<_> = (0..3).filter(started).collect();
    assert_eq!(first.len(), 2, "{}", host.output());
    let last = (0..3).find(|sink| !first.contains(sink)).unwrap();
    // One that is switched off makes room.
    directory.describe(first[0], "enabled = false").unwrap();
    host.until_logged("disabled").await;
    directory.insert(last, 1).await.unwrap();
    directory.caught_up(last, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_tenant_keeps_to_its_rate_and_others_need_not() {
    let directory = Directory::new(1).await.unwrap();
    let slow = "http_rate.sent_per_second = '1B'";
    directory.add_tenant("acme", slow).unwrap();
    let mut host = directory.serve(&[]).unwrap();
    host.until_logged("larger than `http_rate.sent_per_second` allows")
        .await;
    directory.insert(1, 1).await.unwrap();
    directory.caught_up(1, &mut host).await.unwrap();
    directory.add_tenant("acme", "").unwrap();
    directory.insert(0, 1).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
}

/// There is one place for the two sinks, and the second gets it when the first ends.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn sinks_wait_for_a_place_in_the_process() {
    let directory = Directory::new(1).await.unwrap();
    directory.write("serve.toml", "sinks = 1").unwrap();
    let mut host = directory.serve(&[]).unwrap();
    host.until_logged("waiting for another sink to stop").await;
    for sink in 0..2 {
        directory.insert(sink, 1).await.unwrap();
    }
    let started = |sink: &usize| directory.sinks[*sink].2.stored().unwrap().is_some();
    host.until("a commit", async |_| (0..2).any(|sink| started(&sink)))
        .await;
    let first = (0..2).find(started).unwrap();
    directory.caught_up(first, &mut host).await.unwrap();
    assert!(!started(&(1 - first)), "{}", host.output());
    directory.describe(first, "enabled = false").unwrap();
    directory.caught_up(1 - first, &mut host).await.unwrap();
}

/// Two processes share the directory, and each sink is written by one of them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn each_part_of_the_sinks_has_its_own_process() {
    let directory = Directory::new(3).await.unwrap();
    let mut parts = ["0/2", "1/2"].map(|part| directory.serve(&["--shard", part]).unwrap());
    let all = 0..directory.sinks.len();
    for sink in all.clone() {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut parts[0]).await.unwrap();
    }
    let started = parts
        .each_ref()
        .map(|part| part.output().matches("starting").count());
    assert_eq!(started.iter().sum::<usize>(), all.len());
    assert!(started.iter().all(|started| *started > 0), "{started:?}");
}

/// Runs a command as the user of the process.
async fn command(directory: &Directory, words: &str) -> String {
    let words: Vec<_> = words.split(' ').map(AsRef::as_ref).collect();
    let command = Host::start_with(&words, directory.path("").parent().unwrap()).unwrap();
    command.end(PATIENCE).await.unwrap().output
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_that_lost_its_object_is_failed_and_resnapshot_applies_a_rolled_back_key() {
    let directory = Directory::new(1).await.unwrap();
    let mut host = directory.serve(&[]).unwrap();
    for sink in 0..2 {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    for (file, from, to) in [
        ("sinks/acme/s0.toml", "key = ['k']", "key = ['k', 'v']"),
        ("tenants/other.toml", "public.*", "private.*"),
    ] {
        let text = fs::read_to_string(directory.path(file)).unwrap();
        directory
            .write(file, &e2e::edited(&text, from, to))
            .unwrap();
    }
    host.until_logged("the sink runs with its previous version")
        .await;
    let requested = command(&directory, "resnapshot acme/s0 --yes").await;
    let (_, table, store) = &directory.sinks[0];
    let mut wait = Wait::new("the new key and a failed sink");
    loop {
        let sinks = command(&directory, "sinks --json").await;
        let is_failed =
            |line: &str| line.contains("other.s0") && line.contains(r#""state":"failed""#);
        let stored = store.stored().unwrap().unwrap();
        let has_new_key = stored
            .texts(&table.name)
            .any(|(key, _)| key.contains("\"v1\""));
        if has_new_key && sinks.lines().any(is_failed) {
            break;
        }
        wait.pending_on(&mut host, (&requested, sinks))
            .await
            .unwrap();
    }
}
