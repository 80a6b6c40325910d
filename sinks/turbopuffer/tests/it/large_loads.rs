//! Snapshots against the emulator: its backlog, failed requests, crashes, and what embeddings cost.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::{ColumnType, Context, Error, HttpError, ReadBack, Sink, View};
use serde_json::{Value, json};
use turbopuffer_sim::Indexing;
use turbopuffer_sink::Turbopuffer;

use crate::support::world::*;
use crate::support::*;
use crate::vectors::texts;

#[test]
fn a_snapshot_larger_than_the_backlog_is_loaded_once_and_indexed_before_the_switch() {
    let world = World::new(json!({}));
    world.server.set_indexing(Indexing {
        rows_per_second: 1,
        max_rows: 50,
        ..Indexing::default()
    });
    world.intercept(|world, request| {
        let name = body(request)["patch_rows"][0]["active"]
            .as_str()?
            .to_owned();
        let metadata = world.call(
            "GET",
            &format!("/v2/namespaces/{name}/metadata"),
            &json!({}),
        );
        assert_eq!(metadata["index"]["status"], "up-to-date");
        None
    });
    world.write(snapshot(500)).unwrap();
    assert!(world.throttled.get() > 0);
    assert_eq!((world.namespaces().len(), world.active().len()), (1, 500));
}

#[test]
fn a_backlog_that_is_reported_late_is_awaited() {
    for (late_ms, row_count) in [(1, 50), (5000, 0)] {
        let world = World::new(json!({}));
        world.intercept(move |world, request| {
            let metadata = match world.elapsed_ms.get() {
                ms if ms < late_ms => {
                    json!({"index": {"status": "up-to-date"}, "approx_row_count": row_count})
                }
                ..20_000 => json!({"index": {"status": "updating", "unindexed_bytes": 1}}),
                _ => return None,
            };
            request
                .url
                .ends_with("/metadata")
                .then(|| answer(200, metadata))
        });
        world.write(snapshot(50)).unwrap();
        assert_eq!(world.elapsed_ms.get(), 20_500);
    }
}

#[test]
fn readers_switch_despite_a_backlog_only_if_searches_cover_it() {
    const LATE_MS: u64 = 8 * 60 * 1000;
    for (bytes, switched_ms) in [(128 << 20, 60_000), ((128 << 20) + 1, LATE_MS + 500)] {
        let world = World::new(json!({}));
        world.intercept(move |world, request| {
            let metadata = json!({"index": {"status": "updating", "unindexed_bytes": bytes}});
            let is_behind = request.url.ends_with("/metadata") && world.elapsed_ms.get() < LATE_MS;
            is_behind.then(|| answer(200, metadata))
        });
        world.write(snapshot(50)).unwrap();
        assert_eq!(world.elapsed_ms.get(), switched_ms);
    }
}

#[test]
fn readers_do_not_switch_while_the_backlog_is_unknown() {
    let world = World::new(json!({}));
    let is_metadata = |url: &str| url.ends_with("/metadata");
    world.intercept(move |_, request| is_metadata(&request.url).then(|| raw(503, "", &[])));
    let written = world.write(snapshot(50));
    assert!(matches!(written, Err(Error::Retryable(_))));
    assert_eq!(world.documents("docs-control")[0]["active"], Value::Null);
}

#[test]
fn views_share_the_wait_for_a_second_reading() {
    let world = World::new(json!({}));
    let second = View {
        name: "w".into(),
        ..titled()
    };
    let context = Context {
        sink_id: "sink-1".into(),
        config: config(world.settings.clone()),
        views: vec![titled(), second],
    };
    let (mut sink, _) = Turbopuffer::open(&world, context).unwrap();
    let mut batch = snapshot(20);
    batch.info.snapshot_of.push(1);
    batch
        .chunks
        .push(chunk(1, batch.chunks[0].columns().to_vec(), 20, &[]));
    sink.write(&mut batch, None, "A").unwrap();
    assert_eq!(world.elapsed_ms.get(), 500);
}

