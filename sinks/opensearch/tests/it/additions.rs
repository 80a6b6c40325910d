//! An operator's additions to an index survive a snapshot, or are named.

use std::time::Duration;

use mz_sink_guest::Maintain;
use opensearch_sim::{Fault, FaultRule, Match};
use serde_json::{Value, json};

use crate::support::{Search, Worker};
use crate::templates::{check, ids, send_advised_request};

pub(crate) fn active(search: &Search) -> Value {
    let index = search.index("docs");
    search.ok("GET", &format!("/{index}"), Value::Null)[index].take()
}

pub(crate) fn change_active(search: &Search, path: &str, body: Value) {
    search.ok("PUT", &format!("/{}/{path}", search.index("docs")), body);
}

#[test]
fn aliases_and_limits_follow_every_snapshot() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({ "settings": { "max_terms_count": 7 } }));
    worker.load(100, &[("old", Some("1"))]);
    let some = json!({ "filter": { "ids": { "values": ["a"] } }, "is_write_index": true });
    change_active(&search, "_alias/docs-some", some);
    let settings = json!({ "max_result_window": 50_000, "number_of_replicas": 0 });
    change_active(&search, "_settings", settings);
    let alias = active(&search)["aliases"]["docs-some"].take();
    for upper in [200, 300] {
        worker = Worker::start(&search, json!({}));
        worker.load(upper, &[("a", Some("1")), ("b", Some("1"))]);
        assert_eq!(ids(&search, "docs-some"), ["a"]);
        assert_eq!(search.index("docs-some"), search.index("docs"));
        let active = active(&search);
        assert_eq!(active["aliases"]["docs-some"], alias);
        let settings = &active["settings"]["index"];
        assert_eq!(settings["max_result_window"], "50000");
        assert_eq!(settings["number_of_replicas"], "0");
        // This one was removed from the configuration.
        assert_eq!(settings["max_terms_count"], Value::Null);
    }
    search.net.pass(Duration::from_secs(7200));
    worker.sink.maintain(300).unwrap();
    assert_eq!(ids(&search, "docs-some"), ["a"]);
    let logged = search.net.logged.borrow().join("\n");
    assert!(logged.contains("deleted an index"), "{logged}");
    assert!(
        !logged.contains("to keep them") && !logged.contains("also removes"),
        "{logged}"
    );
}

#[test]
fn what_cannot_follow_is_named_and_the_advised_settings_keep_it() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({ "settings": { "max_result_window": 20 } }));
    worker.load(100, &[("a", Some("1"))]);
    let field = json!({ "type": "text", "fields": { "raw": { "type": "keyword" } } });
    change_active(&search, "_mapping", json!({ "properties": { "v": field } }));
    change_active(&search, "_settings", json!({ "max_result_window": 30 }));
    let former = search.index("docs");
    worker.load(200, &[("a", Some("1"))]);
    search.ok("PUT", &format!("/{former}/_alias/docs-late"), json!({}));
    search.net.pass(Duration::from_secs(7200));
    worker.sink.maintain(200).unwrap();
    let logged = search.net.logged.borrow().join("\n");
    for lost in [
        "the fields `v.raw` of",
        "in `max_result_window`; to keep",
        "-late` from it",
    ] {
        assert!(logged.contains(lost), "{lost}: {logged}");
    }

    let advised = json!({ "settings": { "max_result_window": 30 }, "fields": { "v": field } });
    Worker::start(&search, advised).load(300, &[("a", Some("1"))]);
    let active = active(&search);
    assert_eq!(active["settings"]["index"]["max_result_window"], "30");
    assert!(active["mappings"]["properties"]["v"]["fields"]["raw"].is_object());
}

#[test]
fn an_alias_that_shows_tombstones_gets_advice_that_hides_them() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some("1")), ("b", Some("1"))]);
    worker.change(200, &[("a", None)]).unwrap();
    change_active(&search, "_alias/docs-mine", json!({}));
    assert_eq!(ids(&search, "docs-mine"), ["a", "b"]);
    let warning = check(&search).unwrap();
    Worker::start(&search, json!({})).change(300, &[]).unwrap();
    let logged = search.net.logged.borrow().join("\n");
    assert!(logged.contains(&warning), "a run warns too: {logged}");
    send_advised_request(&search, &warning);
    assert_eq!(ids(&search, "docs-mine"), ["b"]);
    assert_eq!(check(&search).unwrap(), "");
}

#[test]
fn a_lookup_by_id_finds_a_tombstone_as_the_manual_says() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some("1")), ("b", Some("1"))]);
    worker.change(200, &[("a", None)]).unwrap();
    for (id, is_deleted) in [("a", true), ("b", false)] {
        let found = search.ok("GET", &format!("/docs/_doc/{id}"), Value::Null);
        assert_eq!(found["_source"].get("mz_deleted_at").is_some(), is_deleted);
    }
}

#[test]
fn an_alias_that_the_server_refuses_to_move_holds_back_no_other() {
    for status in [400, 403] {
        let search = Search::emulated();
        let mut worker = Worker::start(&search, json!({}));
        worker.load(100, &[("old", Some("1"))]);
        change_active(&search, "_alias/docs-mine", json!({}));
        change_active(&search, "_alias/shop", json!({}));
        search.server.add_faults([FaultRule {
            matches: Match {
                path: Some("/_aliases".into()),
                body: Some("\"shop\"".into()),
                ..Match::default()
            },
            times: u64::MAX,
            ..FaultRule::next(Fault {
                status: Some(status),
                ..Fault::default()
            })
        }]);
        worker.load(200, &[("a", Some("1"))]);
        for (alias, id) in [("docs", "a"), ("docs-mine", "a"), ("shop", "old")] {
            assert_eq!(ids(&search, alias), [id], "{alias}");
        }
        let logged = search.net.logged.borrow().join("\n");
        assert!(logged.contains("`shop` cannot follow"), "{logged}");
    }
}
