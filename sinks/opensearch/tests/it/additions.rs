//! An operator's additions to an index survive a snapshot, or are named.

use std::time::Duration;

use mz_sink_guest::{ColumnType, Maintain};
use opensearch_sim::{Fault, FaultRule, Match};
use serde_json::{Value, json};

use crate::support::{Search, Worker, typed};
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
fn an_alias_that_comes_too_late_is_named() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some("1"))]);
    let former = search.index("docs");
    worker.load(200, &[("a", Some("1"))]);
    search.ok("PUT", &format!("/{former}/_alias/docs-late"), json!({}));
    search.net.pass(Duration::from_secs(7200));
    worker.sink.maintain(200).unwrap();
    let logged = search.net.logged.borrow().join("\n");
    assert!(logged.contains("-late` from it"), "{logged}");
}

fn active_fields(search: &Search) -> Value {
    active(search)["mappings"]["properties"].take()
}

#[test]
fn added_fields_follow_every_snapshot() {
    let search = Search::start();
    Worker::start(&search, json!({})).load(100, &[("a", Some("1"))]);
    let raw = json!({ "type": "keyword" });
    let v = json!({ "type": "text", "fields": { "raw": raw }, "copy_to": ["note"] });
    let added = json!({ "properties": { "v": v, "note": { "type": "keyword" } } });
    change_active(&search, "_mapping", added);
    let fields = active_fields(&search);
    for upper in [200, 300] {
        let mut worker = Worker::start(&search, json!({}));
        worker.change(upper - 10, &[]).unwrap();
        worker.load(upper, &[("a", Some("Two Words"))]);
        assert_eq!(active_fields(&search), fields);
        let query = json!({ "query": { "term": { "v.raw": "Two Words" } } });
        let found = search.ok("POST", "/docs/_search", query);
        assert_eq!(found["hits"]["hits"][0]["_id"], "a");
    }
    assert_eq!(check(&search).unwrap(), "");
}

#[test]
fn the_fields_of_removed_columns_and_settings_do_not_come_back() {
    for is_from_0_1_9 in [false, true] {
        let search = Search::start();
        let v = json!({ "type": "text", "fields": { "raw": { "type": "keyword" } } });
        let settings = json!({ "fields": { "v": v } });
        let text = |name| (name, ColumnType::Text);
        let wide = [typed("v", &[text("k"), text("v"), text("gone")])];
        let mut worker = Worker::with(&search, &settings, &wide);
        worker.write(Some(100), &[0], []).unwrap();
        if is_from_0_1_9 {
            let mut meta = active(&search)["mappings"]["_meta"].take();
            let record = meta["mz_wasm_sink_settings"].as_object_mut().unwrap();
            record.remove("fields").unwrap();
            change_active(&search, "_mapping", json!({ "_meta": meta }));
            let mut upgraded = Worker::with(&search, &settings, &wide);
            upgraded.write(Some(150), &[], []).unwrap();
        }
        Worker::start(&search, json!({})).load(200, &[("a", Some("1"))]);
        let fields = active_fields(&search);
        assert_eq!(fields["gone"], Value::Null);
        assert_eq!(fields["v"]["fields"]["raw"], Value::Null);
    }
}

#[test]
#[ignore = "needs a real server: cargo xtask test --only opensearch"]
fn real_server_keeps_added_analyzers_and_aliases_unless_their_field_is_gone() {
    let search = Search::start();
    Worker::start(&search, json!({})).load(100, &[("a", Some("1"))]);
    let index = search.index("docs");
    search.ok("POST", &format!("/{index}/_close"), Value::Null);
    let analyzer = json!({ "tokenizer": "keyword", "filter": ["lowercase"] });
    let analysis = json!({ "analysis": { "analyzer": { "whole": analyzer } } });
    change_active(&search, "_settings", analysis);
    search.ok("POST", &format!("/{index}/_open"), Value::Null);
    let whole = json!({ "type": "text", "analyzer": "whole" });
    let added = json!({
        "k": { "type": "text", "fields": { "whole": whole } },
        "title": { "type": "alias", "path": "v" },
    });
    change_active(&search, "_mapping", json!({ "properties": added }));
    let fields = active_fields(&search);
    Worker::start(&search, json!({})).load(200, &[("a", Some("1"))]);
    assert_eq!(active_fields(&search), fields);

    let narrow = [typed("v", &[("k", ColumnType::Text)])];
    let mut worker = Worker::with(&search, &json!({}), &narrow);
    worker.write(Some(300), &[0], []).unwrap();
    assert_eq!(active_fields(&search)["k"], fields["k"]);
    let logged = search.net.logged.borrow().join("\n");
    assert!(logged.contains("`title` does not fit"), "{logged}");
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
