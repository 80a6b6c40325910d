//! Writes rows with vectors that an embeddings service computes from them.

use std::collections::HashSet;

use mz_sink_guest::convergent::{Parts, Unsent};
use mz_sink_guest::{Batch, Chunk, Clock, Http, Log, Op};
use serde_json::Value;

use super::reuse;
use super::writes::Writes;
use crate::embeddings::{Embedded, Embeddings};
use crate::encode::{self, Made};
use crate::schema::Table;

/// Sends rows with the vectors that are computed from them. A document whose source columns
/// have not changed keeps its vectors, and no request to the embeddings service is made for it.
pub(super) fn send<'a, H: Http + Clock + Log, B: Batch>(
    writes: &mut Writes<'a, H>,
    table: &'a Table,
    chunk: &Chunk,
    rows: &[u32],
    sources: &[String],
    batch: &mut B,
) -> Result<(), Unsent> {
    let is_delete = |row: &&u32| chunk.op(**row as usize) == Op::Delete;
    let deletes: Vec<u32> = rows.iter().filter(is_delete).copied().collect();
    writes.send(table, chunk, &deletes, &Made::new(), batch)?;
    let mut puts: Vec<u32> = rows.iter().filter(|row| !is_delete(row)).copied().collect();
    let place = writes.place(chunk)?;
    let native = table
        .transforms
        .iter()
        .filter(|transform| transform.is_native());
    let native_batch = native.map(|transform| transform.batch_texts).min();
    let sources = if place.is_new {
        sources
    } else if native_batch.is_some() {
        // A patch of an embedded attribute would have to embed it again.
        std::slice::from_ref(&place.name)
    } else {
        puts = keep_vectors(writes, table, chunk, &puts, batch)?;
        &[]
    };
    let stored = reuse::stored_vectors(writes.client, table, chunk, &puts, sources)?;
    let (reused, mut puts): (Vec<u32>, Vec<u32>) =
        puts.into_iter().partition(|row| stored.contains_key(row));
    writes.send(table, chunk, &reused, &stored, batch)?;
    let mut made = Made::new();
    for transform in &table.transforms {
        let text = |&row: &u32| (row, transform.text(chunk, row as usize));
        let (empty, full): (Vec<_>, Vec<_>) =
            puts.iter().map(text).partition(|(_, text)| text.is_empty());
        let texts: Vec<String> = full.iter().map(|(_, text)| text.clone()).collect();
        let service = Embeddings {
            host: writes.client.host(),
            transform,
            timeout_ms: writes.client.timeout_ms,
            in_flight: writes.limits.in_flight,
        };
        let placeholder = table.placeholder(&transform.attribute);
        for (row, _) in empty {
            made.entry(row)
                .or_default()
                .push(Some(placeholder.to_owned()));
        }
        if transform.is_native() {
            for (row, _) in full {
                made.entry(row).or_default().push(None);
            }
            continue;
        }
        for ((row, _), embedded) in full.into_iter().zip(service.embed(&texts)?) {
            match embedded {
                Embedded::Vector(vector) => made.entry(row).or_default().push(Some(vector)),
                Embedded::Refused { status } => {
                    let message = format!(
                        "the embeddings service answers {status} for `{}`",
                        transform.attribute
                    );
                    let why = ("embedding-refused", message.as_str());
                    writes.refuse(table, chunk, row, why, batch)?;
                    puts.retain(|&put| put != row);
                }
            }
        }
    }
    puts.chunks(native_batch.unwrap_or(usize::MAX))
        .try_for_each(|part| writes.send(table, chunk, part, &made, batch))
}

/// Patches the documents that keep their vectors, and returns the other rows.
fn keep_vectors<'a, H: Http + Clock + Log, B: Batch>(
    writes: &mut Writes<'a, H>,
    table: &'a Table,
    chunk: &Chunk,
    rows: &[u32],
    batch: &mut B,
) -> Result<Vec<u32>, Unsent> {
    let place = writes.place(chunk)?;
    let (mut parts, mut left) = (Parts::new(rows, usize::MAX), Vec::new());
    while let Some(part) = parts.next() {
        let body = encode::patch(table, chunk, part, writes.stamp)?;
        let bytes = body.len();
        if bytes > writes.limits.bytes {
            if let Err(row) = parts.halve(part) {
                writes.too_large(table, chunk, row, bytes, batch)?;
            }
            continue;
        }
        let client = writes.client;
        let written = client.retrying(|| {
            client
                .start_write_of_rows(&place.name, body.clone())?
                .wait()
        });
        let explained = |trouble| writes.explained(trouble, table, chunk.view(), place);
        let written = written.map_err(explained)?;
        let ids = written.patched_ids().iter().map(Value::to_string);
        let patched: HashSet<String> = ids.collect();
        for &row in part {
            let id = encode::id(table, chunk, row as usize)?;
            if !patched.contains(&id.to_string()) {
                left.push(row);
            }
        }
    }
    Ok(left)
}
