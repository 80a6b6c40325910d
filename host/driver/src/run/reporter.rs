//! Publishes what a session does: its counters, its notices and the span of a snapshot.

use std::sync::Arc;

use mz_sink_core::recovery::{Cause, History, Recovery, SinkSpec};
use mz_sink_core::session::{Notice, Session};
use tokio::time::Instant;

use crate::progress::Progress;

type Tell = Box<dyn FnMut(&Notice) + Send>;

pub(super) struct Reporter {
    pub(super) progress: Arc<Progress>,
    pub(super) writing_since: Instant,
    tell: Tell,
    sink_id: String,
    /// From the subscription to the first commit.
    snapshot: Option<tracing::Span>,
}

impl Reporter {
    pub(super) fn begin(progress: Arc<Progress>, tell: Tell, spec: &SinkSpec, id: String) -> Self {
        let recovery = spec.preferred(Cause::HistoryLost(History::Retained));
        progress.set_closes_gaps(recovery != Recovery::Stop);
        progress.begin();
        Self {
            progress,
            writing_since: Instant::now(),
            tell,
            sink_id: id,
            snapshot: None,
        }
    }

    /// `waiting` is the bytes that are on their way to the disk.
    pub(super) fn show(&self, session: &Session, waiting: usize) {
        self.progress.set_loading(session.snapshot_progress());
        self.progress.set(
            // A worker that cannot claim the sink has still read its checkpoint.
            session.committed().or(session.resume_point().committed),
            session.read_frontier(),
            (session.memory_bytes() + waiting) as u64,
            session.spilled_bytes(),
        );
        if let Some(frontier) = session.delivered_frontier() {
            self.progress.set_delivered(frontier);
        }
    }

    pub(super) fn report(&mut self, notice: &Notice) {
        self.progress.told(notice);
        match notice {
            Notice::Subscribing { start, .. } if start.is_snapshot() => {
                self.snapshot = Some(tracing::info_span!("snapshot", sink_id = self.sink_id));
            }
            Notice::Claimed { .. } => self.progress.restart.set_has_checkpoint(true),
            Notice::Committed { .. } => self.snapshot = None,
            _ => {}
        }
        (self.tell)(notice);
    }
}
