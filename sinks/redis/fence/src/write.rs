//! One attempt to write a batch.

use std::collections::BTreeMap;

use mz_sink_guest::convergent::digest;
use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::{Error, Result};

use crate::operation::{self, Operation};
use crate::slots::{self, SLOTS};
use crate::store::{SLOTS_PER_CALL, Store, outcome};

/// The limits of a piece, which keep its script at a few milliseconds. The first allows 1,000 strings.
const PIECE_WORDS: usize = 2000;
const PIECE_BYTES: usize = 512 << 10;

const PIECE: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/apply.lua"),
    include_str!("lua/piece.lua")
);
const TICKET: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/ticket.lua")
);
const SLOT: &str = concat!(include_str!("lua/apply.lua"), include_str!("lua/slot.lua"));
const PROBE: &str = include_str!("lua/probe.lua");
const FORGET: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/forget.lua")
);

/// Collects operations, and sends them in fenced pieces.
pub struct Write<'a, H> {
    /// The place that is written to.
    pub store: &'a mut Store<H>,
    expected: &'a str,
    /// Identifies the attempt: its ticket in a cluster, and otherwise a digest of its checkpoint.
    attempt: String,
    /// In a cluster, the ticket of the last commit.
    committed: String,
    /// What the last piece has stored as its token; empty before the first.
    previous: String,
    pieces: u64,
    /// Whether it has had an operation, or a snapshot.
    has_changes: bool,
    pending: Vec<Operation>,
    words: usize,
    bytes: usize,
}

impl<'a, H: Redis> Write<'a, H> {
    /// Begins a write that needs the checkpoint `expected`. `next` must differ between attempts.
    pub fn begin(store: &'a mut Store<H>, expected: Option<&'a str>, next: &str) -> Result<Self> {
        let mut write = Self {
            store,
            expected: expected.unwrap_or_default(),
            attempt: digest(next),
            committed: String::new(),
            previous: String::new(),
            pieces: 0,
            has_changes: false,
            pending: Vec::new(),
            words: 0,
            bytes: 0,
        };
        if write.store.tags.is_some() {
            let mut values = outcome(write.store.read(write.guarded(TICKET))?)?
                .into_iter()
                .map(Option::unwrap_or_default);
            write.attempt = values.next().unwrap_or_default();
            write.committed = values.next().unwrap_or_default();
            write.previous.clone_from(&write.attempt);
        }
        Ok(write)
    }

    /// Adds an operation. Sends the earlier ones if it does not fit into their piece.
    pub fn push(&mut self, operation: Operation) -> Result {
        let (words, bytes) = (operation.words(), operation.bytes());
        if self.words + words > PIECE_WORDS || self.bytes + bytes > PIECE_BYTES {
            self.flush()?;
        }
        self.has_changes = true;
        self.words += words;
        self.bytes += bytes;
        self.pending.push(operation);
        Ok(())
    }

    /// Sends the operations so far.
    pub fn flush(&mut self) -> Result {
        if self.pending.is_empty() {
            return Ok(());
        }
        let operations = self.take();
        if self.store.tags.is_none() {
            let piece = self.piece("", "", operations);
            return outcome(self.store.read(piece)?).map(drop);
        }
        let mut by_slot = BTreeMap::<u16, Vec<Operation>>::new();
        for operation in operations {
            by_slot
                .entry(slots::slot(&operation.key))
                .or_default()
                .push(operation);
        }
        self.write_slots(by_slot)
    }

    /// Fences earlier attempts out of every slot of a cluster. Otherwise one could add a key to a slot that a
    /// snapshot does not write to, after the stale keys were removed.
    pub fn fence_all_slots(&mut self) -> Result {
        self.has_changes = true;
        if self.store.tags.is_some() {
            for first in (0..SLOTS).step_by(SLOTS_PER_CALL) {
                self.write_slots(
                    (first..SLOTS)
                        .take(SLOTS_PER_CALL)
                        .map(|slot| (slot, Vec::new())),
                )?;
            }
        }
        Ok(())
    }

