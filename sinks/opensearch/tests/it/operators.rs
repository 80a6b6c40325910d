//! What operators and other programs do to a target, and how it becomes right again.

use mz_sink_guest::{Maintain, ReadBack, Retire, Sink};
use serde_json::{Value, json};

use crate::support::{Search, Worker, chunk, told, view};

const ROWS: [(&str, Option<&str>); 2] = [("a", Some("1")), ("b", Some("1"))];

fn loaded() -> (Search, Worker) {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &ROWS);
    (search, worker)
}

/// The aliases of all indices.
fn aliases(search: &Search) -> Value {
    let (status, found) = search.ask("GET", "/docs*/_alias?expand_wildcards=all", json!(null));
    assert_eq!(status, 200, "{found}");
    found
}

/// The rows that are read back, as `key=value`.
fn read_back(worker: &mut Worker) -> Vec<String> {
    let page = worker.sink.rows(0, None, 100).expect("a page");
    let rows: Vec<Value> = serde_json::from_str(&page.rows).expect("rows");
    let mut rows: Vec<_> = rows
        .iter()
        .map(|r| format!("{}={}", r["k"], r["v"]))
        .collect();
    rows.sort();
    rows
}

#[test]
fn a_repair_removes_documents_that_the_sink_did_not_write() {
    let (search, mut worker) = loaded();
    for (id, foreign) in [
        ("1", json!({ "k": "a", "v": "copied" })),
        ("2", json!({ "k": "gone", "v": "left" })),
        ("3", json!({ "v": "without a key" })),
    ] {
        let (status, answer) = search.ask("PUT", &format!("/docs/_doc/{id}"), foreign);
        assert_eq!(status, 201, "{answer}");
    }
    search.ask("POST", "/docs/_refresh", json!(null));
    assert_eq!(search.values().len(), 5);
    let rows = chunk(0, 99, &[("a", Some("1")), ("gone", None)]);
    worker.write(Some(100), &[], [rows]).expect("a repair");
    assert_eq!(
        search.values(),
        [("a".into(), "1".into()), ("b".into(), "1".into())]
    );
}

#[test]
fn a_value_with_another_json_type_is_read_back_as_different() {
    let (search, mut worker) = loaded();
    let (status, answer) = search.ask("PUT", "/docs/_doc/1", json!({ "k": "c", "v": 1 }));
    assert_eq!(status, 201, "{answer}");
    let rows = read_back(&mut worker);
    assert_eq!(rows[2], r#""c"="1 (wrong JSON type)""#);

    let (status, answer) = search.ask("PUT", "/docs/_doc/2", json!({ "k": 7, "v": "x" }));
    assert_eq!(status, 201, "{answer}");
    let rows = worker.sink.rows(0, None, 100).expect("a page").rows;
    let marked = r#"{"mz:extra":["k (wrong JSON type)"],"k":7,"#;
    assert!(rows.contains(marked), "{rows}");
}

/// Without its filter, an alias shows deleted rows.
#[test]
fn an_alias_that_has_lost_its_filter_shows_when_rows_are_read_back_and_gets_it_again() {
    let (search, mut worker) = loaded();
    worker.change(200, &[("a", None)]).expect("deletes");
    assert_eq!(read_back(&mut worker), ["\"b\"=\"1\""]);
    let right = aliases(&search);
    let remove_filter = || {
        let plain = json!({ "add": { "index": search.index("docs"), "alias": "docs" } });
        search.ask("POST", "/_aliases", json!({ "actions": [plain] }));
        assert_eq!(search.values().len(), 2);
    };
    remove_filter();
    assert_eq!(read_back(&mut worker), ["\"b\"=\"1\"", "null=null"]);
    worker.sink.maintain(200).expect("maintains");
    assert_eq!(aliases(&search), right);

    remove_filter();
    let mut next = Worker::start(&search, json!({}));
    assert_eq!(aliases(&search), right);
    assert_eq!(read_back(&mut next), ["\"b\"=\"1\""]);
}

/// `check` and a worker that is refused only open the sink.
#[test]
fn opening_the_sink_changes_nothing() {
    let search = Search::start();
    let look = || {
        let (mut sink, text) = search.open(&json!({}), &[view("v")]).expect("opens");
        assert_eq!(sink.checkpoint().expect("reads"), text);
    };
    look();
    assert_eq!(aliases(&search), json!({}));
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &ROWS);
    let index = search.index("docs");
    search.ask("DELETE", &format!("/{index}/_alias/docs"), json!(null));
    let before = aliases(&search);
    look();
    assert_eq!(aliases(&search), before);
    let logged = search.net.logged.borrow().join("\n");
    assert!(logged.contains("the alias was removed"), "{logged}");
}

