//! Paces embeddings to `embedding_tokens_per_minute`.

use std::cell::Cell;

use mz_sink_guest::{Chunk, Clock};

use crate::schema::Table;
use crate::transform::is_native;

/// An estimate, because the sink has no tokenizer.
pub(crate) const BYTES_PER_TOKEN: u32 = 4;

/// turbopuffer truncates a longer text, so it costs no more.
const MAX_NATIVE_TOKENS: u64 = 32_768;

/// One limit for all views. It lasts across batches.
pub(crate) struct TokenRate {
    per_minute: Option<u32>,
    /// When the tokens that were spent so far are paid off, on the monotonic clock.
    ready_ms: Cell<u64>,
}

impl TokenRate {
    pub(crate) fn new(per_minute: Option<u32>) -> Self {
        Self {
            per_minute,
            ready_ms: Cell::new(0),
        }
    }

    /// Waits until the first of `rows` may be embedded, and returns how many: about a second's worth.
    pub(crate) fn admit(
        &self,
        clock: &impl Clock,
        table: &Table,
        chunk: &Chunk,
        rows: &[u32],
    ) -> usize {
        let Some(per_minute) = self.per_minute.map(u64::from) else {
            return rows.len();
        };
        let (mut count, mut spent) = (0, 0);
        while count < rows.len() && spent * 60 < per_minute {
            spent += tokens(table, chunk, rows[count]);
            count += 1;
        }
        let now_ms = clock.monotonic_ns() / 1_000_000;
        let start_ms = self.ready_ms.get().max(now_ms);
        if start_ms > now_ms {
            clock.sleep_ms((start_ms - now_ms) as u32);
        }
        // A single huge row must not stall the sink beyond the service's window of a minute.
        let cost_ms = (spent.min(per_minute) * 60_000).div_ceil(per_minute);
        self.ready_ms.set(start_ms + cost_ms);
        count
    }
}

fn tokens(table: &Table, chunk: &Chunk, row: u32) -> u64 {
    let estimates = table.transforms.iter().map(|transform| {
        let bytes = transform.text(chunk, row as usize).len() as u64;
        let tokens = bytes.div_ceil(BYTES_PER_TOKEN.into());
        if is_native(transform) {
            tokens.min(MAX_NATIVE_TOKENS)
        } else {
            tokens
        }
    });
    estimates.sum()
}
