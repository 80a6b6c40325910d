//! Lets a sink do the slow work of a repair or replay, such as computing embeddings, before the
//! worker is paused. `wit/README.md` describes this under `mz:prepares-repairs`.

use mz_sink_core::release::Segment;
use mz_sink_core::types::Op;
use mz_sink_replay::{Entries, Replayed, Writes};
use tokio::sync::Mutex;

use super::read::read_all;
use super::{Job, ReplayFailure};
use crate::batch::select;
use crate::budget::BudgetShare;
use crate::command::{CommandFailure, write};
use crate::command_rows::Rows;
use crate::open::open;
use crate::sink::Sink;
use crate::source::Source;
use crate::state::Intent;
use crate::writer::Writer;

/// Offers the sink the rows that `entries` have at the committed frontier, in a write that leaves
/// the checkpoint unchanged.
///
/// The ledger is not involved: a convergent sink can store these rows as it would those of a late
/// request, and another sink stores none.
pub(super) async fn prepare<S: Sink>(
    source: &mut impl Source,
    sink: &mut S,
    job: &Job<'_, S>,
    entries: Entries,
    share: Option<&BudgetShare>,
) -> Result<(), ReplayFailure> {
    let config = job.config;
    let mut writer = Mutex::new(Writer::new(sink, None).with_intent(Intent::Repair));
    let Some(opened) = open(source, writer.get_mut(), config).await? else {
        return Ok(());
    };
    let replayed = read_all(source, &writer, job, &opened, entries, share).await;
    // The connection would be idle for as long as the sink takes.
    source.disconnect().await;
    // A running worker can let this frontier leave the history. The read after the claim reports
    // any lasting error.
    let Ok(replayed) = replayed else {
        return Ok(());
    };
    // A spilled segment has only puts.
    let only_puts = |segment: Segment| match &segment.chunk {
        Some(chunk) => {
            let puts = (0..chunk.rows()).filter(|row| chunk.op(*row) == Op::Put);
            Segment::alone(select(chunk, puts))
        }
        None => segment,
    };
    let mut segments = Vec::from_iter(replayed.iter().flat_map(Replayed::segments).map(only_puts));
    segments.retain(|segment| segment.rows > 0);
    if segments.is_empty() {
        return Ok(());
    }
    let stored = &opened.stored;
    let info = Writes::new(stored, &opened.found, &config.component_digest, 0)?.info(&segments);
    let mut rows = Rows::new(
        &opened.admission,
        info,
        (segments, job.spill()),
        config,
        &opened.views,
    );
    rows.refusals.are_ignored = true;
    match write(writer.get_mut(), &rows, Some(stored), stored).await {
        Ok(()) | Err(CommandFailure::Overtaken) => Ok(()),
        Err(failure) => Err(failure.into()),
    }
}