#[test]
fn any_request_of_a_load_can_fail_without_repeating_other_work() {
    let world = World::embedding(SERVICE);
    let mut requests = 0;
    world.intercept(move |world, request| {
        let is_switch = body(request)["patch_rows"][0]["active"].is_string();
        if !is_switch
            && (request.url.contains("docs-control")
                || request.url.contains('?')
                || body(request)["create_namespace"] == true)
        {
            return None;
        }
        requests += 1;
        match requests % 4 {
            1 => Some(raw(503, "", &[])),
            2 => Some(raw(429, "", &[("retry-after", "30")])),
            3 if request.url != SERVICE => Some(
                world
                    .deliver(request)
                    .and(Err(HttpError::MaybeSent("timeout".into()))),
            ),
            _ => None,
        }
    });
    world.write(snapshot(50)).unwrap();
    assert_eq!(
        (
            world.namespaces().len(),
            world.active().len(),
            world.embedded.get()
        ),
        (1, 50, 50)
    );
}

#[test]
fn a_timed_out_request_that_arrives_after_the_switch_changes_nothing() {
    let world = World::new(json!({}));
    let (delay, delayed) = std::sync::mpsc::sync_channel(1);
    world.intercept(move |_, request| {
        (has_rows(request) && delay.try_send(request.clone()).is_ok())
            .then(|| Err(HttpError::MaybeSent("timeout".into())))
    });
    world.write(snapshot(11)).unwrap();
    let newer = json!({"upsert_rows": [{"id": 1, "mz_timestamp": 200, "deleted": true}]});
    world.call(
        "POST",
        &format!("/v2/namespaces/{}", world.namespaces()[0]),
        &newer,
    );
    let _ = world.deliver(&delayed.try_recv().unwrap()).unwrap();
    assert_eq!(world.active()[0]["deleted"], true);
}

#[test]
fn failed_snapshots_are_deleted_before_the_first_commit() {
    let world = World::new(json!({}));
    for _ in 0..3 {
        world.crash_after(1);
        world.write(snapshot(30)).unwrap_err();
        assert_eq!(world.namespaces().len(), 1);
    }
    world.intercept(|_, request| has_rows(request).then(|| raw(503, "", &[])));
    assert!(matches!(
        world.write(snapshot(30)),
        Err(Error::Retryable(_))
    ));
    assert_eq!(world.namespaces().len(), 0);
}

#[test]
fn each_text_is_embedded_once_across_crashes_retries_and_snapshots() {
    for endpoint in [SERVICE, "turbopuffer"] {
        let mut world = World::embedding(endpoint);
        one_request_at_a_time(&mut world, 10);
        for writes in [3, 1, 1, 2, 1, 4] {
            world.crash_after(writes);
            world.write(snapshot(50)).unwrap_err();
            assert!(world.namespaces().len() <= 4);
        }
        world.intercept(|_, _| None);
        for batch in [snapshot(50), puts(60), puts(60), snapshot(70)] {
            let rows = batch.info.rows as usize;
            world.write(batch).unwrap();
            assert_eq!(
                (world.embedded.get(), world.active().len()),
                (rows, rows),
                "{endpoint}"
            );
        }
        for document in world.active() {
            assert_eq!(
                document["meaning"][0].as_f64(),
                document["id"].as_f64(),
                "{endpoint}"
            );
        }
    }
}

#[test]
fn another_model_reuses_nothing_and_costs_one_probe_of_its_size() {
    let mut world = World::embedding(SERVICE);
    world.write(snapshot(5)).unwrap();
    world.settings["transforms"][0]["model"] = json!("large");
    world.write(snapshot(5)).unwrap();
    assert_eq!(world.embedded.get(), 11);
}

#[test]
fn a_rounded_key_with_a_hashed_id_is_read_back_exactly() {
    let world = World::new(json!({"types": {"n": "float"}}));
    let (mut sink, _) = world.open(view(
        "v",
        2,
        &[("t", ColumnType::Text), ("n", ColumnType::Numeric(None))],
    ));
    let long = "x".repeat(100);
    let exact = "0.12345678901234567890123";
    let mut batch = changes(vec![full(texts(&[&long])), full(texts(&[exact]))], 1);
    batch.info.snapshot_of = vec![0];
    sink.write(&mut batch, None, "A").unwrap();
    let rows: Value = serde_json::from_str(&sink.rows(0, None, 10).unwrap().rows).unwrap();
    assert_eq!(
        rows,
        json!([{"t": long, "n": exact, "mz:rejected": "absent", "mz:normalize": {"n": ["decimal"]}}])
    );
}
