//! Replays dead letters into a target. A running worker waits meanwhile.

mod read;

use std::pin::Pin;
use std::sync::{Arc, PoisonError};

use mz_sink_core::batch::SinkError;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::message::Message;
use mz_sink_core::pairing;
use mz_sink_core::replay::events::EventKind;
use mz_sink_core::replay::{ReplayError, Replayed, Writes};
use mz_sink_core::session::{SessionConfig, SessionError};

use crate::command::{CommandFailure, TRIES, release, write};
use crate::command_rows::Rows;
use crate::dead_letter::DeadLetters;
use crate::open::{Opened, admit, open, see_any_environment};
use crate::sink::{Page, ReadBack, Sink};
use crate::source::Source;
use crate::writer::Writer;
use read::{PageReader, for_current_rows, read_all};

/// Why a replay failed. Nothing was written unless the error says so.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum ReplayFailure {
    /// Materialize, the object or the sink.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The dead letters do not match the target or the configuration.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The target.
    #[error(transparent)]
    Write(#[from] CommandFailure),
    /// No longer returned, because a running worker now waits for the replay.
    WorkerRuns,
}

impl ReplayFailure {
    /// What is wrong, and what to do. Internal.
    #[doc(hidden)]
    pub fn message(&self) -> Message {
        match self {
            Self::Session(error) => error.message(),
            Self::Replay(error) => error.message(),
            Self::Write(error) => error.message(),
            Self::WorkerRuns => {
                Message::new("a worker is running").advise("stop it, and try again")
            }
        }
    }
}

/// What a sink has declared about replays. Internal.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReplayOptions {
    /// Whether the receiver of an at-least-once sink stores the latest row of each key.
    pub stores_state: bool,
    /// Whether an at-least-once sink accepts a part of a snapshot as a snapshot.
    pub replays_snapshots: bool,
    /// Whether the sink gets [previous rows](pairing).
    pub pairs_rows: bool,
    /// Whether nothing is written.
    pub is_rehearsal: bool,
    /// For a worker's own repair: its epoch. Nothing is written if another writer has come since.
    pub owner_epoch: Option<u64>,
    /// Whether a duplicated key gets its first row by text, instead of staying as it is.
    pub writes_first_rows: bool,
    /// Whether a few keys are read with a filter, instead of with the whole view.
    pub selects_keys: bool,
}

/// Pauses a worker's delivery when it is awaited, and yields [`ReplayOptions::owner_epoch`]. `None` cancels
/// the repair. Internal.
#[doc(hidden)]
pub type PauseWorker<'a> = Pin<Box<dyn Future<Output = Option<u64>> + Send + 'a>>;

/// The services that a repair needs and a replay does not. Internal.
#[doc(hidden)]
#[derive(Default)]
pub struct RepairHooks<'a> {
    /// Stores rejected rows before the commit.
    pub dead_letters: Option<Arc<dyn DeadLetters>>,
    /// Awaited once Materialize is connected and the sink is open.
    pub pause: Option<PauseWorker<'a>>,
}

/// Reads what is to be written for `entries` and, unless `is_rehearsal`, writes it. `seed` must
/// differ between any two replays.
///
/// # Errors
/// [`ReplayFailure`].
pub async fn replay(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    seed: u64,
    entries: Vec<Entry>,
    is_rehearsal: bool,
) -> Result<Vec<Replayed>, ReplayFailure> {
    struct NoPages;
    impl<S: Sink> PageReader<S> for NoPages {
        async fn page(
            _: &mut Writer<'_, S>,
            _: u32,
            _: Option<Vec<u8>>,
        ) -> Result<Option<Page>, SinkError> {
            Ok(None)
        }
    }
    let options = ReplayOptions {
        is_rehearsal,
        ..ReplayOptions::default()
    };
    let outcome = attempt::<_, NoPages>(
        source,
        sink,
        config,
        seed,
        entries,
        options,
        RepairHooks::default(),
    )
    .await;
    sink.close().await;
    source.disconnect().await;
    outcome
}

/// [`replay`] that reads the target back if it counts rows. Internal.
///
/// # Errors
/// [`ReplayFailure`].
#[doc(hidden)]
pub async fn replay_with(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    seed: u64,
    entries: Vec<Entry>,
    options: ReplayOptions,
) -> Result<Vec<Replayed>, ReplayFailure> {
    replay_keeping(source, sink, config, seed, entries, options, None).await
}

/// [`replay_with`] that stores rejected rows in `dead_letters` before it commits, as a repair must. Internal.
///
/// # Errors
/// [`ReplayFailure`].
#[doc(hidden)]
pub async fn replay_keeping(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    seed: u64,
    entries: Vec<Entry>,
    options: ReplayOptions,
    dead_letters: Option<Arc<dyn DeadLetters>>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    let hooks = RepairHooks {
        dead_letters,
        pause: None,
    };
    repair(source, sink, config, seed, entries, options, hooks).await
}

/// [`replay_with`] for the rows that a comparison has found to differ. Internal.
///
/// # Errors
/// [`ReplayFailure`].
#[doc(hidden)]
pub async fn repair(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    seed: u64,
    entries: Vec<Entry>,
    options: ReplayOptions,
    hooks: RepairHooks<'_>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    const PAGE_ROWS: u32 = 1000;
    struct Pages;
    impl<S: ReadBack> PageReader<S> for Pages {
        async fn page(
            sink: &mut Writer<'_, S>,
            view: u32,
            after: Option<Vec<u8>>,
        ) -> Result<Option<Page>, SinkError> {
            sink.rows(view, after, PAGE_ROWS).await
        }
    }
    let outcome = attempt::<_, Pages>(source, sink, config, seed, entries, options, hooks).await;
    sink.close().await;
    source.disconnect().await;
    outcome
}

