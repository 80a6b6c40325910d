//! Writes that turbopuffer rejects: which rows become dead letters, and when none does.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{ColumnType, Error, Failure, Sink, Values};
use serde_json::{Value, json};
use turbopuffer_sim::Account;

mod advice;
mod evidence;

use crate::support::world::*;
use crate::support::*;

const FIX_THE_CAUSE: &str =
    "Fix the cause, for example in the account's quotas or billing, and try again";

fn reject_value(world: &World, value: &str) {
    world.server.set_account(Account {
        invalid_values: vec![value.into()],
        ..Account::default()
    });
}

/// The title of each document; null for a tombstone.
fn titles(world: &World) -> Value {
    world
        .active()
        .iter()
        .map(|document| document["title"].clone())
        .collect()
}

fn rejected(batch: &ChunkBatch) -> Vec<u64> {
    batch.rejected.iter().map(|rejected| rejected.row).collect()
}

#[track_caller]
fn permanent<T>(result: Result<T, Error>) -> Failure {
    match result.map(drop) {
        Err(Error::Permanent(failure)) => failure,
        other => panic!("not permanent: {other:?}"),
    }
}

fn worlds() -> [World; 3] {
    [
        World::new(json!({})),
        World::embedding(SERVICE),
        World::embedding("turbopuffer"),
    ]
}

#[test]
fn a_null_key_is_a_dead_letter_that_names_its_column_and_a_remedy() {
    let mut world = World::new(json!({}));
    let text = |name| (name, ColumnType::Text);
    world.view = view("v", 1, &["region", "title"].map(text));
    let regions = with_nulls(0b01, Values::texts(["north", ""]));
    let mut batch = as_snapshot(changes(vec![regions, full(Values::texts(["a", "b"]))], 2));
    world.run(&mut batch).unwrap();
    assert_eq!((rejected(&batch), titles(&world)), (vec![1], json!(["a"])));
    assert_eq!(batch.rejected[0].category, "null-key");
    assert_eq!(
        batch.rejected[0].message,
        "the key column `region` of `v` is NULL, so the row has no document id; replace NULL in the \
         view, for example with COALESCE"
    );
}

#[test]
fn only_the_rejected_rows_become_dead_letters_with_the_servers_message() {
    for world in worlds() {
        reject_value(&world, "CANARY");
        let mut batch = as_snapshot(rows_at(60, &["CANARY", "b", "c", "CANARY"]));
        world.run(&mut batch).unwrap();
        assert_eq!(
            (rejected(&batch), titles(&world)),
            (vec![0, 3], json!(["b", "c"]))
        );

        let mut batch = rows_at(70, &["a", "CANARY", "d"]);
        world.run(&mut batch).unwrap();
        assert_eq!(
            (rejected(&batch), titles(&world)),
            (vec![1], json!(["a", null, "d"]))
        );
        assert_eq!(batch.server_messages[&1], "invalid value: CANARY");
        assert!(!batch.rejected[0].message.contains("CANARY"));

        // No other row shows that writes work.
        let mut batch = rows_at(80, &["CANARY"]);
        world.run(&mut batch).unwrap();
        assert_eq!(
            (rejected(&batch), titles(&world)),
            (vec![0], json!([null, null, "d"]))
        );

        // A replay has the timestamp of the rejected row.
        reject_value(&world, "other");
        world.write(rows_at(80, &["CANARY"])).unwrap();
        assert_eq!(titles(&world), json!(["CANARY", null, "d"]));
    }
}

#[test]
fn rows_are_isolated_after_413_and_422_too() {
    for (status, category) in [(413, "row-too-large"), (422, "refused")] {
        let world = World::new(json!({}));
        world.intercept(move |_, request| {
            body(request)
                .to_string()
                .contains("bad")
                .then(|| raw(status, "why", &[]))
        });
        let mut batch = as_snapshot(rows_at(60, &["a", "bad", "c"]));
        world.run(&mut batch).unwrap();
        assert_eq!(
            (rejected(&batch), titles(&world)),
            (vec![1], json!(["a", "c"]))
        );
        assert_eq!(batch.rejected[0].category, category);
    }
}