#[test]
fn a_sink_can_be_retired_although_its_alias_also_belongs_to_something_else() {
    let (search, worker) = loaded();
    search.ask("PUT", "/docs-other", json!({ "aliases": { "docs": {} } }));
    let (mut sink, text) = search.open(&json!({}), &[view("v")]).expect("opens");
    let (_, code, _) = told(sink.checkpoint().expect_err("no rows can be written"));
    assert_eq!(code, "alias-taken");
    drop(worker);
    let mut command = Command::new(sink, text);
    command.replace_checkpoint();
    command.sink.retire(&command.text, false).expect("retires");
    let left = aliases(&search);
    let left = left.as_object().expect("indices");
    assert_eq!(left["docs-other"], json!({ "aliases": { "docs": {} } }));
    let others = left.keys().filter(|name| *name != "docs-other");
    assert!(
        others.clone().all(|name| name.starts_with("docs-control-")),
        "{left:?}"
    );
}

/// A command that writes only the checkpoint.
struct Command<S> {
    sink: S,
    text: String,
}

impl<S: Sink> Command<S> {
    fn new(sink: S, text: Option<String>) -> Self {
        let text = text.expect("a checkpoint");
        Command { sink, text }
    }

    fn replace_checkpoint(&mut self) {
        let info = mz_sink_guest::Info {
            lower: 100,
            upper: 100,
            committed: Some(100),
            epoch: 9,
            ..mz_sink_guest::Info::default()
        };
        let mut nothing = mz_sink_guest::testing::ChunkBatch::new(info, Vec::new());
        let next = "9 100 command";
        let written = self.sink.write(&mut nothing, Some(&self.text), next);
        written.expect("a new checkpoint");
        self.text = next.into();
    }
}

#[test]
fn a_sink_whose_index_was_deleted_can_be_reset_and_starts_again_with_a_snapshot() {
    let (search, _worker) = loaded();
    let index = search.index("docs");
    search.ask("DELETE", &format!("/{index}"), json!(null));
    let (mut sink, text) = search.open(&json!({}), &[view("v")]).expect("opens");
    let (_, code, message) = told(sink.checkpoint().expect_err("no rows can be written"));
    assert_eq!(code, "no-index");
    assert!(message.contains("checkpoint reset"), "{message}");
    Command::new(sink, text).replace_checkpoint();

    let mut next = Worker::start(&search, json!({}));
    let error = next.change(200, &[("a", Some("2"))]);
    let (_, code, _) = told(error.expect_err("the other rows are lost"));
    assert_eq!(code, "no-index");
    next.load(200, &[("a", Some("2"))]);
    assert_eq!(search.values(), [("a".into(), "2".into())]);
}

/// Somebody deletes the control index, or changes `index`.
#[test]
fn what_a_former_checkpoint_named_is_deleted_or_told() {
    let (search, _worker) = loaded();
    let former = search.index("docs");
    let control = search.index("docs-control");
    search.ask("DELETE", &format!("/{control}"), json!(null));
    let mut worker = Worker::start(&search, json!({ "retired_grace": "1h" }));
    worker.load(200, &ROWS);
    worker.sink.maintain(200).expect("maintains");
    assert!(
        aliases(&search).get(&former).is_some(),
        "searches may use it"
    );
    search.net.pass(std::time::Duration::from_secs(3601));
    worker.sink.maintain(200).expect("maintains");
    assert_eq!(aliases(&search).get(&former), None);

    let left = search.index("docs");
    let other = json!({ "index": "docs-renamed" });
    search.open(&other, &[view("v")]).expect("opens");
    let logged = search.net.logged.borrow();
    let tells =
        |line: &&String| line.contains("run `retire`") && line.contains(&search.named(&left));
    assert!(logged.iter().any(|line| tells(&line)), "{logged:?}");
}

/// The worker was killed after it had committed a snapshot, and before it moved the alias there.
#[test]
fn the_next_worker_moves_readers_before_it_reads_any_change() {
    let search = Search::emulated();
    let mut killed = Worker::start(&search, json!({}));
    killed.load(100, &[("a", Some("old"))]);
    let hang = opensearch_sim::Fault {
        status: Some(503),
        ..opensearch_sim::Fault::default()
    };
    search.fault("POST", "/_aliases", hang);
    let snapshot = chunk(0, 199, &[("a", Some("new"))]);
    let unsure = killed.write(Some(200), &[0], [snapshot]);
    unsure.expect_err("the alias is not moved");
    assert_eq!(search.values(), [("a".into(), "old".into())]);
    drop(Worker::start(&search, json!({})));
    assert_eq!(search.values(), [("a".into(), "new".into())]);
}
