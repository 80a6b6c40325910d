//! Ingest pipelines that `settings` names.

use opensearch_sim::Fault;
use serde_json::{Value, json};

use crate::support::{Search, Worker, told};
use crate::templates::check_with;

fn piped() -> Value {
    json!({ "settings": { "default_pipeline": "docs-lower" } })
}

/// Loads two rows through a pipeline that needs the column `v`.
fn loaded(search: &Search, config: Value) -> Worker {
    let pipeline = json!({ "processors": [{ "lowercase": { "field": "v" } }] });
    search.ok("PUT", "/_ingest/pipeline/docs-lower", pipeline);
    let mut worker = Worker::start(search, config);
    worker.load(100, &[("a", Some("A")), ("b", Some("B"))]);
    worker
}

#[test]
fn a_tombstone_skips_a_default_pipeline_that_refuses_it() {
    let search = Search::start();
    let mut worker = loaded(&search, piped());
    worker.change(200, &[("a", None)]).unwrap();
    worker
        .change(300, &[("b", None), ("c", Some("C"))])
        .unwrap();
    assert_eq!(worker.rejected, []);
    assert_eq!(search.values(), [("c".into(), "c".into())]);
}

#[test]
fn a_tombstone_does_not_skip_a_pipeline_that_the_sink_may_not_read() {
    let search = Search::emulated();
    let mut worker = loaded(&search, piped());
    assert_eq!(check_with(&search, piped()).unwrap(), "");
    let forbidden = Fault {
        status: Some(403),
        ..Fault::default()
    };
    for _ in 0..2 {
        search.fault("GET", "/_ingest/pipeline", forbidden.clone());
    }
    assert!(check_with(&search, piped()).unwrap().contains("unreadable"));
    let (kind, _, message) = told(worker.change(200, &[("a", None)]).unwrap_err());
    assert_eq!(kind, "permanent");
    assert!(message.contains("ingest pipeline"), "{message}");
}

#[test]
#[ignore = "needs a real server: cargo xtask test --only opensearch"]
fn real_server_hides_a_deleted_row_or_fails_whatever_its_pipeline_does() {
    let lower = json!({ "lowercase": { "field": "v" } });
    let prefix = json!({ "set": { "field": "_id", "value": "p-{{_id}}" } });
    let route = json!({ "script": { "source": "ctx._routing = ctx.v.trim()" } });
    let fail = json!({ "fail": { "if": "ctx.v == null", "message": "no v" } });
    for (processors, is_deleted, warns) in [
        (json!([{ "drop": { "if": "ctx.v == null" } }]), true, false),
        (json!([fail]), true, false),
        (json!([prefix]), true, true),
        (json!([lower, prefix]), false, true),
        (json!([route]), false, true),
    ] {
        let search = Search::start();
        let pipeline = json!({ "processors": processors });
        search.ok("PUT", "/_ingest/pipeline/docs-lower", pipeline);
        let mut worker = Worker::start(&search, piped());
        worker.load(100, &[("a", Some("A"))]);
        let changed = worker.change(200, &[("a", None)]);
        let has_warning = check_with(&search, piped()).unwrap().contains("tombstones");
        assert_eq!(
            (changed.is_ok(), search.values().is_empty(), has_warning),
            (is_deleted, is_deleted, warns),
            "{processors}"
        );
    }
}

#[test]
#[ignore = "needs a real server: cargo xtask test --only opensearch"]
fn real_server_gives_a_tombstone_to_the_default_pipeline_that_a_final_one_relies_on() {
    let default = json!({ "default_pipeline": "docs-fill" });
    let both = json!({ "default_pipeline": "docs-fill", "final_pipeline": "docs-lower" });
    // The index keeps a final pipeline that `settings` no longer names.
    for later in [&both, &default] {
        let search = Search::start();
        let fill =
            json!({ "processors": [{ "set": { "field": "v", "value": "", "override": false } }] });
        search.ok("PUT", "/_ingest/pipeline/docs-fill", fill);
        loaded(&search, json!({ "settings": both }));
        let mut worker = Worker::start(&search, json!({ "settings": later }));
        worker.change(200, &[("a", None)]).unwrap();
        assert_eq!(search.values(), [("b".into(), "b".into())]);
    }
}

