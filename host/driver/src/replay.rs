//! Replays dead letters into a target. A running worker waits meanwhile.

mod prefetch;
mod prepare;
mod read;
mod spilled;

use std::pin::Pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use mz_sink_core::batch::SinkError;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::delivery::Origin;
use mz_sink_core::pairing;
use mz_sink_core::release::Segment;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_message::Message;
use mz_sink_replay::events::EventKind;
use mz_sink_replay::follow_up::{self, FollowUps};
use mz_sink_replay::plan::for_current_rows;
use mz_sink_replay::read::ReplayOptions;
use mz_sink_replay::{Entries, ReplayError, Replayed, Writes};
use tokio::sync::Mutex;

use crate::budget::BudgetShare;
use crate::claim::take;
use crate::command::{CommandFailure, HeldCheckpoint, release, write};
use crate::command_rows::Rows;
use crate::dead_letter::DeadLetters;
use crate::open::{Inspection, Opened, admit, inspect_any_environment, open};
use crate::sink::{Page, ReadBack, Sink};
use crate::source::Source;
use crate::spill::{Spill, SpillStore};
use crate::writer::Writer;
use prefetch::Prefetch;
use prepare::prepare;
use read::read_all;
use spilled::SpilledRows;

/// Why a replay failed. A leased sink or an event sink may have delivered some of the rows.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum ReplayFailure {
    /// The connection to Materialize, the object lookup or a call to the sink failed.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The dead letters do not match the target or the configuration.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The write to the target failed.
    #[error(transparent)]
    Write(#[from] CommandFailure),
}

impl ReplayFailure {
    /// Returns the error message with its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Session(error) => error.message(),
            Self::Replay(error) => error.message(),
            Self::Write(error) => error.message(),
        }
    }
}

/// A future that pauses the worker's writes, and resolves to its epoch. Nothing is written if another
/// writer has claimed the sink since. Resolving to `None` cancels the repair.
pub type PauseWorker<'a> = Pin<Box<dyn Future<Output = Option<u64>> + Send + 'a>>;

/// The optional services of a repair or a replay.
pub struct RepairHooks<'a, C> {
    /// Stores rejected rows before the commit.
    pub dead_letters: Option<Arc<dyn DeadLetters>>,
    /// Pauses the worker. It is awaited only after Materialize is connected and the sink is open.
    pub pause: Option<PauseWorker<'a>>,
    /// Further sources, one for each view, which connect only if they are used. A small repair
    /// reads its rows from them before it pauses the worker.
    pub prefetch_sources: Vec<C>,
    /// The share of the memory budget for reading whole views, if workers use the same budget.
    pub budget: Option<BudgetShare>,
    /// Takes the rows of many packed keys, which otherwise stay in memory.
    pub spill: Option<Arc<dyn SpillStore>>,
    /// Receives the results for the rows that were delivered before a failure.
    pub delivered: Option<&'a mut Vec<Replayed>>,
}

impl<C> Default for RepairHooks<'_, C> {
    fn default() -> Self {
        Self {
            dead_letters: None,
            pause: None,
            prefetch_sources: Vec::new(),
            budget: None,
            spill: None,
            delivered: None,
        }
    }
}

/// Replays the dead letters in `entries`: determines the rows to write and, unless `is_rehearsal`,
/// writes them. `seed` must differ between any two replays.
///
/// # Errors
/// Returns an error if Materialize or the sink fails, or the dead letters do not match the sink.
pub async fn replay(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    seed: u64,
    entries: Vec<Entry>,
    is_rehearsal: bool,
) -> Result<Vec<Replayed>, ReplayFailure> {
    let options = ReplayOptions {
        is_rehearsal,
        ..ReplayOptions::default()
    };
    let job = Job {
        config,
        options,
        read_page: |_, _, _| Box::pin(async { Ok(None) }),
        spilled: None,
    };
    let outcome = attempt(
        source,
        sink,
        &job,
        seed,
        entries.into(),
        RepairHooks::default(),
    )
    .await;
    sink.close().await;
    source.disconnect().await;
    outcome
}

