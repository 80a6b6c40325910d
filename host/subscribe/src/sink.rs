//! The sink that splits each write into parts, and sends them to the consumer.
//!
//! Snapshots go first, because only their rows can be lost during a write, and the retry replaces
//! them. The changes of other views follow, so they are never sent twice.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;

use mz_sink_core::batch::{Access, BatchRows, Failure, PullError, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::types::{Op, View};
use tokio::sync::{mpsc, watch};

use crate::batch::{Batch, Schema};
use crate::token;

/// The size of a part's rows in memory. A larger row is sent alone.
const PART_BYTES: usize = 256 << 10;

/// What each column of a chunk counts towards that, so that many small chunks are bounded too.
const COLUMN_BYTES: usize = 64;

pub(crate) struct ChannelSink {
    /// Outlives the session, so that the next one can resume.
    checkpoint: watch::Sender<Option<String>>,
    schemas: Arc<[Schema]>,
    consumer: mpsc::Sender<Batch>,
    has_claimed: bool,
}

impl ChannelSink {
    pub(crate) fn new(
        checkpoint: watch::Sender<Option<String>>,
        consumer: mpsc::Sender<Batch>,
    ) -> Self {
        Self {
            checkpoint,
            schemas: Arc::new([]),
            consumer,
            has_claimed: false,
        }
    }

    /// Whether the consumer has all views at this checkpoint, with no snapshot due or interrupted.
    fn is_complete(&self, checkpoint: &str) -> bool {
        Checkpoint::parse(checkpoint, token::SINK_ID).is_ok_and(|checkpoint| {
            checkpoint.frontier.is_some()
                && checkpoint.views.len() == self.schemas.len()
                && !checkpoint.views.iter().any(|view| view.needs_snapshot)
        })
    }
}

impl mz_sink_driver::Sink for ChannelSink {
    async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        self.schemas = views.iter().map(Schema::new).collect();
        self.has_claimed = false;
        self.checkpoint().await
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(self.checkpoint.borrow().clone())
    }

    async fn write(
        &mut self,
        mut rows: Box<dyn BatchRows>,
        _expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        let info = rows.info().clone();
        let is_claim = !std::mem::replace(&mut self.has_claimed, true);
        let advances = info.lower != info.upper || !info.snapshot_of.is_empty();
        // Between the refreshes of a scheduled view, only heartbeats show that the consumer is up to
        // date. A claim does not, because it precedes reading.
        if advances || (!is_claim && self.is_complete(&next)) {
            let mut parts = Parts {
                consumer: &self.consumer,
                bytes: 0,
                pending: Batch {
                    info,
                    schemas: self.schemas.clone(),
                    is_first: true,
                    offset: 0,
                    chunks: Vec::new(),
                    token: None,
                },
            };
            let runs = parts.push_snapshots(&mut *rows).await;
            let runs = runs.map_err(|error| SinkError::Retryable(failure(&error)))?;
            let pushed = parts.push_changes(&mut *rows, runs).await;
            pushed.map_err(|error| SinkError::Permanent(failure(&error)))?;
            parts.pending.token = Some(token::encode(&next));
            parts.flush().await;
        }
        self.checkpoint.send_replace(Some(next));
        Ok(())
    }

    async fn close(&mut self) {}
}

fn failure(error: &PullError) -> Failure {
    Failure {
        code: "source-lost".into(),
        message: error.clone().into(),
        retry_after_ms: None,
    }
}

async fn pull(rows: &mut dyn BatchRows) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
    poll_fn(|context| rows.poll_ready(context, Access::Next(PART_BYTES))).await;
    rows.next(PART_BYTES)
}

/// Holds one part back, so that the last rows arrive with the token.
struct Parts<'a> {
    consumer: &'a mpsc::Sender<Batch>,
    pending: Batch,
    bytes: usize,
}

impl Parts<'_> {
    /// Returns the positions of the other rows, as one run for each view and timestamp.
    async fn push_snapshots(
        &mut self,
        rows: &mut dyn BatchRows,
    ) -> Result<Vec<Range<u64>>, PullError> {
        let mut runs: Vec<Range<u64>> = Vec::new();
        let mut previous = None;
        while let Some((first, chunk)) = pull(rows).await? {
            if self.pending.info.snapshot_of.contains(&chunk.view) {
                self.push(chunk).await;
                continue;
            }
            for (timestamp, position) in chunk.timestamps.iter().zip(first..) {
                let current = Some((chunk.view, *timestamp));
                match runs.last_mut() {
                    Some(run) if current == previous => run.end += 1,
                    _ => runs.push(position..position + 1),
                }
                previous = current;
            }
        }
        Ok(runs)
    }

    /// Reads each run twice, to put its retractions first. In the server's order, a consumer that keeps
    /// rows by key could delete a row that was just updated.
    async fn push_changes(
        &mut self,
        rows: &mut dyn BatchRows,
        runs: Vec<Range<u64>>,
    ) -> Result<(), PullError> {
        let mut first = 0;
        let mut chunk = Arc::new(Chunk::new(0, []));
        for run in runs {
            for op in [Op::Delete, Op::Put] {
                let mut position = run.start;
                while position < run.end {
                    if !(first..first + chunk.rows() as u64).contains(&position) {
                        rows.seek(position)?;
                        let missing = || PullError::SourceLost("the batch ended early".into());
                        (first, chunk) = pull(rows).await?.ok_or_else(missing)?;
                    }
                    let end = run.end.min(first + chunk.rows() as u64);
                    let mut selected = chunk.empty_like();
                    for row in (position - first) as usize..(end - first) as usize {
                        if chunk.op(row) == op {
                            selected.push_from(&chunk, row);
                        }
                    }
                    self.push(Arc::new(selected)).await;
                    position = end;
                }
            }
        }
        Ok(())
    }

    async fn push(&mut self, chunk: Arc<Chunk>) {
        if chunk.rows() == 0 {
            return;
        }
        let bytes = chunk.byte_len() + chunk.columns.len() * COLUMN_BYTES;
        if self.bytes > 0 && self.bytes + bytes > PART_BYTES {
            self.flush().await;
        }
        self.bytes += bytes;
        self.pending.chunks.push(chunk);
    }

    async fn flush(&mut self) {
        let part = self.pending.clone();
        let sent = self
            .pending
            .chunks
            .drain(..)
            .map(|chunk| chunk.rows() as u64);
        self.pending.offset += sent.sum::<u64>();
        self.pending.is_first = false;
        self.bytes = 0;
        if self.consumer.send(part).await.is_err() {
            // The subscription was dropped, which aborts this task at its next suspension.
            std::future::pending::<()>().await;
        }
    }
}
