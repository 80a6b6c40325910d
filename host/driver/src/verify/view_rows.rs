//! Decodes the rows of a view's subscription, and stores them for the comparison.

use mz_sink_compare::{Change, Form, Row};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::decode::{Decoded, Decoder, Fields};
use mz_sink_core::release::StreamError;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::{Envelope, Frontier, Op, Timestamp, View};

use super::parts::Parts;
use super::{Job, VerifyFailure};
use crate::cursor::Consumer;

/// Receives the rows of a view's subscription, and stores each in [`Parts`] as a [`Change`].
pub(super) struct ViewRows<'a> {
    view: &'a View,
    envelope: Envelope,
    form: &'a Form,
    parts: &'a mut Parts,
    /// `None` until the subscription has reported its columns.
    decoder: Option<Decoder>,
    snapshot_time: Option<Timestamp>,
    frontier: Frontier,
    has_duplicates: bool,
    /// The rows that were decoded since the last call of [`Self::take_count`].
    decoded: Chunk,
    /// The buffer in which each row is encoded for the comparison.
    encoded: Row,
}

impl<'a> ViewRows<'a> {
    pub(super) fn new(job: &'a Job<'_>, form: &'a Form, parts: &'a mut Parts) -> Self {
        let view = &job.opened.views[job.index];
        Self {
            view,
            envelope: job.envelope,
            form,
            parts,
            decoder: None,
            snapshot_time: None,
            frontier: 0,
            has_duplicates: false,
            decoded: Chunk::new(0, view.columns.iter().map(|column| &column.ty)),
            encoded: Row::default(),
        }
    }

    /// Returns the snapshot's timestamp, once the first progress row has told it. Rows with a later
    /// timestamp are changes during the comparison.
    pub(super) fn snapshot_time(&self) -> Option<Timestamp> {
        self.snapshot_time
    }

    /// Returns the frontier below which all changes have arrived.
    pub(super) fn frontier(&self) -> Frontier {
        self.frontier
    }

    /// Returns whether the subscription has reported a key violation.
    pub(super) fn has_duplicates(&self) -> bool {
        self.has_duplicates
    }

    /// Returns how many rows were decoded since the last call, and discards their decoded values.
    pub(super) fn take_count(&mut self) -> u64 {
        let count = self.decoded.rows() as u64;
        self.decoded.truncate(0);
        count
    }

    /// Decodes a row. Unless it is a progress row, appends its values to `self.decoded`.
    fn decode(&mut self, row: &impl Fields) -> Result<Decoded, VerifyFailure> {
        let decoder = self.decoder.as_ref().ok_or(StreamError::NoStart)?;
        decoder.decode(row, &mut self.decoded).map_err(|error| {
            VerifyFailure::from(SessionError::Stream {
                object: self.view.name.clone(),
                error: StreamError::from(error).at(decoder, row),
            })
        })
    }

    /// Returns what the decoded row at `index`, which has the timestamp `time`, does to its key.
    fn classify(&self, index: usize, time: Timestamp) -> Change {
        let count = self.decoded.count(index);
        let is_in_snapshot = self.snapshot_time.is_some_and(|snapshot| time <= snapshot);
        if is_in_snapshot {
            return Change::Before(count);
        }
        match (self.decoded.op(index), self.envelope) {
            (Op::Put, Envelope::Upsert) => Change::Replace,
            (Op::Put, Envelope::Diff) => Change::Put(count),
            (Op::Delete, _) => Change::Delete(count),
        }
    }

    /// Stores the decoded row at `index`, and the time at which the target lets it expire.
    fn store(&mut self, index: usize, change: Change) -> Result<(), VerifyFailure> {
        let time = self.decoded.timestamps[index];
        self.form
            .write_chunk_row(&self.decoded, index, &mut self.encoded);
        let adds_row = matches!(change, Change::Before(_) | Change::Put(_) | Change::Replace);
        if adds_row
            && let Some(expiry) = self.form.expiry()
            && let Some(expires_at_ms) = expiry.of_row(&self.decoded, index)
        {
            self.parts.expires(&self.encoded, expires_at_ms, time)?;
        }
        Ok(self.parts.change(&self.encoded, change, time)?)
    }
}

impl Consumer for ViewRows<'_> {
    type Error = VerifyFailure;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), VerifyFailure> {
        let mut decoder =
            Decoder::new(self.view, self.envelope, names).map_err(StreamError::from)?;
        decoder.set_constant_time(constant_time);
        self.decoder = Some(decoder);
        Ok(())
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), VerifyFailure> {
        let index = self.decoded.rows();
        match self.decode(row)? {
            Decoded::Progress(time) => {
                self.snapshot_time.get_or_insert(time);
                self.frontier = time;
                Ok(())
            }
            _ if self.snapshot_time.is_none() => Err(StreamError::NoStart.into()),
            Decoded::KeyViolation(_) => {
                self.has_duplicates = true;
                self.store(index, Change::Violation)
            }
            Decoded::Change(time) => self.store(index, self.classify(index, time)),
        }
    }
}
