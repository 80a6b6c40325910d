//! What only the Rust library exposes, or needs no second test in other languages.

use std::process::Command;
use std::time::Duration;

use e2e::World;
use futures::{StreamExt, TryStreamExt};
use materialize_sim::{Column, Control};
use mz_sink_subscribe::{Batch, Subscribe, Subscription};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{in_time, root};

pub(super) const HOUR: Option<u64> = Some(3_600_000);

pub(super) fn create(control: &Control, table: &str, retention: Option<u64>) {
    let columns = vec![
        Column::declared("k", "int").unwrap(),
        Column::declared("v", "text").unwrap(),
    ];
    control.create_table(table, columns, retention).unwrap();
}

pub(super) fn insert(control: &Control, table: &str, count: u32, value: &str) -> u64 {
    let rows = (0..count).map(|k| (vec![Some(k.to_string()), Some(value.into())], 1));
    control.apply(table, rows.collect()).unwrap()
}

pub(super) async fn next(batches: &mut Subscription) -> Batch {
    in_time(batches.next()).await.unwrap().unwrap()
}

pub(super) async fn read_past(batches: &mut Subscription, time: u64) -> Vec<Batch> {
    let mut parts = Vec::new();
    while parts.last().and_then(Batch::frontier) <= Some(time) {
        parts.push(next(batches).await);
    }
    parts
}

#[test]
#[ignore = "long-running"]
fn the_library_is_built_without_wasmtime_and_the_embedded_sinks() {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--frozen",
            "--package=mz-sink-subscribe",
            "--edges=no-dev",
            "--format={lib}",
        ])
        .current_dir(root())
        .output()
        .unwrap();
    let tree = String::from_utf8_lossy(&output.stdout);
    assert!(tree.contains("mz_sink_driver"), "{output:?}");
    for heavy in ["wasmtime", "mz_sink_builtins", "sqlite"] {
        assert!(!tree.contains(heavy), "{tree}");
    }
}

