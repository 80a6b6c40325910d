//! The configuration and index templates decide the settings of an index.
//!
//! To save time, only the tests that depend on the server's behaviour also use a real one.

use mz_sink_guest::Maintain;
use opensearch_sim::Fault;
use serde_json::{Value, json};

use crate::additions::{active, change_active};
use crate::support::{Search, Worker, told};
use crate::templates::{COMPOSABLE, check, check_with, put_template};

const CONTROL: &str = "/docs-control/_doc/sink-1";

fn config(settings: &Value) -> Value {
    json!({ "settings": settings })
}

/// Starts a worker with these `settings` that commits a snapshot, and returns its log.
fn snapshot(search: &Search, settings: &Value) -> String {
    let mut worker = Worker::start(search, config(settings));
    worker.load(worker.frontier.unwrap_or(0) + 100, &[("a", Some("1"))]);
    search.net.logged.take().join("\n")
}

/// The same for a worker that commits only its progress.
fn restart(search: &Search, settings: &Value) -> String {
    let mut worker = Worker::start(search, config(settings));
    let upper = worker.frontier.map(|frontier| frontier + 100);
    worker.write(upper, &[], []).expect("commits");
    search.net.logged.take().join("\n")
}

/// A setting of the index behind an alias.
fn setting(search: &Search, alias: &str, name: &str) -> Value {
    let index = search.index(alias);
    let found = search.ok("GET", &format!("/{index}"), Value::Null);
    let settings = &found[index]["settings"]["index"];
    name.split('.')
        .fold(settings, |value, part| &value[part])
        .clone()
}

/// Makes the active index one of 0.1.7, or one of 0.1.8, which kept its settings in the control document.
fn downgrade(search: &Search, initial_settings: Option<Value>) {
    let owner = &active(search)["mappings"]["_meta"]["mz_wasm_sink"];
    change_active(
        search,
        "_mapping",
        json!({ "_meta": { "mz_wasm_sink": owner } }),
    );
    let mut document = search.ok("GET", CONTROL, Value::Null)["_source"].take();
    if let Some(mut settings) = initial_settings {
        settings["default_pipeline"] = json!("_none");
        settings["final_pipeline"] = json!("_none");
        document["indices"][search.index("docs")]["initial_settings"] = settings;
    }
    search.ok("PUT", CONTROL, document);
}

#[test]
fn an_edit_is_applied_at_the_start_and_a_removed_setting_is_reset() {
    let search = Search::start();
    snapshot(&search, &json!({ "translog.durability": "async" }));
    let edited = json!({ "index": { "number_of_replicas": 2 }, "query.default_field": ["v"] });
    let announced = check_with(&search, config(&edited)).unwrap();
    let names =
        "`number_of_replicas`, `query.default_field`, `translog.durability`; a worker applies";
    assert!(announced.contains(names), "{announced}");
    // A command writes only the checkpoint, and may have another copy of the configuration.
    Worker::start(&search, config(&edited));
    assert_eq!(setting(&search, "docs", "number_of_replicas"), "1");

    let logged = restart(&search, &edited);
    assert!(!logged.contains("differs"), "{logged}");
    assert_eq!(setting(&search, "docs", "translog.durability"), Value::Null);
    for alias in ["docs", "docs-control"] {
        assert_eq!(setting(&search, alias, "number_of_replicas"), "2");
    }
    assert_eq!(restart(&search, &edited), "");
    assert_eq!(
        active(&search)["mappings"]["_meta"]["mz_wasm_sink"]["sink_id"],
        "sink-1"
    );

    restart(&search, &json!({}));
    assert_eq!(setting(&search, "docs", "number_of_replicas"), "1");
    assert_eq!(restart(&search, &json!({})), "");
    let logged = snapshot(&search, &json!({}));
    assert!(
        !logged.contains("inherits") && !logged.contains("to keep them"),
        "{logged}"
    );
}

#[test]
fn an_edit_that_comes_with_a_snapshot_reaches_the_control_index() {
    let search = Search::emulated();
    snapshot(&search, &json!({}));
    let logged = snapshot(
        &search,
        &json!({ "number_of_replicas": 2, "number_of_shards": 2 }),
    );
    assert!(!logged.contains("resnapshot"), "{logged}");
    assert_eq!(setting(&search, "docs-control", "number_of_replicas"), "2");
}

