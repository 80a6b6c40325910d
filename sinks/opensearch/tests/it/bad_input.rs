//! What operators and servers can get wrong. Each error says what to do next.

use mz_sink_guest::{ColumnType, Error, Sink};
use opensearch_sim::Fault;
use serde_json::{Value, json};

use crate::support::{Search, Worker, chunk, told, typed, view};

/// Opens the sink to write rows, which must fail. Returns code and message.
fn refused(search: &Search, extra: Value) -> (String, String) {
    let opened = search.open(&extra, &[view("v")]);
    let error = opened.and_then(|(mut sink, _)| sink.checkpoint());
    let error = error.expect_err("an error");
    let (class, code, message) = told(error);
    assert_eq!(class, "permanent", "{message}");
    (code, message)
}

fn running(search: Search, extra: Value) -> (Search, Worker, String) {
    let mut worker = Worker::start(&search, extra);
    worker.load(100, &[("a", Some("1"))]);
    let index = search.index("docs");
    (search, worker, index)
}

const CHANGED: [(&str, Option<&str>); 1] = [("a", Some("2"))];

#[test]
fn settings_that_cannot_work_are_told_with_the_fix() {
    let search = Search::start();
    for (extra, says) in [
        (
            json!({ "url": "search.example.com" }),
            "`url` must start with https://",
        ),
        (
            json!({ "url": "https://me:secret@x" }),
            "use `headers` with a secret",
        ),
        (
            json!({ "headers": { "Authorization": "Basic YTpi" } }),
            "{{secret:NAME}}",
        ),
        (json!({ "index": "Docs" }), "no upper case"),
        (json!({ "control_index": "docs" }), "give it another name"),
        (
            json!({ "fields": { "w": { "type": "long" } } }),
            "`fields` names `w`, which no view has",
        ),
        (
            json!({ "fields": { "v": { "index": false } } }),
            "without a `type`",
        ),
        (
            json!({ "rename": { "v": "_id" } }),
            "reserved for the server's metadata fields",
        ),
        (
            json!({ "rename": { "v": "k" } }),
            "which another column also uses",
        ),
        (json!({ "rename": { "v": "a.b" } }), "contain a dot"),
        (json!({ "routing": "v" }), "not in the key"),
        (json!({ "tombstone_grace": "1min" }), "at least 15m"),
        (json!({ "retired_grace": "soon" }), "must be a duration"),
    ] {
        let (code, message) = refused(&search, extra);
        assert_eq!(code, "invalid-config");
        assert!(message.contains(says), "{says}: {message}");
        assert!(!message.contains("YTpi"), "{message}");
    }
    let keyless = mz_sink_guest::View {
        key: Vec::new(),
        ..view("v")
    };
    let error = search.open(&json!({}), &[keyless]).err().expect("an error");
    assert!(told(error).2.contains("give the view a unique key"));
}

#[test]
fn a_url_that_names_an_index_is_told_apart_from_a_taken_name() {
    let search = Search::start();
    let url = format!("{}/orders", search.net.url());
    let (code, message) = refused(&search, json!({ "url": url }));
    assert_eq!(code, "not-found");
    assert!(
        message.contains("remove the path and set `index`"),
        "{message}"
    );
}

#[test]
fn an_alias_or_index_of_something_else_is_left_alone() {
    let search = Search::start();
    search.ask("PUT", "/docs", json!({}));
    let (code, message) = refused(&search, json!({}));
    assert_eq!(code, "alias-taken");
    assert!(message.contains("an index has this name"), "{message}");
    search.ask("DELETE", "/docs", json!(null));
    search.ask("PUT", "/docs-other", json!({ "aliases": { "docs": {} } }));
    let (code, message) = refused(&search, json!({}));
    assert_eq!(code, "alias-taken");
    assert!(
        message.contains("-other`") && message.contains("set `index`"),
        "{message}"
    );

    search.ask("PUT", "/docs-mine", json!({}));
    let (mut sink, text) = search
        .open(
            &json!({ "index": "free", "control_index": "docs-mine" }),
            &[view("v")],
        )
        .expect("nothing is wrong before the first write");
    assert_eq!(text, None);
    let mut batch = mz_sink_guest::testing::ChunkBatch::default();
    let error = sink.write(&mut batch, None, "1 none x");
    let (_, code, message) = told(error.expect_err("taken"));
    assert_eq!(code, "control-index-taken");
    assert!(message.contains("set `control_index`"), "{message}");
}

