//! The batch that an operator's command, such as a replay or a repair, writes to a sink.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use mz_sink_core::admission::Admission;
use mz_sink_core::batch::BatchInfo;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::Refused;
use mz_sink_core::delivery::{Origin, Settled};
use mz_sink_core::keys::idempotency_key;
use mz_sink_core::release::{Segment, SegmentId};
use mz_sink_core::session::{SessionConfig, Write};
use mz_sink_core::types::{Envelope, Guarantee, Op, View};
use mz_sink_message::Message;
use mz_sink_replay::Refusal;
use mz_sink_replay::events::EventKind;

use crate::batch::Prepare;
use crate::dead_letter::DeadLetters;
use crate::delivery::RowOrigin;
use crate::mutex::lock;
use crate::sink::Sink;
use crate::spill::{Spill, SpillStore};
use crate::writer::{WriteError, Writer};

/// The batch that a command writes, and what has become of its rows.
pub(crate) struct Rows {
    info: BatchInfo,
    segments: Vec<Segment>,
    spill: Spill,
    views: Arc<[View]>,
    guarantee: Guarantee,
    resync_of: Vec<u32>,
    pub(crate) origin: Origin,
    settled: Arc<Mutex<Settled>>,
    pub(crate) refusals: Refusals,
}

/// Collects the rows that the sink rejects. Clones share them.
#[derive(Clone)]
pub(crate) struct Refusals {
    sink_id: String,
    envelope: Envelope,
    /// Keyed by idempotency key, so that a row that is rejected again after a rewind counts once.
    rows: Arc<Mutex<BTreeMap<String, Refusal>>>,
    /// The log for rows that the sink rejects during a repair. `None` for a replay, whose rows are
    /// already dead letters.
    pub(crate) dead_letters: Option<Arc<dyn DeadLetters>>,
    /// Whether a later write offers the same rows again.
    pub(crate) are_ignored: bool,
}

impl Rows {
    /// Creates an empty batch, for a write that changes only the checkpoint.
    pub(crate) fn none(info: BatchInfo) -> Self {
        Self {
            info,
            segments: Vec::new(),
            spill: Spill::new(Arc::new(NoSpill)),
            views: [].into(),
            guarantee: Guarantee::Transactional,
            resync_of: Vec::new(),
            origin: Origin::Repair,
            settled: Arc::default(),
            refusals: Refusals {
                sink_id: String::new(),
                envelope: Envelope::Upsert,
                rows: Arc::default(),
                dead_letters: None,
                are_ignored: false,
            },
        }
    }

    /// Creates a batch with rows. The [`Admission`] proves that the command is allowed to write
    /// them.
    pub(crate) fn new(
        _: &Admission,
        info: BatchInfo,
        (segments, spill): (Vec<Segment>, Option<Spill>),
        config: &SessionConfig,
        views: &[View],
    ) -> Self {
        let mut rows = Self::none(info);
        rows.segments = segments;
        rows.spill = spill.unwrap_or(rows.spill);
        rows.views = views.into();
        rows.guarantee = config.guarantee;
        rows.refusals.sink_id = config.sink_id.clone();
        rows.refusals.envelope = config.envelope;
        rows
    }

    /// Presents the rows, which must be of one view, as their original kind of event: snapshot,
    /// resync or change.
    pub(crate) fn present_as(&mut self, kind: EventKind) {
        let views = self.segments.first().map(|segment| segment.view);
        match kind {
            EventKind::Snapshot => self.info.snapshot_of.extend(views),
            EventKind::Resync => self.resync_of.extend(views),
            _ => {}
        }
        // Switch to the diff envelope, so that a rejection applies to a single event instead of all
        // events with the same key.
        self.refusals.envelope = Envelope::Diff;
    }

    /// Writes the rows, and replaces the checkpoint `expected` with `next`.
    pub(crate) async fn write(
        &self,
        writer: &mut Writer<'_, impl Sink>,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), WriteError> {
        let write = Write {
            info: self.info.clone(),
            views: self.views.clone(),
            segments: self.segments.clone(),
            net: false,
            spared: Vec::new(),
            expected: expected.map(str::to_owned),
            next: next.into(),
        };
        let prepare = Prepare {
            spill: self.spill.clone(),
            requests: tokio::sync::mpsc::unbounded_channel().0,
            dead_letters: Arc::new(self.refusals.clone()),
            open_letters: None,
            settled: self.settled.clone(),
            memory: usize::MAX,
            // The chunks have their previous rows already.
            pairs_rows: false,
            mode: writer.mode(self.guarantee),
            envelope: self.refusals.envelope,
            meter: writer.meter(),
            piece_size: Arc::default(),
            progress: Arc::default(),
        };
        let origin = self.origin;
        let resync_of = &*self.resync_of;
        writer
            .write(RowOrigin::Command { origin, resync_of }, &write, &prepare)
            .await
    }

    /// Returns the rows that the sink has rejected.
    pub(crate) fn rejected(&self) -> Vec<Refusal> {
        lock(&self.refusals.rows).values().cloned().collect()
    }

    /// Returns the rows that a failed write has delivered or rejected. The failure has undone or hidden
    /// those of a sink that commits a batch as a whole.
    pub(crate) fn settled(&self, writer: &Writer<'_, impl Sink>) -> Vec<Refusal> {
        let mode = writer.mode(self.guarantee);
        let is_keyed = self.refusals.envelope == Envelope::Upsert;
        if !(mode.sends_events() || (mode.is_leased() && is_keyed)) {
            return Vec::new();
        }
        let settled = lock(&self.settled).positions();
        let mut refusals = Vec::new();
        let mut positions = 0..;
        for segment in &self.segments {
            // Rows that cannot be read back count as not delivered.
            let Some(chunk) = segment
                .chunk
                .clone()
                .or_else(|| self.spill.read(segment.id).ok())
            else {
                break;
            };
            let view = &self.views[chunk.view as usize];
            for (row, position) in (0..chunk.rows()).zip(&mut positions) {
                if settled.contains(&position) {
                    refusals.push(self.refusals.refusal(view, &chunk, row));
                }
            }
        }
        refusals
    }
}

impl Refusals {
    fn refusal(&self, view: &View, chunk: &Chunk, row: usize) -> Refusal {
        Refusal::new(&self.sink_id, view, self.envelope, chunk, row)
    }
}

impl DeadLetters for Refusals {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let Refused {
            view,
            chunk,
            row,
            category,
            ..
        } = *refused;
        let bytes = match &self.dead_letters {
            _ if self.are_ignored => return Ok(0),
            // Store dead letters only for puts. A dead letter for a delete would make verification
            // accept a row that another writer has put under the same key.
            Some(letters) if chunk.op(row) == Op::Put => letters.keep(refused)?,
            _ => {
                let message = Message::new(refused.message).after("a row was rejected again: ");
                tracing::warn!(message = message.logged(), view = %view.name, category);
                0
            }
        };
        let id = idempotency_key(&self.sink_id, view, chunk, row, false);
        lock(&self.rows).insert(id, self.refusal(view, chunk, row));
        Ok(bytes)
    }
}

/// Stands in for the disk of a command whose rows are all in memory.
struct NoSpill;

impl SpillStore for NoSpill {
    fn write(&self, _: SegmentId, _: &Chunk) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn read(&self, _: SegmentId) -> io::Result<Chunk> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn forget(&self, _: &[SegmentId]) {}
}
