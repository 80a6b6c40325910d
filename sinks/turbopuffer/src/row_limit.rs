//! The number of rows in a write, which adapts to limits of the service that are not known in advance.

use std::cell::Cell;

use mz_sink_guest::embeddings::Embedder;

use crate::transform::is_native;

/// turbopuffer's limit for the rows that it embeds in one write. Rows that have their vectors do not count.
const MAX_EMBEDDED_ROWS: usize = 256;

/// Successful full writes before a lowered limit doubles.
const GROW_AFTER: u32 = 16;

/// The maximum number of rows in a write to one view. It lasts across batches.
#[derive(Debug)]
pub(crate) struct RowLimit {
    max: usize,
    current: Cell<usize>,
    successes: Cell<u32>,
}

impl RowLimit {
    pub(crate) fn new(transforms: &[Embedder]) -> Self {
        let native = transforms.iter().filter(|transform| is_native(transform));
        let max = native
            .map(|transform| (transform.settings.batch_texts as usize).min(MAX_EMBEDDED_ROWS))
            .min();
        let max = max.unwrap_or(usize::MAX);
        Self {
            max,
            current: Cell::new(max),
            successes: Cell::new(0),
        }
    }

    pub(crate) fn get(&self) -> usize {
        self.current.get()
    }

    /// Lowers the limit to `rows`.
    pub(crate) fn lower(&self, rows: usize) {
        self.current.set(self.get().min(rows.max(1)));
        self.successes.set(0);
    }

    /// Records a successful write of `rows` rows.
    pub(crate) fn succeeded(&self, rows: usize) {
        if rows <= self.get() / 2 {
            return;
        }
        self.successes.set((self.successes.get() + 1) % GROW_AFTER);
        if self.successes.get() == 0 {
            self.current.set(self.get().saturating_mul(2).min(self.max));
        }
    }
}