/// Like [`replay`], with options, for both `dlq replay` and a repair. It can read the target back,
/// which is needed to correct row counts under the diff envelope.
///
/// # Errors
/// Returns the same errors as [`replay`].
pub async fn rewrite<C: Source, S: ReadBack>(
    source: &mut C,
    sink: &mut S,
    config: &SessionConfig,
    seed: u64,
    entries: impl Into<Entries>,
    options: ReplayOptions,
    hooks: RepairHooks<'_, C>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    const PAGE_ROWS: u32 = 1000;
    let job = Job::<S> {
        config,
        options,
        read_page: |writer, view, after| Box::pin(writer.rows(view, after, PAGE_ROWS)),
        spilled: hooks.spill.clone().map(SpilledRows::new),
    };
    let outcome = attempt(source, sink, &job, seed, entries.into(), hooks).await;
    sink.close().await;
    source.disconnect().await;
    outcome
}

/// The settings of one replay or repair.
struct Job<'a, S> {
    config: &'a SessionConfig,
    options: ReplayOptions,
    /// Reads a page of a view's rows back from the target.
    read_page: for<'w> fn(&'w mut Writer<'_, S>, u32, Option<Vec<u8>>) -> PageFuture<'w>,
    spilled: Option<SpilledRows>,
}

impl<S> Job<'_, S> {
    fn spill(&self) -> Option<Spill> {
        self.spilled.as_ref().map(|rows| rows.spill.clone())
    }
}

/// Resolves to `None` if the sink cannot read its target back.
type PageFuture<'a> = BoxFuture<'a, Result<Option<Page>, SinkError>>;

async fn attempt<C: Source, S: Sink>(
    source: &mut C,
    sink: &mut S,
    job: &Job<'_, S>,
    seed: u64,
    mut entries: Entries,
    mut hooks: RepairHooks<'_, C>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    let config = job.config;
    let options = job.options;
    let share = hooks.budget.as_ref();
    if options.prepares_rows && !options.is_rehearsal {
        prepare(source, sink, job, entries.clone(), share).await?;
    }
    let mut shared = Mutex::new(Writer::for_command(sink, config, seed));
    let writer = shared.get_mut();
    if options.is_rehearsal {
        let opened = open(source, writer, config).await?;
        let opened = opened.ok_or(ReplayError::NothingCommitted)?;
        let replayed = read_all(source, &shared, job, &opened, entries, share).await?;
        let (events, current, mut follow_ups) = split_events(replayed, job, &opened);
        let following = Vec::from_iter(events.iter().filter_map(|run| follow_ups.after(run)));
        let mut replayed = [events, following, current].concat();
        follow_up::settle(&mut replayed);
        return Ok(replayed);
    }
    let inspection = inspect_any_environment(source, writer, config).await?;
    let prefetches =
        Prefetch::start_all(&mut hooks.prefetch_sources, &inspection, config, &entries).await;
    let owner_epoch = match hooks.pause {
        Some(pause) => Some(pause.await.ok_or(CommandFailure::Overtaken)?),
        None => None,
    };
    let (opened, writes) = claim(writer, config, seed, owner_epoch, &inspection).await?;
    let mut claim = HeldCheckpoint::new(&writes);
    let mut delivered = Vec::new();
    let outcome = async {
        let read = async {
            let mut replayed = Vec::new();
            for prefetch in prefetches {
                replayed.extend(prefetch.finish(&opened, &mut entries).await);
            }
            let remaining = read_all(source, &shared, job, &opened, entries, share);
            replayed.extend(remaining.await?);
            Ok::<_, ReplayFailure>(replayed)
        };
        let replayed = claim.renew_during(&shared, read).await??;
        let writer = shared.get_mut();
        let (events, current, mut follow_ups) = split_events(replayed, job, &opened);
        let mut write = GroupWrite {
            writer,
            job,
            opened: &opened,
            delivered: &mut delivered,
        };
        for run in events {
            write.run_and_continue(&mut claim, run).await?;
            let sent = write.delivered.last();
            if let Some(rows) = sent.and_then(|sent| follow_ups.after(sent)) {
                write.run_and_continue(&mut claim, rows).await?;
            }
        }
        let next = if options.is_partial_repair {
            writes.next.clone()
        } else {
            writes.next_for(&current)?
        };
        Ok(write
            .run(&claim, current, hooks.dead_letters, &next)
            .await?)
    }
    .await;
    follow_up::settle(&mut delivered);
    if let Err(failure) = outcome {
        release(shared.get_mut(), &claim.stored, &writes).await;
        if let Some(out) = hooks.delivered {
            *out = delivered;
        }
        return Err(failure);
    }
    Ok(delivered)
}

