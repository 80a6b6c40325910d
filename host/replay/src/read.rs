//! Decides which reads determine the rows that a replay or a repair writes for one view.
//!
//! ```text
//!   upsert:  the keys alone ──not enough──> the whole view ──duplicated keys──> all of their rows
//!   diff:    the target's first page ──> the view's history, or else its snapshot ──> further pages
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use mz_sink_compare::PageError;
use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::decode::{Decoder, Fields};
use mz_sink_core::release::{Start, StreamError, resume_as_of};
use mz_sink_core::scan::Scan;
use mz_sink_core::session::SessionConfig;
use mz_sink_core::slice::Relation;
use mz_sink_core::types::{CLOSED, Envelope, Frontier, Guarantee, Timestamp, View};

use super::keyed::FirstRows;
use super::{CountedReplay, Entries, ReplayError, Replayed, ViewReplay};

/// How far ahead of the server's clock a read at the current time is, in milliseconds. The lead keeps
/// the timestamp readable until the next statement, and is short enough that it is complete soon.
const LEAD_MS: u64 = 2000;

/// The maximum number of keys that a filter lists as SQL literals.
const MAX_KEYS: usize = 100;

/// The options of a replay or a repair, including the capabilities that the sink declares.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplayOptions {
    /// Whether the receiver of an at-least-once sink stores the latest row of each key.
    pub stores_state: bool,
    /// Whether an at-least-once sink accepts a partial snapshot: replayed rows can be sent as
    /// snapshot events, and the sink does not treat them as the whole view.
    pub replays_snapshots: bool,
    /// Whether the sink gets [previous rows](mz_sink_core::pairing).
    pub pairs_rows: bool,
    /// Whether this is a dry run, which writes nothing.
    pub is_rehearsal: bool,
    /// Whether to write one row for a duplicated key (the first in text order), instead of leaving
    /// the key unchanged.
    pub writes_first_rows: bool,
    /// Whether to read a small set of affected keys with a filtered query, instead of reading the
    /// whole view.
    pub selects_keys: bool,
    /// Whether a repair leaves out differences, as one after a sampled comparison does.
    pub is_partial_repair: bool,
    /// Whether the sink gets the rows once before the worker is paused, to compute their embeddings.
    pub prepares_rows: bool,
    /// Whether the target keeps the rows that have left their view. A delete then does not make up
    /// for a rejected row.
    pub keeps_deleted_rows: bool,
    /// Whether the entries are rows that an operator sends again. The worker has delivered every
    /// change of their keys, so none of them needs a delete.
    pub resends_rows: bool,
}

impl ReplayOptions {
    /// Whether dead letters are replayed as their original events.
    pub fn sends_events(self, config: &SessionConfig) -> bool {
        config.guarantee == Guarantee::AtLeastOnce && !self.stores_state
    }
}

/// A sink's checkpoint, with its views and their objects.
#[derive(Clone, Copy)]
pub struct Committed<'a> {
    /// The stored checkpoint.
    pub checkpoint: &'a Checkpoint,
    /// The object of each view.
    pub objects: &'a [ResolvedObject],
    /// The views as the sink sees them.
    pub views: &'a [View],
}

impl Committed<'_> {
    pub(super) fn frontier(self) -> Result<Frontier, ReplayError> {
        (self.checkpoint.frontier).ok_or(ReplayError::NothingCommitted)
    }
}

/// The next action that the caller of a [`ViewRead`] must perform.
#[derive(Debug)]
pub enum Step {
    /// Pass the server's current time to [`ViewRead::handle_time`].
    Time,
    /// Wait, and call [`ViewRead::start`] again.
    Wait(Duration),
    /// Pass the target's page after this token to [`ViewRead::handle_page`].
    Page(Option<Vec<u8>>),
    /// Subscribe, and pass the rows to [`ViewRead::handle_row`]. Then call [`ViewRead::handle_end`] or
    /// [`ViewRead::handle_error`].
    Subscribe(Box<Scan>),
    /// The same for the whole view between these times, in pieces that fit into the memory budget.
    SubscribeInPieces(Start, Option<Frontier>),
    /// The reads are complete.
    Done(Box<Replayed>),
}

