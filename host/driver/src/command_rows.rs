//! The in-memory batch that an operator's command, such as a replay or a repair, writes to a sink.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use mz_sink_message::Message;
use mz_sink_protocol::admission::Admission;
use mz_sink_protocol::batch::{BatchInfo, BatchRows, PullError};
use mz_sink_protocol::chunk::Chunk;
use mz_sink_protocol::dead_letter;
use mz_sink_protocol::session::SessionConfig;
use mz_sink_protocol::types::{Envelope, Op, View};
use mz_sink_replay::Refusal;
use mz_sink_replay::events::EventKind;

use crate::batch::filtered;
use crate::dead_letter::DeadLetters;
use crate::disk::blocking;
use crate::mutex::lock;

/// The rows that the sink has rejected, keyed by their position in the batch.
pub(crate) type Refused = Arc<Mutex<BTreeMap<u64, Refusal>>>;

/// The batch that a command writes. It also records which rows the sink rejects.
pub(crate) struct Rows {
    info: BatchInfo,
    chunks: Vec<Arc<Chunk>>,
    left: VecDeque<usize>,
    sink_id: String,
    envelope: Envelope,
    views: Vec<View>,
    /// The rejected rows, keyed by position so that a row that is rejected again after a rewind
    /// counts once.
    refused: Refused,
    resync_of: Vec<u32>,
    /// The log for rows that the sink rejects during a repair. `None` for a replay, whose rows are
    /// already dead letters.
    dead_letters: Option<Arc<dyn DeadLetters>>,
    ignores_rejections: bool,
}

impl Rows {
    /// Creates an empty batch, for a write that changes only the checkpoint.
    pub(crate) fn none(info: BatchInfo) -> Self {
        Self {
            info,
            chunks: Vec::new(),
            left: VecDeque::new(),
            sink_id: String::new(),
            envelope: Envelope::Upsert,
            views: Vec::new(),
            refused: Arc::default(),
            resync_of: Vec::new(),
            dead_letters: None,
            ignores_rejections: false,
        }
    }

    /// Creates a batch with rows. The [`Admission`] proves that the command is allowed to write
    /// them.
    pub(crate) fn new(
        _: &Admission,
        info: BatchInfo,
        chunks: Vec<Arc<Chunk>>,
        config: &SessionConfig,
        views: &[View],
    ) -> Self {
        Self {
            left: (0..chunks.len()).collect(),
            chunks,
            sink_id: config.sink_id.clone(),
            envelope: config.envelope,
            views: views.to_vec(),
            ..Self::none(info)
        }
    }

    pub(crate) fn chunks(&self) -> &[Arc<Chunk>] {
        &self.chunks
    }

    /// Keeps the rows that `is_kept` selects, which has one list for each chunk.
    pub(crate) fn retain(&mut self, is_kept: &[Vec<bool>]) {
        for (chunk, is_kept) in self.chunks.iter_mut().zip(is_kept) {
            *chunk = filtered(chunk, is_kept);
        }
        self.info.rows = self.chunks.iter().map(|chunk| chunk.rows() as u64).sum();
        self.chunks.retain(|chunk| chunk.rows() > 0);
        self.rewind();
    }

    /// Presents the rows, which must be of one view, as their original kind of event: snapshot,
    /// resync or change.
    pub(crate) fn into_events(mut self, kind: EventKind) -> Self {
        let views = self.chunks.first().map(|chunk| chunk.view);
        match kind {
            EventKind::Snapshot => self.info.snapshot_of.extend(views),
            EventKind::Resync => self.resync_of.extend(views),
            _ => {}
        }
        // Switch to the diff envelope, so that a rejection applies to a single event instead of all
        // events with the same key.
        self.envelope = Envelope::Diff;
        self
    }

    pub(crate) fn with_dead_letters(mut self, dead_letters: Option<Arc<dyn DeadLetters>>) -> Self {
        self.dead_letters = dead_letters;
        self
    }

    /// Ignores rejections, because a later write offers the same rows again.
    pub(crate) fn without_rejections(mut self) -> Self {
        self.ignores_rejections = true;
        self
    }

    /// Returns a handle from which the rejected rows can be read after the write.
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
        self.reject_with_server_message(row, category, message, None)
    }

    #[allow(clippy::disallowed_methods, reason = "a guest's text")]
    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: Option<&str>,
    ) -> Result<u64, PullError> {
        if self.ignores_rejections {
            return Ok(0);
        }
        let mut first = 0;
        for chunk in &self.chunks {
            let rows = chunk.rows() as u64;
            if row < first + rows {
                let at = (row - first) as usize;
                let view = &self.views[chunk.view as usize];
                let refusal = Refusal::new(&self.sink_id, view, self.envelope, chunk, at);
                // Store dead letters only for puts. A dead letter for a delete would make
                // verification accept a row that another writer has put under the same key.
                let bytes = if let Some(letters) = &self.dead_letters
                    && chunk.op(at) == Op::Put
                {
                    let refused = dead_letter::Refused {
                        view,
                        chunk,
                        row: at,
                        is_snapshot: false,
                        category,
                        message,
                    };
                    let kept =
                        blocking(|| letters.keep_with_server_message(&refused, server_message));
                    kept.map_err(|e| {
                        PullError::NotKept(format!("the dead-letter log cannot be written: {e}"))
                    })?
                } else {
                    let message = Message::from_guest(message).after("a row was rejected again: ");
                    tracing::warn!(message = message.logged(), view = %view.name, category);
                    0
                };
                let mut refused = lock(&self.refused);
                refused.insert(row, refusal);
                return Ok(bytes);
            }
            first += rows;
        }
        Err(PullError::Limit(format!(
            "row {row} cannot be rejected: this batch has {first} rows"
        )))
    }
}