/// Separates the original events from the views' current rows, which are newer and are written later.
fn split_events<S>(
    replayed: Vec<Replayed>,
    job: &Job<'_, S>,
    opened: &Opened,
) -> (Vec<Replayed>, Vec<Replayed>, FollowUps) {
    let groups = replayed.into_iter();
    let (mut events, mut current): (Vec<_>, Vec<_>) =
        groups.partition(|group| group.events.is_some());
    let follow_ups = FollowUps::plan(
        &job.config.sink_id,
        &opened.views,
        &mut events,
        &mut current,
        job.options.pairs_rows,
    );
    (events, current, follow_ups)
}

/// The writes of a replay that has claimed its sink.
struct GroupWrite<'a, 'w, S> {
    writer: &'a mut Writer<'w, S>,
    job: &'a Job<'a, S>,
    opened: &'a Opened,
    /// The results for the rows that the sink has taken so far.
    delivered: &'a mut Vec<Replayed>,
}

impl<S: Sink> GroupWrite<'_, '_, S> {
    /// Writes `group` as one batch, and keeps the claim for another write.
    async fn run_and_continue(
        &mut self,
        claim: &mut HeldCheckpoint<'_>,
        group: Replayed,
    ) -> Result<(), ReplayFailure> {
        let next = claim.next()?;
        self.run(claim, vec![group], None, &next).await?;
        claim.stored = next;
        // Reopen the sink, so that it does not mistake the next write for a retry of this one.
        let reopened = self.writer.open(&self.opened.views).await;
        reopened.map_err(|error| SessionError::of_sink("open", error))?;
        Ok(())
    }

    /// Writes the rows of `replayed` as one batch, and records which of them the sink rejects.
    async fn run(
        &mut self,
        claim: &HeldCheckpoint<'_>,
        mut replayed: Vec<Replayed>,
        dead_letters: Option<Arc<dyn DeadLetters>>,
        next: &str,
    ) -> Result<(), CommandFailure> {
        let writer = &mut *self.writer;
        let job = self.job;
        let opened = self.opened;
        let mut segments = Vec::from_iter(replayed.iter().flat_map(Replayed::segments));
        let form = replayed.first().and_then(|group| group.events.as_ref());
        let mut views = opened.views.clone();
        if let Some((form, segment)) = form.zip(segments.first()) {
            views[segment.view as usize] = form.view.clone();
        }
        writer.switch_views(&views).await?;
        // These are the view's current rows, not original events, so their kind of change is unknown.
        // This happens, for example, if the dead letters predate the sink's use of previous rows.
        if form.is_none() && job.options.pairs_rows && !replayed.iter().any(|group| group.is_paired)
        {
            let chunks = replayed.iter().flat_map(|group| &group.rows);
            let paired = chunks.map(|chunk| Segment::alone(pairing::of_unknown_kind(chunk).into()));
            segments = paired.collect();
        }
        let entries = replayed.iter().flat_map(|group| &group.entries);
        let config = for_current_rows(job.config, job.options, entries);
        let info = claim.writes.info(&segments);
        let mut rows = Rows::new(
            &opened.admission,
            info,
            (segments, job.spill()),
            &config,
            &views,
        );
        if !replayed.iter().any(Replayed::is_repair) {
            rows.origin = Origin::Replay;
        }
        match form.map(|form| form.kind) {
            // Send snapshot rows as plain changes. Otherwise this sink might treat them as a complete
            // snapshot, and replace all rows at its receiver.
            Some(EventKind::Snapshot) if !job.options.replays_snapshots => {
                rows.present_as(EventKind::Change);
            }
            Some(kind) => rows.present_as(kind),
            None => rows.refusals.dead_letters = dead_letters,
        }
        let mut written = write(writer, &rows, Some(&claim.stored), next).await;
        if let Err(failure) = &mut written {
            let settled = rows.settled(writer);
            replayed.iter_mut().for_each(|group| group.retain(&settled));
            let has_written = !(settled.is_empty() && self.delivered.is_empty());
            if has_written && matches!(failure, CommandFailure::Overtaken) {
                *failure = CommandFailure::Interrupted;
            }
        }
        for refusal in rows.rejected() {
            replayed.iter_mut().for_each(|group| group.refuse(&refusal));
        }
        self.delivered.extend(replayed);
        written
    }
}

