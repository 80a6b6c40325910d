//! Determines the rows that a replay writes: the original events, or the views' current rows.

use std::collections::HashSet;
use std::time::Duration;

use mz_sink_core::batch::SinkError;
use mz_sink_core::catalog::{CatalogError, ResolvedObject};
use mz_sink_core::classify::ErrorClass;
use mz_sink_core::dead_letter::{Entry, KEY_VIOLATION};
use mz_sink_core::decode::{Decoder, Fields};
use mz_sink_core::release::{Start, resume_as_of};
use mz_sink_core::replay::{CountedReplay, FirstRows, ReplayError, Replayed, ViewReplay, events};
use mz_sink_core::scan::Scan;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::slice::Relation;
use mz_sink_core::types::{CLOSED, Envelope, Frontier, Guarantee, Timestamp, View};
use mz_sink_core::verify::PageError;
use tokio::sync::Mutex;

use super::{ReplayFailure, ReplayOptions};
use crate::budget::BudgetShare;
use crate::cursor::{Consumer, Cursor, ReadPlan, SnapshotCost, hold_present};
use crate::look_up::run;
use crate::open::Opened;
use crate::sink::Page;
use crate::source::Source;
use crate::writer::Writer;

/// The lead over the server's clock that [`present`] adds to its timestamp, in milliseconds.
const LEAD_MS: u64 = 2000;

/// Reads pages of rows back from the target. `page` returns `None` if the sink does not support
/// that.
pub(super) trait PageReader<S> {
    fn page(
        sink: &mut Writer<'_, S>,
        view: u32,
        after: Option<Vec<u8>>,
    ) -> impl Future<Output = Result<Option<Page>, SinkError>> + Send;
}

pub(super) async fn read_all<S, R: PageReader<S>>(
    source: &mut impl Source,
    sink: &Mutex<Writer<'_, S>>,
    config: &SessionConfig,
    opened: &Opened,
    entries: Vec<Entry>,
    options: ReplayOptions,
    share: Option<&BudgetShare>,
) -> Result<Vec<Replayed>, ReplayFailure> {
    let frontier = opened.found.frontier.ok_or(ReplayError::NothingCommitted)?;
    let sends_events = config.guarantee == Guarantee::AtLeastOnce && !options.stores_state;
    let mut replayed = Vec::new();
    for (index, mut entries) in by_view(&opened.views, config, entries)? {
        let view = &opened.views[index];
        if let Some(time) = entries.iter().map(|entry| entry.change.time).max()
            && time >= frontier
        {
            return Err(ReplayError::TooEarly { frontier, time }.into());
        }
        if sends_events || options.pairs_rows {
            let view = (index as u32, view);
            replayed.extend(events::take(
                &mut entries,
                view,
                config.envelope,
                options.pairs_rows,
            ));
        }
        if entries.is_empty() {
            continue;
        }
        let config = &for_current_rows(config, options, &entries);
        // Refuse to replay while a snapshot is pending: the checkpoint may record settings that the
        // target does not reflect yet.
        let mut pending = opened
            .found
            .views
            .iter()
            .filter(|recorded| recorded.needs_snapshot);
        if !sends_events && pending.any(|recorded| recorded.name == view.name) {
            return Err(
                SessionError::from(CatalogError::SnapshotPending(view.name.clone())).into(),
            );
        }
        let found = &opened.objects[index];
        let latest = if frontier == CLOSED || found.awaits_refresh_at(frontier) {
            present(source, found).await?
        } else {
            CLOSED
        };
        let end = Some(frontier).filter(|end| *end != CLOSED);
        let piece = |plan: &ReadPlan<'_>, as_of| {
            (
                plan.scan(Start::SnapshotAt(as_of), end),
                plan.cost(share, true),
            )
        };
        if config.envelope == Envelope::Diff && !sends_events {
            let plan = plan(source, found, view, config, latest).await?;
            let scan = |as_of| piece(&plan, as_of);
            let page = R::page(&mut *sink.lock().await, index as u32, None)
                .await
                .map_err(read_back_error)?;
            let first = page.as_ref().map(|page| page.rows.as_str());
            let mut replay = CountedReplay::new(&opened.found, index as u32, view, first, entries)?;
            let last = resume_as_of(frontier).min(latest);
            let from = replay.history_from().unwrap_or(last).min(last);
            match read_view(source, scan(from), view, config.envelope, &mut replay).await {
                Err(ReplayFailure::Session(SessionError::Server {
                    class: ErrorClass::HistoryLost,
                    ..
                })) if from < last => {
                    run(source, "ROLLBACK").await?;
                    replay.rewind();
                    read_view(source, scan(last), view, config.envelope, &mut replay).await?;
                }
                read => read?,
            }
            if replay.reads_target() {
                read_target::<S, R>(sink, index as u32, page, &mut replay).await?;
            }
            replayed.push(replay.finish()?);
        } else {
            // Cap the timestamp at the current time, for two reasons. Not every target can store
            // `u64::MAX`. Also, a receiver that gets an event with a future timestamp would ignore
            // the events that follow.
            let has_receiver = config.guarantee == Guarantee::AtLeastOnce;
            let upper = if frontier == CLOSED || has_receiver {
                latest.min(frontier)
            } else {
                frontier
            };
            if has_receiver && upper < frontier {
                tokio::time::sleep(Duration::from_millis(LEAD_MS)).await;
            }
            let (sink_id, envelope) = (&config.sink_id, config.envelope);
            let new_replay =
                |entries| ViewReplay::new(sink_id, index as u32, view, envelope, upper, entries);
            // Skip the filtered read when reading at the current time (`latest != CLOSED`). If it
            // failed, the timestamp might no longer be readable for the fallback, which reads the
            // whole view.
            if options.selects_keys && latest == CLOSED {
                let relation = Relation::new(&found.object, view, config);
                let replay = new_replay(entries.clone())?;
                if let Some(replay) = read_keys(source, replay, (relation, view), end).await? {
                    replayed.push(replay.finish()?);
                    continue;
                }
            }
            let mut replay = new_replay(entries)?;
            replay.read_no_later_than(latest);
            if let Some(as_of) = replay.reads_at() {
                let plan = plan(source, found, view, config, latest).await?;
                read_view(
                    source,
                    piece(&plan, as_of),
                    view,
                    config.envelope,
                    &mut replay,
                )
                .await?;
                if options.writes_first_rows
                    && let Some(mut first) = replay.duplicates()
                {
                    let mut diff = config.clone();
                    diff.envelope = Envelope::Diff;
                    let scan = piece(&plan.with_config(view, &diff), as_of);
                    read_view(source, scan, view, Envelope::Diff, &mut first).await?;
                    replay.add_first_rows(first);
                }
            }
            replayed.push(replay.finish()?);
        }
    }
    Ok(replayed)
}