#[test]
#[ignore = "needs a real server: cargo xtask test --only opensearch"]
fn real_server_rejects_a_row_beside_a_delete_that_its_pipeline_accepts() {
    let search = Search::start();
    let mut worker = loaded(&search, piped());
    let convert = json!({ "if": "ctx.v == 'bad'", "field": "v", "type": "integer" });
    let pipeline = json!({ "processors": [{ "convert": convert }] });
    search.ok("PUT", "/_ingest/pipeline/docs-lower", pipeline);
    let rows = [("a", None), ("b", Some("bad"))];
    worker.change(200, &rows).unwrap();
    assert_eq!(worker.rejected.len(), 1);
    assert!(search.values().iter().all(|(key, _)| key != "a"));
}

#[test]
fn a_delete_takes_no_more_requests_than_a_put_if_there_is_no_pipeline() {
    let search = Search::emulated();
    let mut worker = loaded(&search, json!({}));
    let [_, put, delete] =
        [(200, Some("C")), (300, Some("D")), (400, None)].map(|(time, value)| {
            let counts = || search.server.request_counts();
            let total = || counts().iter().map(|route| route.count).sum::<u64>();
            let before = total();
            worker.change(time, &[("a", value)]).unwrap();
            total() - before
        });
    assert_eq!(delete, put);
}

#[test]
fn a_pipeline_that_only_the_index_still_has_gets_the_warning_about_tombstones() {
    let search = Search::emulated();
    loaded(&search, piped());
    assert_eq!(check_with(&search, piped()).unwrap(), "");
    let warnings = check_with(&search, json!({})).unwrap();
    assert!(warnings.contains("tombstones pass through"), "{warnings}");
}

#[test]
fn another_pipeline_needs_a_snapshot() {
    let search = Search::emulated();
    loaded(&search, json!({}));
    let mut worker = Worker::start(&search, piped());
    worker
        .change(200, &[("a", None), ("b", Some("C"))])
        .unwrap();
    assert_eq!(search.values(), [("b".into(), "C".into())]);
    let warnings = check_with(&search, piped()).unwrap();
    assert!(
        warnings.contains("`default_pipeline`; that needs a snapshot"),
        "{warnings}"
    );
}

#[test]
fn a_pipeline_that_refuses_everything_stops_the_sink_although_the_batch_has_a_delete() {
    let search = Search::start();
    let mut worker = loaded(&search, piped());
    let broken = json!({ "processors": [{ "lowercase": { "field": "absent" } }] });
    search.ok("PUT", "/_ingest/pipeline/docs-lower", broken);
    let changed = worker.change(200, &[("a", None), ("b", Some("C"))]);
    let (kind, _, message) = told(changed.unwrap_err());
    assert_eq!(kind, "permanent");
    assert!(!message.contains("tombstones"), "{message}");
    assert_eq!(worker.rejected, []);
    assert!(search.values().contains(&("b".into(), "b".into())));
}

#[test]
fn a_final_pipeline_that_refuses_a_tombstone_is_explained() {
    let alone = [("a", None)];
    let beside_a_row = [("a", None), ("b", Some("B"))];
    for rows in [&alone[..], &beside_a_row] {
        let search = Search::start();
        let mut worker = loaded(
            &search,
            json!({ "settings": { "final_pipeline": "docs-lower" } }),
        );
        let (kind, _, message) = told(worker.change(200, rows).unwrap_err());
        assert_eq!(kind, "permanent");
        assert!(message.contains("ingest pipeline"), "{message}");
        let reason = "field [v] not present";
        assert!(search.net.trace.borrow().contains(reason));
        assert!(!message.contains(reason) && !search.net.logged.borrow().concat().contains(reason));
    }
}
