//! Which stream entries of an uncommitted write Redis has accepted, and whether it still has them.

use std::collections::BTreeMap;

use mz_sink_guest::Result;
use mz_sink_guest::redis::{Command, Redis, Reply};

use crate::operation::Operation;
use crate::store::{SLOTS_PER_CALL, Store};

/// The entries that a write has appended, by stream. They are a prefix of those that it has queued.
#[derive(Clone, Default)]
pub struct Receipt(BTreeMap<Vec<u8>, Appended>);

#[derive(Clone)]
struct Appended {
    entries: u64,
    /// The piece with the last of them.
    piece: Piece,
}

/// Identifies a piece. Its token is replicated together with its entries, so both are lost together.
#[derive(Clone)]
pub(crate) struct Piece {
    pub attempt: String,
    pub number: u64,
    /// The key with the token in a cluster. Otherwise the token is in the sink's state.
    pub fence: Option<Vec<u8>>,
}

impl Piece {
    /// Whether a stored token is this piece's or a later one of its attempt, which cannot run without it.
    fn is_covered_by(&self, token: &str) -> bool {
        let number = || {
            token
                .strip_prefix(&self.attempt)?
                .get(1..)?
                .parse::<u64>()
                .ok()
        };
        number().is_some_and(|number| number >= self.number)
    }
}

/// The number of entries for each stream.
pub(crate) fn count_entries(operations: &[Operation]) -> BTreeMap<Vec<u8>, u64> {
    let mut counts = BTreeMap::new();
    for operation in operations.iter().filter(|operation| operation.is_append()) {
        *counts.entry(operation.key.clone()).or_default() += 1;
    }
    counts
}

impl Receipt {
    pub(crate) fn record(&mut self, counts: BTreeMap<Vec<u8>, u64>, piece: &Piece) {
        for (stream, count) in counts {
            let appended = Appended {
                entries: self.entries(&stream) + count,
                piece: piece.clone(),
            };
            self.0.insert(stream, appended);
        }
    }

    /// Returns each stream with the piece that has its last entry.
    pub(crate) fn last_pieces(&self) -> impl Iterator<Item = (&[u8], &Piece)> {
        let streams = self.0.iter();
        streams.map(|(stream, appended)| (stream.as_slice(), &appended.piece))
    }

    /// How many entries were appended to a stream.
    pub fn entries(&self, stream: &[u8]) -> u64 {
        self.0.get(stream).map_or(0, |appended| appended.entries)
    }

    /// Whether this has at least the entries of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        other
            .0
            .iter()
            .all(|(stream, appended)| self.entries(stream) >= appended.entries)
    }

    /// Adds the receipt of a later attempt at the same batch. Its tokens have replaced the earlier ones.
    pub fn merge(&mut self, later: Self) {
        if let Some(latest) = later
            .0
            .values()
            .map(|entry| &entry.piece)
            .find(|entry| entry.fence.is_none())
        {
            // On one primary, all streams share one token.
            for appended in self.0.values_mut() {
                appended.piece = latest.clone();
            }
        }
        for (stream, mut appended) in later.0 {
            appended.entries = appended.entries.max(self.entries(&stream));
            self.0.insert(stream, appended);
        }
    }

    /// The part that Redis still has. A failover can lose pieces without any error on the connection.
    pub fn surviving(&self, store: &Store<impl Redis>) -> Result<Self> {
        if self.0.is_empty() {
            return Ok(Self::default());
        }
        let query = |appended: &Appended| match &appended.piece.fence {
            Some(fence) => Command::new("GET").arg(&**fence),
            None => Command::new("HMGET").args([&*store.key, "piece"]),
        };
        let mut replies = Vec::new();
        for streams in Vec::from_iter(self.0.values()).chunks(SLOTS_PER_CALL) {
            replies.extend(store.send(streams.iter().copied().map(query).collect())?);
        }
        let tokens = replies.into_iter().map(|reply| match reply {
            Reply::Array(mut fields) => fields.pop()?.into_text(),
            reply => reply.into_text(),
        });
        let streams = self.0.clone().into_iter().zip(tokens);
        let survivors = streams.filter(|((_, appended), token)| {
            token
                .as_ref()
                .is_some_and(|token| appended.piece.is_covered_by(token))
        });
        Ok(Self(survivors.map(|(stream, _)| stream).collect()))
    }
}
