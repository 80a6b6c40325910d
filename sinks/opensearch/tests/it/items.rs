//! A bulk request succeeds as a whole even if items have failed.

use mz_sink_guest::ReadBack;
use opensearch_sim::{Fault, ItemFault, Options};
use serde_json::{Value, json};

use crate::support::{Search, Worker, told};

fn loaded(search: Search, extra: Value) -> (Search, Worker) {
    let mut worker = Worker::start(&search, extra);
    worker.load(100, &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]);
    (search, worker)
}

fn items(status: u16, skip: usize, count: usize) -> Fault {
    Fault {
        items: Some(ItemFault {
            status,
            skip,
            count,
        }),
        ..Fault::default()
    }
}

const CHANGED: [(&str, Option<&str>); 3] = [("a", Some("2")), ("b", Some("2")), ("c", Some("2"))];

fn all_changed(search: &Search) {
    let values = search.values();
    assert!(
        values.len() == 3 && values.iter().all(|(_, v)| v == "2"),
        "{values:?}"
    );
}

#[test]
fn items_that_the_server_has_no_room_for_are_sent_again_alone() {
    let (search, mut worker) = loaded(Search::emulated(), json!({}));
    let before = search.server.request_counts();
    let bytes = |counts: &[opensearch_sim::RequestCount]| -> u64 {
        let bulk = counts.iter().filter(|c| c.route == "POST /{index}/_bulk");
        bulk.map(|count| count.body_bytes).sum()
    };
    search.fault("POST", "/docs-", items(429, 1, 1));
    search.fault("POST", "/docs-", items(503, 0, 1));
    let requests = search.bulk_requests();
    worker.change(200, &CHANGED).expect("all rows in the end");
    all_changed(&search);
    assert_eq!(search.bulk_requests() - requests, 3);
    let sent = bytes(&search.server.request_counts()) - bytes(&before);
    // One request with three rows, and two with one.
    let row = sent / 5;
    assert!((90..200).contains(&row), "{sent}");
    assert_eq!(worker.rejected, []);
}

#[test]
fn a_server_that_stays_overloaded_is_left_to_the_host() {
    let (search, mut worker) = loaded(Search::emulated(), json!({}));
    for _ in 0..9 {
        search.fault("POST", "/docs-", items(429, 0, 2));
    }
    let (class, code, _) = told(worker.change(200, &CHANGED).expect_err("overloaded"));
    assert_eq!((class, code.as_str()), ("retryable", "rate-limited"));
    search.server.clear_faults();
    worker.change(200, &CHANGED).expect("the same batch");
    all_changed(&search);
}

#[test]
fn a_longer_pause_than_a_write_may_make_is_left_to_the_host() {
    let (search, mut worker) = loaded(Search::emulated(), json!({}));
    let limited = Fault {
        status: Some(429),
        retry_after_s: Some(60),
        ..Fault::default()
    };
    search.fault("POST", "/docs-", limited);
    let error = worker.change(200, &CHANGED).expect_err("limited");
    let mz_sink_guest::Error::Retryable(failure) = error else {
        panic!("{error:?}");
    };
    assert_eq!(failure.retry_after_ms, Some(60_000));
}

#[test]
fn a_refused_row_costs_only_itself_and_can_be_sent_again() {
    let exact = json!({ "fields": { "v": { "type": "keyword" } } });
    let (search, mut worker) = loaded(Search::start(), exact);
    let long = "x".repeat(32_767);
    let rows = [
        ("a", Some("2")),
        ("b", Some(long.as_str())),
        ("c", Some("2")),
    ];
    worker.change(200, &rows).expect("the others");
    // Nobody sees the value that the view no longer has.
    assert_eq!(
        search.values(),
        [("a".into(), "2".into()), ("c".into(), "2".into())]
    );
    let [rejected] = worker.rejected.as_slice() else {
        panic!("{:?}", worker.rejected);
    };
    assert_eq!((rejected.row, rejected.category.as_str()), (1, "refused"));
    assert!(
        rejected.message.contains("field `v`"),
        "{}",
        rejected.message
    );
    assert!(!rejected.message.contains("xxx"), "{}", rejected.message);
    // A replay has the time of the row.
    let again = crate::support::chunk(0, 199, &[("b", Some("2"))]);
    worker.write(Some(200), &[], [again]).expect("a replay");
    all_changed(&search);
}

