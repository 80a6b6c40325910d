//! The sink reports every problem at once, and accepts what the server accepts.

use mz_sink_guest::{ColumnType, ReadBack, Sink};
use serde_json::{Value, json};

use crate::support::{Search, Worker, chunk, told, typed, view};

/// The log lines with which the sink has reported findings.
fn reported(search: &Search) -> Vec<String> {
    let mut lines = search.net.logged.take();
    lines.retain(|line| line.contains("mz:finding"));
    lines
}

#[test]
fn every_unusable_column_of_every_view_is_named_with_advice_that_works() {
    let search = Search::start();
    let text = |name| (name, ColumnType::Text);
    let views = [
        typed("a", &["k", "_id", "x.y"].map(text)),
        typed("b", &["k", "mz_timestamp"].map(text)),
    ];
    let settings = json!({ "fields": { "typo": { "type": "long" } } });
    let (.., first) = told(search.open(&settings, &views).err().unwrap());
    let findings = reported(&search);
    let names = [
        "`_id` of `a`",
        "`x.y` of `a`",
        "`mz_timestamp` of `b`",
        "`typo`",
    ];
    assert_eq!(findings.len(), names.len(), "{findings:?}");
    for (finding, name) in findings.iter().zip(names) {
        assert!(finding.contains(name), "{name}: {finding}");
    }
    assert!(findings[0].starts_with(&first), "{first}");
    let message = findings.concat();
    let columns = message
        .split("`rename = { \"")
        .skip(1)
        .map(|rest| rest.split('"').next().unwrap());
    let renames = Value::from_iter(
        columns
            .enumerate()
            .map(|(at, column)| (column, format!("f{at}"))),
    );
    let mut worker = Worker::with(&search, &json!({ "rename": renames }), &views);
    worker
        .write(Some(100), &[0, 1], [chunk(1, 99, &[("1", Some("x"))])])
        .unwrap();
    assert_eq!(search.seen("docs-b")["1"]["f2"], "x");
}

#[test]
fn every_changed_type_of_every_view_is_named() {
    let search = Search::start();
    let views = [view("a"), view("b")];
    Worker::with(&search, &json!({}), &views)
        .write(Some(100), &[0, 1], [])
        .unwrap();
    let changed = json!({ "fields": { "k": { "type": "keyword" }, "v": { "type": "keyword" } } });
    let (mut sink, _) = search.open(&changed, &views).unwrap();
    sink.checkpoint().unwrap_err();
    let findings = reported(&search);
    assert_eq!(findings.len(), 2, "{findings:?}");
    let message = findings.concat();
    for (finding, count) in [
        ("field `k`", 2),
        ("field `v`", 2),
        ("view `a`", 1),
        ("view `b`", 1),
    ] {
        assert_eq!(message.matches(finding).count(), count, "{message}");
    }
}

#[test]
fn a_name_may_begin_with_an_underscore() {
    for name in ["__v", "_etag"] {
        let search = Search::start();
        let columns = [("k", ColumnType::Text), (name, ColumnType::Text)];
        let mut worker = Worker::with(&search, &json!({}), &[typed("v", &columns)]);
        worker.load(100, &[("a", Some("1"))]);
        assert_eq!(search.seen("docs")["a"][name], "1");
        let rows = worker.sink.rows(0, None, 9).unwrap().rows;
        assert!(rows.contains(&format!(r#""{name}":"1""#)), "{rows}");
    }
}

#[test]
fn the_target_of_copy_to_is_text_unless_it_is_defined() {
    let search = Search::start();
    let fields = json!({
        "v": { "type": "text", "copy_to": ["all", "exact"] },
        "exact": { "type": "keyword" },
    });
    let settings = json!({ "fields": fields });
    Worker::start(&search, settings.clone()).load(100, &[("a", Some("1"))]);
    let mut worker = Worker::start(&search, settings);
    worker.change(200, &[("b", Some("2"))]).unwrap();
    assert_eq!(search.seen("docs").len(), 2);
    let index = search.index("docs");
    let mapping = search.ok("GET", &format!("/{index}/_mapping"), Value::Null);
    let mapped = &mapping[index]["mappings"]["properties"];
    assert_eq!(
        [&mapped["all"]["type"], &mapped["exact"]["type"]],
        ["text", "keyword"]
    );
}

#[test]
fn the_server_refuses_a_copy_to_an_unmapped_field_and_a_field_for_metadata() {
    let search = Search::start();
    let strict =
        |properties| json!({ "mappings": { "dynamic": "strict", "properties": properties } });
    assert_eq!(
        search
            .ask(
                "PUT",
                "/docs",
                strict(json!({ "_routing": { "type": "text" } }))
            )
            .0,
        400
    );
    search.ok(
        "PUT",
        "/docs",
        strict(json!({ "v": { "type": "text", "copy_to": "all" } })),
    );
    let (_, refusal) = search.ask("PUT", "/docs/_doc/1", json!({ "v": "x" }));
    assert_eq!(refusal["error"]["type"], "strict_dynamic_mapping_exception");
}

#[test]
fn braces_in_the_index_that_name_no_column_are_refused_unless_the_sink_has_used_that_name() {
    let search = Search::start();
    let config = json!({ "index": "docs-{tenant}" });
    let (kind, code, message) = told(search.open(&config, &[view("v")]).err().unwrap());
    assert_eq!((kind, &*code), ("permanent", "invalid-config"));
    assert!(message.contains("name no column"), "{message}");

    // The control index that 0.1.8 has left after its first start.
    let index = "/docs-%7Btenant%7D-control-0123456789ab";
    let alias = "docs-{tenant}-control";
    search.ok(
        "PUT",
        index,
        json!({ "mappings": { "enabled": false }, "aliases": { alias: {} } }),
    );
    let document = json!({ "checkpoint": "1 none x", "active": {}, "written_at": 1 });
    search.ok("PUT", &format!("{index}/_doc/sink-1"), document);
    Worker::start(&search, config.clone()).load(100, &[("a", Some("1"))]);
    assert_eq!(search.seen("docs-%7Btenant%7D").len(), 1);

    // Without a checkpoint, the sink must still open, so that its indices can be retired.
    search.ok("DELETE", index, Value::Null);
    reported(&search);
    search.open(&config, &[view("v")]).unwrap();
    assert!(reported(&search).concat().contains(&message));
}
