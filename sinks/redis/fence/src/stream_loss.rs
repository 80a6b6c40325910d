//! Notices that a primary of a cluster has lost committed stream entries, in a flush, a restart or a
//! failover. On one primary, entries and checkpoint are lost together.
//!
//! A slot's fence is replicated with its entries, and never decreases. Before a commit, the field
//! `appended:STREAM` of the sink's state gets the fence of the stream's last piece, followed by the key of
//! that fence. A lower fence then shows a loss. Consumers may trim or delete the stream itself.
//!
//! Streams that columns name can be too many for that, so they rely on [`crate::probes`].

use mz_sink_guest::Result;
use mz_sink_guest::redis::{Command, Redis};

use crate::operation::{Action, Operation};
use crate::pattern::Pattern;
use crate::store::{Store, outcome};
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

/// How some streams compare with their records.
#[derive(Default)]
pub struct StreamCheck<'s> {
    /// A stream that has lost committed entries.
    pub lost: Option<&'s str>,
    /// The streams that have no record, for example because an earlier release has written them.
    pub unrecorded: Vec<&'s str>,
}

impl<H: Redis> Store<H> {
    /// Compares `streams` with their records. A write must do so before it appends to them.
    pub fn check_streams<'s>(&self, streams: &[&'s str]) -> Result<StreamCheck<'s>> {
        let mut check = StreamCheck::default();
        if self.tags.is_none() {
            return Ok(check);
        }
        let query = Command::new("HMGET").args([&*self.key, "committed"]);
        let query = query.args(streams.iter().map(|stream| field(stream.as_bytes())));
        let values = self.read(query)?.into_array().into_iter();
        let mut values = values.map(|value| value.into_text().unwrap_or_default());
        // A commit from before the database was sharded has no ticket.
        let Ok(committed) = values.next().unwrap_or_default().parse::<u64>() else {
            return Ok(check);
        };
        let mut expected = Vec::new();
        let mut reads = Vec::new();
        for (stream, record) in streams.iter().zip(values) {
            let Some((fence, key)) = record.split_once(' ') else {
                check.unrecorded.push(stream);
                continue;
            };
            // The entries of an attempt that has not committed are appended again.
            if let Some(fence @ (ticket, _)) = parse_fence(fence)
                && ticket <= committed
            {
                expected.push((*stream, fence));
                reads.push(Command::new("GET").arg(key));
            }
        }
        if reads.is_empty() {
            return Ok(check);
        }
        for ((stream, fence), found) in expected.into_iter().zip(self.send(reads)?) {
            if found.into_text().as_deref().and_then(parse_fence) < Some(fence) {
                check.lost = Some(stream);
            }
        }
        Ok(check)
    }
}

impl<H: Redis> Write<'_, H> {
    /// Records the present fences of `streams`, so that a loss is noticed before their next entries.
    pub fn adopt_streams(&mut self, streams: &[&str]) -> Result {
        let mut records = Vec::new();
        for stream in streams {
            let operation = Operation::new(stream.as_bytes().into(), Action::Delete);
            let slot = self
                .store
                .hashing_policy(&[operation])?
                .slot(stream.as_bytes());
            let Some(tags) = &self.store.tags else {
                break;
            };
            let key = tags.key(&self.store.key, "fence", slot);
            // Without a fence, nothing was appended yet, and the record is one that no fence is below.
            let fence = self.store.read(Command::new("GET").arg(&*key))?.into_text();
            let fence = fence.unwrap_or_default();
            records.push((stream.as_bytes(), [fence.as_bytes(), b" ", &key].concat()));
        }
        self.store_records(records)
    }

    /// Forgets the entries of `streams`, because a snapshot sends their rows again.
    pub fn forget_entries(&self, streams: &[&str]) -> Result {
        let records = streams.iter().map(|stream| (stream.as_bytes(), Vec::new()));
        self.store_records(records.collect())
    }

    /// Records the last piece of each stream that this write has appended to, unless columns name that stream.
    pub(crate) fn record_entries(&self) -> Result {
        let streams = self.store.owner()?.record.streams;
        let literals = Vec::from_iter(
            streams
                .iter()
                .filter_map(Pattern::literal)
                .map(str::as_bytes),
        );
        let mut records = Vec::new();
        for (stream, piece) in self.receipt().last_pieces() {
            if let Some(key) = &piece.fence
                && literals.contains(&stream)
            {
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