    /// Fails with a conflict if the checkpoint is no longer the expected one.
    pub fn check_fence(&mut self) -> Result {
        let found = self.store.checkpoint()?;
        if found.as_deref().unwrap_or_default() == self.expected {
            Ok(())
        } else {
            Err(Error::Conflict(found))
        }
    }

    /// Stores [`Store::owned`] now, so that a successor knows about keys that were never committed.
    pub fn claim_keys(&mut self, owned: &str) -> Result {
        let piece = self.piece("", owned, Vec::new());
        outcome(self.store.read(piece)?)?;
        self.store.owned = Some(owned.into());
        self.store.store_copies(owned)
    }

    /// In a cluster, deletes the checkpoint if another primary has lost a commit, so that the host takes a new
    /// snapshot. On one primary, data and checkpoint are lost together.
    pub fn detect_loss(&mut self) -> Result {
        if self.store.tags.is_some() {
            // A replica that has a probe's ticket then also has the rows before it.
            self.flush()?;
        }
        let Some(tags) = &self.store.tags else {
            return Ok(());
        };
        let probe = |slot| {
            Command::eval(PROBE, vec![tags.key(&self.store.key, "probe", slot)])
                .args([&*self.attempt, &self.committed])
        };
        let lost = Reply::Array(vec![Reply::Bytes("lost".into())]);
        if self
            .store
            .send(slots::probed().map(probe).collect())?
            .contains(&lost)
        {
            outcome(self.store.read(self.guarded(FORGET))?)?;
            return Err(Error::Conflict(None));
        }
        Ok(())
    }

    /// Stores the checkpoint and, if given, [`Store::owned`]. On one primary, this is atomic with the
    /// operations that were not sent yet.
    pub fn commit(mut self, next: &str, owned: Option<&str>) -> Result {
        if self.store.tags.is_some() {
            self.flush()?;
        }
        if !self.has_changes {
            // A claim races with the tickets of a running worker, and needs only the expected checkpoint.
            self.previous.clear();
        }
        if let Some(owned) = owned {
            self.store.store_copies(owned)?;
        }
        let operations = self.take();
        let piece = self.piece(next, owned.unwrap_or_default(), operations);
        let reply = self.store.host.command(&self.store.connection, piece)?;
        self.store.owned = outcome(reply.checked()?)?.pop().flatten();
        Ok(())
    }

    fn take(&mut self) -> Vec<Operation> {
        (self.words, self.bytes) = (0, 0);
        std::mem::take(&mut self.pending)
    }

    fn guarded(&self, script: &str) -> Command {
        Command::eval(script, vec![self.store.key.clone().into()]).arg(self.expected)
    }

    /// The tokens chain the pieces: one that arrives late, or a failover that loses one, fails the next.
    fn piece(&mut self, next: &str, owned: &str, operations: Vec<Operation>) -> Command {
        self.pieces += 1;
        let token = if self.store.tags.is_some() {
            self.attempt.clone()
        } else {
            format!("{}-{}", self.attempt, self.pieces)
        };
        let previous = std::mem::replace(&mut self.previous, token);
        let header = [self.expected, &previous, &self.previous, next, owned];
        operation::eval(PIECE, self.store.key.clone().into(), &header, operations)
    }

    fn write_slots(&self, by_slot: impl IntoIterator<Item = (u16, Vec<Operation>)>) -> Result {
        let Some(tags) = &self.store.tags else {
            return Ok(());
        };
        let script = |(slot, operations)| {
            operation::eval(
                SLOT,
                tags.key(&self.store.key, "fence", slot),
                &[&self.attempt],
                operations,
            )
        };
        let replies = self.store.send(by_slot.into_iter().map(script).collect())?;
        replies
            .into_iter()
            .try_for_each(|reply| outcome(reply).map(drop))
    }
}
