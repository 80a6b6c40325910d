//! The sinks of a process share a budget for the memory of Materialize.

use std::fs;
use std::time::Duration;

use e2e::{Directory, Host, Kv, PATIENCE, Table, World};
use materialize_sim::Control;
use serde_json::Value;

use super::command;

const BUDGET: u64 = 1 << 20;

/// A result occupies twice its size on a real server.
const MAX_BUFFERED: u64 = BUDGET / 2;

/// Two tenants with this many sinks each, which share some tables.
async fn directory(sinks: usize, tables: usize) -> (Directory, Control) {
    // A slower clock than usual, because every tick wakes every sink.
    let options = materialize_sim::Options {
        tick: Duration::from_millis(250),
        ..materialize_sim::Options::default()
    };
    let world = World::ticking(options).await.unwrap();
    let control = world.control().unwrap();
    let kv = Kv::with(world, "kv-rust").await.unwrap();
    let directory = Directory::with(kv, sinks, tables).await.unwrap();
    directory.seed_cache(directory.kv.component()).unwrap();
    directory.commit_rarely().unwrap();
    for (name, ..) in &directory.sinks {
        let file = directory.path(&format!("sinks/{name}.toml"));
        let text = fs::read_to_string(&file).unwrap();
        let retry = "attempts = 1000, min_backoff = '1s', max_backoff = '1s'";
        let quick = "attempts = 3, min_backoff = '10ms', max_backoff = '50ms'";
        fs::write(file, e2e::edited(&text, quick, retry)).unwrap();
    }
    let settings = format!("materialize.memory_budget = '{BUDGET}B'");
    directory.write("serve.toml", &settings).unwrap();
    (directory, control)
}

fn insert(control: &Control, table: &Table, keys: std::ops::Range<usize>, bytes: usize) {
    let row = |k: usize| (vec![Some(k.to_string()), Some("x".repeat(bytes))], 1);
    control.apply(&table.name, keys.map(row).collect()).unwrap();
}

async fn statuses(directory: &Directory) -> Vec<Value> {
    let listed = command(directory, "sinks --json").await;
    let parse = |line| serde_json::from_str(line).ok();
    listed.lines().filter_map(parse).collect()
}

async fn queued(directory: &Directory) -> Vec<Value> {
    let mut sinks = statuses(directory).await;
    sinks.retain(|sink| sink["state"] == "queued");
    sinks
}

async fn delivered(directory: &Directory, host: &mut Host, rows: impl Fn(usize) -> usize) {
    for (sink, (name, table, kv)) in directory.sinks.iter().enumerate() {
        host.until(name, async |_| {
            let stored = kv.stored().unwrap();
            stored.is_some_and(|stored| stored.texts(&table.name).count() == rows(sink))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_hundred_sinks_stay_within_the_budget_after_a_server_restart() {
    let (directory, control) = directory(50, 25).await;
    let tables = directory.sinks[..25].iter().map(|(_, table, _)| table);
    // For 4, 48 and 48 sinks: a snapshot above the budget, a small snapshot, and a backlog.
    let changes = |table: usize| match table % 25 {
        0 => (270, 2500),
        1..=12 => (10, 4000),
        _ => (10, 750),
    };
    let mut host = directory.serve(&[]).unwrap();
    host.until("start", async |_| {
        let sinks = statuses(&directory).await;
        sinks
            .iter()
            .filter(|sink| sink["state"] == "running")
            .count()
            == 100
    })
    .await;

    control.stop();
    host.until("stop", async |_| control.connections() == 0)
        .await;
    control.withhold_results(true);
    for (index, table) in tables.clone().enumerate() {
        let (rows, bytes) = changes(index);
        insert(&control, table, 0..rows, bytes);
    }
    let frontier = || control.frontier(&directory.sinks[0].1.name).unwrap();
    let stopped = frontier().unwrap();
    host.until("outage", async |_| frontier() > Some(stopped + 3000))
        .await;
    for table in tables.take(13) {
        control.compact(&table.name, u64::MAX).unwrap();
    }
    control.start();

    // No result is delivered, so without the budget the server would now hold all of them: 5 MiB.
    // The pools have room for one slice, and for at most 16 other reads.
    host.until("queue", async |_| {
        let queued = queued(&directory).await;
        assert!(queued.iter().all(|sink| sink["stuck"].is_null()));
        queued.len() >= 83
    })
    .await;
    host.until_logged("queued: other reads occupy").await;
    control.withhold_results(false);
    delivered(&directory, &mut host, |sink| changes(sink).0).await;
    let peak = control.take_peak_buffered_bytes();
    assert!((300_000..=MAX_BUFFERED).contains(&peak), "{peak}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_paused_sink_frees_the_budget_and_a_queued_one_stops_cleanly() {
    let (directory, control) = directory(1, 2).await;
    for (_, table, _) in &directory.sinks {
        insert(&control, table, 0..270, 2500);
    }
    control.withhold_results(true);
    let mut host = directory.serve(&[]).unwrap();
    let mut waiting = Vec::new();
    host.until("queue", async |_| {
        waiting = queued(&directory).await;
        waiting.len() == 1
    })
    .await;
    let reader = if waiting[0]["tenant"] == "acme" {
        "other/s0"
    } else {
        "acme/s0"
    };
    command(&directory, &format!("pause {reader}")).await;
    host.until("turn", async |_| {
        let sinks = statuses(&directory).await;
        let is = |state: &str| sinks.iter().any(|sink| sink["state"] == state);
        is("paused") && is("snapshot")
    })
    .await;
    command(&directory, &format!("resume {reader}")).await;
    host.until("queue", async |_| queued(&directory).await.len() == 1)
        .await;
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
    assert!(
        !ended.output.contains("no longer counts"),
        "{}",
        ended.output
    );

    control.withhold_results(false);
    let mut host = directory.serve(&[]).unwrap();
    delivered(&directory, &mut host, |_| 270).await;
}