#[test]
fn an_edit_that_needs_a_snapshot_says_so_and_holds_back_no_other() {
    for (name, value) in [("number_of_shards", "2"), ("store.type", "fs")] {
        let search = Search::start();
        snapshot(&search, &json!({}));
        let edited = json!({ name: value, "translog.durability": "async" });
        for _ in 0..2 {
            let logged = restart(&search, &edited);
            assert!(logged.contains(&format!("in `{name}`;")), "{logged}");
            assert!(logged.contains("needs a snapshot"), "{logged}");
        }
        assert_eq!(setting(&search, "docs", "translog.durability"), "async");
        // Taking the edit back ends the warning, and so does a snapshot.
        assert!(!restart(&search, &json!({})).contains("differs"));
        snapshot(&search, &edited);
        assert_eq!(setting(&search, "docs", name), value);
        assert_eq!(check_with(&search, config(&edited)).unwrap(), "");
    }
}

#[test]
fn an_invalid_edit_is_reported_with_the_reason_of_the_server() {
    let search = Search::start();
    snapshot(&search, &json!({}));
    let logged = restart(&search, &json!({ "refresh_interval": "soon" }));
    assert!(
        logged.contains("cannot change `refresh_interval`"),
        "{logged}"
    );
    assert!(logged.contains("as a time value"), "{logged}");
}

#[test]
fn a_field_limit_that_the_index_exceeds_is_taken_back() {
    const LIMIT: &str = "mapping.total_fields.limit";
    let search = Search::start();
    let enough = json!({ LIMIT: 50 });
    snapshot(&search, &enough);
    let mut worker = Worker::start(&search, config(&json!({ LIMIT: 1 })));
    let (_, _, message) = told(worker.change(200, &[("a", None)]).unwrap_err());
    assert!(message.contains("Limit of total fields"), "{message}");
    assert_eq!(setting(&search, "docs", LIMIT), "50");

    let mut worker = Worker::start(&search, config(&enough));
    worker.change(200, &[("a", None)]).unwrap();
    assert_eq!(search.values(), []);
}

#[test]
fn a_change_of_the_index_itself_is_not_undone() {
    let search = Search::emulated();
    let settings = json!({ "max_result_window": 20 });
    snapshot(&search, &settings);
    change_active(&search, "_settings", json!({ "max_result_window": 30 }));
    for _ in 0..2 {
        assert_eq!(restart(&search, &settings), "");
        assert_eq!(check_with(&search, config(&settings)).unwrap(), "");
        let logged = snapshot(&search, &settings);
        assert!(!logged.contains("differs"), "{logged}");
        assert_eq!(setting(&search, "docs", "max_result_window"), "30");
    }
    assert_eq!(restart(&search, &json!({})), "");
    snapshot(&search, &json!({}));
    assert_eq!(setting(&search, "docs", "max_result_window"), "30");
}

#[test]
fn an_edit_overrides_a_change_of_the_index_itself() {
    for apply in [restart, snapshot] {
        let search = Search::emulated();
        snapshot(&search, &json!({ "number_of_replicas": 2 }));
        change_active(&search, "_settings", json!({ "number_of_replicas": 3 }));
        apply(&search, &json!({ "number_of_replicas": 4 }));
        assert_eq!(setting(&search, "docs", "number_of_replicas"), "4");
    }
}

#[test]
fn a_new_setting_is_applied_even_if_the_index_started_with_its_value() {
    let search = Search::start();
    let settings = json!({ "number_of_replicas": 1 });
    snapshot(&search, &json!({}));
    // The second round adds the setting again, after it was removed.
    for _ in 0..2 {
        change_active(&search, "_settings", json!({ "number_of_replicas": 3 }));
        restart(&search, &json!({}));
        assert_eq!(setting(&search, "docs", "number_of_replicas"), "3");
        let announced = check_with(&search, config(&settings)).unwrap();
        assert!(announced.contains("a worker applies"), "{announced}");
        let logged = restart(&search, &settings);
        assert!(!logged.contains("differs"), "{logged}");
        assert_eq!(setting(&search, "docs", "number_of_replicas"), "1");
    }
}

#[test]
fn a_removed_setting_gets_the_value_of_a_template_with_a_snapshot() {
    let search = Search::emulated();
    put_template(
        &search,
        COMPOSABLE,
        json!({ "settings": { "number_of_replicas": 2 } }),
    );
    snapshot(&search, &json!({ "number_of_replicas": 3 }));
    let logged = restart(&search, &json!({}));
    assert!(logged.contains("that needs a snapshot"), "{logged}");
    assert_eq!(setting(&search, "docs", "number_of_replicas"), "3");
    snapshot(&search, &json!({}));
    assert_eq!(setting(&search, "docs", "number_of_replicas"), "2");
}

#[test]
fn a_removed_setting_is_not_reset_if_the_templates_cannot_be_listed() {
    let search = Search::emulated();
    snapshot(&search, &json!({ "number_of_replicas": 3 }));
    let forbidden = Fault {
        status: Some(403),
        ..Fault::default()
    };
    for _ in 0..20 {
        search.fault("GET", "/_index_template", forbidden.clone());
    }
    let logged = restart(&search, &json!({}));
    assert!(logged.contains("that needs a snapshot"), "{logged}");
    assert_eq!(setting(&search, "docs", "number_of_replicas"), "3");
}

