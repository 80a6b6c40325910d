//! One attempt to write a batch.

use std::collections::{BTreeMap, VecDeque};

use mz_sink_guest::convergent::digest;
use mz_sink_guest::redis::{Command, Redis, Reply, StartedPipeline};
use mz_sink_guest::{Error, Result};

use crate::memory::{self, is_out_of_memory};
use crate::operation::{self, Operation};
use crate::ownership::{Owner, Record};
use crate::pattern::Pattern;
use crate::probes;
use crate::receipt::{Piece, Receipt, count_entries};
use crate::slots::SLOTS;
use crate::store::{SLOTS_PER_CALL, Store, not_committed, outcome, state_key, superseded};

/// The limits of a piece, which keep its script at a few milliseconds. The first allows 1,000 strings.
const PIECE_WORDS: usize = 2000;
const PIECE_BYTES: usize = 512 << 10;

/// The most pieces in flight: enough to keep the server busy for a round trip between regions.
const WINDOW: usize = 24;

const PIECE: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/apply.lua"),
    include_str!("lua/piece.lua")
);
const TICKET: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/ticket.lua")
);
const REFRESH: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/refresh.lua")
);
const SLOT: &str = concat!(include_str!("lua/apply.lua"), include_str!("lua/slot.lua"));

/// Collects operations, and sends them in fenced pieces.
pub struct Write<'a, H> {
    /// The store that is written to.
    pub store: &'a mut Store<H>,
    pub(crate) expected: &'a str,
    /// Identifies the attempt: its ticket in a cluster, and otherwise a digest of its checkpoint.
    attempt: String,
    /// In a cluster, the ticket of the last commit.
    pub(crate) committed: String,
    /// In a cluster, the slots that have a probe in addition to the regular ones.
    pub(crate) extra_probes: Vec<u16>,
    /// What the last piece has stored as its token; empty before the first.
    previous: String,
    pieces: u64,
    /// In a cluster, the last piece that had operations in each slot.
    written: BTreeMap<u16, u64>,
    /// Whether this attempt has had an operation, or a snapshot.
    has_changes: bool,
    /// Whether this attempt has run a claim.
    pub(crate) has_claimed: bool,
    /// Why a full server has refused some operations. The others are still sent, since they can free memory.
    refusal: Option<Error>,
    receipt: Receipt,
    /// The pieces whose replies have not been read, oldest first.
    started: VecDeque<StartedPipeline>,
    pending: Vec<Operation>,
    words: usize,
    bytes: usize,
}

impl<'a, H: Redis> Write<'a, H> {
    /// Begins a write that needs the checkpoint `expected`. `next` must differ between attempts.
    pub fn begin(store: &'a mut Store<H>, expected: Option<&'a str>, next: &str) -> Result<Self> {
        let attempt = digest(next) + if store.is_full { "-full" } else { "" };
        let mut write = Self {
            store,
            expected: expected.unwrap_or_default(),
            attempt,
            committed: String::new(),
            extra_probes: Vec::new(),
            previous: String::new(),
            pieces: 0,
            written: BTreeMap::new(),
            has_changes: false,
            has_claimed: false,
            refusal: None,
            receipt: Receipt::default(),
            started: VecDeque::new(),
            pending: Vec::new(),
            words: 0,
            bytes: 0,
        };
        if write.store.tags.is_some() {
            let mut values = outcome(
                write
                    .store
                    .read(write.store.guarded(TICKET, write.expected))?,
            )?
            .into_iter()
            .map(Option::unwrap_or_default);
            write.attempt = values.next().unwrap_or_default();
            write.committed = values.next().unwrap_or_default();
            write.extra_probes = probes::parse_slots(&values.next().unwrap_or_default());
            write.previous.clone_from(&write.attempt);
        }
        Ok(write)
    }

    /// Adds an operation. Sends the earlier ones if it does not fit into their piece.
    pub fn push(&mut self, operation: Operation) -> Result {
        let words = operation.words();
        let bytes = operation.bytes();
        if self.words + words > PIECE_WORDS || self.bytes + bytes > PIECE_BYTES {
            self.start_piece()?;
        }
        self.has_changes = true;
        self.words += words;
        self.bytes += bytes;
        self.pending.push(operation);
        Ok(())
    }

    /// Sends the operations so far, and waits for the reply only if it affects what is sent next.
    fn start_piece(&mut self) -> Result {
        let has_entries = self.pending.iter().any(Operation::is_append);
        if self.store.tags.is_some() || self.store.is_full || has_entries || self.pending.is_empty()
        {
            return self.flush();
        }
        let operations = self.take();
        let piece = vec![self.piece(["", "", ""], operations, false)];
        self.finish_pieces(WINDOW - 1)?;
        let host = &self.store.host;
        let connection = &self.store.connection;
        let started = if self.started.is_empty() {
            // This discards the replies that a failed attempt has left unread.
            host.start_pipeline(connection, piece)
        } else {
            host.queue_pipeline(connection, piece)
        };
        self.started.push_back(started.map_err(not_committed)?);
        Ok(())
    }

