//! Notices that a primary of a cluster has lost committed stream entries, in a flush, a restart or a
//! failover. On one primary, entries and checkpoint are lost together.
//!
//! A slot's fence is replicated with its entries, and never decreases. Before a commit, the field
//! `appended:STREAM` of the sink's state gets the fence of the stream's last piece, followed by the key of
//! that fence. A lower fence then shows a loss. Consumers may trim or delete the stream itself.

use mz_sink_guest::Result;
use mz_sink_guest::redis::{Command, Redis, Reply};

use crate::store::outcome;
use crate::write::Write;

const RECORD: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/appended.lua")
);

fn field(stream: &[u8]) -> Vec<u8> {
    [b"appended:", stream].concat()
}

/// Parses a fence into its ticket and the number of its piece.
fn parse_fence(fence: &str) -> Option<(u64, u64)> {
    let (ticket, piece) = fence.split_once('.').unwrap_or((fence, "0"));
    Some((ticket.parse().ok()?, piece.parse().ok()?))
}

impl<H: Redis> Write<'_, H> {
    /// Returns one of `streams` that has lost committed entries. Call this before appending to them.
    pub fn find_lost_stream<'s>(&self, streams: &[&'s str]) -> Result<Option<&'s str>> {
        let Ok(committed) = self.committed.parse::<u64>() else {
            return Ok(None);
        };
        if streams.is_empty() {
            return Ok(None);
        }
        let mut query = Command::new("HMGET").arg(&*self.store.key);
        for stream in streams {
            query = query.arg(field(stream.as_bytes()));
        }
        let mut expected = Vec::new();
        let mut reads = Vec::new();
        for (stream, record) in streams.iter().zip(self.store.read(query)?.into_array()) {
            let record = record.into_text().unwrap_or_default();
            // The entries of an attempt that has not committed are appended again.
            if let Some((fence, key)) = record.split_once(' ')
                && let Some(fence @ (ticket, _)) = parse_fence(fence)
                && ticket <= committed
            {
                expected.push((*stream, fence));
                reads.push(Command::new("GET").arg(key));
            }
        }
        if reads.is_empty() {
            return Ok(None);
        }
        let found = self.store.send(reads)?.into_iter().map(Reply::into_text);
        for ((stream, fence), found) in expected.into_iter().zip(found) {
            if found.as_deref().and_then(parse_fence) < Some(fence) {
                return Ok(Some(stream));
            }
        }
        Ok(None)
    }

    /// Forgets the entries of `streams`, because a snapshot sends their rows again.
    pub fn forget_entries(&self, streams: &[&str]) -> Result {
        let records = streams.iter().map(|stream| (stream.as_bytes(), Vec::new()));
        self.store_records(records.collect())
    }

    /// Records the last piece of each stream that this write has appended to.
    pub(crate) fn record_entries(&self) -> Result {
        let mut records = Vec::new();
        for (stream, piece) in self.receipt().last_pieces() {
            if let Some(key) = &piece.fence {
                let fence = self.fence(piece.number);
                records.push((stream, [fence.as_bytes(), b" ", key].concat()));
            }
        }
        self.store_records(records)
    }

    fn store_records(&self, records: Vec<(&[u8], Vec<u8>)>) -> Result {
        if records.is_empty() || self.store.tags.is_none() {
            return Ok(());
        }
        let mut script = self.store.guarded(RECORD, self.expected).arg(self.ticket());
        for (stream, record) in records {
            script = script.arg(field(stream)).arg(record);
        }
        outcome(self.store.read(script)?).map(drop)
    }
}