async fn attempt<S: Sink, R: PageReader<S>>(
    source: &mut impl Source,
    sink: &mut S,
    config: &SessionConfig,
    seed: u64,
    entries: Vec<Entry>,
    options: ReplayOptions,
    hooks: RepairHooks<'_>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    let RepairHooks {
        dead_letters,
        pause,
    } = hooks;
    let writer = &mut Writer::for_command(sink, config, seed);
    if options.is_rehearsal {
        let opened = open(source, writer, config).await?;
        let opened = opened.ok_or(ReplayError::NothingCommitted)?;
        return read_all::<S, R>(source, writer, config, &opened, entries, options).await;
    }
    let (opened, writes) = hold(source, writer, config, seed, options.owner_epoch, pause).await?;
    let mut held = writes.claim.clone();
    let outcome = async {
        let mut replayed =
            read_all::<S, R>(source, writer, config, &opened, entries, options).await?;
        // Events come first, because current rows are newer.
        replayed.sort_by_key(|it| it.events.is_none());
        let events = replayed.partition_point(|it| it.events.is_some());
        let (events, current) = replayed.split_at_mut(events);
        for (number, run) in events.chunks_mut(1).enumerate() {
            let next = writes.held(number)?;
            write_rows(
                writer,
                config,
                &opened,
                &writes,
                run,
                (options, None),
                (&held, &next),
            )
            .await?;
            held = next;
            // An instance must not take the next write for a retry of this one.
            let reopened = writer.open(&opened.views).await;
            reopened.map_err(|error| SessionError::of_sink("open", error))?;
        }
        let next = writes.next_for(current)?;
        let texts = (held.as_str(), next.as_str());
        write_rows(
            writer,
            config,
            &opened,
            &writes,
            current,
            (options, dead_letters),
            texts,
        )
        .await?;
        Ok(replayed)
    }
    .await;
    if outcome.is_err() {
        release(writer, &held, &writes).await;
    }
    outcome
}

/// Writes the rows of `replayed` as one batch, and records which of them the sink rejects.
async fn write_rows(
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
    opened: &Opened,
    writes: &Writes,
    replayed: &mut [Replayed],
    (options, dead_letters): (ReplayOptions, Option<Arc<dyn DeadLetters>>),
    (expected, next): (&str, &str),
) -> Result<(), CommandFailure> {
    let chunks: Vec<_> = replayed.iter().flat_map(|it| it.rows.clone()).collect();
    let form = replayed.first().and_then(|it| it.events.as_ref());
    let mut views = opened.views.clone();
    if let Some((form, chunk)) = form.zip(chunks.first()) {
        views[chunk.view as usize] = form.view.clone();
    }
    writer.switch_views(&views).await?;
    let chunks: Vec<_> = match form {
        // These rows were rejected before the sink asked for previous rows.
        None if options.pairs_rows => chunks
            .iter()
            .map(|it| pairing::of_unknown_kind(it).into())
            .collect(),
        _ => chunks,
    };
    let rows = Rows::new(
        &opened.admission,
        writes.info(&chunks),
        chunks,
        &for_current_rows(config, options, replayed.iter().flat_map(|it| &it.entries)),
        &views,
    );
    let rows = match form.map(|it| it.kind) {
        // Any other sink may replace its receiver's rows when it gets a snapshot.
        Some(EventKind::Snapshot) if !options.replays_snapshots => {
            rows.into_events(EventKind::Change)
        }
        Some(kind) => rows.into_events(kind),
        None => rows.with_dead_letters(dead_letters),
    };
    let refused = rows.refused();
    write(writer, rows, Some(expected), next).await?;
    let refused = refused.lock().unwrap_or_else(PoisonError::into_inner);
    for refusal in refused.values() {
        replayed.iter_mut().for_each(|it| it.refuse(refusal));
    }
    Ok(())
}

/// Opens and takes the sink. From then on, a running worker waits, so that the frontier does not move.
async fn hold(
    source: &mut impl Source,
    writer: &mut Writer<'_, impl Sink>,
    config: &SessionConfig,
    seed: u64,
    mut owner_epoch: Option<u64>,
    mut pause: Option<PauseWorker<'_>>,
) -> Result<(Opened, Writes), ReplayFailure> {
    let mut attempt = 0;
    loop {
        let seen = see_any_environment(source, writer, config).await?;
        if let Some(pause) = pause.take() {
            owner_epoch = Some(pause.await.ok_or(CommandFailure::Overtaken)?);
        }
        let opened = admit(seen, writer, config).await?;
        let mut opened = opened.ok_or(ReplayError::NothingCommitted)?;
        if owner_epoch.is_some_and(|epoch| epoch != opened.found.epoch) {
            return Err(CommandFailure::Overtaken.into());
        }
        writer.annotate(&mut opened.found);
        writer
            .plan_ledger(&opened.stored, &mut opened.found, config)
            .await?;
        let (digest, seed) = (&config.component_digest, seed.wrapping_add(attempt));
        let writes = Writes::new(&opened.stored, &opened.found, digest, seed)?;
        let nothing = Rows::none(writes.info(&[]));
        attempt += 1;
        match write(writer, nothing, Some(&writes.stored), &writes.claim).await {
            Ok(()) => return Ok((opened, writes)),
            Err(failure) if failure.is_outdated() && attempt < TRIES => {}
            Err(error) => return Err(error.into()),
        }
    }
}