/// A read at the current time (`latest != CLOSED`) cannot be split into several subscriptions, because
/// no hold keeps its timestamp readable between them.
async fn plan<'a>(
    source: &mut impl Source,
    found: &'a ResolvedObject,
    view: &View,
    config: &SessionConfig,
    latest: Timestamp,
) -> Result<ReadPlan<'a>, SessionError> {
    if latest == CLOSED && source.memory_budget().is_some() {
        ReadPlan::measure(source, found, view, config).await
    } else {
        Ok(ReadPlan::whole(found, view, config))
    }
}

/// Reads only the rows of a replay's keys. Returns `None` if the whole view has to be read instead.
async fn read_keys(
    source: &mut impl Source,
    mut replay: ViewReplay,
    (relation, view): (Relation, &View),
    end: Option<Frontier>,
) -> Result<Option<ViewReplay>, ReplayFailure> {
    let (Some(as_of), Some(relation)) = (replay.reads_at(), replay.select_keys(relation)) else {
        return Ok(None);
    };
    let scan = Scan::new(relation, Start::SnapshotAt(as_of), end);
    // On any error, fall back to reading the whole view. For example, a key that was found only in
    // the target may be an invalid SQL literal. The error is not reported, because it could quote
    // that key.
    if read_view(source, (scan, None), view, Envelope::Upsert, &mut replay)
        .await
        .is_err()
    {
        run(source, "ROLLBACK").await?;
        return Ok(None);
    }
    Ok(replay.has_exact_rows().then_some(replay))
}

