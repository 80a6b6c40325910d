//! Executes the reads that determine the rows of a replay.

use mz_sink_core::classify::ErrorClass;
use mz_sink_core::decode::Fields;
use mz_sink_core::release::Segment;
use mz_sink_core::scan::Scan;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::Timestamp;
use mz_sink_replay::plan::plan;
use mz_sink_replay::read::{Step, ViewRead};
use mz_sink_replay::{Entries, Replayed};
use tokio::sync::Mutex;

use super::spilled::SpilledRows;
use super::{Job, ReplayFailure};
use crate::budget::BudgetShare;
use crate::cursor::{Consumer, Cursor, ReadPlan, SnapshotCost, hold_present};
use crate::look_up::run;
use crate::open::Opened;
use crate::sink::Sink;
use crate::source::Source;
use crate::writer::Writer;

pub(super) async fn read_all<S: Sink>(
    source: &mut impl Source,
    sink: &Mutex<Writer<'_, S>>,
    job: &Job<'_, S>,
    opened: &Opened,
    entries: Entries,
    share: Option<&BudgetShare>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    let current = sink
        .lock()
        .await
        .last_events(&opened.stored, &opened.views, &entries.letters)
        .await;
    let (mut replayed, reads) = plan::<ReplayFailure>(
        opened.committed(),
        job.config,
        entries,
        &current,
        job.options,
    )?;
    for mut read in reads {
        let found = &opened.objects[read.index];
        let view = &opened.views[read.index];
        let mut measured: Option<ReadPlan<'_>> = None;
        let mut segments = Vec::new();
        let mut step = read.start()?;
        loop {
            step = match step {
                Step::Time => {
                    let now = hold_present(source, found).await?;
                    run(source, "COMMIT").await?;
                    read.handle_time(now)?
                }
                Step::Wait(duration) => {
                    tokio::time::sleep(duration).await;
                    read.start()?
                }
                Step::Page(after) => {
                    let page =
                        (job.read_page)(&mut *sink.lock().await, read.index as u32, after).await;
                    let page = page.map_err(|error| SessionError::of_sink("read-back", error))?;
                    read.handle_page(page.map(|page| (page.rows, page.next)))?
                }
                Step::Subscribe(scan) => {
                    let spill = job.spilled.as_ref().map(|spilled| (spilled, &mut segments));
                    subscribe(source, *scan, None, &mut read, spill).await?
                }
                Step::SubscribeInPieces(start, end) => {
                    let plan = match measured.take() {
                        Some(plan) => plan.with_config(view, &read.config),
                        None if source.memory_budget().is_some() => {
                            ReadPlan::measure(source, found, view, &read.config).await?
                        }
                        None => ReadPlan::whole(found, view, &read.config),
                    };
                    let scan = plan.scan(start, end);
                    let cost = plan.cost(share, true);
                    measured = Some(plan);
                    let spill = job.spilled.as_ref().map(|spilled| (spilled, &mut segments));
                    subscribe(source, scan, cost, &mut read, spill).await?
                }
                Step::Done(mut rows) => {
                    if let Some(spilled) = &job.spilled {
                        spilled.add_to(&mut rows, segments, (&job.config.sink_id, view))?;
                    }
                    break replayed.push(*rows);
                }
            };
        }
    }
    Ok(replayed)
}

async fn subscribe(
    source: &mut impl Source,
    scan: Scan,
    cost: Option<SnapshotCost>,
    read: &mut ViewRead,
    spill: Option<(&SpilledRows, &mut Vec<Segment>)>,
) -> Result<Step, ReplayFailure> {
    let spill = spill.map(|(spilled, segments)| (spilled, &mut *segments));
    let mut consumer = Spilling { read, spill };
    let stream = async {
        let mut cursor = Cursor::open(source, scan, cost).await?;
        while cursor.step(&mut consumer).await? {}
        Ok::<_, ReplayFailure>(())
    };
    let Err(error) = stream.await else {
        return Ok(read.handle_end()?);
    };
    let is_history_lost = matches!(
        &error,
        ReplayFailure::Session(SessionError::Server { class, .. }) if *class == ErrorClass::HistoryLost
    );
    let step = read.handle_error(is_history_lost)?.ok_or(error)?;
    run(source, "ROLLBACK").await?;
    Ok(step)
}

/// Passes rows to a read, and moves those that it has selected to the disk.
struct Spilling<'a> {
    read: &'a mut ViewRead,
    spill: Option<(&'a SpilledRows, &'a mut Vec<Segment>)>,
}

impl Consumer for Spilling<'_> {
    type Error = ReplayFailure;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), ReplayFailure> {
        self.read.columns(names, constant_time)
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), ReplayFailure> {
        self.read.row(row)?;
        if let Some((spilled, segments)) = &mut self.spill
            && let Some(rows) = self.read.take_rows()
        {
            segments.push(spilled.store(rows.into())?);
        }
        Ok(())
    }
}

impl Consumer for ViewRead {
    type Error = ReplayFailure;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), ReplayFailure> {
        Ok(self.handle_columns(names, constant_time)?)
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), ReplayFailure> {
        Ok(self.handle_row(row)?)
    }
}
