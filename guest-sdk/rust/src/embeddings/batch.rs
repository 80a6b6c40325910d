//! A batch adapter that adds columns to each chunk as it is pulled.

use super::Embedder;
use crate::row_loss::Tally;
use crate::{Batch, Chunk, Error, Info, PullError};

/// The maximum total number of vector elements in one chunk, which bounds its size in memory.
const MAX_NUMBERS: usize = 768 << 10;

/// The maximum number of rows in a chunk, and therefore in one lookup of stored vectors.
const MAX_ROWS: usize = 1024;

const MIN_PULL_BYTES: u64 = 16 << 10;

/// A [`Batch`] adapter that adds columns to views with embedders. It splits each chunk of such a
/// view into smaller chunks (*pieces*), and passes each piece through the `extend` callback.
pub struct Extended<'a, B, F> {
    batch: &'a mut B,
    /// For each view, the maximum number of rows in a piece. `None` if the view has no embedders.
    piece_rows: Vec<Option<usize>>,
    pull_bytes: u32,
    extend: F,
    /// A partly returned chunk, and the index of its first row that has not been returned yet.
    rest: Option<(Chunk, usize)>,
    error: Option<Error>,
}

impl<'a, B: Batch, F: FnMut(Chunk) -> Result<Chunk, Error>> Extended<'a, B, F> {
    /// Wraps `batch`. `embedders` yields the embedders of each view, in view order.
    pub fn new<'e>(
        batch: &'a mut B,
        embedders: impl Iterator<Item = &'e [Embedder]>,
        extend: F,
    ) -> Self {
        let rows = |embedders: &[Embedder]| {
            let numbers = embedders
                .iter()
                .map(|embedder| embedder.settings.dimensions as usize);
            Some(MAX_NUMBERS.checked_div(numbers.sum())?.clamp(1, MAX_ROWS))
        };
        let piece_rows: Vec<_> = embedders.map(rows).collect();
        let info = batch.info();
        let row_bytes = info.bytes.checked_div(info.rows).unwrap_or(0);
        let min_rows = piece_rows.iter().flatten().min();
        let pull_bytes = min_rows.map(|rows| (row_bytes * *rows as u64).max(MIN_PULL_BYTES));
        Extended {
            batch,
            piece_rows,
            pull_bytes: pull_bytes.map_or(u32::MAX, |bytes| bytes.try_into().unwrap_or(u32::MAX)),
            extend,
            rest: None,
            error: None,
        }
    }

    /// Runs `write` on this batch. If `write` fails because `extend` failed, returns the original
    /// error of `extend`.
    pub fn with(mut self, write: impl FnOnce(&mut Self) -> Result<(), Error>) -> Result<(), Error> {
        let written = write(&mut self);
        written.map_err(|error| self.error.unwrap_or(error))
    }
}

impl<B: Batch, F: FnMut(Chunk) -> Result<Chunk, Error>> Batch for Extended<'_, B, F> {
    fn info(&self) -> Info {
        self.batch.info()
    }

    fn origin(&self, view: usize) -> Option<String> {
        self.batch.origin(view)
    }

    fn is_resync(&self, view: usize) -> bool {
        self.batch.is_resync(view)
    }

    fn tally(&self) -> Option<Tally> {
        self.batch.tally()
    }

    fn next(&mut self, max_bytes: u32) -> Result<Option<Chunk>, PullError> {
        let (chunk, start) = match self.rest.take() {
            Some(rest) => rest,
            None => match self.batch.next(max_bytes.min(self.pull_bytes))? {
                Some(chunk) => (chunk, 0),
                None => return Ok(None),
            },
        };
        let Some(Some(rows)) = self.piece_rows.get(chunk.view()) else {
            return Ok(Some(chunk));
        };
        let end = chunk.len().min(start + rows);
        let piece = Chunk::gather(&[(&chunk, start..end)]);
        let piece = piece.ok_or_else(|| PullError::Malformed("a chunk lacks rows".into()))?;
        self.rest = (end < chunk.len()).then_some((chunk, end));
        let extended = (self.extend)(piece).map_err(|error| {
            let pull_error = PullError::SourceLost(error.to_string());
            self.error = Some(error);
            pull_error
        });
        extended.map(Some)
    }

    fn next_json(&mut self, _: u32) -> Result<Option<String>, PullError> {
        Err(PullError::Limit(
            "embeddings need the rows as columns".into(),
        ))
    }

    fn acknowledge(&mut self, first_row: u64, rows: u64) {
        self.batch.acknowledge(first_row, rows);
    }

    fn rewind(&mut self) {
        self.rest = None;
        self.batch.rewind();
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError> {
        self.batch.reject(row, category, message)
    }

    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: &str,
    ) -> Result<(), PullError> {
        self.batch
            .reject_with_server_message(row, category, message, server_message)
    }
}
