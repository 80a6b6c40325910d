//! Replays dead letters into a target. A running worker waits meanwhile.

use std::sync::PoisonError;

use mz_sink_core::catalog;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::decode::{Decoder, Fields};
use mz_sink_core::release::Start;
use mz_sink_core::replay::{ReplayError, Replayed, ViewReplay, Writes};
use mz_sink_core::scan::Scan;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::slice::Relation;
use mz_sink_core::statements;
use mz_sink_core::types::{Envelope, Timestamp, View};

use crate::command::{CommandFailure, Rows, TRIES, release, write};
use crate::cursor::{Consumer, Cursor};
use crate::look_up::run;
use crate::open::{Opened, open};
use crate::sink::Sink;
use crate::source::Source;

/// Why a replay failed. Nothing was written unless the error says so.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
    let outcome = attempt(source, sink, config, seed, entries, is_rehearsal).await;
    sink.close().await;
    source.disconnect().await;
    outcome
}

async fn attempt(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    seed: u64,
    entries: Vec<Entry>,
    is_rehearsal: bool,
) -> Result<Vec<Replayed>, ReplayFailure> {
    if is_rehearsal {
        let (opened, writes) = begin(source, sink, config, seed).await?;
        let entries = by_view(&opened.views, config, entries)?;
        return read_all(source, config, &opened, &writes, entries).await;
    }
    let (opened, writes) = hold(source, sink, config, seed).await?;
    let rows =
        |chunks: &[_]| Rows::new(writes.info(chunks), chunks.to_vec(), config, &opened.views);
    let read = match by_view(&opened.views, config, entries) {
        Ok(entries) => read_all(source, config, &opened, &writes, entries).await,
        Err(error) => Err(error.into()),
    };
    let mut replayed = match read {
        Ok(replayed) => replayed,
        Err(error) => {
            release(sink, rows(&[]), &writes).await;
            return Err(error);
        }
    };
    let chunks: Vec<_> = replayed.iter().flat_map(|r| r.rows.clone()).collect();
    let all = rows(&chunks);
    let refused = all.refused();
    let written = write(sink, all, Some(&writes.claim), &writes.next).await;
    if let Err(CommandFailure::Session(_)) = &written {
        release(sink, rows(&[]), &writes).await;
    }
    written?;
    let refused = refused.lock().unwrap_or_else(PoisonError::into_inner);
    for refusal in refused.values() {
        replayed.iter_mut().for_each(|r| r.refuse(refusal));
    }
    Ok(replayed)
}

/// Opens the sink, and prepares the checkpoints of this command.
async fn begin(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    seed: u64,
) -> Result<(Opened, Writes), ReplayFailure> {
    let opened = open(source, sink, config).await?;
    let opened = opened.ok_or(ReplayError::NothingCommitted)?;
    let writes = Writes::new(
        &opened.stored,
        &opened.found,
        &config.component_digest,
        seed,
    )?;
    Ok((opened, writes))
}

/// The same, and takes the sink. From then on, a running worker waits, so that the frontier does not
/// move.
async fn hold(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    seed: u64,
) -> Result<(Opened, Writes), ReplayFailure> {
    let mut attempt = 0;
    loop {
        let seed = seed.wrapping_add(attempt);
        let (opened, writes) = begin(source, sink, config, seed).await?;
        let nothing = Rows::new(writes.info(&[]), Vec::new(), config, &opened.views);
        attempt += 1;
        match write(sink, nothing, Some(&writes.stored), &writes.claim).await {
            Ok(()) => return Ok((opened, writes)),
            Err(failure) if failure.is_outdated() && attempt < TRIES => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reads what is to be written for the entries of each view.
async fn read_all(
    source: &mut impl Source,
    config: &SessionConfig,
    opened: &Opened,
    writes: &Writes,
    entries: Vec<(usize, Vec<Entry>)>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    let mut replayed = Vec::new();
    for (index, entries) in entries {
        let (view, found) = (&opened.views[index], &opened.objects[index]);
        let object = &found.object;
        let mut replay = ViewReplay::new(
            &config.sink_id,
            index as u32,
            view,
            config.envelope,
            writes.frontier,
            entries,
        )?;
        if found.awaits_refresh_at(writes.frontier) {
            replay.read_no_later_than(present(source, &object.full_name).await?);
        }
        if let Some(as_of) = replay.reads_at() {
            let scan = Scan::new(
                Relation::new(object, view, config),
                Start::SnapshotAt(as_of),
                Some(writes.frontier),
            );
            let mut cursor = Cursor::open(source, scan).await?;
            let mut rows = CurrentRows {
                view,
                decoder: None,
                replay: &mut replay,
            };
            while cursor.step(&mut rows).await? {}
        }
        replayed.push(replay.finish()?);
    }
    Ok(replayed)
}

/// A time at which an object is still readable for the next statement, and soon complete.
async fn present(source: &mut impl Source, name: &[String; 3]) -> Result<Timestamp, SessionError> {
    const LEAD_MS: u64 = 2000;
    for statement in statements::hold_readable([name]) {
        run(source, &statement).await?;
    }
    let now = catalog::timestamp(&run(source, &statements::held_timestamp()).await?)?;
    run(source, "COMMIT").await?;
    Ok(now.saturating_add(LEAD_MS))
}

/// The entries of each view that has some.
fn by_view(
    views: &[View],
    config: &SessionConfig,
    entries: Vec<Entry>,
) -> Result<Vec<(usize, Vec<Entry>)>, ReplayError> {
    let mut of: Vec<Vec<Entry>> = views.iter().map(|_| Vec::new()).collect();
    for entry in entries {
        if entry.sink_id != config.sink_id {
            return Err(ReplayError::OtherSink {
                found: entry.sink_id,
                expected: config.sink_id.clone(),
            });
        }
        match views.iter().position(|view| view.name == entry.view) {
            Some(index) => of[index].push(entry),
            None => return Err(ReplayError::OtherView { view: entry.view }),
        }
    }
    let of = of.into_iter().enumerate();
    Ok(of.filter(|(_, entries)| !entries.is_empty()).collect())
}

/// Passes a snapshot, and the changes that follow, to a replay.
struct CurrentRows<'a> {
    view: &'a View,
    decoder: Option<Decoder>,
    replay: &'a mut ViewReplay,
}

impl Consumer for CurrentRows<'_> {
    type Error = ReplayFailure;

    fn columns(&mut self, names: &[String]) -> Result<(), ReplayFailure> {
        self.decoder =
            Some(Decoder::new(self.view, Envelope::Upsert, names).map_err(ReplayError::from)?);
        Ok(())
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), ReplayFailure> {
        if let Some(decoder) = &self.decoder {
            self.replay.accept(decoder, row)?;
        }
        Ok(())
    }
}
