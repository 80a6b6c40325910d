//! Writes rows with vectors that an embeddings service computes from them.

use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

use mz_sink_guest::convergent::{Parts, Unsent};
use mz_sink_guest::embeddings::{Embedded, Service};
use mz_sink_guest::{Batch, Clock, Http, Log, Op};
use serde_json::Value;

use super::reuse;
use super::writes::{Input, Writes};
use crate::client::Trouble;
use crate::encode::{self, Made};
use crate::schema::Table;
use crate::transform::is_native;
use crate::vector;

/// Sends rows with the vectors that are computed from them. A document whose source columns
/// have not changed keeps its vectors, and no request to the embeddings service is made for it.
pub(super) fn send<'a, H: Http + Clock + Log, B: Batch>(
    writes: &mut Writes<'a, H>,
    table: &'a Table,
    input: &Rc<Input>,
    rows: &[u32],
    sources: &[String],
    batch: &mut B,
) -> Result<(), Unsent> {
    let chunk = &input.chunk;
    let is_delete = |row: &&u32| chunk.op(**row as usize) == Op::Delete;
    let deletes: Vec<u32> = rows.iter().filter(is_delete).copied().collect();
    writes.send(table, input, &deletes, Rc::default(), batch)?;
    let mut puts: Vec<u32> = rows.iter().filter(|row| !is_delete(row)).copied().collect();
    let place = &input.place;
    let sources = if place.is_new {
        sources
    } else if table.transforms.iter().any(is_native) {
        // A patch of an embedded attribute would have to embed it again.
        std::slice::from_ref(&place.name)
    } else {
        puts = keep_vectors(writes, table, input, &puts, batch)?;
        &[]
    };
    let stored = reuse::stored_vectors(writes.client, table, chunk, &puts, sources)?;
    let (reused, puts): (Vec<u32>, Vec<u32>) =
        puts.into_iter().partition(|row| stored.contains_key(row));
    writes.send(table, input, &reused, Rc::new(stored), batch)?;
    let mut rest = &puts[..];
    while !rest.is_empty() {
        let admitted = writes
            .token_rate
            .admit(writes.client.host(), table, chunk, rest);
        embed(writes, table, input, rest[..admitted].to_vec(), batch)?;
        rest = &rest[admitted..];
    }
    Ok(())
}

/// Sends rows that need new vectors.
fn embed<'a, H: Http + Clock + Log, B: Batch>(
    writes: &mut Writes<'a, H>,
    table: &'a Table,
    input: &Rc<Input>,
    mut puts: Vec<u32>,
    batch: &mut B,
) -> Result<(), Unsent> {
    let chunk = &input.chunk;
    let mut made = Made::new();
    for transform in &table.transforms {
        let text = |&row: &u32| (row, transform.text(chunk, row as usize));
        let (empty, full): (Vec<_>, Vec<_>) =
            puts.iter().map(text).partition(|(_, text)| text.is_empty());
        let texts: Vec<String> = full.iter().map(|(_, text)| text.clone()).collect();
        let service = Service {
            host: writes.client.host(),
            embedder: transform,
            timeout_ms: writes.client.timeout_ms,
            in_flight: writes.limits.in_flight,
        };
        let placeholder = table.placeholder(&transform.settings.attribute);
        for (row, _) in empty {
            made.entry(row)
                .or_default()
                .push(Some(placeholder.to_owned()));
        }
        if is_native(transform) {
            for (row, _) in full {
                made.entry(row).or_default().push(None);
            }
            continue;
        }
        let mut results = Vec::new();
        service.embed(&texts, &mut results)?;
        for ((row, _), embedded) in full.into_iter().zip(results) {
            match embedded {
                Embedded::Vector(numbers) => {
                    let vector = vector::encoded(&numbers);
                    made.entry(row).or_default().push(Some(vector));
                }
                Embedded::Refused(refusal) => {
                    refusal.reject(transform, chunk.position(row as usize), batch)?;
                    writes.hide(table, input, &[row], batch)?;
                    puts.retain(|&put| put != row);
                }
            }
        }
    }
    // A request has a vector column for all of its rows or for none.
    let mut groups: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for row in puts {
        groups
            .entry(encode::native_columns(&made, row))
            .or_default()
            .push(row);
    }
    let made = Rc::new(made);
    groups
        .values()
        .try_for_each(|rows| writes.send(table, input, rows, made.clone(), batch))
}

/// Patches the documents that keep their vectors, and returns the other rows.
fn keep_vectors<'a, H: Http + Clock + Log, B: Batch>(
    writes: &mut Writes<'a, H>,
    table: &'a Table,
    input: &Rc<Input>,
    rows: &[u32],
    batch: &mut B,
) -> Result<Vec<u32>, Unsent> {
    let chunk = &input.chunk;
    let place = &input.place;
    let (mut parts, mut left) = (Parts::new(rows, usize::MAX), Vec::new());
    let mut is_probed = false;
    while let Some(part) = parts.next() {
        let body = encode::patch(table, chunk, part, writes.stamp)?;
        let bytes = body.len();
        if bytes > writes.limits.bytes {
            if let Err(row) = parts.halve(part) {
                writes.too_large(table, input, row, bytes, batch)?;
            }
            continue;
        }
        let client = writes.client;
        let written = client.retrying(|| {
            client
                .start_write_of_rows(&place.name, body.clone())?
                .wait()
        });
        let written = match written {
            Ok(written) => written,
            // A row that cannot be patched is upserted, which rejects it if necessary.
            Err(Trouble::RowsRejected(..)) => {
                if !std::mem::replace(&mut is_probed, true) {
                    writes.probe(table, chunk.view(), place)?;
                }
                left.extend(parts.halve(part).err());
                continue;
            }
            Err(trouble) => return Err(writes.explain(trouble, table, chunk.view(), place)),
        };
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
