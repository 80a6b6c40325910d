//! Reads the rows of a small repair while the worker is still delivering.
//!
//! ```text
//!   subscribe to the keys ──> their rows ──> pause and claim ──> progress ──> write
//!   └──────── the worker commits ────────┘   └────────── the worker waits ─────────┘
//! ```
//!
//! Without an index, Materialize scans the whole view even for a few keys. The subscription stays
//! open after that scan, and its progress proves that the rows are still current at the frontier
//! that the claim fixes. If anything fails, or a key changes, the repair reads its rows again after
//! the claim.

use futures::future::join_all;
use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::release::Start;
use mz_sink_core::replay::{Replayed, ViewReplay};
use mz_sink_core::scan::Scan;
use mz_sink_core::session::SessionConfig;
use mz_sink_core::slice::Relation;
use mz_sink_core::types::{CLOSED, Frontier, Guarantee};

use super::read::{CurrentRows, by_view};
use crate::cursor::Cursor;
use crate::look_up;
use crate::open::{Inspection, Opened};
use crate::source::Source;

/// An open subscription to the keys of one view that need a repair.
pub(super) struct Prefetch<'a, S: Source> {
    index: usize,
    object: ResolvedObject,
    cursor: Cursor<'a, S>,
    rows: CurrentRows<ViewReplay>,
}

impl<'a, S: Source> Prefetch<'a, S> {
    /// Prefetches the keys in `entries`, with one of `sources` for each view. The views are read
    /// concurrently, because the committed timestamp may not stay readable for long.
    pub(super) async fn start_all(
        sources: &'a mut [S],
        inspection: &Inspection,
        config: &SessionConfig,
        entries: &[Entry],
    ) -> Vec<Self> {
        if sources.is_empty() {
            return Vec::new();
        }
        let groups = by_view(&inspection.views, config, entries.to_vec()).unwrap_or_default();
        let starts = sources
            .iter_mut()
            .zip(groups)
            .map(|(source, (index, entries))| {
                Self::start(source, inspection, config, index, entries)
            });
        join_all(starts).await.into_iter().flatten().collect()
    }

    /// Subscribes to the keys of the view at `index`, and reads their rows at the currently
    /// committed frontier. Returns `None` if prefetching is not possible. Errors are not reported,
    /// because they could quote a key.
    async fn start(
        source: &'a mut S,
        inspection: &Inspection,
        config: &SessionConfig,
        index: usize,
        entries: Vec<Entry>,
    ) -> Option<Self> {
        let frontier = inspection.checkpoint(config)?.frontier?;
        let (view, object) = (&inspection.views[index], &inspection.objects[index]);
        let sends_events = config.guarantee == Guarantee::AtLeastOnce;
        if sends_events || frontier == CLOSED || !object.follows_clock() {
            return None;
        }
        let (sink_id, envelope) = (&config.sink_id, config.envelope);
        let replay =
            ViewReplay::new(sink_id, index as u32, view, envelope, frontier, entries).ok()?;
        let start = Start::SnapshotAt(replay.reads_at()?);
        let relation = replay.select_keys(Relation::new(&object.object, view, config))?;

        let cluster = config.cluster.as_deref();
        look_up::log_in(source, cluster).await.ok()?;
        if !look_up::is_server_of(source, object).await.ok()? {
            return None;
        }
        let scan = Scan::new(relation, start, None);
        let mut prefetch = Self {
            index,
            object: object.clone(),
            cursor: Cursor::open(source, scan).await.ok()?,
            rows: CurrentRows::new(view, envelope, replay),
        };
        prefetch.read_to(frontier).await?;
        Some(prefetch)
    }

    /// Returns the prefetched rows as of the frontier at which the sink was claimed, and removes
    /// their keys from `entries`. Returns `None` if the rows have to be read again.
    pub(super) async fn finish(
        mut self,
        opened: &Opened,
        entries: &mut Vec<Entry>,
    ) -> Option<Replayed> {
        let frontier = opened.found.frontier.filter(|at| *at != CLOSED)?;
        let object = &opened.objects[self.index];
        let is_same_view = opened.views[self.index] == self.rows.view
            && object.object.id == self.object.object.id
            && object.environment == self.object.environment;
        let awaits_snapshot = opened.found.views.iter().any(|view| view.needs_snapshot);
        if !is_same_view || awaits_snapshot {
            return None;
        }
        self.read_to(frontier).await?;
        let replayed = self.rows.replay.advance_to(frontier)?.finish().ok()?;
        entries.retain(|entry| entry.view != self.rows.view.name);
        Some(replayed)
    }

    /// Reads all changes below `frontier`. Returns `None` if the subscription fails or ends.
    async fn read_to(&mut self, frontier: Frontier) -> Option<()> {
        while self.rows.replay.progress() < frontier {
            let has_more = self.cursor.step(&mut self.rows).await.ok()?;
            has_more.then_some(())?;
        }
        Some(())
    }
}
