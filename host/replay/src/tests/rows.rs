//! Builds the rows of a subscription.

use mz_sink_core::decode::{Decoder, Fields};
use mz_sink_core::types::{Column, ColumnType, Envelope, Timestamp, View};

/// A row of an upsert stream of `t (id bigint, name text)`.
#[derive(Clone, Debug)]
pub(crate) struct Row(Vec<Option<Vec<u8>>>);

impl Fields for Row {
    fn len(&self) -> usize {
        self.0.len()
    }
    fn get(&self, index: usize) -> Option<&[u8]> {
        self.0[index].as_deref()
    }
}

fn row<const N: usize>(values: [Option<&str>; N]) -> Row {
    Row(values.map(|v| v.map(|v| v.as_bytes().to_vec())).to_vec())
}

pub(crate) fn progress(time: Timestamp) -> Row {
    row([Some(&time.to_string()), Some("t"), None, None, None])
}

pub(crate) fn change(time: Timestamp, key: i64, name: &str) -> Row {
    let time = time.to_string();
    let key = key.to_string();
    row([
        Some(&time),
        Some("f"),
        Some("upsert"),
        Some(&key),
        Some(name),
    ])
}

pub(crate) fn deletion(time: Timestamp, key: i64) -> Row {
    let time = time.to_string();
    let key = key.to_string();
    row([Some(&time), Some("f"), Some("delete"), Some(&key), None])
}

pub(crate) fn violation(time: Timestamp, key: i64) -> Row {
    let time = time.to_string();
    let key = key.to_string();
    let state = Some("key_violation");
    row([Some(&time), Some("f"), state, Some(&key), None])
}

/// Builds a row of a stream with the diff envelope.
pub(crate) fn difference(time: Timestamp, diff: i64, key: i64, name: &str) -> Row {
    let [time, diff, key] = [time.to_string(), diff.to_string(), key.to_string()];
    row([Some(&time), Some("f"), Some(&diff), Some(&key), Some(name)])
}

pub(crate) fn view(types: [ColumnType; 2]) -> View {
    let [a, b] = types;
    let column = |name: &str, ty, nullable| Column {
        name: name.into(),
        ty,
        nullable,
    };
    View {
        name: "t".into(),
        columns: vec![column("id", a, false), column("name", b, true)],
        key: vec![0],
        joined: 0,
        keeps_history: false,
    }
}

pub(crate) fn decoder_for(types: [ColumnType; 2], envelope: Envelope) -> Decoder {
    let change = match envelope {
        Envelope::Upsert => "mz_state",
        Envelope::Diff => "mz_diff",
    };
    let names = ["mz_timestamp", "mz_progressed", change, "id", "name"].map(String::from);
    Decoder::new(&view(types), envelope, &names).unwrap()
}
