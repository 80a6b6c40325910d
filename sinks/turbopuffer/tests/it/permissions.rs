//! API keys that lack a permission.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::{Diagnose, Error, HttpError, Maintain, Retire};
use serde_json::json;
use turbopuffer_sim::{Account, Permission};

use crate::support::world::*;

fn permit(world: &World, permissions: &[Permission]) {
    world.server.set_account(Account {
        permissions: permissions.to_vec(),
        ..Account::default()
    });
}

fn forbid_listing(world: &World) {
    permit(world, &[Permission::Read, Permission::Write]);
}

#[test]
fn a_key_that_cannot_list_deletes_retired_namespaces_and_tombstones() {
    let world = World::new(json!({"retired_grace": "0s", "tombstone_grace": "1h"}));
    forbid_listing(&world);
    for _ in 0..3 {
        world.write(snapshot(2)).unwrap();
    }
    let tombstone =
        json!({"upsert_rows": [{"id": 9, "deleted": true, "mz_timestamp": 1, "written_at": 1}]});
    world.call(
        "POST",
        &format!("/v2/namespaces/{}", world.active_name()),
        &tombstone,
    );
    assert_eq!(world.active().len(), 3);
    world.run(&mut puts(2)).unwrap().maintain(100).unwrap();
    assert_eq!(world.namespaces(), [world.active_name()]);
    assert_eq!(world.active().len(), 2);
}

#[test]
fn without_listing_a_crash_at_any_request_of_a_snapshot_leaves_no_namespace() {
    for retires in [false, true] {
        // The first two requests open the sink.
        for requests in 2.. {
            let world = World::new(json!({"retired_grace": "0s"}));
            forbid_listing(&world);
            world.write(snapshot(1)).unwrap();
            let mut left = requests;
            world.intercept(move |_, _| {
                left -= 1;
                (left < 0).then(|| Err(HttpError::Denied("killed".into())))
            });
            let is_complete = world.write(snapshot(11)).is_ok();
            world.intercept(|_, _| None);
            if retires {
                let (mut sink, stored) = world.open(titled());
                sink.retire(&stored.unwrap(), false).unwrap();
                assert_eq!(world.namespaces(), [""; 0], "{requests}");
            } else {
                world.run(&mut puts(1)).unwrap().maintain(100).unwrap();
                assert_eq!(world.namespaces(), [world.active_name()], "{requests}");
            }
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn a_fenced_worker_that_cannot_list_creates_no_namespace() {
    let world = World::new(json!({}));
    forbid_listing(&world);
    let mut fenced = world.run(&mut snapshot(1)).unwrap();
    world.write(puts(1)).unwrap();
    let result =
        mz_sink_guest::Sink::write(&mut fenced, &mut snapshot(1), Some("after claim 1"), "late");
    assert!(
        matches!(result, Err(Error::Conflict(Some(_)))),
        "{result:?}"
    );
    assert_eq!(world.namespaces().len(), 1);
}

#[test]
fn a_foreign_name_in_the_control_document_is_not_deleted() {
    let world = World::new(json!({}));
    forbid_listing(&world);
    world.write(snapshot(1)).unwrap();
    let foreign = "docs-0123456789-g1-e1-0123456789ab";
    world.call(
        "POST",
        &format!("/v2/namespaces/{foreign}"),
        &json!({"upsert_rows": [{"id": 1}]}),
    );
    let patch =
        json!({"patch_rows": [{"id": "sink-1", "loading": [foreign], "retired": [foreign]}]});
    world.call("POST", "/v2/namespaces/docs-control", &patch);
    let (mut sink, stored) = world.open(titled());
    assert_eq!(sink.belongings().unwrap().len(), 1);
    sink.retire(&stored.unwrap(), false).unwrap();
    assert_eq!(world.documents(foreign).len(), 1);
}

#[test]
fn diagnostics_name_the_missing_permission_and_create_nothing() {
    let world = World::new(json!({}));
    let (mut sink, _) = world.open(titled());
    assert_eq!(world.warnings(&mut sink), [""; 0]);
    forbid_listing(&world);
    assert!(world.warnings(&mut sink)[0].contains("lacks the list permission"));
    permit(&world, &[Permission::Read, Permission::List]);
    let error = sink.diagnose().unwrap_err().to_string();
    assert!(error.contains("lacks the write permission"), "{error}");
    assert_eq!(world.namespaces(), [""; 0]);
}