/// Claims the inspected sink with a new epoch. A running worker then waits, so the committed
/// frontier stays fixed during the replay.
async fn claim<S: Sink>(
    writer: &mut Writer<'_, S>,
    config: &SessionConfig,
    seed: u64,
    owner_epoch: Option<u64>,
    inspection: &Inspection,
) -> Result<(Opened, Writes), ReplayFailure> {
    let plan = |opened: &Opened, attempt: u32| {
        let digest = &config.component_digest;
        let seed = seed.wrapping_add(attempt.into());
        let writes = Writes::new(&opened.stored, &opened.found, digest, seed)?;
        let held = Checkpoint::parse(&writes.claim, &config.sink_id).map_err(SessionError::from)?;
        Ok::<_, ReplayFailure>((writes, held))
    };
    let is_overtaken = |opened: &Opened| owner_epoch.is_some_and(|own| own != opened.found.epoch);
    let opened = admit(inspection, writer, config).await?;
    let mut opened = opened.ok_or(ReplayError::NothingCommitted)?;
    if is_overtaken(&opened) {
        return Err(CommandFailure::Overtaken.into());
    }
    writer.annotate(&mut opened.found);
    writer
        .plan_ledger(&opened.stored, &mut opened.found, config)
        .await?;
    let (mut writes, held) = plan(&opened, 0)?;
    let stored = Some(opened.stored.clone());
    let mut has_raced = false;
    take(writer, stored, held, |writer, stored, attempt| {
        let stored = stored.ok_or(ReplayError::NothingCommitted)?;
        let latest = inspection.admit(stored, &writer.policy, config)?;
        if is_overtaken(&latest) || latest.views != opened.views {
            return Err(CommandFailure::Overtaken.into());
        }
        opened = latest;
        has_raced = true;
        writer.annotate(&mut opened.found);
        let held;
        (writes, held) = plan(&opened, attempt)?;
        Ok::<_, ReplayFailure>(held)
    })
    .await?;
    if !has_raced {
        return Ok((opened, writes));
    }
    // The ledger was compared with an earlier checkpoint. It is at rest now that the worker is fenced.
    let held = &writes.claim;
    let replanned = async {
        let admitted = opened.found.clone();
        writer.plan_ledger(held, &mut opened.found, config).await?;
        if opened.found == admitted {
            return Ok(writes.clone());
        }
        let (untagged, _) = plan(&opened, 1)?;
        let nothing = Rows::none(untagged.info(&[]));
        write(writer, &nothing, Some(held), &untagged.claim).await?;
        Ok::<_, ReplayFailure>(untagged)
    }
    .await;
    if replanned.is_err() {
        release(writer, held, &writes).await;
    }
    Ok((opened, replanned?))
}