#[test]
fn an_index_without_a_record_passes_on_nothing_and_its_differences_are_named() {
    for restarts_first in [false, true] {
        let search = Search::emulated();
        snapshot(
            &search,
            &json!({ "translog.durability": "async", "number_of_replicas": 2 }),
        );
        downgrade(&search, None);
        let warning = check(&search).unwrap();
        assert!(
            warning.contains("`translog.durability`; the index is from"),
            "{warning}"
        );
        if restarts_first {
            assert!(restart(&search, &json!({})).contains(&warning));
        }
        let logged = snapshot(&search, &json!({}));
        let lost = "in `number_of_replicas`, `translog.durability`; to keep";
        assert!(logged.contains(lost), "{logged}");
        assert_eq!(setting(&search, "docs", "translog.durability"), Value::Null);
        assert_eq!(check(&search).unwrap(), "");
    }
}

#[test]
fn an_upgrade_changes_no_index_without_a_record_but_later_edits_do() {
    let search = Search::emulated();
    let settings = json!({ "number_of_replicas": 0 });
    snapshot(&search, &settings);
    downgrade(&search, None);
    change_active(&search, "_settings", json!({ "number_of_replicas": 3 }));
    let logged = restart(&search, &settings);
    assert!(
        logged.contains("differs from `settings` in `number_of_replicas`"),
        "{logged}"
    );
    assert_eq!(setting(&search, "docs", "number_of_replicas"), "3");
    restart(&search, &json!({ "number_of_replicas": 2 }));
    assert_eq!(setting(&search, "docs", "number_of_replicas"), "2");
}

#[test]
fn the_record_of_0_1_8_is_used_and_leaves_the_control_document() {
    for restarts_first in [false, true] {
        let search = Search::emulated();
        let initial = json!({ "translog.durability": "async", "number_of_replicas": "0" });
        snapshot(&search, &initial);
        downgrade(&search, Some(initial));
        change_active(&search, "_settings", json!({ "max_result_window": 30 }));
        let edited = json!({ "number_of_replicas": 2 });
        if restarts_first {
            restart(&search, &edited);
        } else {
            snapshot(&search, &edited);
        }
        assert_eq!(setting(&search, "docs", "number_of_replicas"), "2");
        let document = search.ok("GET", CONTROL, Value::Null).to_string();
        assert!(!document.contains("initial_settings"), "{document}");
        snapshot(&search, &edited);
        assert_eq!(setting(&search, "docs", "max_result_window"), "30");
        assert_eq!(setting(&search, "docs", "translog.durability"), Value::Null);
    }
}

#[test]
fn a_commit_transfers_no_settings() {
    let search = Search::start();
    let synonyms = Vec::from_iter((0..10_000).map(|n| format!("word{n}, other{n}")));
    let analysis = json!({ "filter": { "same": { "type": "synonym", "synonyms": synonyms } } });
    put_template(
        &search,
        COMPOSABLE,
        json!({ "settings": { "analysis": analysis } }),
    );
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some("1"))]);
    search.net.transferred_bytes.set(0);
    worker.change(200, &[("a", Some("2"))]).unwrap();
    worker.sink.maintain(200).unwrap();
    let bytes = search.net.transferred_bytes.get();
    assert!(bytes < 5000, "{bytes} bytes");
}

#[test]
fn an_interrupted_edit_is_finished_by_the_next_attempt() {
    for path in ["_settings", "_mapping"] {
        let search = Search::emulated();
        snapshot(&search, &json!({}));
        let fault = Fault {
            status: Some(503),
            after_apply: path == "_settings",
            ..Fault::default()
        };
        search.fault("PUT", &format!("/{}/{path}", search.index("docs")), fault);
        let mut worker = Worker::start(&search, config(&json!({ "max_result_window": 20 })));
        assert_eq!(told(worker.change(200, &[]).unwrap_err()).0, "retryable");
        worker.change(200, &[]).unwrap();
        restart(&search, &json!({}));
        assert_eq!(setting(&search, "docs", "max_result_window"), Value::Null);
    }
}

#[test]
fn a_replaced_worker_applies_no_edit() {
    let search = Search::emulated();
    snapshot(&search, &json!({}));
    let mut stale = Worker::start(&search, config(&json!({ "number_of_replicas": 0 })));
    restart(&search, &json!({}));
    assert_eq!(told(stale.change(300, &[]).unwrap_err()).0, "conflict");
    assert_eq!(setting(&search, "docs", "number_of_replicas"), "1");
}