#[test]
fn an_alias_on_two_indices_is_told_and_a_missing_one_comes_back() {
    let (search, mut worker, index) = running(Search::start(), json!({}));
    search.ask(
        "PUT",
        "/docs-archive",
        json!({ "aliases": { "docs": { "is_write_index": false } } }),
    );
    let (code, message) = refused(&search, json!({}));
    assert_eq!(code, "alias-taken");
    assert!(message.contains("-archive`"), "{message}");
    search.ask("DELETE", "/docs-archive", json!(null));

    search.ask("DELETE", &format!("/{index}/_alias/docs"), json!(null));
    drop(Worker::start(&search, json!({})));
    assert_eq!(search.index("docs"), index);

    search.ask(
        "DELETE",
        &format!("/{index}/_alias/{index}-rows"),
        json!(null),
    );
    worker.text = search.open(&json!({}), &[view("v")]).expect("opens").1;
    let (class, code, _) = told(worker.change(200, &CHANGED).expect_err("no alias for rows"));
    assert_eq!((class, code.as_str()), ("retryable", "alias-restored"));
    worker.change(200, &CHANGED).expect("the same batch");
}

#[test]
fn a_deleted_index_is_not_made_again_by_a_write() {
    let (search, mut worker, index) = running(Search::start(), json!({}));
    search.ask("DELETE", &format!("/{index}"), json!(null));
    let error = worker.change(200, &CHANGED).expect_err("no index");
    let (class, code, message) = told(error);
    assert_eq!((class, code.as_str()), ("permanent", "no-index"));
    assert!(
        message.contains("starts again with a snapshot"),
        "{message}"
    );
    assert_eq!(refused(&search, json!({})).0, "no-index");
    assert_eq!(search.ask("GET", &format!("/{index}"), json!(null)).0, 404);
}

#[test]
fn a_deleted_control_index_is_not_made_again_by_a_write() {
    let (search, mut worker, _) = running(Search::start(), json!({}));
    let control = search.index("docs-control");
    // An earlier version has not given it this alias, and somebody may have removed it.
    let alias = format!("/{control}/_alias/{control}-document");
    assert_eq!(search.ask("DELETE", &alias, json!(null)).0, 200);
    worker.change(200, &CHANGED).expect("the alias comes back");
    assert_eq!(search.ask("GET", &alias, json!(null)).0, 200);

    search.ask("DELETE", &format!("/{control}"), json!(null));
    let error = worker.change(300, &CHANGED).expect_err("no checkpoint");
    assert_eq!(told(error).0, "conflict");
    assert_eq!(
        search.ask("GET", &format!("/{control}"), json!(null)).0,
        404
    );
}

/// A template of the server may have a pipeline, and the order of documents needs a field.
#[test]
fn settings_are_for_the_indices_with_rows() {
    let search = Search::start();
    let settings = json!({ "settings": { "index": { "sort.field": "mz_timestamp" } } });
    let mut worker = Worker::start(&search, settings);
    worker.load(100, &CHANGED);
    let of = |alias: &str| {
        let index = search.index(alias);
        let found = search.ask("GET", &format!("/{index}"), json!(null)).1;
        found[&index]["settings"]["index"].clone()
    };
    let rows = of("docs");
    let control = of("docs-control");
    assert!(
        rows["sort"]["field"].to_string().contains("mz_timestamp"),
        "{rows}"
    );
    assert_eq!(control["sort"], json!(null));
    for index in [rows, control] {
        assert_eq!(index["default_pipeline"], "_none");
        assert_eq!(index["final_pipeline"], "_none");
    }
}

#[test]
fn a_setting_that_the_server_refuses_is_told() {
    let search = Search::start();
    let settings = json!({ "settings": { "number_of_shards": 0 } });
    let mut worker = Worker::start(&search, settings);
    let chunk = crate::support::chunk(0, 99, &CHANGED);
    let error = worker
        .write(Some(100), &[0], [chunk])
        .expect_err("no shard");
    let (class, code, message) = told(error);
    assert_eq!((class, code.as_str()), ("permanent", "refused"));
    assert!(
        message.contains("[index.number_of_shards]") && message.contains("Check `settings`"),
        "{message}"
    );
}

