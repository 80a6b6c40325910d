//! The JSON lines that `mz-wasm-sink tail` prints for a batch.

mod part;

use mz_sink_core::json;
use serde_json::json;

use crate::batch::Batch;
pub use part::write_part;

/// Appends a line with the members of [`mz_sink_core::live::line`], and those needed to resume.
pub fn write_rows(batch: &Batch, out: &mut Vec<u8>) {
    let exact = |time: u64| {
        if time > 1 << 53 {
            json!(time.to_string())
        } else {
            json!(time)
        }
    };
    let views: Vec<_> = batch
        .schemas
        .iter()
        .map(|schema| &schema.view.name)
        .collect();
    let head = json!({
        "format": 1,
        "lower": batch.info.committed.map(exact),
        "upper": exact(batch.info.upper),
        "snapshot": !batch.info.snapshot_of.is_empty(),
        "first": batch.is_first,
        "last": batch.token.is_some(),
        "views": views,
        "replace": batch.replace().collect::<Vec<_>>(),
        "token": batch.token,
    });
    open_object(&head, "rows", out);
    let mut position = batch.offset;
    let mut rows = Vec::new();
    write_array(&batch.chunks, out, |chunk, out| {
        let view = &batch.schemas[chunk.view as usize].view;
        rows.clear();
        json::write_rows(chunk, view, position, 0..chunk.rows(), &mut rows);
        out.extend_from_slice(&rows[1..rows.len() - 1]);
        position += chunk.rows() as u64;
    });
    out.extend_from_slice(b"}\n");
}

/// Appends the members of `head` and the name of one more.
fn open_object(head: &serde_json::Value, member: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(head.to_string().as_bytes());
    out.pop();
    out.extend_from_slice(format!(",\"{member}\":").as_bytes());
}

fn write_array<T>(
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write: impl FnMut(T, &mut Vec<u8>),
) {
    out.push(b'[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(item, out);
    }
    out.push(b']');
}