/// The receiver of the current subscription or page.
#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    Keys(ViewReplay),
    Whole(ViewReplay),
    FirstRows(ViewReplay, Box<FirstRows>),
    History(CountedReplay),
    Counted(CountedReplay),
}

/// The rows of a page of the target, and the token of the next page.
type Page = (String, Option<Vec<u8>>);

/// The reads for one view. Call [`Self::start`], and follow each [`Step`].
pub struct ViewRead {
    /// The view's position among the sink's views.
    pub index: usize,
    /// The sink's configuration, with the envelope of the current subscription.
    pub config: SessionConfig,
    view: View,
    found: ResolvedObject,
    checkpoint: Checkpoint,
    frontier: Frontier,
    entries: Entries,
    options: ReplayOptions,
    /// The current time, if the view is read at that time because `frontier` is in the future.
    present: Option<Timestamp>,
    stage: Stage,
    decoder: Option<Decoder>,
    first_page: Option<Page>,
    seen_tokens: BTreeSet<Vec<u8>>,
}

impl ViewRead {
    /// Prepares the reads for `entries`, which belong to the view at `index`. Fails if nothing is
    /// committed.
    pub fn new(
        committed: Committed<'_>,
        index: usize,
        config: SessionConfig,
        entries: impl Into<Entries>,
        options: ReplayOptions,
    ) -> Result<Self, ReplayError> {
        Ok(Self {
            index,
            config,
            view: committed.views[index].clone(),
            found: committed.objects[index].clone(),
            checkpoint: committed.checkpoint.clone(),
            frontier: committed.frontier()?,
            entries: entries.into(),
            options,
            present: None,
            stage: Stage::Idle,
            decoder: None,
            first_page: None,
            seen_tokens: BTreeSet::new(),
        })
    }

    /// Returns the first step, or the next one after a [`Step::Wait`].
    pub fn start(&mut self) -> Result<Step, ReplayError> {
        let is_ahead = self.frontier == CLOSED || self.found.awaits_refresh_at(self.frontier);
        if is_ahead && self.present.is_none() {
            return Ok(Step::Time);
        }
        if self.is_counted() {
            return Ok(Step::Page(None));
        }
        // If a filtered read at the current time failed, that time might no longer be readable for
        // the whole view.
        if self.options.selects_keys
            && !self.reads_present()
            && let Some(scan) = self.select_keys(self.end())
        {
            return Ok(Step::Subscribe(scan.into()));
        }
        self.read_whole()
    }

    /// Takes the server's current time, after a [`Step::Time`].
    pub fn handle_time(&mut self, now: Timestamp) -> Result<Step, ReplayError> {
        self.present = Some(now.saturating_add(LEAD_MS));
        if self.has_receiver() && !self.is_counted() && self.upper() < self.frontier {
            return Ok(Step::Wait(Duration::from_millis(LEAD_MS)));
        }
        self.start()
    }

    /// Handles a page of the target, or `None` if the sink cannot read rows back.
    pub fn handle_page(&mut self, page: Option<Page>) -> Result<Step, ReplayError> {
        if let Stage::Counted(replay) = std::mem::take(&mut self.stage) {
            return self.count_page(replay, page);
        }
        let index = self.index as u32;
        let entries = std::mem::take(&mut self.entries).into_letters();
        let first = page.as_ref().map(|(rows, _)| rows.as_str());
        let mut replay = CountedReplay::new(&self.checkpoint, index, &self.view, first, entries)?;
        replay.keeps_deleted_rows = self.options.keeps_deleted_rows;
        self.first_page = page;
        Ok(match replay.history_from() {
            Some(from) if from < self.last() => self.subscribe(Stage::History(replay), from),
            _ => self.subscribe(Stage::Counted(replay), self.last()),
        })
    }

    /// Handles the column names of a subscription, which precede its rows.
    pub fn handle_columns(
        &mut self,
        names: &[String],
        constant_time: Timestamp,
    ) -> Result<(), ReplayError> {
        let mut decoder = Decoder::new(&self.view, self.config.envelope, names)?;
        decoder.set_constant_time(constant_time);
        self.decoder = Some(decoder);
        Ok(())
    }