#[test]
fn readers_are_not_switched_to_a_snapshot_of_which_every_row_is_rejected() {
    let (search, mut worker) = loaded(
        Search::start(),
        json!({ "fields": { "v": { "type": "long" } } }),
    );
    let before = search.values();
    let rows = crate::support::chunk(0, 199, &[("a", Some("one")), ("b", Some("two"))]);
    let (class, code, message) = told(
        worker
            .write(Some(200), &[0], [rows])
            .expect_err("no numbers"),
    );
    assert_eq!((class, code.as_str()), ("permanent", "all-rows-rejected"));
    assert!(message.contains("field `v`"), "{message}");
    assert_eq!(search.values(), before);
}

#[test]
fn a_page_above_the_result_window_asks_the_host_for_a_smaller_one() {
    let (_search, mut worker) = loaded(
        Search::start(),
        json!({ "settings": { "max_result_window": 2 } }),
    );
    let (_, code, _) = told(worker.sink.rows(0, None, 3).expect_err("too many"));
    assert_eq!(code, "page-too-large");
    assert!(worker.sink.rows(0, None, 2).expect("a page").next.is_some());
}

#[test]
fn a_refused_row_can_stop_the_sink() {
    let settings = json!({ "fields": { "v": { "type": "long" } }, "refused_rows": "stop" });
    let search = Search::start();
    let mut worker = Worker::start(&search, settings);
    worker.load(100, &[("a", Some("1"))]);
    let (class, code, message) =
        told(worker.change(200, &CHANGED[..1]).err().unwrap_or_else(|| {
            worker
                .change(300, &[("a", Some("many"))])
                .expect_err("no number")
        }));
    assert_eq!((class, code.as_str()), ("permanent", "row-refused"));
    assert!(!message.contains("many"), "{message}");
}

#[test]
fn requests_are_split_until_the_server_accepts_them() {
    let search = Search::with(Options {
        max_content_bytes: 2_000,
        ..Options::default()
    });
    let mut worker = Worker::start(&search, json!({}));
    let long = "x".repeat(300);
    let keys: Vec<_> = (0..40).map(|n| format!("key-{n}")).collect();
    let mut rows: Vec<_> = keys
        .iter()
        .map(|key| (key.as_str(), Some(&*long)))
        .collect();
    let longer = "x".repeat(3_000);
    rows.push(("longer", Some(&longer)));
    worker.load(100, &rows);
    assert_eq!(search.values().len(), 40);
    assert_eq!(worker.rejected.len(), 1);
    assert_eq!(worker.rejected[0].category, "row-too-large");
}

/// The server's limit is only known to be below what it has refused.
#[test]
fn a_single_row_is_sent_even_if_less_was_refused_for_several() {
    let search = Search::with(Options {
        max_content_bytes: 2_000,
        ..Options::default()
    });
    let mut worker = Worker::start(&search, json!({}));
    let short = "x".repeat(300);
    let long = "x".repeat(1_700);
    let keys: Vec<_> = (0..40).map(|n| format!("key-{n}")).collect();
    let rows = keys.iter().map(|key| (key.as_str(), Some(&*short)));
    let rows: Vec<_> = rows.chain([("long", Some(&*long))]).collect();
    worker.load(100, &rows);
    assert_eq!(worker.rejected, []);
    assert_eq!(search.values().len(), 41);
}

/// The real server of `cargo xtask test` accepts 1 MiB.
#[test]
fn a_batch_of_several_mebibytes_arrives() {
    let search = Search::start();
    let mut worker = Worker::start(&search, json!({}));
    let long = "x".repeat(30_000);
    let keys: Vec<_> = (0..100).map(|n| format!("key-{n}")).collect();
    let rows = keys.iter().map(|key| (key.as_str(), Some(&*long)));
    worker.load(100, &rows.collect::<Vec<_>>());
    assert_eq!(worker.rejected, []);
    assert_eq!(search.values().len(), 100);
}