#[test]
fn a_rejected_key_does_not_stop_the_sink_although_its_tombstone_is_rejected_too() {
    let world = World::new(json!({}));
    world.write(snapshot(1)).unwrap();
    world.intercept(|_, request| {
        let has_key = body(request)["upsert_columns"]["id"]
            .as_array()?
            .contains(&json!(2));
        has_key.then(|| raw(400, "invalid id", &[]))
    });
    let mut batch = rows_at(95, &["a", "b", "c"]);
    world.run(&mut batch).unwrap();
    assert_eq!(
        (rejected(&batch), titles(&world)),
        (vec![1], json!(["a", "c"]))
    );
}

#[test]
fn an_error_that_no_row_causes_stops_the_sink_and_is_shown() {
    for world in worlds() {
        world.write(as_snapshot(rows_at(60, &["a", "b"]))).unwrap();
        world.intercept(|_, request| {
            let title = body(request)["upsert_columns"]["title"][0]
                .as_str()?
                .to_owned();
            Some(answer(
                400,
                json!({"error": format!("over quota at {title}")}),
            ))
        });
        for mut batch in [
            rows_at(70, &["CANARY"]),
            rows_at(70, &["CANARY"; 30]),
            snapshot(30),
        ] {
            let Err(Error::Permanent(failure)) = world.run(&mut batch).map(drop) else {
                panic!("not permanent");
            };
            assert!(
                failure
                    .text()
                    .ends_with(&format!("“over quota at probe”. {FIX_THE_CAUSE}")),
                "{failure}"
            );
            assert_eq!(
                (rejected(&batch), titles(&world)),
                (vec![], json!(["a", "b"]))
            );
        }
    }
}

#[test]
fn an_error_that_begins_or_ends_during_isolation_blames_no_row() {
    let world = World::new(json!({}));
    world.write(snapshot(1)).unwrap();
    // Writes are counted from 0, and the second and third are the probe.
    for (rows, fails, succeeds) in [
        (1, (|n| n == 0) as fn(u32) -> bool, true),
        (4, |n| n != 1, false),
        (4, |n| n != 1 && n != 2, false),
    ] {
        let mut writes = 0..;
        world.intercept(move |_, request| {
            (has_rows(request) && fails(writes.next()?)).then(|| raw(400, "", &[]))
        });
        let mut batch = puts(rows);
        assert_eq!(world.run(&mut batch).is_ok(), succeeds);
        assert_eq!(batch.rejected, []);
    }
}

#[test]
fn requests_grow_again_after_a_size_limit_is_gone() {
    let mut world = World::new(json!({}));
    world.settings["max_request_rows"] = json!(1000);
    world.write(snapshot(1)).unwrap();
    let mut writes = 0;
    world.intercept(move |_, request| {
        writes += u32::from(has_rows(request));
        assert!(writes < 200);
        (has_rows(request) && writes == 1).then(|| raw(413, "", &[]))
    });
    let mut sink = world.run(&mut puts(2)).unwrap();
    sink.write(&mut rows_at(95, &["a"; 1000]), Some("after claim 2"), "B")
        .unwrap();
}

#[test]
fn readers_are_not_switched_to_a_snapshot_of_which_every_row_is_rejected() {
    let world = World::new(json!({}));
    world.write(snapshot(1)).unwrap();
    reject_value(&world, "CANARY");
    let mut batch = as_snapshot(rows_at(95, &["CANARY"; 12]));
    let error = world.run(&mut batch).map(drop).unwrap_err().to_string();
    assert!(
        error.contains("all-rows-rejected") && !error.contains("CANARY"),
        "{error}"
    );
    assert_eq!(batch.server_messages.len(), 1);
    assert_eq!(
        (world.namespaces().len(), titles(&world)),
        (1, json!(["x"]))
    );
}

#[test]
fn an_embeddings_service_that_rejects_every_text_makes_no_dead_letters() {
    let world = World::embedding(SERVICE);
    world.intercept(|_, request| (request.url == SERVICE).then(|| raw(400, "unknown model", &[])));
    let mut batch = snapshot(8);
    let error = world.run(&mut batch).map(drop).unwrap_err().to_string();
    assert!(error.contains("unknown model"), "{error}");
    assert_eq!(batch.rejected, []);
}
