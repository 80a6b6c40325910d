//! Paces embeddings to `embedding_tokens_per_minute`.

use std::cell::Cell;

use mz_sink_guest::{Chunk, Clock};

use crate::schema::Table;
use crate::transform::is_native;

/// An estimate, because the sink has no tokenizer.
const BYTES_PER_TOKEN: u32 = 4;

/// turbopuffer truncates a longer text, so it costs no more.
const MAX_NATIVE_TOKENS: u64 = 32_768;

const NS_PER_MS: u64 = 1_000_000;

/// One limit for all views. It lasts across batches.
pub(crate) struct TokenRate {
    per_minute: Option<u32>,
    /// When the tokens that were spent so far are paid off, on the monotonic clock.
    ready_ns: Cell<u64>,
}

impl TokenRate {
    pub(crate) fn new(per_minute: Option<u32>) -> Self {
        Self {
            per_minute,
            ready_ns: Cell::new(0),
        }
    }

    /// Waits until the first of `rows` may be embedded, and returns how many, which is about a
    /// second's worth, and the nanoseconds that they cost.
    pub(crate) fn admit(
        &self,
        clock: &impl Clock,
        table: &Table,
        chunk: &Chunk,
        rows: &[u32],
    ) -> (usize, u64) {
        let Some(per_minute) = self.per_minute.map(u64::from) else {
            return (rows.len(), 0);
        };
        let mut count = 0;
        let mut spent = 0;
        while count < rows.len() && spent * 60 < per_minute {
            spent += tokens(table, chunk, rows[count]);
            count += 1;
        }
        let now_ns = clock.monotonic_ns();
        let start_ns = self.ready_ns.get().max(now_ns);
        if start_ns - now_ns >= NS_PER_MS {
            clock.sleep_ms(((start_ns - now_ns) / NS_PER_MS) as u32);
        }
        // A single huge row must not stall the sink beyond the service's window of a minute.
        let cost = u128::from(spent.min(per_minute)) * u128::from(60_000 * NS_PER_MS);
        let cost_ns = cost.div_ceil(per_minute.into()) as u64;
        self.ready_ns.set(start_ns + cost_ns);
        (count, cost_ns)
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