#[test]
fn a_blocked_or_closed_index_is_tried_again() {
    let (search, mut worker, index) = running(Search::start(), json!({}));
    let settings = format!("/{index}/_settings");
    for (block, says) in [
        ("read_only_allow_delete", "free some space"),
        ("read_only", "index read-only"),
        ("write", "index write"),
    ] {
        let name = format!("index.blocks.{block}");
        search.ask("PUT", &settings, json!({ name.as_str(): true }));
        let (class, code, message) = told(worker.change(200, &CHANGED).expect_err("blocked"));
        assert_eq!((class, code.as_str()), ("retryable", "index-blocked"));
        assert!(message.contains(says), "{message}");
        search.ask("PUT", &settings, json!({ name: null }));
    }
    search.ask("POST", &format!("/{index}/_close"), json!(null));
    let (class, code, message) = told(worker.change(200, &CHANGED).expect_err("closed"));
    assert_eq!((class, code.as_str()), ("retryable", "index-closed"));
    let advice = format!("`POST /{index}/_open`");
    assert!(
        search.named(&message).contains(&search.named(&advice)),
        "{message}"
    );
    search.ask("POST", &format!("/{index}/_open"), json!(null));
    worker.change(200, &CHANGED).expect("usable again");
}

#[test]
fn a_block_of_new_indices_is_tried_again() {
    // The block would affect the other tests on a real server.
    let search = Search::emulated();
    let block = |value| {
        let settings = json!({ "persistent": { "cluster.blocks.create_index": value } });
        search.ok("PUT", "/_cluster/settings", settings);
    };
    let assert_blocked = |error| {
        let (class, code, message) = told(error);
        assert_eq!((class, code.as_str()), ("retryable", "index-blocked"));
        assert!(
            message.contains("`cluster.blocks.create_index`"),
            "{message}"
        );
    };
    block(json!(true));
    let first = search
        .open(&json!({}), &[view("v")])
        .and_then(|(sink, text)| {
            let mut worker = Worker {
                sink,
                text,
                frontier: None,
                epoch: 1,
                generation: 1,
                rejected: Vec::new(),
            };
            worker.write(None, &[], [])
        });
    assert_blocked(first.expect_err("no index for the checkpoint"));
    block(json!(null));
    let mut worker = Worker::start(&search, json!({}));
    let snapshot = |worker: &mut Worker| worker.write(Some(100), &[0], [chunk(0, 99, &CHANGED)]);
    block(json!(true));
    assert_blocked(snapshot(&mut worker).expect_err("no index for the snapshot"));
    block(json!(null));
    snapshot(&mut worker).expect("the block is gone");
}

#[test]
fn missing_permissions_end_the_run() {
    let (search, mut worker, _) = running(Search::emulated(), json!({}));
    for status in [401, 403] {
        let denied = Fault {
            status: Some(status),
            ..Fault::default()
        };
        search.fault("POST", "/docs-", denied);
        let (class, _, message) = told(worker.change(200, &CHANGED).expect_err("denied"));
        assert_eq!(class, "permanent");
        assert!(
            message.contains("`headers`") || message.contains("README"),
            "{message}"
        );
    }
    let denied = Fault {
        items: Some(opensearch_sim::ItemFault {
            status: 403,
            skip: 0,
            count: 1,
        }),
        ..Fault::default()
    };
    search.fault("POST", "/docs-", denied);
    let (class, code, _) = told(worker.change(200, &CHANGED).expect_err("denied"));
    assert_eq!((class, code.as_str()), ("permanent", "forbidden"));
}

#[test]
fn fields_that_do_not_fit_the_stored_ones_are_told_at_the_start() {
    let (search, _, index) = running(Search::start(), json!({}));
    let (code, message) = refused(&search, json!({ "fields": { "v": { "type": "long" } } }));
    assert_eq!(code, "schema-conflict");
    assert!(message.contains("from type [text] to [long]"), "{message}");
    assert!(message.contains("change it back"), "{message}");
    // A new column gets its field.
    let more = typed(
        "v",
        &[
            ("k", ColumnType::Text),
            ("v", ColumnType::Text),
            ("n", ColumnType::Int32),
        ],
    );
    let mut worker = Worker::with(&search, &json!({}), &[more]);
    worker.write(Some(200), &[], []).expect("no rows");
    let mapping = search
        .ask("GET", &format!("/{index}/_mapping"), json!(null))
        .1;
    assert_eq!(
        mapping[&index]["mappings"]["properties"]["n"]["type"],
        "integer"
    );
}

