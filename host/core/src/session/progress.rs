//! Accessors for a session's progress, used by status reports, metrics and the driver.

use super::{Now, Session};
use crate::catalog::ResolvedObject;
use crate::owner::Origin;
use crate::types::Frontier;

impl Session {
    /// Returns the frontier below which all changes of all views have been read.
    pub fn read_frontier(&self) -> Option<Frontier> {
        self.reader.closed()
    }

    /// Returns the number of rows that the sink has pulled and the total number of rows, while a
    /// snapshot is being streamed.
    pub fn snapshot_progress(&self) -> Option<(u64, u64)> {
        self.reader.load_progress()
    }

    /// Returns the number of changes read since the last call, not counting progress rows.
    pub fn take_changes_read(&mut self) -> u64 {
        std::mem::take(&mut self.reader.backlog.changes_read)
    }

    /// Returns the size of the changes that are buffered in memory, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.writer.memory_bytes() + self.reader.memory_bytes()
    }

    /// Returns the size of the changes that are spilled to disk, in bytes.
    pub fn spilled_bytes(&self) -> u64 {
        self.reader.spilled_bytes()
    }
}

/// Internal methods for this workspace's driver.
impl Session {
    /// Returns whether a sink call is running or is waiting to be retried.
    pub fn is_writing(&self) -> bool {
        self.writer.is_busy()
    }

    /// Returns whether the pending `Command::OpenSink` expects an existing checkpoint. If so, a
    /// missing checkpoint ends the session.
    pub fn polls_checkpoint(&self) -> bool {
        self.writer.polls_checkpoint()
    }

    /// Returns whether the session would keep waiting if the pending `Command::OpenSink` found the
    /// sink claimed by an operator's CLI command.
    pub fn waits_for_command(&self) -> bool {
        self.writer.waits_for_command(self.cx.now)
    }

    /// Returns the read frontier if every change below it has reached the target, and `None`
    /// otherwise. Empty buffers alone do not prove delivery, because a permanently failed write
    /// drops its rows.
    pub fn delivered_frontier(&self) -> Option<Frontier> {
        let is_delivered = self.ending.is_none()
            && self.writer.has_delivered_all()
            && self.reader.expired.is_empty()
            && !self.reader.backlog.has_snapshot()
            && self.memory_bytes() == 0
            && self.spilled_bytes() == 0;
        if is_delivered {
            self.reader.closed()
        } else {
            None
        }
    }

    /// Handles the grant of a connection's latest `Command::Reserve`.
    pub fn handle_reserved(&mut self, now: Now, connection: usize) {
        self.cx.now = now;
        self.reader.handle_reserved(connection, &mut self.cx);
        self.pump();
    }

    /// Supplies the result of a recent catalog lookup, which replaces the session's first lookup.
    /// `objects` must have one entry for each view, or be empty.
    pub fn set_prefetched(&mut self, objects: Vec<ResolvedObject>) {
        self.reader.set_prefetched(objects);
    }

    /// Returns the catalog object of each view, as of the last lookup.
    pub fn objects(&self) -> &[ResolvedObject] {
        self.reader.objects()
    }

    /// Returns the id of the Materialize environment, once it is known.
    pub fn environment(&self) -> Option<&str> {
        self.reader.environment()
    }

    /// Sets the times by which the next opened checkpoint's pause is judged.
    pub fn set_pause_clock(&mut self, clock: crate::checkpoint::PauseClock) {
        self.writer.pause_clock = clock;
    }

    /// Records the Materialize [release](crate::spelling::release) that a new connection reported.
    pub fn set_release(&mut self, release: Option<u32>) {
        self.reader.release = release.or(self.reader.release);
    }

    /// Returns the Materialize environment and objects for which the sink is being opened. When the
    /// sink is opened for a claim, they come from the latest catalog lookup. When it is reopened
    /// during a write, they are the ones recorded at the last claim.
    pub fn origin(&self) -> Origin {
        if self.writer.is_opening_to_claim() {
            Origin::of(self.reader.objects())
        } else {
            self.writer.origin.clone()
        }
    }
}
