//! Executes the reads that determine the rows of a replay.

use mz_sink_core::classify::ErrorClass;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::decode::Fields;
use mz_sink_core::scan::Scan;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::Timestamp;
use mz_sink_replay::Replayed;
use mz_sink_replay::plan::plan;
use mz_sink_replay::read::{Step, ViewRead};
use tokio::sync::Mutex;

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
    entries: Vec<Entry>,
    share: Option<&BudgetShare>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    let current = sink
        .lock()
        .await
        .last_events(&opened.stored, &opened.views, &entries)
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
                Step::Subscribe(scan) => subscribe(source, *scan, None, &mut read).await?,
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
                    subscribe(source, scan, cost, &mut read).await?
                }
                Step::Done(rows) => break replayed.push(*rows),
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
) -> Result<Step, ReplayFailure> {
    let stream = async {
        let mut cursor = Cursor::open(source, scan, cost).await?;
        while cursor.step(read).await? {}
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

impl Consumer for ViewRead {
    type Error = ReplayFailure;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), ReplayFailure> {
        Ok(self.handle_columns(names, constant_time)?)
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), ReplayFailure> {
        Ok(self.handle_row(row)?)
    }
}