#[test]
fn too_many_fields_are_told_with_the_limit() {
    let search = Search::start();
    let settings = json!({ "settings": { "mapping.total_fields.limit": 3 } });
    let mut worker = Worker::start(&search, settings);
    let chunk = crate::support::chunk(0, 99, &CHANGED);
    let error = worker
        .write(Some(100), &[0], [chunk])
        .expect_err("too many");
    let (class, _, message) = told(error);
    assert_eq!(class, "permanent");
    assert!(message.contains("Limit of total fields [3]"), "{message}");
    assert!(message.contains("`settings`"), "{message}");
}

#[test]
fn a_document_that_the_sink_did_not_write_is_no_checkpoint() {
    let (search, ..) = running(Search::start(), json!({}));
    search.ask("PUT", "/docs-control/_doc/sink-1", json!({ "mine": true }));
    let (code, message) = refused(&search, json!({}));
    assert_eq!(code, "damaged-checkpoint");
    assert!(message.contains("delete it to start again"), "{message}");
}

#[test]
fn a_storm_of_conflicts_is_a_success() {
    let (search, mut worker, _) = running(Search::emulated(), json!({}));
    let rows: Vec<_> = (0..500).map(|n| format!("key-{n}")).collect();
    let rows: Vec<_> = rows.iter().map(|key| (key.as_str(), Some("2"))).collect();
    let lost = Fault {
        drop_after_apply: true,
        ..Fault::default()
    };
    search.fault("POST", "/docs-", lost);
    let requests = search.bulk_requests();
    worker.change(200, &rows).expect("every item is a conflict");
    assert_eq!(search.bulk_requests() - requests, 2);
    assert_eq!(search.values().len(), 501);
}

#[test]
fn a_null_in_a_key_is_rejected_and_long_keys_stay_different() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    let long = ["a", "b"].map(|last| "x".repeat(600) + last);
    let rows = [(long[0].as_str(), Some("1")), (long[1].as_str(), Some("2"))];
    worker.load(100, &rows);
    let seen = search.seen("docs");
    assert_eq!(seen.len(), 2);
    assert!(
        seen.keys().all(|id| id.starts_with("sha256:")),
        "{:?}",
        seen.keys()
    );
    worker
        .change(200, &[(long[0].as_str(), None)])
        .expect("deletes");
    assert_eq!(search.seen("docs").len(), 1);

    let texts = mz_sink_guest::Values::texts;
    let keys = mz_sink_guest::ColumnData::new(Some(vec![0b10]), texts(["", "null"]));
    let values = mz_sink_guest::ColumnData::new(None, texts(["1", "2"]));
    let chunk = crate::support::columns(0, 299, vec![0, 0], vec![keys, values]);
    worker
        .write(Some(300), &[], [chunk])
        .expect("the other row");
    assert_eq!(worker.rejected[0].category, "null-key");
    let message = &worker.rejected[0].message;
    assert!(
        message.contains("`k` of `v` is NULL") && message.contains("COALESCE"),
        "{message}"
    );
    assert!(search.seen("docs").contains_key("null"));
}

#[test]
fn a_server_that_is_something_else_is_told() {
    let search = Search::emulated();
    let garbage = Fault {
        garbage: true,
        ..Fault::default()
    };
    search.fault("GET", "/docs-control", garbage);
    let error = search
        .open(&json!({}), &[view("v")])
        .err()
        .expect("an error");
    assert!(matches!(&error, Error::Retryable(failure) if failure.text().contains("check `url`")));
}

/// Documents with another routing could neither be found nor deleted.
#[test]
fn settings_that_do_not_fit_the_documents_are_refused() {
    let (search, _worker, _) = running(Search::start(), json!({}));
    for other in [
        json!({ "routing": "k" }),
        json!({ "rename": { "v": "title" } }),
    ] {
        let (code, message) = refused(&search, other);
        assert_eq!(code, "schema-conflict");
        assert!(message.contains("Change them back"), "{message}");
    }
    assert!(search.open(&json!({}), &[view("v")]).is_ok());
}