#[test]
fn a_row_that_is_larger_than_a_request_is_rejected() {
    let (search, mut worker) = loaded(Search::start(), json!({ "max_request_bytes": 65536 }));
    let long = "x".repeat(70_000);
    let rows = [
        ("a", Some("2")),
        ("b", Some(long.as_str())),
        ("c", Some("2")),
    ];
    worker.change(200, &rows).expect("the others");
    assert_eq!(worker.rejected[0].category, "row-too-large");
    let message = &worker.rejected[0].message;
    assert!(
        message.contains("`max_request_bytes` is 65536"),
        "{message}"
    );
    assert_eq!(search.values().len(), 2);
}

#[test]
fn an_answer_that_is_cut_off_is_retried_and_changes_nothing_twice() {
    let (search, mut worker) = loaded(Search::emulated(), json!({}));
    let cut = || Fault {
        cut_answer: true,
        ..Fault::default()
    };
    let garbage = || Fault {
        garbage: true,
        after_apply: true,
        ..Fault::default()
    };
    search.fault("POST", "/docs-", cut());
    search.fault("POST", "/docs-", garbage());
    worker.change(200, &CHANGED).expect("it is sent again");
    all_changed(&search);
    for _ in 0..4 {
        search.fault("POST", "/docs-", garbage());
    }
    let (class, code, _) = told(worker.change(300, &CHANGED).expect_err("no JSON"));
    assert_eq!((class, code.as_str()), ("retryable", "unexpected-answer"));
    worker.change(300, &CHANGED).expect("the same batch");
}

/// A server can only have so many indices, and maintenance runs after a commit.
#[test]
fn a_snapshot_that_fails_again_and_again_leaves_no_indices() {
    let search = Search::emulated();
    let mut worker = Worker::start(&search, json!({}));
    let indices = || {
        let found = search.ask("GET", "/docs-*/_alias?expand_wildcards=all", json!(null));
        found.1.as_object().expect("indices").len()
    };
    let before = indices();
    for _ in 0..3 {
        // More than fit into the time for retries.
        for _ in 0..100 {
            let lost = Fault {
                drop_after_apply: true,
                ..Fault::default()
            };
            search.fault("POST", "/docs-", lost);
        }
        let chunk = crate::support::chunk(0, 99, &CHANGED);
        let error = worker.write(Some(100), &[0], [chunk]);
        assert_eq!(told(error.expect_err("no answer")).0, "retryable");
        assert_eq!(indices(), before);
        search.server.clear_faults();
    }
    worker.load(100, &CHANGED);
    assert_eq!(indices(), before + 1);
}

#[test]
fn a_long_outage_does_not_restart_a_snapshot() {
    let search = Search::emulated();
    let mut worker = Worker::start(&search, json!({}));
    for status in [429, 503].repeat(10) {
        search.fault(
            "POST",
            "/docs-",
            Fault {
                status: Some(status),
                retry_after_s: Some(10),
                ..Fault::default()
            },
        );
    }
    worker.load(100, &CHANGED);
    all_changed(&search);
    assert_eq!(search.bulk_requests(), 21);
}

#[test]
fn a_failed_commit_does_not_restart_a_long_snapshot() {
    let search = Search::emulated();
    let mut worker = Worker::start(&search, json!({}));
    search.fault(
        "PUT",
        "/docs-control",
        Fault {
            status: Some(429),
            ..Fault::default()
        },
    );
    search.fault(
        "PUT",
        "/docs-control",
        Fault {
            drop_after_apply: true,
            ..Fault::default()
        },
    );
    let keys: Vec<_> = (0..1001).map(|key| key.to_string()).collect();
    let rows: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("v"))).collect();
    worker.load(100, &rows);
    assert_eq!(
        search
            .server
            .requests()
            .iter()
            .filter(|request| request.faulted)
            .count(),
        2
    );
    assert_eq!(search.bulk_requests(), 1);
}
