//! Counts the rows of a batch as a sink pulls and rejects them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::{MAX_HARMLESS_LOSS, is_over_a_tenth};
use crate::{Batch, Chunk, Error, Info, Op, PullError};

/// The counts of one batch. Clones share them. A row counts once, however often it is pulled or
/// rejected.
#[derive(Clone, Default)]
pub struct Tally(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    views: BTreeMap<usize, ViewCounts>,
    /// The view of each run of rows, by the run's first position.
    runs: BTreeMap<u64, usize>,
    /// The position after the last counted row.
    end: u64,
    /// A bitmap of the rejected rows, indexed by their positions in the batch.
    rejected: Vec<u64>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ViewCounts {
    pub is_snapshot: bool,
    pub is_resync: bool,
    pub puts: u64,
    pub deletes: u64,
    pub rejected: u64,
    has_passed: bool,
}

impl Tally {
    /// Returns whether the counts alone cannot rule out that the batch must be withheld for `view`.
    #[must_use]
    pub fn is_suspect(&self, view: usize) -> bool {
        let counts = self.of(view);
        let may_lose_many = if counts.is_resync {
            counts.deletes + counts.rejected > MAX_HARMLESS_LOSS
        } else {
            counts.is_snapshot
        };
        may_lose_many && !counts.has_passed && is_over_a_tenth(counts.rejected, counts.puts)
    }

    /// Records that `view` has passed [`check`](super::check), for a sink that then writes the
    /// batch again.
    pub fn pass(&self, view: usize) {
        let mut state = self.0.borrow_mut();
        state.views.entry(view).or_default().has_passed = true;
    }

    /// Calls `remove` with the deleted and rejected rows of each resync, for a sink that has
    /// postponed their tombstones until [`check`](super::check). Rewinds the batch if there are any.
    pub fn for_each_removal<B: Batch, E: From<Error>>(
        &self,
        batch: &mut B,
        max_bytes: u32,
        mut remove: impl FnMut(Chunk, Vec<u32>, &mut B) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_due = |counts: &ViewCounts| {
            counts.is_resync && !counts.is_snapshot && counts.deletes + counts.rejected > 0
        };
        if !self.0.borrow().views.values().any(is_due) {
            return Ok(());
        }
        batch.rewind();
        while let Some(chunk) = batch.next(max_bytes).map_err(Error::from)? {
            let rows = self.removals(&chunk);
            if is_due(&self.of(chunk.view())) && !rows.is_empty() {
                remove(chunk, rows, batch)?;
            }
        }
        Ok(())
    }

    pub(super) fn of(&self, view: usize) -> ViewCounts {
        let state = self.0.borrow();
        let mut counts = state.views.get(&view).copied().unwrap_or_default();
        // A delete can be rejected too.
        counts.rejected = counts.rejected.min(counts.puts);
        counts
    }

    /// The rows of a chunk that are deletes or were rejected.
    pub(super) fn removals(&self, chunk: &Chunk) -> Vec<u32> {
        let is_removal =
            |row: &usize| chunk.op(*row) == Op::Delete || self.is_rejected(chunk.position(*row));
        let rows = (0..chunk.len()).filter(is_removal);
        rows.map(|row| row as u32).collect()
    }

    pub(super) fn is_rejected(&self, position: u64) -> bool {
        let state = self.0.borrow();
        let word = state.rejected.get((position / 64) as usize);
        word.is_some_and(|word| word >> (position % 64) & 1 == 1)
    }

    fn count_rows(&self, chunk: &Chunk, batch: &impl Batch) {
        let state = &mut *self.0.borrow_mut();
        let view = chunk.view();
        let counts = state.views.entry(view).or_insert_with(|| ViewCounts {
            is_snapshot: batch.info().snapshot_of.contains(&(view as u32)),
            is_resync: batch.is_resync(view),
            ..ViewCounts::default()
        });
        let start = chunk.position(0);
        if state.runs.values().next_back() != Some(&view) && start >= state.end {
            state.runs.insert(start, view);
        }
        for row in state.end.saturating_sub(start) as usize..chunk.len() {
            match chunk.op(row) {
                Op::Put => counts.puts += 1,
                Op::Delete => counts.deletes += 1,
            }
        }
        state.end = state.end.max(start + chunk.len() as u64);
    }

    fn count_rejection(&self, position: u64) {
        if self.is_rejected(position) {
            return;
        }
        let state = &mut *self.0.borrow_mut();
        let Some((_, view)) = state.runs.range(..=position).next_back() else {
            return;
        };
        state.views.entry(*view).or_default().rejected += 1;
        let word = (position / 64) as usize;
        if state.rejected.len() <= word {
            state.rejected.resize(word + 1, 0);
        }
        state.rejected[word] |= 1 << (position % 64);
    }
}

/// A [`Batch`] adapter that keeps a [`Tally`] of the rows that are pulled as chunks.
pub struct Tallied<'a, B> {
    batch: &'a mut B,
    /// The counts so far.
    pub tally: Tally,
}

impl<'a, B: Batch> Tallied<'a, B> {
    /// Wraps `batch`, and continues its tally if it has one.
    pub fn new(batch: &'a mut B) -> Self {
        let tally = batch.tally().unwrap_or_default();
        Self { batch, tally }
    }
}

impl<B: Batch> Batch for Tallied<'_, B> {
    fn info(&self) -> Info {
        self.batch.info()
    }

    fn origin(&self, view: usize) -> Option<String> {
        self.batch.origin(view)
    }

    fn is_resync(&self, view: usize) -> bool {
        self.batch.is_resync(view)
    }

    fn tally(&self) -> Option<Tally> {
        Some(self.tally.clone())
    }

    fn acknowledge(&mut self, first_row: u64, rows: u64) {
        self.batch.acknowledge(first_row, rows);
    }

    fn next(&mut self, max_bytes: u32) -> Result<Option<Chunk>, PullError> {
        let chunk = self.batch.next(max_bytes)?;
        Ok(chunk.inspect(|chunk| self.tally.count_rows(chunk, self.batch)))
    }

    fn next_json(&mut self, max_bytes: u32) -> Result<Option<String>, PullError> {
        self.batch.next_json(max_bytes)
    }

    fn rewind(&mut self) {
        self.batch.rewind();
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError> {
        self.batch.reject(row, category, message)?;
        self.tally.count_rejection(row);
        Ok(())
    }

    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: &str,
    ) -> Result<(), PullError> {
        self.batch
            .reject_with_server_message(row, category, message, server_message)?;
        self.tally.count_rejection(row);
        Ok(())
    }
}
