//! How far a session is, for status, metrics and the driver.

use super::{Now, Session};
use crate::catalog::ResolvedObject;
use crate::owner::Origin;
use crate::types::Frontier;

impl Session {
    /// The frontier below which everything of every view has been read.
    pub fn read_frontier(&self) -> Option<Frontier> {
        self.reader.closed()
    }

    /// During a streamed snapshot: how many rows the sink has pulled, and how many there are.
    pub fn snapshot_progress(&self) -> Option<(u64, u64)> {
        self.reader.load_progress()
    }

    /// Changes read since the last call, without progress rows.
    pub fn take_changes_read(&mut self) -> u64 {
        std::mem::take(&mut self.reader.backlog.changes_read)
    }

    /// Bytes of changes in memory.
    pub fn memory_bytes(&self) -> usize {
        self.writer.memory_bytes() + self.reader.memory_bytes()
    }

    /// Bytes of changes on disk.
    pub fn spilled_bytes(&self) -> u64 {
        self.reader.spilled_bytes()
    }
}

/// For the driver of this workspace.
#[doc(hidden)]
impl Session {
    /// Whether a call of the sink is under way or is waiting to be retried.
    pub fn is_writing(&self) -> bool {
        self.writer.is_busy()
    }

    /// Whether the pending `Command::OpenSink` ends the session if there is no checkpoint.
    pub fn polls_checkpoint(&self) -> bool {
        self.writer.polls_checkpoint()
    }

    /// Whether it leads to another wait if a command holds the sink.
    pub fn waits_for_command(&self) -> bool {
        self.writer.waits_for_command(self.now)
    }

    /// The read frontier, if the target has every change before it. Empty buffers do not show that,
    /// because a write that fails for good drops its rows.
    pub fn delivered_frontier(&self) -> Option<Frontier> {
        let is_delivered = self.ending.is_none()
            && self.writer.has_delivered_all()
            && self.reader.expired.is_empty()
            && !self.reader.backlog.has_snapshot()
            && self.memory_bytes() == 0
            && self.spilled_bytes() == 0;
        self.reader.closed().filter(|_| is_delivered)
    }

    /// Takes the response to the latest `Command::Reserve` of a connection.
    pub fn handle_reserved(&mut self, now: Now, connection: usize) {
        self.now = now;
        self.reader
            .handle_reserved(now, connection, &mut self.commands);
        self.pump();
    }

    /// Replaces the first lookup by a recent one, which has an object for each view or none. Internal.
    #[doc(hidden)]
    pub fn set_prefetched(&mut self, objects: Vec<ResolvedObject>) {
        self.reader.set_prefetched(objects);
    }

    /// The objects of the views, as of the last lookup. Internal.
    #[doc(hidden)]
    pub fn objects(&self) -> &[ResolvedObject] {
        self.reader.objects()
    }

    /// The id of the Materialize environment, once it is known.
    pub fn environment(&self) -> Option<&str> {
        self.reader.environment()
    }

    /// Notes the [release](crate::spelling::release) of a server that was connected to. Internal.
    #[doc(hidden)]
    pub fn set_release(&mut self, release: Option<u32>) {
        self.reader.release = release.or(self.reader.release);
    }

    /// What the sink is being opened for. A write in flight keeps the origin of its claim. Internal.
    #[doc(hidden)]
    pub fn origin(&self) -> Origin {
        if self.writer.is_opening_to_claim() {
            Origin::of(self.reader.objects())
        } else {
            self.writer.origin.clone()
        }
    }
}
