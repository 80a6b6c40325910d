//! The entries that a batch appends.

use std::cell::RefCell;

use mz_sink_guest::redis::{Command, RedisError, Reply};
use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{Column, ColumnType, Level, View};

use super::*;

/// Accepts every command, and keeps the last one.
#[derive(Default)]
struct Recorder(RefCell<Vec<String>>);

impl Redis for &Recorder {
    fn pipeline(&self, _: &str, commands: Vec<Command>) -> Result<Vec<Reply>, RedisError> {
        let reply = |Command(words): Command| {
            let text = |word| String::from_utf8(word).expect("UTF-8");
            // A cursor of 0 ends the search for other sinks.
            let status = if words.contains(&b"MATCH".to_vec()) {
                "0"
            } else {
                "ok"
            };
            self.0.replace(words.into_iter().map(text).collect());
            Reply::Array(vec![Reply::Bytes(status.into())])
        };
        Ok(commands.into_iter().map(reply).collect())
    }

    fn transaction(&self, name: &str, commands: Vec<Command>) -> Result<Vec<Reply>, RedisError> {
        self.pipeline(name, commands)
    }

    fn is_cluster(&self, _: &str) -> Result<bool, RedisError> {
        Ok(false)
    }

    fn declare_acl(&self, _: &str, _: &[String]) {}
}

impl Log for &Recorder {
    fn log(&self, _: Level, _: &str, _: &[(&str, &str)]) {}
}

/// Writes a put in one view and a delete in another, and returns the fields of the entries.
fn entries(
    settings: &str,
    snapshot_of: &[u32],
    resync_of: &[usize],
) -> Vec<BTreeMap<String, String>> {
    let mut batch = JsonBatch::new([
        r#"[{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{"id":7}}]"#,
        r#"[{"i":1,"view":1,"ts":5,"ord":0,"op":"delete","n":1,"row":{"id":8}}]"#,
    ]);
    batch.info.snapshot_of = snapshot_of.into();
    batch.resync_of = resync_of.into();
    append_batch(settings, &["id"], batch)
}

fn append_batch(
    settings: &str,
    columns: &[&str],
    mut batch: JsonBatch,
) -> Vec<BTreeMap<String, String>> {
    let column = |name: &&str| Column {
        name: (*name).into(),
        ty: ColumnType::Int64,
        nullable: false,
    };
    let view = |name: &str| View {
        name: name.into(),
        columns: columns.iter().map(column).collect(),
        key: vec![0],
    };
    let context = Context {
        sink_id: "test".into(),
        config: serde_json::from_str(settings).expect("settings"),
        views: vec![view("a"), view("b")],
    };
    let redis = Recorder::default();
    let (mut sink, _) = StreamsSink::open(&redis, context).expect("a sink");
    sink.write(&mut batch, None, "next").expect("a commit");
    // The fields of each entry follow its id, `*`.
    let words = redis.0.take();
    let entries = words.split(|word| word == "*").skip(1);
    let field = |pair: &[String]| (pair[0].clone(), pair[1].clone());
    entries
        .map(|words| words.chunks_exact(2).map(field).collect())
        .collect()
}

#[test]
fn a_resync_adds_its_field_and_changes_nothing_else() {
    let mut expected = entries("{}", &[], &[]);
    assert!(expected.iter().all(|entry| !entry.contains_key("resync")));
    expected[1].insert("resync".into(), "true".into());
    assert_eq!(entries("{}", &[], &[1]), expected);
}

#[test]
fn a_snapshot_may_contain_deletes() {
    assert_eq!(entries("{}", &[0, 1], &[])[1]["op"], "delete");
}

#[test]
fn ignoring_snapshots_ignores_their_deletes_but_not_resyncs() {
    let entries = entries(r#"{"snapshot":"ignore"}"#, &[1], &[0]);
    let views: Vec<_> = entries.iter().map(|entry| &entry["view"]).collect();
    assert_eq!(views, ["a"]);
}

#[test]
fn each_format_with_previous_rows_has_its_fields() {
    let entry = |format: &str| {
        let batch = JsonBatch::new([
            r#"[{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{"id":7,"v":2,"mz_kind":"update","mz_before":"{\"id\":7,\"v\":1}","mz_changed":"[\"v\"]"}}]"#,
        ]);
        let columns = ["id", "v", "mz_kind", "mz_before", "mz_changed"];
        append_batch(
            &format!(r#"{{"event_format":"{format}"}}"#),
            &columns,
            batch,
        )
        .remove(0)
    };
    let before = r#"{"id":7,"v":1}"#;
    let after = r#"{"id":7,"v":2}"#;
    let fields = entry("before-after");
    let values = ["kind", "before", "after", "row", "changed"].map(|name| &fields[name]);
    assert_eq!(values, ["update", before, after, after, r#"["v"]"#]);
    assert_eq!(
        fields["idempotency_key"],
        entries("{}", &[], &[])[0]["idempotency_key"]
    );
    for (format, pointer) in [("debezium", "/before/v"), ("cloudevents", "/data/before/v")] {
        let fields = entry(format);
        let event: serde_json::Value = serde_json::from_str(&fields["event"]).expect("JSON");
        assert_eq!(event.pointer(pointer), Some(&1.into()));
        assert!(!fields.contains_key("row"));
    }
}
