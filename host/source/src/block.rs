//! Rows that arrived together, in one piece of memory.

use std::sync::Arc;

use mz_sink_core::decode::Fields;
use tokio_postgres::{Error, SimpleQueryRow};

/// The span of a NULL, which is not a range of any data.
const NULL: [usize; 2] = [1, 0];

/// A block takes no more rows once it holds this many bytes.
const FULL_BYTES: usize = 256 * 1024;

/// A block takes no more rows than this.
const FULL_ROWS: usize = 4096;

/// Rows of a FETCH that arrived together.
#[derive(Default)]
pub struct RowBlock {
    names: Arc<Vec<String>>,
    data: Vec<u8>,
    /// Where each value starts and ends in `data`, row by row.
    spans: Vec<[usize; 2]>,
}

/// Shows sizes only, since rows are user data.
impl std::fmt::Debug for RowBlock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RowBlock")
            .field("names", &self.names)
            .field("rows", &self.len())
            .field("bytes", &self.data.len())
            .finish()
    }
}

impl RowBlock {
    /// The names of the columns; empty before the first row of a FETCH.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.spans
            .len()
            .checked_div(self.names.len())
            .unwrap_or_default()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The rows, in the order they came.
    pub fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        let width = self.names.len();
        (0..self.len()).map(move |row| Row {
            block: self,
            first: row * width,
        })
    }

    pub(crate) fn clear(&mut self, names: Arc<Vec<String>>) {
        self.names = names;
        self.data.clear();
        self.spans.clear();
    }

    pub(crate) fn is_full(&self) -> bool {
        self.data.len() >= FULL_BYTES || self.spans.len() >= FULL_ROWS * self.names.len().max(1)
    }

    pub(crate) fn push_row(&mut self, row: &SimpleQueryRow) -> Result<(), Error> {
        for index in 0..row.len() {
            let (value, start) = (row.try_get(index)?, self.data.len());
            self.data
                .extend_from_slice(value.unwrap_or_default().as_bytes());
            self.spans
                .push(value.map_or(NULL, |_| [start, self.data.len()]));
        }
        Ok(())
    }

    /// Adds the row in the body of a `DataRow` message. `None` if it is malformed.
    pub(crate) fn push_message(&mut self, body: &[u8]) -> Option<()> {
        let (count, mut rest) = body.split_first_chunk()?;
        if usize::from(u16::from_be_bytes(*count)) != self.names.len() {
            return None;
        }
        let (end, before) = (self.data.len() + body.len(), self.spans.len());
        let mut next = || {
            let (length, after) = rest.split_first_chunk()?;
            rest = after;
            let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else {
                return Some(NULL);
            };
            rest = after.get(length..)?;
            Some([end - after.len(), end - rest.len()])
        };
        self.spans
            .extend((0..self.names.len()).map_while(|_| next()));
        if self.spans.len() - before < self.names.len() {
            self.spans.truncate(before);
            return None;
        }
        self.data.extend_from_slice(body);
        Some(())
    }
}

/// One row of a [`RowBlock`].
#[derive(Clone, Copy)]
pub struct Row<'a> {
    block: &'a RowBlock,
    first: usize,
}

impl<'a> Row<'a> {
    /// The value at `index`; `None` for NULL and past the end.
    #[inline]
    pub fn value(&self, index: usize) -> Option<&'a [u8]> {
        if index >= self.len() {
            return None;
        }
        let [start, end] = self.block.spans[self.first + index];
        self.block.data.get(start..end)
    }
}

impl Fields for Row<'_> {
    #[inline]
    fn len(&self) -> usize {
        self.block.names.len()
    }

    #[inline]
    fn get(&self, index: usize) -> Option<&[u8]> {
        self.value(index)
    }
}
