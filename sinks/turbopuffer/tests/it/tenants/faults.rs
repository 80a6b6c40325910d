//! Crashes and stale workers, at every request, with and without the list permission.

use std::cell::Cell;

use mz_sink_guest::HttpError;
use turbopuffer_sim::Permission;

use super::*;

pub fn set_listing(world: &World, can_list: bool) {
    let mut account = Account::default();
    account
        .permissions
        .retain(|permission| can_list || *permission != Permission::List);
    world.server.set_account(account);
}

fn killed() -> Option<Answer> {
    Some(Err(HttpError::Denied("killed".into())))
}

/// Runs `test` with a loaded sink and the numbers 0, 1 and so on, until it returns false.
fn at_each_request(test: impl Fn(&World, usize) -> bool) {
    for can_list in [true, false] {
        let requests = (0..).take_while(|&request| {
            println!("request {request}, can_list: {can_list}");
            let world = world();
            set_listing(&world, can_list);
            world.write(load(&["a 1 old"])).unwrap();
            test(&world, request)
        });
        assert!(requests.count() > 3);
    }
}

/// Runs `event` before a request. If the worker `dies`, that request is the last one to arrive. The result
/// becomes true when the request is reached.
pub fn before_request(
    world: &World,
    request: usize,
    dies: bool,
    event: fn(&World),
) -> Rc<Cell<bool>> {
    let is_reached = Rc::new(Cell::new(false));
    let mut count = 0;
    let shared = is_reached.clone();
    world.intercept(move |world, _| {
        if shared.get() && dies {
            return killed();
        }
        if count == request {
            shared.set(true);
            event(world);
        }
        count += 1;
        None
    });
    is_reached
}

fn maintain(world: &World) {
    world.intercept(|_, _| None);
    world.run(&mut at(80, &[])).unwrap().maintain(100).unwrap();
}

/// Checks that only these tenants of the active snapshot have namespaces and, a day later, registrations.
fn assert_clean(world: &World, tenants: &[&str]) {
    maintain(world);
    world.elapsed_ms.update(|ms| ms + 25 * 3_600_000);
    maintain(world);
    let mut expected = Vec::from_iter(tenants.iter().map(|tenant| namespace(world, tenant)));
    expected.sort();
    assert_eq!(world.namespaces(), expected);
    assert_eq!(world.documents("docs-control").len(), 2 + tenants.len());
}

fn write(sink: &mut impl Sink, mut batch: ChunkBatch) -> Result<(), Error> {
    batch.info.epoch = 2;
    sink.write(&mut batch, Some("after claim 2"), "next")
}

#[test]
#[ignore = "long-running"]
fn a_crashed_snapshot_or_cleanup_switches_all_tenants_or_none_and_leaves_nothing() {
    at_each_request(|world, request| {
        let mut sink = world.run(&mut at(70, &[])).unwrap();
        let is_reached = before_request(world, request, true, |_| {});
        if write(&mut sink, load(&["a 1 new", "b 1 new"])).is_ok() {
            let _ = sink.maintain(100);
            assert_clean(world, &["a", "b"]);
            assert_eq!([titles(world, "a"), titles(world, "b")], [["new"], ["new"]]);
        } else {
            assert_clean(world, &["a"]);
            assert_eq!(titles(world, "a"), ["old"]);
        }
        is_reached.get()
    });
}

#[test]
fn a_crashed_commit_with_new_tenants_can_be_repeated() {
    at_each_request(|world, request| {
        let rows = ["a 1", "b 1 moved", "c 2 new"];
        let mut sink = world.run(&mut at(70, &[])).unwrap();
        before_request(world, request, true, |_| {});
        let has_crashed = write(&mut sink, at(75, &rows)).is_err();
        world.intercept(|_, _| None);
        read_back(world, 10).unwrap();
        world.write(at(75, &rows)).unwrap();
        assert_clean(world, &["a", "b", "c"]);
        let found = ["a", "b", "c"].map(|tenant| titles(world, tenant));
        assert_eq!(json!(found), json!([[], ["moved"], ["new"]]));
        has_crashed
    });
}

