//! The changes that were read and that the writer has not taken yet, in memory or on disk.

use std::collections::BTreeMap;

use crate::chunk::Chunk;
use crate::cut;
use crate::release::{Held, SegmentId, Start};
use crate::session::{Command, Context};
use crate::types::{Frontier, Timestamp, View};

#[derive(Debug, Default)]
pub(in crate::session) struct Backlog {
    /// The buffered changes of each view. Empty until the first subscription starts.
    pub(super) held: Vec<Held>,
    /// The lower frontier of the next batch: the upper frontier of the last batch given to the
    /// writer, or else the committed frontier.
    pub(in crate::session) lower: Option<Frontier>,
    pub(in crate::session) changes_read: u64,
    /// Whether the subscriptions that were started last have returned a change.
    pub(super) has_read_changes: bool,
    /// The timestamp of the last key violation. It is tracked separately because the violating row
    /// may have been withheld from the backlog.
    pub(super) withheld_at: Option<Timestamp>,
    spilled: BTreeMap<SegmentId, (usize, u64)>,
}

impl Backlog {
    pub(super) fn memory_bytes(&self) -> usize {
        self.held.iter().map(Held::memory_bytes).sum()
    }

    pub(super) fn spilled_bytes(&self) -> u64 {
        self.spilled.values().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn count_changes(&mut self, changes: u64) {
        self.changes_read += changes;
        self.has_read_changes |= changes > 0;
    }

    /// Returns whether any subscription has been started.
    pub(in crate::session) fn has_read(&self) -> bool {
        !self.held.is_empty()
    }

    pub(in crate::session) fn has_snapshot(&self) -> bool {
        self.held.iter().any(|held| held.snapshot_at().is_some())
    }

    pub(in crate::session) fn has_closed_rows(&self) -> bool {
        cut::has_closed_rows(&self.held)
    }

    /// Returns whether a commit up to `closed` would cover the last key violation. Such a commit
    /// must not wait for the idle interval, because `dlq replay` refuses a dead letter until its
    /// timestamp is committed.
    pub(in crate::session) fn has_withheld_below(&self, closed: Frontier) -> bool {
        self.withheld_at
            .is_some_and(|time| self.lower <= Some(time) && time < closed)
    }

    pub(super) fn spilled_bytes_of(&self, view: usize) -> u64 {
        let of_view = self.spilled.values().filter(|(of, _)| *of == view);
        of_view.map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn forget(&mut self, ids: Vec<SegmentId>, cx: &mut Context) {
        for id in &ids {
            self.spilled.remove(id);
        }
        cx.forget(ids);
    }

    /// Discards the buffered changes, and prepares for new subscriptions that begin at `starts`.
    pub(super) fn restart(
        &mut self,
        views: &[View],
        starts: &[Start],
        snapshot_at: Option<Timestamp>,
        end: Frontier,
        cx: &mut Context,
    ) {
        self.has_read_changes = false;
        let is_new = self.held.len() != starts.len();
        if is_new {
            self.held = views
                .iter()
                .zip(0..)
                .map(|(view, index)| {
                    let empty = Chunk::new(index, view.columns.iter().map(|c| &c.ty));
                    Held::new(empty, Start::Snapshot)
                })
                .collect();
        }
        let mut dropped = Vec::new();
        for (held, start) in self.held.iter_mut().zip(starts) {
            dropped.extend(held.restart(*start));
            held.set_end(end);
            if let Some(as_of) = snapshot_at {
                held.set_boundary(as_of.saturating_add(1));
            }
        }
        self.forget(dropped, cx);
    }

    pub(super) fn clear(&mut self, cx: &mut Context) {
        let held = self.held.iter_mut();
        let dropped = held
            .flat_map(|buffer| buffer.restart(Start::Snapshot))
            .collect();
        self.forget(dropped, cx);
    }

    /// Spills one segment of the view that uses the most memory.
    pub(super) fn spill_largest(&mut self) -> Option<Command> {
        let mut views: Vec<_> = (0..self.held.len()).collect();
        views.sort_by_key(|view| std::cmp::Reverse(self.held[*view].memory_bytes()));
        views.into_iter().find_map(|view| {
            let (id, chunk, bytes) = self.held[view].spill_newest()?;
            self.spilled.insert(id, (view, bytes as u64));
            Some(Command::Spill { id, chunk })
        })
    }
}