    /// Takes one row of the current subscription.
    pub fn handle_row(&mut self, row: &impl Fields) -> Result<(), ReplayError> {
        let decoder = self.decoder.as_ref().ok_or(StreamError::NoStart)?;
        match &mut self.stage {
            Stage::Idle => Err(StreamError::NoStart.into()),
            Stage::Keys(replay) | Stage::Whole(replay) => replay.accept(decoder, row),
            Stage::FirstRows(_, first) => first.accept(decoder, row),
            Stage::History(replay) | Stage::Counted(replay) => replay.accept(decoder, row),
        }
    }

    /// Returns rows of a large repair or replay, which the caller can keep on disk and must add to
    /// [`Replayed::spilled`]. Without this call after each row, all rows stay in memory.
    pub fn take_rows(&mut self) -> Option<Chunk> {
        match &mut self.stage {
            Stage::Whole(replay) => replay.take_rows(),
            _ => None,
        }
    }

    /// Handles the end of a subscription that has delivered all of its rows.
    pub fn handle_end(&mut self) -> Result<Step, ReplayError> {
        let replay = match std::mem::take(&mut self.stage) {
            Stage::Idle => return Err(StreamError::EndedBeforeStart.into()),
            Stage::Keys(replay) if replay.has_exact_rows() => replay,
            Stage::Keys(_) => return self.read_whole(),
            Stage::Whole(replay) => match self.first_rows(&replay) {
                Some(first) => {
                    self.config.envelope = Envelope::Diff;
                    let as_of = replay.as_of;
                    return Ok(self.subscribe(Stage::FirstRows(replay, first.into()), as_of));
                }
                None => replay,
            },
            Stage::FirstRows(mut replay, first) => {
                replay.add_first_rows(*first);
                replay
            }
            Stage::History(replay) | Stage::Counted(replay) => {
                let page = self.first_page.take();
                let page = if replay.reads_target() { page } else { None };
                return self.count_page(replay, page);
            }
        };
        Ok(Step::Done(replay.finish()?.into()))
    }

    /// Returns a collector for the duplicated keys whose first rows are written, if there are any.
    fn first_rows(&self, replay: &ViewReplay) -> Option<FirstRows> {
        if self.options.writes_first_rows {
            replay.duplicates()
        } else if self.options.pairs_rows {
            replay.duplicates_to_follow()
        } else {
            None
        }
    }

    /// Returns the read that replaces a failed subscription, or `None` if the error is final.
    pub fn handle_error(&mut self, is_history_lost: bool) -> Result<Option<Step>, ReplayError> {
        match std::mem::take(&mut self.stage) {
            // A key that was found only in the target may be an invalid SQL literal, for example. The
            // error is not reported, because it could quote that key.
            Stage::Keys(_) => self.read_whole().map(Some),
            Stage::History(mut replay) if is_history_lost => {
                replay.rewind();
                Ok(Some(self.subscribe(Stage::Counted(replay), self.last())))
            }
            _ => Ok(None),
        }
    }

    /// Returns a subscription to the keys that has no end, if they can be read while the worker still
    /// commits. Call this instead of [`Self::start`].
    pub fn prefetch(&mut self) -> Option<Scan> {
        if self.has_receiver() || self.frontier == CLOSED || !self.found.follows_clock() {
            return None;
        }
        self.select_keys(None)
    }

    /// Returns whether a prefetch has yet to read changes below `frontier`.
    pub fn is_behind(&self, frontier: Frontier) -> bool {
        matches!(&self.stage, Stage::Keys(replay) if replay.progress < frontier)
    }

    /// Returns the frontier up to which a prefetch must be read after the sink was `claimed`, or `None`
    /// if its rows are of no use.
    pub fn prefetch_end(&self, claimed: Committed<'_>) -> Option<Frontier> {
        let checkpoint = claimed.checkpoint;
        let found = &claimed.objects[self.index];
        let is_usable = claimed.views[self.index] == self.view
            && found.object.id == self.found.object.id
            && found.environment == self.found.environment
            && !checkpoint.views.iter().any(|view| view.needs_snapshot);
        checkpoint.frontier.filter(|at| is_usable && *at != CLOSED)
    }

