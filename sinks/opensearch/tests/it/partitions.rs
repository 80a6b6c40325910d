//! An index for each value of a column: their number, their end, and workers that are late.

use mz_sink_guest::{Maintain, View};
use opensearch_sim::Fault;
use serde_json::{Value, json};

use crate::support::{Search, Worker, chunk, told, view};

/// The view as the host passes it, with `v` in its key. A delete of [`chunk`] has the empty value.
fn routed() -> [View; 1] {
    [View {
        key: vec![0, 1],
        ..view("v")
    }]
}

fn start(search: &Search, mut settings: Value) -> Worker {
    settings["index"] = json!("docs-{v}");
    Worker::with(search, &settings, &routed())
}

/// The number of indices besides the control index.
fn indices(search: &Search) -> usize {
    let found = search.ok("GET", "/docs*/_alias?expand_wildcards=all", Value::Null);
    found.as_object().expect("an object of indices").len() - 1
}

fn has_alias(search: &Search, alias: &str) -> bool {
    search
        .ask("POST", &format!("/{alias}/_search"), json!({}))
        .0
        == 200
}

#[test]
fn an_index_without_rows_is_deleted_after_the_grace_and_no_late_write_brings_a_row_back() {
    let search = Search::start();
    let settings = json!({ "retired_grace": "0s" });
    let mut stale = start(&search, settings.clone());
    stale.load(100, &[("a", Some("")), ("b", Some("x"))]);
    let first = search.index("docs-");
    let mut worker = start(&search, settings);
    worker.change(200, &[("a", None)]).unwrap();
    assert_eq!(search.seen("docs-").len(), 0);
    worker.write(Some(300), &[], []).unwrap();
    assert!(!has_alias(&search, "docs-"));
    worker.sink.maintain(300).unwrap();
    assert_eq!(indices(&search), 2);

    worker.change(400, &[("c", Some(""))]).unwrap();
    assert_ne!(search.index("docs-"), first);
    for value in ["", "new"] {
        assert_eq!(
            told(stale.change(150, &[("a", Some(value))]).unwrap_err()).0,
            "conflict"
        );
    }
    assert_eq!(indices(&search), 3);
    assert_eq!(search.seen("docs").len(), 2);
}

#[test]
fn an_index_that_gets_a_row_again_within_the_grace_stays() {
    let search = Search::start();
    let mut worker = start(&search, json!({}));
    worker.load(100, &[("a", Some(""))]);
    let first = search.index("docs-");
    worker.change(200, &[("a", None)]).unwrap();
    worker.write(Some(300), &[], []).unwrap();
    worker.sink.maintain(300).unwrap();
    worker.change(400, &[("a", Some(""))]).unwrap();
    assert_eq!(search.index("docs-"), first);
}

#[test]
fn too_many_values_stop_the_sink_and_leave_no_index_behind() {
    let search = Search::start();
    let mut worker = start(&search, json!({ "max_indices": 2 }));
    let rows = [("a", Some("1")), ("b", Some("2")), ("c", Some("3"))];
    let error = worker
        .write(Some(100), &[0], [chunk(0, 99, &rows)])
        .unwrap_err();
    assert_eq!(told(error).1, "too-many-indices");
    assert_eq!(indices(&search), 0);
    worker.load(100, &rows[..1]);
    assert_eq!(
        told(worker.change(200, &rows[1..]).unwrap_err()).1,
        "too-many-indices"
    );
    assert_eq!(indices(&search), 2);
    assert!(!has_alias(&search, "docs-2"));
}

#[test]
fn the_successor_of_a_worker_that_crashed_before_the_switch_moves_all_aliases() {
    let search = Search::emulated();
    let settings = json!({ "retired_grace": "0s" });
    let mut worker = start(&search, settings.clone());
    worker.load(100, &[("a", Some("1")), ("b", Some("2"))]);
    search.ok(
        "PUT",
        &format!("/{}/_alias/mine", search.index("docs-2")),
        json!({}),
    );
    let unavailable = Fault {
        status: Some(503),
        ..Fault::default()
    };
    search.fault("POST", "/_aliases", unavailable);
    let rows = [("a", Some("2")), ("b", Some("3"))];
    worker
        .write(Some(200), &[0], [chunk(0, 199, &rows)])
        .unwrap_err();
    assert!(has_alias(&search, "docs-1") && !has_alias(&search, "docs-3"));

    let mut successor = start(&search, settings);
    assert!(!has_alias(&search, "docs-1") && has_alias(&search, "docs-3"));
    assert_eq!(search.index("mine"), search.index("docs-2"));
    assert!(search.seen("docs-2").contains_key("1:a1:2"));
    successor.sink.maintain(200).unwrap();
    assert_eq!(indices(&search), 3);
}

