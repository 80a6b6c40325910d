//! Sends the rows of a batch. It splits them by number and size, and keeps several requests in
//! flight.
//!
//! The batch is netted: it has each key only once. So the order in which requests arrive does not
//! matter.

mod embedding;
mod flight;
mod pipeline;
mod probe;
mod recovery;
mod reuse;
mod routing;
mod suspects;
mod takeover;
mod writes;

use std::rc::Rc;

use mz_sink_guest::convergent::{Place, Unsent};
use mz_sink_guest::row_loss::Tallied;
use mz_sink_guest::{Batch, Chunk, Clock, Error, Http, Log, Op};

use crate::encode::{self, mismatch};
use crate::schema::Table;
use crate::screen::{self, Selection};
use crate::sink::Turbopuffer;
use crate::tenants::registry::PAGE;
use crate::tenants::template;
use crate::vector::ColumnVectors;

pub(crate) use routing::by_tenant;
use writes::{Content, Input, Writes};
pub(crate) use writes::{Load, Loads};

/// The number of chunks that are grouped by tenant at once: 40 MiB by default.
const JOINED_CHUNKS: usize = 10;

/// The maximum number of rows with transforms in one write, whose vectors are in memory together.
const MAX_TRANSFORMED_ROWS: usize = 1024;

/// The size of the chunks in which a resync is read again for its tombstones.
const REMOVAL_PULL_BYTES: u32 = 4 << 20;

/// What a batch has written.
pub(crate) struct Sent {
    /// Whether it was a snapshot of several requests.
    pub(crate) is_long_snapshot: bool,
    /// One for each view.
    pub(crate) loads: Vec<Loads>,
}

/// Sends all rows and returns when every request has succeeded. `places` has the incarnation of each view.
pub(crate) fn send_all<H: Http + Clock + Log, B: Batch>(
    sink: &Turbopuffer<H>,
    batch: &mut B,
    places: &[Option<Place>],
) -> Result<Sent, Unsent> {
    let batch = &mut Tallied::new(batch);
    let tally = batch.tally.clone();
    let mut writes = Writes::new(sink, places, &batch.info());
    let mut chunks = Vec::new();
    while let Some(chunk) = writes.pull(batch)? {
        let table = sink.tables.get(chunk.view()).ok_or_else(|| {
            Error::permanent("malformed-chunk", "a chunk belongs to an unknown view")
        })?;
        if chunks
            .last()
            .is_some_and(|last| !routing::continues(last, &chunk))
        {
            send_chunks(&mut writes, std::mem::take(&mut chunks), batch)?;
        }
        chunks.push(chunk);
        if table.tenant_column.is_none() || chunks.len() == JOINED_CHUNKS {
            send_chunks(&mut writes, std::mem::take(&mut chunks), batch)?;
        }
    }
    send_chunks(&mut writes, chunks, batch)?;
    writes.finish(batch)?;
    writes.blame_remaining(batch)?;
    sink.check_row_loss(batch, &tally)?;
    tally.for_each_removal(batch, REMOVAL_PULL_BYTES, |chunk, mut keyed, batch| {
        let table = &sink.tables[chunk.view()];
        keyed.retain(|row| encode::id(table, &chunk, *row as usize).is_ok());
        let rows = Selection {
            keyed,
            ..Selection::default()
        };
        route(&mut writes, chunk, rows, ColumnVectors::new(), true, batch)
    })?;
    writes.finish(batch)?;
    writes.blame_remaining(batch)?;
    writes.takeover.end();
    Ok(Sent {
        is_long_snapshot: writes.is_long_snapshot(),
        loads: writes.loads,
    })
}