    /// Returns the prefetched rows, if they are still current at `frontier`.
    pub fn finish_prefetch(self, frontier: Frontier) -> Option<Replayed> {
        let Stage::Keys(replay) = self.stage else {
            return None;
        };
        replay.advance_to(frontier)?.finish().ok()
    }

    fn reads_present(&self) -> bool {
        self.present.is_some_and(|now| now != CLOSED)
    }

    fn has_receiver(&self) -> bool {
        self.config.guarantee == Guarantee::AtLeastOnce
    }

    fn is_counted(&self) -> bool {
        self.config.envelope == Envelope::Diff && !self.options.sends_events(&self.config)
    }

    fn end(&self) -> Option<Frontier> {
        Some(self.frontier).filter(|end| *end != CLOSED)
    }

    /// Returns the latest timestamp that is both committed and readable.
    fn last(&self) -> Timestamp {
        resume_as_of(self.frontier).min(self.present.unwrap_or(CLOSED))
    }

    /// Returns the frontier of the written rows. It is capped at the current time for two reasons: not
    /// every target can store `u64::MAX`, and a receiver that gets an event with a future timestamp
    /// would ignore the events that follow.
    fn upper(&self) -> Frontier {
        match self.present {
            Some(now) if self.frontier == CLOSED || self.has_receiver() => now.min(self.frontier),
            _ => self.frontier,
        }
    }

    fn keyed_replay(&self, entries: Entries) -> Result<ViewReplay, ReplayError> {
        let sink_id = &self.config.sink_id;
        let envelope = self.config.envelope;
        let index = self.index as u32;
        let mut replay =
            ViewReplay::new(sink_id, index, &self.view, envelope, self.upper(), entries)?;
        replay.keeps_deleted_rows = self.options.keeps_deleted_rows;
        replay.omits_deletes = self.options.resends_rows;
        let resends_events = self.options.resends_rows && self.has_receiver();
        replay.ignores_timestamps = self.config.guarantee == Guarantee::Transactional;
        replay.make_new_events(self.checkpoint.epoch, resends_events);
        Ok(replay)
    }

    fn relation(&self) -> Relation {
        Relation::new(&self.found.object, &self.view, &self.config)
    }

    fn select_keys(&mut self, end: Option<Frontier>) -> Option<Scan> {
        if self.entries.len() > MAX_KEYS {
            return None;
        }
        let replay = self.keyed_replay(self.entries.clone()).ok()?;
        let start = Start::SnapshotAt(replay.reads_at()?);
        let relation = replay.select_keys(self.relation())?;
        self.stage = Stage::Keys(replay);
        Some(Scan::new(relation, start, end))
    }

    fn read_whole(&mut self) -> Result<Step, ReplayError> {
        let entries = std::mem::take(&mut self.entries);
        let mut replay = self.keyed_replay(entries)?;
        replay.read_no_later_than(self.present.unwrap_or(CLOSED));
        Ok(match replay.reads_at() {
            Some(as_of) => self.subscribe(Stage::Whole(replay), as_of),
            None => Step::Done(replay.finish()?.into()),
        })
    }

    fn subscribe(&mut self, stage: Stage, as_of: Timestamp) -> Step {
        self.stage = stage;
        let start = Start::SnapshotAt(as_of);
        // No hold keeps the current time readable from one piece to the next.
        if self.reads_present() {
            Step::Subscribe(Scan::new(self.relation(), start, self.end()).into())
        } else {
            Step::SubscribeInPieces(start, self.end())
        }
    }

    fn count_page(
        &mut self,
        mut replay: CountedReplay,
        page: Option<Page>,
    ) -> Result<Step, ReplayError> {
        if let Some((rows, next)) = page {
            replay.accept_page(&rows)?;
            if let Some(next) = next {
                // A repeated page token means that the sink's pagination would never end.
                if !self.seen_tokens.insert(next.clone()) {
                    return Err(PageError::NoRows.into());
                }
                self.stage = Stage::Counted(replay);
                return Ok(Step::Page(Some(next)));
            }
        }
        Ok(Step::Done(replay.finish()?.into()))
    }
}
