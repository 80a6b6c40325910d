//! Publishes a session's metrics and notices, and the tracing span of its snapshot.

use std::sync::Arc;

use mz_sink_core::recovery::{Cause, Recovery, SinkSpec};
use mz_sink_core::session::{Notice, Session};
use tokio::time::Instant;

use crate::progress::Progress;

type NoticeCallback = Box<dyn FnMut(&Notice) + Send>;

pub(super) struct Reporter {
    pub(super) progress: Arc<Progress>,
    pub(super) writing_since: Instant,
    on_notice: NoticeCallback,
    sink_id: String,
    /// The tracing span of a snapshot, open from the subscription until the next commit.
    snapshot: Option<tracing::Span>,
}

impl Reporter {
    pub(super) fn begin(
        progress: Arc<Progress>,
        on_notice: NoticeCallback,
        spec: &SinkSpec,
        id: String,
    ) -> Self {
        let recovery = spec.preferred(Cause::HistoryLost);
        progress.set_closes_gaps(recovery != Recovery::Stop);
        progress.begin();
        Self {
            progress,
            writing_since: Instant::now(),
            on_notice,
            sink_id: id,
            snapshot: None,
        }
    }

    /// Copies the session's current gauges to `progress`. `waiting` is the bytes queued for the
    /// disk.
    pub(super) fn show(&self, session: &Session, waiting: usize) {
        self.progress.set_loading(session.snapshot_progress());
        self.progress.set(
            // Fall back to the frontier in the stored checkpoint. A worker knows that frontier even
            // if it cannot claim the sink.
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
            Notice::Claimed { .. } => self.progress.set_has_checkpoint(true),
            Notice::Committed { .. } => self.snapshot = None,
            _ => {}
        }
        (self.on_notice)(notice);
    }
}
