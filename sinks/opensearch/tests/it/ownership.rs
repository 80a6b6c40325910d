//! Sinks that share an alias, and keys that must not share a document.

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{ColumnData, ColumnType, Info, Maintain, Retire, Sink, Values};
use serde_json::json;

use crate::support::{Search, Worker, chunk, columns, told, typed, view};

/// Two sinks that have both started before the first has loaded its snapshot.
fn rivals() -> (Search, Worker, Worker) {
    let mut search = Search::start();
    let mut first = Worker::start(&search, json!({ "retired_grace": "0s" }));
    search.sink_id = "sink-2";
    let second = Worker::start(&search, json!({ "retired_grace": "0s" }));
    first.load(100, &[("a", Some("first"))]);
    (search, first, second)
}

fn retire(search: &Search) {
    let (mut sink, text) = search.open(&json!({}), &[view("v")]).expect("opens");
    sink.retire(&text.expect("stored"), false).expect("retires");
}

#[test]
fn of_two_sinks_that_start_together_the_slower_one_stops() {
    let (search, _first, mut second) = rivals();
    let rows = chunk(0, 99, &[("a", Some("second"))]);
    let error = second.write(Some(100), &[0], [rows]).expect_err("taken");
    assert_eq!(told(error).1, "alias-taken");
    retire(&search);
    assert_eq!(search.values(), [("a".into(), "first".into())]);
}

#[test]
fn a_sink_that_has_lost_its_alias_stops_and_is_retired_without_its_successor() {
    let (mut search, mut first, mut second) = rivals();
    let remove = json!({ "remove": { "index": search.index("docs"), "alias": "docs" } });
    search.ask("POST", "/_aliases", json!({ "actions": [remove] }));
    second.load(100, &[("a", Some("second"))]);
    second.sink.maintain(100).expect("maintains");

    let error = first.sink.maintain(100).expect_err("taken");
    assert_eq!(told(error).1, "alias-taken");
    let error = first.change(200, &[("a", None)]).expect_err("taken");
    assert_eq!(told(error).1, "alias-taken");
    search.sink_id = "sink-1";
    retire(&search);
    second
        .change(200, &[("b", Some("second"))])
        .expect("writes");
    assert_eq!(search.values().len(), 2);
}

#[test]
fn no_checkpoint_is_written_into_an_index_of_the_application() {
    let search = Search::start();
    let definition = json!({ "aliases": { "docs-control": {} } });
    search.ask("PUT", "/docs-mine", definition);
    let (mut sink, _) = search.open(&json!({}), &[view("v")]).expect("opens");
    let error = crate::templates::check(&search);
    assert_eq!(told(error.expect_err("taken")).1, "control-index-taken");
    let mut batch = ChunkBatch::new(Info::default(), []);
    let error = sink.write(&mut batch, None, "first").expect_err("taken");
    assert_eq!(told(error).1, "control-index-taken");
    search.ask("POST", "/docs-mine/_refresh", json!(null));
    assert!(search.seen("docs-mine").is_empty());
}

#[test]
fn zero_and_negative_zero_are_two_documents() {
    let search = Search::start();
    let views = [typed("v", &[("k", ColumnType::Float64)])];
    let mut worker = Worker::with(&search, &json!({}), &views);
    let rows = |time, ops, keys| {
        columns(
            0,
            time,
            ops,
            vec![ColumnData::new(None, Values::Floats(keys))],
        )
    };
    let ids = || search.seen("docs").into_keys().collect::<Vec<_>>();
    let both = rows(99, vec![0, 0], vec![0.0, -0.0]);
    worker.write(Some(100), &[0], [both]).expect("a snapshot");
    assert_eq!(ids(), ["-0", "0"]);
    let delete = rows(199, vec![1], vec![-0.0]);
    worker.write(Some(200), &[], [delete]).expect("a delete");
    assert_eq!(ids(), ["0"]);
}
