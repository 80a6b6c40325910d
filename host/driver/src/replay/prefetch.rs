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
use mz_sink_core::session::SessionConfig;
use mz_sink_core::types::Frontier;
use mz_sink_replay::plan::by_view;
use mz_sink_replay::read::{Committed, ReplayOptions, ViewRead};
use mz_sink_replay::{Entries, Replayed};

use crate::cursor::Cursor;
use crate::look_up;
use crate::open::{Inspection, Opened};
use crate::source::Source;

/// An open subscription to the keys of one view that need a repair.
pub(super) struct Prefetch<'a, S: Source> {
    cursor: Cursor<'a, S>,
    read: ViewRead,
}

impl<'a, S: Source> Prefetch<'a, S> {
    /// Prefetches the keys in `entries`, with one of `sources` for each view. The views are read
    /// concurrently, because the committed timestamp may not stay readable for long.
    pub(super) async fn start_all(
        sources: &'a mut [S],
        inspection: &Inspection,
        config: &SessionConfig,
        entries: &Entries,
    ) -> Vec<Self> {
        if sources.is_empty() {
            return Vec::new();
        }
        let groups = by_view(&inspection.views, config, entries.clone()).unwrap_or_default();
        let groups = sources.iter_mut().zip(groups);
        let starts = groups.map(|(source, (index, entries))| {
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
        entries: Entries,
    ) -> Option<Self> {
        let committed = Committed {
            checkpoint: &inspection.checkpoint(config)?,
            objects: &inspection.objects,
            views: &inspection.views,
        };
        let object = &committed.objects[index];
        let options = ReplayOptions::default();
        let mut read = ViewRead::new(committed, index, config.clone(), entries, options).ok()?;
        let scan = read.prefetch()?;

        let cluster = config.cluster.as_deref();
        look_up::log_in(source, cluster).await.ok()?;
        if !look_up::is_server_of(source, object).await.ok()? {
            return None;
        }
        let cursor = Cursor::open(source, scan, None).await.ok()?;
        let mut prefetch = Self { cursor, read };
        prefetch.read_to(committed.checkpoint.frontier?).await?;
        Some(prefetch)
    }

    /// Returns the prefetched rows as of the frontier at which the sink was claimed, and removes
    /// their keys from `entries`. Returns `None` if the rows have to be read again.
    pub(super) async fn finish(
        mut self,
        opened: &Opened,
        entries: &mut Entries,
    ) -> Option<Replayed> {
        let frontier = self.read.prefetch_end(opened.committed())?;
        self.read_to(frontier).await?;
        let view = &opened.views[self.read.index];
        let replayed = self.read.finish_prefetch(frontier)?;
        entries.remove_view(&view.name);
        Some(replayed)
    }

    /// Reads all changes below `frontier`. Returns `None` if the subscription fails or ends.
    async fn read_to(&mut self, frontier: Frontier) -> Option<()> {
        while self.read.is_behind(frontier) {
            let has_more = self.cursor.step(&mut self.read).await.ok()?;
            has_more.then_some(())?;
        }
        Some(())
    }
}