#[test]
#[ignore = "long-running"]
fn what_a_stale_worker_creates_in_a_deleted_snapshot_is_deleted_even_if_it_crashes() {
    for (dies, is_snapshot) in [(false, false), (true, false), (true, true)] {
        at_each_request(|world, request| {
            let mut stale = world.run(&mut at(70, &[])).unwrap();
            let is_reached = before_request(world, request, dies, |world| {
                world.write(at(75, &["b 1 stale"])).unwrap();
                world
                    .run(&mut load(&["b 1 new"]))
                    .unwrap()
                    .maintain(100)
                    .unwrap();
            });
            let batch = at(75, &["b 1 stale"]);
            let result = write(
                &mut stale,
                if is_snapshot {
                    as_snapshot(batch)
                } else {
                    batch
                },
            );
            if is_reached.get() {
                assert!(matches!(result.unwrap_err(), Error::Conflict(_)) || dies);
                assert_clean(world, &["b"]);
                assert_eq!(titles(world, "b"), ["new"]);
            }
            is_reached.get()
        });
    }
}

#[test]
fn a_stale_worker_cannot_restore_the_deleted_row_of_a_new_tenant() {
    at_each_request(|world, request| {
        let mut stale = world.run(&mut at(70, &[])).unwrap();
        let is_reached = before_request(world, request, false, |world| {
            world.write(at(78, &["b 1"])).unwrap()
        });
        let result = write(&mut stale, at(75, &["b 1 stale"]));
        assert_eq!(matches!(result, Err(Error::Conflict(_))), is_reached.get());
        assert_eq!(titles(world, "b").is_empty(), is_reached.get());
        is_reached.get()
    });
}

#[test]
fn a_worker_that_outlives_retirement_leaves_no_namespace() {
    at_each_request(|world, request| {
        let mut stale = world.run(&mut at(70, &[])).unwrap();
        let is_reached = before_request(world, request, false, retire);
        let result = write(&mut stale, at(75, &["b 1 x", "c 1 x"]));
        if is_reached.get() {
            assert_eq!(result, Err(Error::Conflict(None)));
            assert_eq!(world.namespaces(), [""; 0]);
        }
        is_reached.get()
    });
}

#[test]
fn an_interrupted_retirement_can_be_repeated_and_never_looks_like_empty_tenants() {
    at_each_request(|world, request| {
        let (mut sink, stored) = world.open(world.view.clone());
        before_request(world, request, true, |_| {});
        let has_crashed = sink.retire(&stored.unwrap(), false).is_err();
        world.intercept(|_, _| None);
        if has_crashed {
            match world.write(at(70, &["b 1 x"])) {
                Ok(()) => assert_eq!(titles(world, "a"), ["old"]),
                // Only the last request was missing, and the checkpoint is gone.
                Err(Error::Permanent(it)) if it.code == "no-incarnation" => {}
                stopped => assert_stops(stopped, "no-namespace", "retire"),
            }
            retire(world);
        }
        assert_eq!(
            (
                world.namespaces().len(),
                world.documents("docs-control").len()
            ),
            (0, 0)
        );
        has_crashed
    });
}

#[test]
fn a_listing_finds_the_tenants_of_a_deleted_control_namespace_and_nothing_else() {
    let world = world();
    world.write(load(&["a 1 x"])).unwrap();
    let copy = format!("{}-copy", namespace(&world, "a"));
    world.call(
        "POST",
        &format!("/v2/namespaces/{copy}"),
        &json!({"upsert_rows": [{"id": 1}]}),
    );
    world.call("DELETE", "/v2/namespaces/docs-control", &json!({}));
    world
        .run(&mut load(&["a 1 y"]))
        .unwrap()
        .maintain(100)
        .unwrap();
    assert_eq!(world.namespaces(), [copy, namespace(&world, "a")]);
}
