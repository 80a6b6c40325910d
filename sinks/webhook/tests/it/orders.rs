//! A view with columns of many types, for tests of conditions and templates.

use mz_sink_guest::testing::{JsonBatch, set_value_types};
use mz_sink_guest::{Batch, Chunk, Info, PullError, Result, Sink, View};
use serde_json::{Value, json};

use crate::host::{Host, column};

/// The time of every event: 2026-01-31T12:00:00Z.
const EVENT_MS: u64 = 1_769_860_800_000;

/// Each column with its type in the contract, and its type in SQL.
const COLUMNS: [(&str, &str); 12] = [
    ("id int64", "bigint"),
    ("tenant text", "text"),
    ("total numeric", "numeric"),
    ("budget numeric", "numeric"),
    ("active boolean", "boolean"),
    ("day date", "date"),
    ("opens time", "time"),
    ("due timestamptz", "timestamptz"),
    ("age interval", "interval"),
    ("tags other", "text[]"),
    ("ids other", "integer[]"),
    ("details json", "jsonb"),
];

/// A batch that keeps the messages of its dead letters.
struct Rejecting(JsonBatch, Vec<String>);

impl Batch for Rejecting {
    fn info(&self) -> Info {
        self.0.info()
    }

    fn next(&mut self, max_bytes: u32) -> Result<Option<Chunk>, PullError> {
        self.0.next(max_bytes)
    }

    fn next_json(&mut self, max_bytes: u32) -> Result<Option<String>, PullError> {
        self.0.next_json(max_bytes)
    }

    fn rewind(&mut self) {
        self.0.rewind();
    }

    fn reject(&mut self, _: u64, _: &str, message: &str) -> Result<(), PullError> {
        self.1.push(message.into());
        Ok(())
    }
}

/// The requests of a write, and its dead letters as text.
pub struct Written {
    pub requests: Vec<Value>,
    pub rejected: String,
}

/// Writes one change of the row with the id 7 and `values`, whose other columns are null.
pub fn write(mut config: Value, op: &str, values: &Value) -> Result<Written> {
    let url = config.get("url").cloned();
    config["url"] = url.unwrap_or("https://h/".into());
    let mut columns = COLUMNS.map(|(name, _)| name).to_vec();
    let view = View {
        name: "orders".into(),
        columns: columns.iter().map(|text| column(text)).collect(),
        key: vec![0],
    };
    set_value_types(&view, &COLUMNS.map(|(_, sql)| sql));
    let mut names = Vec::from_iter(view.columns.iter().skip(1).map(|column| &*column.name));
    if config.get("event_format").is_some() {
        columns.extend(["mz_kind text", "mz_before json", "mz_changed json"]);
        names.extend(["mz_kind", "mz_before", "mz_changed"]);
    }
    let members = names
        .iter()
        .map(|name| format!(r#","{name}":{}"#, values[name]));
    let members: String = members.collect();
    let rows = JsonBatch::new([format!(
        r#"[{{"i":0,"view":0,"ts":{EVENT_MS},"ord":0,"op":"{op}","n":1,"row":{{"id":7{members}}}}}]"#
    )]);
    let mut batch = Rejecting(rows, Vec::new());
    let host = Host::default();
    let mut sink = host.open(&config, &json!([["orders", [0], columns]]))?;
    sink.write(&mut batch, None, "")?;
    let transcript = host.transcript.take().into_iter();
    Ok(Written {
        requests: transcript.filter(Value::is_object).collect(),
        rejected: json!(batch.1).to_string(),
    })
}

/// Returns the error with which the sink refuses to start, and its remedy.
pub fn refusal(config: Value) -> String {
    let context = config.to_string();
    let error = write(config, "put", &json!({})).err();
    error
        .unwrap_or_else(|| panic!("{context} is accepted"))
        .to_string()
}