/// Sends consecutive chunks of one view to their namespaces.
fn send_chunks<H: Http + Clock + Log, B: Batch>(
    writes: &mut Writes<'_, H>,
    chunks: Vec<Chunk>,
    batch: &mut B,
) -> Result<(), Unsent> {
    let Some(view) = chunks.first().map(Chunk::view) else {
        return Ok(());
    };
    let sink = writes.sink;
    let table = &sink.tables[view];
    let chunk = routing::join(chunks).ok_or_else(|| mismatch(table))?;
    if table.tenant_column.is_some() || !table.transforms.is_empty() {
        sink.client.waits_for_quota.set(true);
    }
    let (mut rows, vectors) = screen::screened(table, &chunk, batch)?;
    let is_new = writes.places[view]
        .as_ref()
        .is_some_and(|place| place.is_new);
    // A resync changes the namespaces that readers search, so it must remove nothing before it is known
    // how much of it is rejected.
    let postpones_tombstones = !is_new && batch.is_resync(view);
    if postpones_tombstones {
        rows.accepted
            .retain(|row| chunk.op(*row as usize) == Op::Put);
    }
    // A new incarnation has no older documents to hide.
    let hides_rejected = !is_new && !postpones_tombstones;
    if !hides_rejected {
        rows.keyed.clear();
    }
    route(writes, chunk, rows, vectors, hides_rejected, batch)
}

/// Sends some rows of a chunk to their namespaces.
fn route<H: Http + Clock + Log, B: Batch>(
    writes: &mut Writes<'_, H>,
    chunk: Chunk,
    rows: Selection,
    vectors: ColumnVectors,
    hides_rejected: bool,
    batch: &mut B,
) -> Result<(), Unsent> {
    let sink = writes.sink;
    let view = chunk.view();
    let table = &sink.tables[view];
    let sources = &sink.vector_sources[view];
    let chunk = Rc::new(chunk);
    let incarnation = writes.places[view].as_ref().ok_or(Unsent::Missing(view))?;
    let vectors = Rc::new(vectors);
    let is_new = incarnation.is_new;
    let input = |name| {
        Rc::new(Input {
            chunk: chunk.clone(),
            vectors: vectors.clone(),
            place: Place { name, is_new },
            hides_rejected,
        })
    };
    let Some(column) = table.tenant_column else {
        let input = input(incarnation.name.clone());
        return send_rows(writes, table, &input, &rows, sources, batch);
    };
    let groups = routing::by_tenant(table, &chunk.columns()[column], &rows)?;
    writes.has_several_tenants |= groups.len() > 1;
    let tenants = groups.iter().map(|(tenant, _)| tenant.as_str());
    let mut missing = sink.missing_tenants(table, &incarnation.name, tenants.collect())?;
    // Each page of namespaces gets its rows before the next is created. Only rows are progress for the host.
    for page in groups.chunks(PAGE) {
        let tenants = page.iter().map(|(tenant, _)| tenant.as_str());
        let new = Vec::from_iter(tenants.filter(|tenant| missing.contains(tenant)));
        if !new.is_empty() {
            writes.finish(batch)?;
            sink.create_namespaces(table, &incarnation.name, &new, &mut missing)?;
        }
        for (tenant, rows) in page {
            let mut namespaces = Vec::new();
            if is_new {
                for source in sources.iter() {
                    namespaces.push(if sink.is_routed(source)? {
                        template::namespace(source, tenant)
                    } else {
                        source.clone()
                    });
                }
            }
            let input = input(template::namespace(&incarnation.name, tenant));
            send_rows(writes, table, &input, rows, &namespaces, batch)?;
        }
    }
    // This frees the joined chunk before the next one is built.
    writes.finish(batch)
}

/// Sends rows to one namespace. `sources` has the namespaces whose embeddings a snapshot can reuse.
fn send_rows<'a, H: Http + Clock + Log, B: Batch>(
    writes: &mut Writes<'a, H>,
    table: &'a Table,
    input: &Rc<Input>,
    rows: &Selection,
    sources: &[String],
    batch: &mut B,
) -> Result<(), Unsent> {
    // Deletes are small in a chunk but not in a request, where each document must have a vector.
    let fitting = writes.config.max_request_bytes as usize / table.least_bytes();
    let most = fitting.clamp(1, writes.config.max_request_rows as usize);
    if table.transforms.is_empty() {
        for part in rows.accepted.chunks(most) {
            writes.send(table, input, part, Content::Rows(Rc::default()), batch)?;
        }
    } else {
        for part in rows.accepted.chunks(most.min(MAX_TRANSFORMED_ROWS)) {
            writes.send_transformed(table, input, part, sources, batch)?;
        }
    }
    rows.keyed
        .chunks(most)
        .try_for_each(|part| writes.send(table, input, part, Content::Tombstones, batch))
}
