//! What is no longer used is deleted, and nothing else.

use std::time::Duration;

use mz_sink_guest::{Maintain, Retire, Sink};
use serde_json::json;

use crate::support::{Search, Worker, view};

/// The indices of the sink that hold rows.
fn indices(search: &Search) -> Vec<String> {
    let (_, found) = search.ask("GET", "/docs-*/_alias?expand_wildcards=all", json!(null));
    let names = found.as_object().expect("an object").keys().cloned();
    names
        .filter(|name| !name.starts_with("docs-control"))
        .collect()
}

#[test]
fn replaced_and_abandoned_indices_are_deleted_after_their_time() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({ "retired_grace": "1h" }));
    worker.load(100, &[("a", Some("1"))]);
    let replaced = search.index("docs");
    // This snapshot fails before it is committed.
    let chunk = crate::support::chunk(0, 149, &[("a", Some("x"))]);
    worker.text = Some("another".into());
    worker
        .write(Some(150), &[0], [chunk])
        .expect_err("a conflict");
    let (_, text) = search.open(&json!({}), &[view("v")]).expect("opens");
    worker.text = text;
    let abandoned = "docs-0000000000-g1-e1-000000000000";
    search.ask("PUT", &format!("/{abandoned}"), json!({}));
    let abandoned = replaced.replace("-g2-", "-g9-");
    search.ask("PUT", &format!("/{abandoned}"), json!({}));
    let newer = replaced.replace("-e1-", "-e9-");
    search.ask("PUT", &format!("/{newer}"), json!({}));
    worker.generation = 4;
    worker.load(200, &[("a", Some("2"))]);
    let active = search.index("docs");

    worker.sink.maintain(200).expect("maintains");
    let left = indices(&search);
    assert!(left.contains(&replaced) && left.contains(&active) && left.contains(&newer));
    assert!(!left.contains(&abandoned), "{left:?}");
    search.net.pass(Duration::from_secs(3601));
    worker.sink.maintain(200).expect("maintains");
    let left = indices(&search);
    assert!(
        !left.contains(&replaced) && left.contains(&active),
        "{left:?}"
    );
    // That of another owner is not ours.
    assert!(
        left.iter().any(|name| name.starts_with("docs-0000000000")),
        "{left:?}"
    );
}

#[test]
fn a_snapshot_deletes_what_killed_workers_left() {
    let search = Search::start();
    Worker::start(&search, json!({})).load(100, &[("a", Some("1"))]);
    let replaced = search.index("docs");
    let abandoned = replaced.replace("-g2-", "-g9-");
    let newer = replaced.replace("-e1-", "-e9-");
    for index in [&abandoned, &newer] {
        search.ask("PUT", &format!("/{index}"), json!({}));
    }
    Worker::start(&search, json!({})).load(200, &[("a", Some("2"))]);
    assert_eq!(indices(&search), [replaced, search.index("docs"), newer]);
}

#[test]
fn only_old_tombstones_are_swept() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({ "tombstone_grace": "1h" }));
    worker.load(100, &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]);
    worker.change(200, &[("a", None)]).expect("deletes");
    search.net.pass(Duration::from_secs(3601));
    worker.change(300, &[("b", None)]).expect("deletes");
    worker.sink.maintain(300).expect("maintains");
    let index = search.index("docs");
    search.ask("POST", &format!("/{index}/_refresh"), json!(null));
    let left: Vec<_> = search.seen(&index).into_keys().collect();
    assert_eq!(left, ["b", "c"]);
}

#[test]
fn maintenance_brings_a_missing_alias_back() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some("1"))]);
    let index = search.index("docs");
    search.ask("DELETE", &format!("/{index}/_alias/docs"), json!(null));
    worker.sink.maintain(100).expect("maintains");
    assert_eq!(search.index("docs"), index);
}

#[test]
fn a_retired_sink_leaves_no_index_behind() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    worker.load(100, &[("a", Some("1"))]);
    let belongings = worker.sink.belongings().expect("a list");
    assert_eq!(
        belongings,
        [search.named(&format!("index {}", search.index("docs")))]
    );
    let text = worker.text.clone().expect("a checkpoint");
    worker
        .sink
        .retire("another", false)
        .expect_err("a conflict");
    worker.sink.retire(&text, false).expect("retires");
    worker.sink.retire(&text, false).expect("again");
    assert_eq!(indices(&search), Vec::<String>::new());
    assert_eq!(worker.sink.checkpoint().expect("reads"), None);
}