    /// Waits for all but the latest `keep` pieces. The chain of tokens does not show one that failed halfway,
    /// so every reply must be read before the commit is sent.
    fn finish_pieces(&mut self, keep: usize) -> Result {
        let count = self.started.len().saturating_sub(keep);
        for started in self.started.drain(..count) {
            let replies = self
                .store
                .host
                .finish_pipeline(&self.store.connection, started);
            let reply = replies.map_err(not_committed)?.pop().unwrap_or(Reply::Nil);
            outcome(reply.checked()?)?;
        }
        Ok(())
    }

    /// Sends the operations so far.
    pub fn flush(&mut self) -> Result {
        self.finish_pieces(0)?;
        if self.pending.is_empty() {
            return Ok(());
        }
        let operations = self.take();
        if !self.store.is_full {
            return self.send(operations, false);
        }
        let (fitting, growing) = self.store.split_by_growth(operations)?;
        self.send(fitting, true)?;
        // A stream must not get later entries without the earlier ones.
        let may_skip = !growing.iter().any(Operation::is_append);
        let previous = self.previous.clone();
        match self.send(growing, false) {
            Err(error) if may_skip && is_out_of_memory(&error) => {
                // This attempt will not commit, so later pieces need not follow the refused one.
                self.refusal = Some(error);
                self.previous = previous;
                self.written.clear();
                Ok(())
            }
            result => result,
        }
    }

    /// Sends one piece, exempt from `maxmemory` if `is_forced`.
    fn send(&mut self, operations: Vec<Operation>, is_forced: bool) -> Result {
        if operations.is_empty() {
            return Ok(());
        }
        if self.store.tags.is_none() {
            let entries = count_entries(&operations);
            let piece = self.piece(["", "", ""], operations, is_forced);
            outcome(self.store.read(piece)?)?;
            self.receipt.record(entries, &self.last_piece(None));
            return Ok(());
        }
        let policy = self.store.hashing_policy(&operations)?;
        let mut by_slot = BTreeMap::<u16, Vec<Operation>>::new();
        for operation in operations {
            by_slot
                .entry(policy.slot(&operation.key))
                .or_default()
                .push(operation);
        }
        self.write_slots(by_slot, is_forced)
    }

    fn last_piece(&self, fence: Option<Vec<u8>>) -> Piece {
        Piece {
            attempt: self.attempt.clone(),
            number: self.pieces,
            fence,
        }
    }