#[test]
fn a_name_that_belongs_to_another_index_stops_the_sink() {
    for settings in [
        json!({ "index": "docs-{v}" }),
        json!({ "alias": "docs-{v}" }),
    ] {
        let search = Search::start();
        search.ok("PUT", "/docs-1", json!({ "aliases": { "docs-2": {} } }));
        let mut worker = Worker::with(&search, &settings, &routed());
        worker.load(100, &[("a", Some("0"))]);
        for value in ["1", "2"] {
            assert_eq!(
                told(worker.change(200, &[("b", Some(value))]).unwrap_err()).1,
                "alias-taken"
            );
        }
        assert_eq!(search.seen("docs-1").len(), 0);
    }
}

#[test]
fn a_deleted_index_of_a_value_stops_the_sink() {
    let search = Search::start();
    let mut worker = start(&search, json!({}));
    worker.load(100, &[("a", Some("1"))]);
    search.ok(
        "DELETE",
        &format!("/{}", search.index("docs-1")),
        Value::Null,
    );
    for value in ["1", "2"] {
        assert_eq!(
            told(worker.change(200, &[("b", Some(value))]).unwrap_err()).1,
            "no-index"
        );
    }
}

#[test]
fn a_literal_name_that_would_now_route_stops_with_both_ways_on() {
    let search = Search::start();
    let literal = json!({ "index": "docs-{{v}}" });
    Worker::start(&search, literal.clone()).load(100, &[("a", Some("1"))]);
    assert_eq!(search.seen("docs-%7Bv%7D").len(), 1);
    let error = search
        .open(&json!({ "index": "docs-{v}" }), &routed())
        .err()
        .unwrap();
    let message = told(error).2;
    assert!(
        message.contains("-{{v}}") && message.contains("retire"),
        "{message}"
    );
    assert!(search.open(&literal, &[view("v")]).unwrap().1.is_some());
}

#[test]
fn no_change_of_the_views_gives_the_name_of_a_value_to_all_rows() {
    let two = [view("v"), view("w")];
    for settings in [
        json!({ "index": "docs-{k}" }),
        json!({ "alias": "docs-{k}" }),
    ] {
        for (before, after) in [(&two[..1], &two[..]), (&two[..], &two[..1])] {
            let search = Search::start();
            Worker::with(&search, &settings, before).load(100, &[("a", Some("1"))]);
            let message = told(search.open(&settings, after).err().unwrap()).2;
            assert!(
                message.contains("named like that of one value"),
                "{message}"
            );
            assert!(search.open(&settings, before).is_ok());
        }
    }
}

#[test]
fn settings_that_could_mix_up_values_are_refused() {
    let search = Search::emulated();
    let folded = json!({ "v": { "type": "keyword", "normalizer": "lowercase" } });
    for (settings, problem) in [
        (
            json!({ "index": "{v}-docs" }),
            "must not begin with a column",
        ),
        (json!({ "index": "docs-{k}{v}" }), "needs a separator"),
        (
            json!({ "index": "docs-{v}", "alias": "t-{k}" }),
            "cannot be combined",
        ),
        (json!({ "alias": "tenants" }), "names no column"),
        (
            json!({ "index": "docs-all", "alias": "docs-{v}" }),
            "named like that of one value",
        ),
        (
            json!({ "alias": "t-{v}", "fields": { "k": { "type": "keyword", "copy_to": ["v"] } } }),
            "another field is copied to it",
        ),
        (json!({ "alias": "t-{w}" }), "lacks such a column"),
        (
            json!({ "alias": "t-{v}", "fields": folded }),
            "cannot tell all values apart",
        ),
        (
            json!({ "alias": "t-{v}", "fields": { "v": { "type": "text" } } }),
            "cannot tell all values apart",
        ),
    ] {
        let message = told(search.open(&settings, &routed()).err().unwrap()).2;
        assert!(message.contains(problem), "{message}");
    }
}

#[test]
fn a_pattern_does_not_find_the_checkpoint_also_in_an_older_control_index() {
    let search = Search::start();
    Worker::start(&search, json!({})).load(100, &[("a", Some("1"))]);
    assert_eq!(search.seen("docs-*").len(), 0);
    let add = json!({ "index": search.index("docs-control"), "alias": "docs-control", "is_write_index": true });
    search.ok("POST", "/_aliases", json!({ "actions": [{ "add": add }] }));
    search.ok("POST", "/docs-control/_refresh", Value::Null);
    assert_eq!(search.seen("docs-*").len(), 1);
    Worker::start(&search, json!({})).change(200, &[]).unwrap();
    assert_eq!(search.seen("docs-*").len(), 0);
}
