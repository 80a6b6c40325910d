//! The indexes and the pinning that an operator adds to a namespace outlast snapshots.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::{ColumnType, Values};
use serde_json::{Value, json};

use crate::support::world::*;
use crate::support::*;

/// Gives a namespace two indexes on `title`, and pins it.
pub fn add_by_hand(world: &World, namespace: &str) {
    let title = json!({"type": "string", "full_text_search": {"stemming": true}, "regex": true});
    let schema = json!({"schema": {"title": title}});
    world.call("POST", &format!("/v2/namespaces/{namespace}"), &schema);
    let path = format!("/v1/namespaces/{namespace}/metadata");
    world.call("PATCH", &path, &json!({"pinning": {"replicas": 2}}));
}

/// What is left of [`add_by_hand`].
pub fn additions(world: &World, namespace: &str) -> Value {
    let path = format!("/v2/namespaces/{namespace}/metadata");
    let metadata = world.call("GET", &path, &json!({}));
    let title = &metadata["schema"]["title"];
    let stemming = &title["full_text_search"]["stemming"];
    json!([stemming, title["regex"], metadata["pinning"]["replicas"]])
}

fn with_additions() -> World {
    let world = World::new(json!({}));
    world.write(snapshot(3)).unwrap();
    add_by_hand(&world, &world.active_name());
    world
}

fn active_additions(world: &World) -> Value {
    additions(world, &world.active_name())
}

#[test]
fn additions_follow_every_snapshot_until_the_configuration_turns_them_off() {
    let mut world = with_additions();
    for rows in [30, 0, 3] {
        world.write(snapshot(rows)).unwrap();
        assert_eq!(active_additions(&world), json!([true, true, 2]));
    }
    world.settings["schema"] = json!({"title": {"regex": false}});
    world.settings["pinning"] = json!(false);
    world.write(snapshot(3)).unwrap();
    assert_eq!(active_additions(&world), json!([true, null, null]));
}

#[test]
fn an_index_does_not_outlast_the_type_of_its_attribute() {
    let mut world = with_additions();
    let columns = [("id", ColumnType::Uint64), ("title", ColumnType::Uint64)];
    world.view = view("v", 1, &columns);
    let one = || full(Values::Uints(vec![1]));
    let batch = as_snapshot(changes(vec![one(), one()], 1));
    world.write(batch).unwrap();
    assert_eq!(active_additions(&world), json!([null, null, 2]));
}

#[test]
fn a_snapshot_fails_if_it_cannot_read_the_additions() {
    let world = with_additions();
    let former = world.active_name();
    let path = format!("{former}/metadata");
    world.intercept(move |_, request| request.url.ends_with(&path).then(|| raw(503, "", &[])));
    world.write(snapshot(3)).unwrap_err();
    assert_eq!(world.namespaces(), [former]);
}