    /// The stream entries that Redis has accepted ahead of the commit.
    pub fn receipt(&self) -> &Receipt {
        &self.receipt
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
                    self.store.is_full,
                )?;
            }
        }
        Ok(())
    }

    /// Fences the attempts of another sink below `ticket` out of every slot of a cluster.
    pub(crate) fn fence_out(&self, id: &str, ticket: &str) -> Result {
        let Some(tags) = &self.store.tags else {
            return Ok(());
        };
        let state = state_key(id);
        let source = memory::script(SLOT, self.store.is_full);
        let script = |slot| {
            operation::eval(
                &source,
                tags.key(&state, "fence", slot),
                &[ticket, ""],
                Vec::new(),
            )
        };
        for first in (0..SLOTS).step_by(SLOTS_PER_CALL) {
            // A slot that refuses has a higher fence already.
            self.store
                .send((first..SLOTS).take(SLOTS_PER_CALL).map(script).collect())?;
        }
        Ok(())
    }

    /// Its ticket in a cluster, and otherwise empty.
    pub(crate) fn ticket(&self) -> &str {
        if self.store.tags.is_some() {
            &self.attempt
        } else {
            ""
        }
    }

    /// Reads the sink's ownership again.
    pub(crate) fn refresh(&mut self) -> Result {
        let reply = self
            .store
            .read(self.store.guarded(REFRESH, self.expected))?;
        self.store.state.checkpoint = Some(self.expected.into());
        self.store.state.update(reply)
    }

    /// Stores the sink's ownership now, so that a successor knows about keys that were never committed.
    pub(crate) fn store_ownership(&mut self, owned: Option<&[Pattern]>, record: &Record) -> Result {
        self.finish_pieces(0)?;
        self.has_changes = true;
        let owned = owned.map(serde_json::to_string).transpose()?;
        let ownership = serde_json::to_string(record)?;
        let piece = self.piece(
            ["", owned.as_deref().unwrap_or_default(), &ownership],
            Vec::new(),
            self.store.is_full,
        );
        let reply = self.store.read(piece)?;
        self.store.state.update(reply)?;
        self.store_copies(owned.as_deref())
    }

    fn store_copies(&self, owned: Option<&str>) -> Result {
        owned.map_or(Ok(()), |owned| {
            self.store.store_copies(&self.store.id, owned)
        })
    }

    /// Sends the operations so far. In a cluster, fails with a retryable error if a slot no longer has the last
    /// piece that was written to it: a failover can lose one without any error on the connections.
    pub fn confirm(&mut self) -> Result {
        self.flush()?;
        let Some(tags) = &self.store.tags else {
            return Ok(());
        };
        for written in Vec::from_iter(&self.written).chunks(SLOTS_PER_CALL) {
            let keys = written
                .iter()
                .map(|(slot, _)| tags.key(&self.store.key, "fence", **slot));
            let fences = self
                .store
                .send(keys.map(|key| Command::new("GET").arg(key)).collect())?;
            let expected = written
                .iter()
                .map(|(_, piece)| Reply::Bytes(self.fence(**piece).into()));
            if !fences.into_iter().eq(expected) {
                return Err(superseded());
            }
        }
        Ok(())
    }

    /// Stores the checkpoint and, if given, what the sink owns. On one primary, this is atomic with the
    /// operations that were not sent yet.
    pub fn commit(&mut self, next: &str, owner: Option<&Owner>) -> Result {
        self.finish_pieces(0)?;
        if self.store.tags.is_some() {
            // Confirm after the probes of `detect_loss`, so that the next batch detects any later
            // loss.
            self.confirm()?;
            self.record_entries()?;
        }
        if let Some(refusal) = self.refusal.take() {
            self.flush()?;
            return Err(refusal);
        }
        if !self.has_changes {
            // A claim races with the tickets of a running worker, and needs only the expected checkpoint.
            self.previous.clear();
        }
        let owned = owner.map(|owner| serde_json::to_string(&owner.owned));
        let owned = owned.transpose()?;
        let ownership = owner.map(|owner| serde_json::to_string(&owner.record));
        let ownership = ownership.transpose()?.unwrap_or_default();
        self.store_copies(owned.as_deref())?;
        let mut operations = self.take();
        let mut is_forced = false;
        if self.store.is_full {
            let (fitting, growing) = self.store.split_by_growth(operations)?;
            is_forced = growing.is_empty();
            operations = if is_forced {
                fitting
            } else {
                self.send(fitting, true)?;
                growing
            };
        }
        let fields = [next, owned.as_deref().unwrap_or_default(), &ownership];
        let piece = self.piece(fields, operations, is_forced);
        let reply = self.store.host.command(&self.store.connection, piece)?;
        self.store.state.update(reply.checked()?)
    }

    fn take(&mut self) -> Vec<Operation> {
        self.words = 0;
        self.bytes = 0;
        std::mem::take(&mut self.pending)
    }

    /// The tokens chain the pieces: one that arrives late, or a failover that loses one, fails the next.
    /// Empty fields stay as they are.
    fn piece(
        &mut self,
        [next, owned, ownership]: [&str; 3],
        operations: Vec<Operation>,
        is_forced: bool,
    ) -> Command {
        self.pieces += 1;
        let token = if self.store.tags.is_some() {
            self.attempt.clone()
        } else {
            format!("{}-{}", self.attempt, self.pieces)
        };
        let previous = std::mem::replace(&mut self.previous, token);
        let header = [
            self.expected,
            self.store.takeovers(),
            &previous,
            &self.previous,
            next,
            owned,
            ownership,
        ];
        let script = memory::script(PIECE, is_forced);
        operation::eval(&script, self.store.key.clone().into(), &header, operations)
    }

    /// What a piece stores in a slot. The fraction is too small to change the ticket's value as a Lua number.
    pub(crate) fn fence(&self, piece: u64) -> String {
        format!("{}.{piece:012}", self.attempt)
    }

    /// The fences chain the pieces of each slot, so that a later one cannot hide the loss of an earlier one.
    fn write_slots(
        &mut self,
        by_slot: impl IntoIterator<Item = (u16, Vec<Operation>)>,
        is_forced: bool,
    ) -> Result {
        let Some(tags) = &self.store.tags else {
            return Ok(());
        };
        self.pieces += 1;
        let fence = self.fence(self.pieces);
        let mut scripts = Vec::new();
        let source = memory::script(SLOT, is_forced);
        let mut entries = Vec::new();
        for (slot, operations) in by_slot {
            let has_operations = !operations.is_empty();
            let previous = has_operations
                .then(|| self.written.insert(slot, self.pieces))
                .flatten();
            let previous = previous.map(|piece| self.fence(piece)).unwrap_or_default();
            let key = tags.key(&self.store.key, "fence", slot);
            entries.push((count_entries(&operations), key.clone()));
            scripts.push(operation::eval(
                &source,
                key,
                &[&fence, &previous],
                operations,
            ));
        }
        let mut result = Ok(());
        for (reply, (entries, fence)) in
            self.store.send_unchecked(scripts)?.into_iter().zip(entries)
        {
            match reply.checked().and_then(outcome) {
                Ok(_) if entries.is_empty() => {}
                Ok(_) => self.receipt.record(entries, &self.last_piece(Some(fence))),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }
}