#[tokio::test]
async fn a_row_takes_the_types_that_its_fields_ask_for() {
    #[derive(Debug, Deserialize, PartialEq)]
    enum State {
        Paid,
    }
    let (world, control) = World::controlled().await.unwrap();
    let values = [
        ("numeric", "18446744073709551616"),
        ("numeric", "1.5"),
        ("text", "Paid"),
        ("bytea", r"\x00ff"),
        ("bigint[]", "{9007199254740993}"),
        ("jsonb", "[0.12345678901234567890123]"),
        ("real", "Infinity"),
    ];
    let columns = values
        .iter()
        .zip('a'..)
        .map(|(value, name)| Column::declared(name, value.0).unwrap());
    control.create_table("t", columns.collect(), None).unwrap();
    control
        .apply(
            "t",
            vec![(values.map(|value| Some(value.1.into())).into(), 1)],
        )
        .unwrap();
    let batch = next(&mut Subscribe::views(["t"]).start(world.url()).unwrap()).await;
    let change = batch.changes().next().unwrap();
    let row: (i128, f64, State, Vec<u8>, [i64; 1], Box<RawValue>, f32) = change.row().unwrap();
    assert_eq!(
        (row.0, row.1, row.2, row.3),
        (1 << 64, 1.5, State::Paid, vec![0, 255])
    );
    assert_eq!(
        (row.4, row.5.get(), row.6),
        ([(1 << 53) + 1], values[5].1, f32::INFINITY)
    );
    let error = change.row::<(&str, i64)>().unwrap_err();
    assert_eq!(error.code(), "row-mismatch");
    assert!(
        error.to_string().contains(r#"of "t": column "b""#),
        "{error}"
    );
    assert!(!format!("{batch:?} {change:?}").contains("Paid"));
}

#[tokio::test]
async fn without_retention_a_reconnect_resumes_and_a_restart_takes_a_snapshot() {
    let (world, control) = World::controlled().await.unwrap();
    create(&control, "t", None);
    let request = Subscribe::views(["t"]).idle_interval(Duration::ZERO);
    let mut batches = request.clone().start(world.url()).unwrap();
    let first = next(&mut batches).await;
    read_past(&mut batches, insert(&control, "t", 1, "a")).await;
    assert!(control.holds() > 0);
    control.kill_subscriptions();
    let time = insert(&control, "t", 1, "b");
    let parts = read_past(&mut batches, time).await;
    assert_eq!(parts.iter().flat_map(Batch::replace).count(), 0);
    assert_eq!(parts.iter().flat_map(Batch::changes).count(), 1);
    drop(batches);
    e2e::until("compaction", async || {
        control.read_frontier("t").unwrap() > time
    })
    .await;
    let again = next(&mut request.resume(first.token()).start(world.url()).unwrap()).await;
    assert_eq!((again.replace().count(), again.changes().count()), (1, 2));
}

#[tokio::test]
async fn a_token_that_is_ahead_of_the_server_gets_a_snapshot() {
    let mut token: Option<String> = None;
    for ahead in [3_600_000, 0] {
        let (world, control) = World::controlled().await.unwrap();
        create(&control, "t", HOUR);
        let time = insert(&control, "t", 1, "a") + ahead;
        if ahead > 0 {
            control.set_clock(Some(time + 100));
        }
        let request = Subscribe::views(["t"]).resume(token.as_deref());
        let batch = next(&mut request.start(world.url()).unwrap()).await;
        assert_eq!((batch.replace().count(), batch.changes().count()), (1, 1));
        assert!((time..time + 600_000).contains(&batch.frontier().unwrap()));
        token = batch.token().map(Into::into);
    }
}

#[tokio::test]
async fn an_interrupted_snapshot_is_cancelled_and_repeats_no_change_of_another_view() {
    let (world, control) = World::controlled().await.unwrap();
    create(&control, "small", HOUR);
    create(&control, "large", HOUR);
    let first = next(&mut Subscribe::views(["small"]).start(world.url()).unwrap()).await;
    insert(&control, "small", 1, "a");
    insert(&control, "large", 2000, &"x".repeat(4000));
    control.set_max_result_size(Some(1 << 20));
    let request = Subscribe::views(["small", "large"]).resume(first.token());
    let mut batches = request
        .buffer(1 << 20, 1 << 30, world.file(""))
        .start(world.url())
        .unwrap();
    let mut parts = vec![next(&mut batches).await];
    control.drop_object("large").unwrap();
    create(&control, "large", HOUR);
    parts.extend(read_past(&mut batches, insert(&control, "large", 3, "b")).await);

    let restart = parts
        .iter()
        .rposition(|part| part.replace().eq(["large"]))
        .unwrap();
    let (cancelled, kept) = parts.split_at(restart);
    assert!(restart > 0 && kept[0].is_first());
    assert!(cancelled.iter().all(|batch| batch.token().is_none()));
    assert!(
        cancelled
            .iter()
            .flat_map(Batch::changes)
            .all(|change| change.view() == "large")
    );
    assert_eq!(kept.iter().flat_map(Batch::changes).count(), 4);
}

#[tokio::test]
async fn a_backlog_larger_than_memory_arrives_whole_and_the_stream_ends_at_its_bound() {
    let (world, control) = World::controlled().await.unwrap();
    create(&control, "t", HOUR);
    let request = Subscribe::views(["t"]).buffer(64 << 10, 1 << 30, world.file(""));
    let first = next(&mut request.clone().start(world.url()).unwrap()).await;
    let times = ["a", "b", "c"].map(|value| insert(&control, "t", 500, &value.repeat(4000)));
    let batches = request
        .resume(first.token())
        .up_to(times[2])
        .start(world.url())
        .unwrap();
    let parts: Vec<_> = in_time(batches.try_collect()).await.unwrap();
    let found = parts
        .iter()
        .flat_map(Batch::changes)
        .map(|change| change.timestamp());
    assert!(found.eq([[times[0]; 500], [times[1]; 500]].concat()));
    assert_eq!(parts.last().unwrap().frontier(), Some(times[2]));
}

#[tokio::test]
async fn a_key_gives_upserts_and_a_duplicate_is_an_error() {
    let (world, control) = World::controlled().await.unwrap();
    create(&control, "t", HOUR);
    insert(&control, "t", 2, "a");
    let request = Subscribe::views(["t"])
        .key(["k"])
        .idle_interval(Duration::ZERO);
    let mut batches = request.start(world.url()).unwrap();
    next(&mut batches).await;
    world
        .sql(&["DELETE FROM t WHERE k = 1", "UPDATE t SET v = 'b'"])
        .await
        .unwrap();
    let parts = read_past(&mut batches, control.frontier("t").unwrap().unwrap()).await;
    let changes = parts.iter().flat_map(Batch::changes);
    let changes: Vec<(_, (i32, Option<&str>))> = changes
        .map(|change| (change.diff(), change.row().unwrap()))
        .collect();
    assert_eq!(changes, [(-1, (1, None)), (1, (0, Some("b")))]);
    insert(&control, "t", 1, "c");
    let error = in_time(batches.try_collect::<Vec<_>>()).await.unwrap_err();
    assert_eq!(error.code(), "key-violation");
}

#[tokio::test]
async fn a_large_snapshot_is_read_once_unless_it_has_duplicated_rows() {
    let (world, control) = World::controlled().await.unwrap();
    create(&control, "t", HOUR);
    for (added, total, reads) in [(500, 500, 1), (1, 501, 3)] {
        let time = insert(&control, "t", added, &"x".repeat(2000));
        let before = control.statements().len();
        let request = Subscribe::views(["t"]).buffer(1 << 20, 1 << 30, world.file(""));
        let parts = read_past(&mut request.start(world.url()).unwrap(), time).await;
        let start = parts
            .iter()
            .rposition(|part| part.replace().eq(["t"]))
            .unwrap();
        let changes = parts[start..].iter().flat_map(Batch::changes);
        assert_eq!(changes.map(|change| change.diff()).sum::<i64>(), total);
        let statements = control.statements().split_off(before);
        let is_snapshot =
            |sql: &&String| sql.contains("SUBSCRIBE") && !sql.contains("SNAPSHOT = false");
        assert_eq!(
            statements.iter().filter(is_snapshot).count(),
            reads,
            "{statements:#?}"
        );
    }
}

#[tokio::test]
async fn a_token_does_not_follow_its_name_into_another_schema() {
    let (world, control) = World::controlled().await.unwrap();
    control.create_schema("staging");
    create(&control, "t", HOUR);
    create(&control, "staging.t", HOUR);
    let first = next(&mut Subscribe::views(["t"]).start(world.url()).unwrap()).await;
    control.drop_object("t").unwrap();
    let request = Subscribe::views(["t"]).resume(first.token());
    let ended = in_time(request.start(world.url()).unwrap().next()).await;
    assert_eq!(ended.unwrap().unwrap_err().code(), "object-replaced");
}

/// Returns a batch of `blue.t` from just before an empty table takes its name. The clock stands still.
async fn batch_before_swap(world: &World, control: &Control) -> Batch {
    for schema in ["blue", "green"] {
        control.create_schema(schema);
        create(control, &format!("{schema}.t"), HOUR);
    }
    control.set_clock(Some(insert(control, "blue.t", 1, "a") + 10_000));
    let batch = next(&mut Subscribe::views(["blue.t"]).start(world.url()).unwrap()).await;
    control.swap_schemas("blue", "green").unwrap();
    batch
}

#[tokio::test]
async fn a_swap_whose_snapshot_would_be_after_the_end_is_a_typed_error() {
    let (world, control) = World::controlled().await.unwrap();
    let first = batch_before_swap(&world, &control).await;
    let end = first.frontier().unwrap() + 1;
    for now in [end + 1, end + 1000] {
        control.set_clock(Some(now));
        let request = Subscribe::views(["blue.t"])
            .resume(first.token())
            .up_to(end);
        let ended = in_time(request.start(world.url()).unwrap().next()).await;
        assert_eq!(ended.unwrap().unwrap_err().code(), "up-to-passed");
    }
}

#[tokio::test]
async fn tokens_of_one_frontier_tell_whether_a_swap_was_applied() {
    let (world, control) = World::controlled().await.unwrap();
    let before = batch_before_swap(&world, &control).await;
    let resume = async |batch: &Batch| {
        let request = Subscribe::views(["blue.t"]).idle_interval(Duration::ZERO);
        next(&mut request.resume(batch.token()).start(world.url()).unwrap()).await
    };
    let after = resume(&before).await;
    assert_eq!(
        (after.frontier(), after.replace().count()),
        (before.frontier(), 1)
    );
    control.set_clock(after.frontier().map(|frontier| frontier + 1000));
    assert_eq!(resume(&before).await.replace().count(), 1);
    assert_eq!(resume(&after).await.replace().count(), 0);
}
