//! What commands write into a target beside its worker.
//!
//! A command takes the next epoch, and its last write gives the sink back. Between the two, a running
//! worker waits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_core::batch::{BatchInfo, BatchRows, PullError, SinkError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::replay::{EventKind, Refusal, Writes};
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::types::{Envelope, View};

use crate::sink::Sink;

/// Why a command could not write.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommandFailure {
    /// The sink. Nothing was written.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// Another writer came first.
    #[error(
        "nothing was written, because a worker committed concurrently or another command is \
         running; try again"
    )]
    Overtaken,
    /// It is not known whether it was written.
    #[error("the outcome of the write is unknown: {0}. Try again: repeating the write is safe")]
    Unknown(SessionError),
}

impl CommandFailure {
    /// Whether a command that has written no rows yet must read the checkpoint again and try again:
    /// it has changed since it was read.
    pub(crate) fn is_outdated(&self) -> bool {
        matches!(self, Self::Overtaken | Self::Unknown(_))
    }
}

/// How often a command tries to write between two commits of a busy worker.
pub(crate) const TRIES: u64 = 20;

/// Replaces the checkpoint `expected` by `next`, with some rows.
pub(crate) async fn write(
    sink: &mut impl Sink,
    rows: Rows,
    expected: Option<&str>,
    next: &str,
) -> Result<(), CommandFailure> {
    let views = rows.views.clone();
    let written = sink
        .write(Box::new(rows), expected.map(str::to_owned), next.into())
        .await;
    let (stored, error) = match written {
        Ok(()) => return Ok(()),
        Err(SinkError::Conflict(_)) => return Err(CommandFailure::Overtaken),
        Err(error @ SinkError::Unknown(_)) => (sink.checkpoint().await, error),
        Err(error @ SinkError::Trapped(_)) => (sink.open(&views).await, error),
        Err(error) => return Err(SessionError::of_sink("write", error).into()),
    };
    let error = SessionError::of_sink("write", error);
    match stored {
        Ok(Some(stored)) if stored == next => Ok(()),
        Ok(stored) if stored.as_deref() == expected => Err(error.into()),
        // Another writer came before this write, or has gone on from it.
        Ok(_) | Err(_) => Err(CommandFailure::Unknown(error)),
    }
}

/// Gives the sink back without rows after a failure, if `held` is stored. If this fails, too, a waiting
/// worker goes on after a minute.
pub(crate) async fn release(sink: &mut impl Sink, nothing: Rows, held: &str, writes: &Writes) {
    // The instance may have trapped.
    let stored = sink.open(&nothing.views).await;
    if stored.is_ok_and(|stored| stored.as_deref() == Some(held)) {
        drop(write(sink, nothing, Some(held), &writes.release).await);
    }
}

/// Rejected rows by their position.
pub(crate) type Refused = Arc<Mutex<BTreeMap<u64, Refusal>>>;

/// The rows of a command. A row that the sink rejects is recorded here, and not in the dead-letter
/// log.
pub(crate) struct Rows {
    info: BatchInfo,
    chunks: Vec<Arc<Chunk>>,
    left: VecDeque<usize>,
    sink_id: String,
    envelope: Envelope,
    views: Vec<View>,
    /// Rejected rows by their position, because a sink may reject the same row again after a
    /// rewind.
    refused: Refused,
    resync_of: Vec<u32>,
}

impl Rows {
    pub(crate) fn new(
        info: BatchInfo,
        chunks: Vec<Arc<Chunk>>,
        config: &SessionConfig,
        views: &[View],
    ) -> Self {
        Self {
            info,
            left: (0..chunks.len()).collect(),
            chunks,
            sink_id: config.sink_id.clone(),
            envelope: config.envelope,
            views: views.to_vec(),
            refused: Arc::default(),
            resync_of: Vec::new(),
        }
    }

    /// Presents the rows of one view as the events that they were.
    pub(crate) fn into_events(mut self, kind: EventKind) -> Self {
        let views = self.chunks.first().map(|chunk| chunk.view);
        match kind {
            EventKind::Snapshot => self.info.snapshot_of.extend(views),
            EventKind::Resync => self.resync_of.extend(views),
            _ => {}
        }
        // A rejection is about one event, and not about its key.
        self.envelope = Envelope::Diff;
        self
    }

    /// What will be rejected.
    pub(crate) fn refused(&self) -> Refused {
        self.refused.clone()
    }
}

impl BatchRows for Rows {
    fn info(&self) -> &BatchInfo {
        &self.info
    }

    fn resync_of(&self) -> &[u32] {
        &self.resync_of
    }

    fn next(&mut self, _: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        let Some(index) = self.left.pop_front() else {
            return Ok(None);
        };
        let before = self.chunks[..index].iter().map(|c| c.rows() as u64).sum();
        Ok(Some((before, self.chunks[index].clone())))
    }

    fn rewind(&mut self) {
        self.left = (0..self.chunks.len()).collect();
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<u64, PullError> {
        let mut first = 0;
        for chunk in &self.chunks {
            let rows = chunk.rows() as u64;
            if row < first + rows {
                let at = (row - first) as usize;
                let view = &self.views[chunk.view as usize];
                let refusal = Refusal::new(&self.sink_id, view, self.envelope, chunk, at);
                tracing::warn!(view = %view.name, category, "a row was rejected again: {message}");
                let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
                refused.insert(row, refusal);
                // It is in the file already.
                return Ok(0);
            }
            first += rows;
        }
        Err(PullError::Limit(format!(
            "row {row} cannot be rejected: this batch has {first} rows"
        )))
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_core::batch::Failure;

    use super::*;

    /// A sink that never tells whether it has written, and a target in which this is stored then.
    struct Doubtful(Option<&'static str>);

    impl Sink for Doubtful {
        async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
            self.checkpoint().await
        }

        async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
            Ok(self.0.map(str::to_owned))
        }

        async fn write(
            &mut self,
            _: Box<dyn BatchRows>,
            _: Option<String>,
            _: String,
        ) -> Result<(), SinkError> {
            Err(SinkError::Unknown(Failure {
                code: "overtaken".into(),
                message: "somebody else was here".into(),
                retry_after_ms: None,
            }))
        }

        async fn close(&mut self) {}
    }

    fn nothing() -> Rows {
        let config = SessionConfig::new("s".into(), "d".into(), Vec::new(), Envelope::Upsert);
        let info = BatchInfo {
            lower: 0,
            upper: 0,
            committed: None,
            generation: 0,
            epoch: 1,
            rows: 0,
            bytes: 0,
            snapshot_of: Vec::new(),
        };
        Rows::new(info, Vec::new(), &config, &[])
    }

    #[tokio::test]
    async fn what_is_stored_tells_what_became_of_a_write() {
        let written =
            async |stored| write(&mut Doubtful(stored), nothing(), Some("before"), "after").await;
        written(Some("after")).await.unwrap();
        let not_written = written(Some("before")).await.unwrap_err();
        assert!(matches!(not_written, CommandFailure::Session(_)));
        // A worker has committed in between, so the command reads the checkpoint again.
        for stored in [Some("of a worker"), None] {
            assert!(written(stored).await.unwrap_err().is_outdated());
        }
    }
}
