//! Encryption, sharding and pinning.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::Maintain;
use serde_json::{Value, json};

use crate::support::world::*;
use crate::support::*;

fn metadata(world: &World, namespace: &str) -> Value {
    world.call(
        "GET",
        &format!("/v2/namespaces/{namespace}/metadata"),
        &json!({}),
    )
}

fn pinning(world: &World) -> Value {
    metadata(world, &world.active_name())["pinning"].take()
}

#[test]
fn every_incarnation_gets_the_settings_even_without_rows() {
    let world = World::new(json!({
        "encryption": {"key_name": "arn:aws:kms:key"},
        "sharding": {"num_shards": 4},
        "pinning": {"replicas": 2},
    }));
    for batch in [snapshot(3), puts(5), snapshot(0)] {
        world.write(batch).unwrap();
        let found = metadata(&world, &world.active_name());
        assert_eq!(
            found["encryption"],
            json!({"mode": "customer-managed", "key_name": "arn:aws:kms:key"})
        );
        assert_eq!(found["sharding"], json!({"num_shards": 4}));
        assert_eq!(found["pinning"], json!({"replicas": 2}));
    }
    assert_eq!(metadata(&world, "docs-control")["pinning"], Value::Null);
}

#[test]
fn maintenance_applies_changed_pinning_and_repeats_a_failed_attempt() {
    let mut world = World::new(json!({"pinning": true}));
    world.intercept(|_, request| (request.method == "PATCH").then(|| raw(503, "", &[])));
    world.write(snapshot(1)).unwrap();
    assert_eq!(pinning(&world), Value::Null);
    world.intercept(|_, _| None);
    for (setting, expected) in [
        (json!(true), json!({"replicas": 1})),
        (Value::Null, json!({"replicas": 1})),
        (json!(false), Value::Null),
    ] {
        world.settings["pinning"] = setting;
        world.run(&mut puts(1)).unwrap().maintain(100).unwrap();
        assert_eq!(pinning(&world), expected);
    }
}

#[test]
fn a_key_that_the_service_rejects_stops_the_snapshot_with_its_message() {
    let world = World::new(json!({"encryption": {"key_name": "mykey"}}));
    let error = world.write(snapshot(1)).unwrap_err().to_string();
    assert!(error.contains("Malformed Cloud KMS crypto key"), "{error}");
}

#[test]
fn encryption_needs_a_key_unless_it_is_the_default() {
    for encryption in [json!({}), json!({"mode": "default", "key_name": "arn:k"})] {
        let result = open(
            &FakeHost::default(),
            json!({"encryption": encryption}),
            vec![titled()],
        );
        assert!(
            result
                .map(drop)
                .unwrap_err()
                .to_string()
                .contains("`encryption.")
        );
    }
}

#[test]
fn a_setting_that_the_active_namespace_lacks_gets_a_warning() {
    let host = FakeHost::default();
    let settings = json!({"encryption": {"key_name": "arn:k"}, "sharding": {"num_shards": 1}});
    opened(&host, settings, titled(), "A");
    let logged = host.logged();
    assert!(
        logged.len() == 1 && logged[0].contains("encryption"),
        "{logged:?}"
    );
}