/// Returns the configuration for reading the current rows of `entries`. If the sink gets previous
/// rows and an entry is a key violation, the result uses the upsert envelope, because only that
/// envelope yields a key's current row.
pub(super) fn for_current_rows<'a>(
    config: &SessionConfig,
    options: ReplayOptions,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> SessionConfig {
    let mut config = config.clone();
    if options.pairs_rows
        && entries
            .into_iter()
            .any(|entry| entry.category == KEY_VIOLATION)
    {
        config.envelope = Envelope::Upsert;
    }
    config
}

fn read_back_error(error: SinkError) -> SessionError {
    SessionError::of_sink("read-back", error)
}

async fn read_target<S, R: PageReader<S>>(
    sink: &Mutex<Writer<'_, S>>,
    view: u32,
    mut page: Option<Page>,
    replay: &mut CountedReplay,
) -> Result<(), ReplayFailure> {
    let mut seen_tokens = HashSet::new();
    while let Some(Page { rows, next }) = page {
        replay.accept_page(&rows).map_err(ReplayError::from)?;
        let Some(next) = next else { break };
        // A repeated page token means that the sink's pagination would never end.
        if !seen_tokens.insert(next.clone()) {
            return Err(ReplayError::from(PageError::NoRows).into());
        }
        page = R::page(&mut *sink.lock().await, view, Some(next))
            .await
            .map_err(read_back_error)?;
    }
    Ok(())
}

async fn read_view(
    source: &mut impl Source,
    (scan, cost): (Scan, Option<SnapshotCost>),
    view: &View,
    envelope: Envelope,
    replay: &mut impl AcceptsRows,
) -> Result<(), ReplayFailure> {
    let mut cursor = Cursor::open_within(source, scan, cost).await?;
    let mut rows = CurrentRows::new(view, envelope, replay);
    while cursor.step(&mut rows).await? {}
    Ok(())
}

/// Returns a timestamp slightly ahead of the server's clock. The lead keeps the timestamp readable
/// until the next statement, and is short enough that the timestamp is complete soon.
async fn present(
    source: &mut impl Source,
    found: &ResolvedObject,
) -> Result<Timestamp, SessionError> {
    let now = hold_present(source, found).await?;
    run(source, "COMMIT").await?;
    Ok(now.saturating_add(LEAD_MS))
}

/// Groups `entries` by view index, and omits views without entries. Fails if an entry belongs to
/// another sink or an unknown view.
pub(super) fn by_view(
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

pub(super) trait AcceptsRows: Send {
    fn accept(&mut self, decoder: &Decoder, row: &impl Fields) -> Result<(), ReplayError>;
}

impl<R: AcceptsRows> AcceptsRows for &mut R {
    fn accept(&mut self, decoder: &Decoder, row: &impl Fields) -> Result<(), ReplayError> {
        R::accept(self, decoder, row)
    }
}

impl AcceptsRows for ViewReplay {
    fn accept(&mut self, decoder: &Decoder, row: &impl Fields) -> Result<(), ReplayError> {
        Self::accept(self, decoder, row)
    }
}

impl AcceptsRows for FirstRows {
    fn accept(&mut self, decoder: &Decoder, row: &impl Fields) -> Result<(), ReplayError> {
        Self::accept(self, decoder, row)
    }
}

impl AcceptsRows for CountedReplay {
    fn accept(&mut self, decoder: &Decoder, row: &impl Fields) -> Result<(), ReplayError> {
        Self::accept(self, decoder, row)
    }
}

/// Decodes a view's snapshot and subsequent changes, and passes the rows to `replay`.
pub(super) struct CurrentRows<R> {
    pub(super) view: View,
    envelope: Envelope,
    decoder: Option<Decoder>,
    pub(super) replay: R,
}

impl<R> CurrentRows<R> {
    pub(super) fn new(view: &View, envelope: Envelope, replay: R) -> Self {
        Self {
            view: view.clone(),
            envelope,
            decoder: None,
            replay,
        }
    }
}

impl<R: AcceptsRows> Consumer for CurrentRows<R> {
    type Error = ReplayFailure;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), ReplayFailure> {
        let decoder = Decoder::new(&self.view, self.envelope, names).map_err(ReplayError::from)?;
        self.decoder
            .insert(decoder)
            .set_constant_time(constant_time);
        Ok(())
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), ReplayFailure> {
        if let Some(decoder) = &self.decoder {
            self.replay.accept(decoder, row)?;
        }
        Ok(())
    }
}
