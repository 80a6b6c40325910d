//! Resyncs, and deletes in a snapshot.

use mz_sink_guest::Sink;
use mz_sink_guest::testing::JsonBatch;
use serde_json::{Value, json};

use crate::host::Host;

fn views() -> Value {
    json!([["a", [0], ["id int64"]], ["b", [0], ["id int64"]]])
}

/// A put in the first view and a delete in the second.
fn batch(resync_of: &[usize]) -> JsonBatch {
    let mut batch = JsonBatch::new([
        r#"[{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{"id":7}}]"#,
        r#"[{"i":1,"view":1,"ts":5,"ord":0,"op":"delete","n":1,"row":{"id":8}}]"#,
    ]);
    batch.info.rows = 2;
    batch.resync_of = resync_of.into();
    batch
}

/// Returns a field of each request since the last call.
fn sent(host: &Host, field: &str) -> Vec<Value> {
    let transcript = host.transcript.take();
    let fields = transcript.iter().filter_map(|entry| entry.get(field));
    fields.cloned().collect()
}

fn send(config: &Value, mut batch: JsonBatch, field: &str) -> Vec<Value> {
    let host = Host::default();
    let mut sink = host.open(config, &views()).unwrap();
    sink.write(&mut batch, None, "").unwrap();
    sent(&host, field)
}

#[test]
fn a_resync_adds_its_flag_and_changes_nothing_else() {
    let config = json!({ "url": "https://h" });
    let plain = send(&config, batch(&[]), "body");
    assert!(!json!(plain).to_string().contains("resync"));
    let marked = plain[1].as_str().unwrap();
    let marked = marked.replace(r#""count":1,"#, r#""count":1,"resync":true,"#);
    assert_eq!(
        send(&config, batch(&[1]), "body"),
        [plain[0].clone(), marked.into()]
    );
    assert_eq!(
        send(&config, batch(&[1]), "headers"),
        send(&config, batch(&[]), "headers")
    );
}

#[test]
fn every_template_can_use_resync() {
    for (request_per, bodies) in [
        ("change", ["false", "true"]),
        ("key", ["false", "true"]),
        ("batch", ["[false]", "[true]"]),
    ] {
        let config = json!({
            "url": "https://h/?r={{ resync }}", "body": "{{ resync }}", "request_per": request_per,
        });
        assert_eq!(send(&config, batch(&[1]), "body"), bodies);
        assert_eq!(
            send(&config, batch(&[1]), "url"),
            ["https://h/?r=false", "https://h/?r=true"]
        );
    }
}

#[test]
fn a_template_that_fails_only_in_a_resync_is_refused_at_the_start() {
    let config = json!({ "url": "https://h", "body": "{}{% if resync %},{% endif %}" });
    let error = Host::default().open(&config, &views()).err().unwrap();
    assert!(
        error.to_string().contains("does not produce valid JSON"),
        "{error}"
    );
}

#[test]
fn a_resync_is_not_mistaken_for_a_retry_of_the_same_interval() {
    let host = Host::default();
    let mut sink = host.open(&json!({ "url": "https://h" }), &views()).unwrap();
    host.responses.borrow_mut().extend([json!(204), json!(410)]);
    sink.write(&mut batch(&[]), None, "").unwrap_err();
    host.transcript.take();
    sink.write(&mut batch(&[0]), None, "").unwrap();
    assert_eq!(sent(&host, "body").len(), 2);
}

#[test]
fn ignoring_snapshots_does_not_ignore_resyncs() {
    let config = json!({ "url": "https://h", "snapshot": "ignore" });
    assert_eq!(send(&config, batch(&[0, 1]), "body").len(), 2);
}

#[test]
fn a_delete_in_a_snapshot_follows_the_settings_for_both() {
    for (snapshot, deletes, methods) in [
        ("send", "send", &["POST", "DELETE"][..]),
        ("send", "ignore", &["POST"]),
        ("ignore", "send", &[]),
    ] {
        let mut config = json!({ "url": "https://h", "snapshot": snapshot, "deletes": deletes });
        if deletes == "send" {
            config["delete"] = json!({ "method": "DELETE", "url": "https://h/{{ row.id }}" });
        }
        let mut batch = batch(&[]);
        batch.info.snapshot_of = vec![0, 1];
        assert_eq!(send(&config, batch, "method"), methods);
    }
}

#[test]
fn a_later_snapshot_is_ignored_only_if_the_host_says_that_its_view_is_new() {
    const VIEWS: &str = r#""nonce":"","views":[{"name":"v","key":[],"columns":[]}]"#;
    for (added, requests) in [
        ("", 1),
        (r#","added_views":["w"]"#, 1),
        (r#","added_views":["v"]"#, 0),
    ] {
        let host = Host::default();
        let config = json!({ "url": "https://h", "snapshot": "ignore" });
        let mut sink = host
            .open(&config, &json!([["v", [0], ["id int64"]]]))
            .unwrap();
        let mut batch = JsonBatch::new([
            r#"[{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{"id":1}}]"#,
        ]);
        batch.info.committed = Some(1);
        batch.info.snapshot_of = vec![0];
        sink.write(&mut batch, None, &format!("{{{VIEWS}{added}}}"))
            .unwrap();
        let transcript = host.transcript.take();
        assert_eq!(
            transcript.iter().filter(|entry| entry.is_object()).count(),
            requests,
            "{added}"
        );
    }
}
