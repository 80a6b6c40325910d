//! Rows that arrived together, in one piece of memory.

use std::sync::Arc;

use mz_sink_core::decode::Fields;
use tokio_postgres::{Error, SimpleQueryRow};

/// The span of a NULL, which is not a range of any data.
const NULL: [u32; 2] = [1, 0];

/// A block takes no more rows once it holds this many bytes.
const FULL_BYTES: usize = 256 * 1024;

/// A block takes no more rows than this.
const FULL_ROWS: usize = 4096;

/// Rows of a FETCH that arrived together.
#[derive(Default)]
pub struct RowBlock {
    names: Arc<Vec<String>>,
    data: Vec<u8>,
    /// Where each value starts and ends in `data`, row by row. A message has less than 2 GiB.
    spans: Vec<[u32; 2]>,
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
        let rows = self.spans.chunks_exact(self.names.len().max(1));
        rows.map(|spans| Row {
            data: &self.data,
            spans,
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
            let value = row.try_get(index)?;
            let start = self.data.len();
            self.data
                .extend_from_slice(value.unwrap_or_default().as_bytes());
            self.spans
                .push(value.map_or(NULL, |_| [start as u32, self.data.len() as u32]));
        }
        Ok(())
    }

    /// Adds the complete `DataRow` messages from the position `from` until it is full, and returns the
    /// position of the rest. Returns `None` if one is malformed.
    ///
    /// An empty block that takes most of the messages keeps their buffer, and leaves a copy of the rest.
    pub(crate) fn take_messages(&mut self, messages: &mut Vec<u8>, from: usize) -> Option<usize> {
        let taken = self.push_spans(&messages[from..])?;
        if from == 0 && self.data.is_empty() && taken > messages.len() / 2 {
            let rest = messages.split_off(taken);
            self.data = std::mem::replace(messages, rest);
            return Some(0);
        }
        self.data.extend_from_slice(&messages[from..][..taken]);
        Some(from + taken)
    }

    /// Adds the spans of the messages that fit, as if those followed `data`, and returns their length.
    fn push_spans(&mut self, messages: &[u8]) -> Option<usize> {
        let width = self.names.len();
        let start = self.data.len();
        let first = self.spans.len();
        let mut taken = 0;
        while start + taken < FULL_BYTES
            && self.spans.len() < FULL_ROWS * width.max(1)
            && let Some(message) = first_message(&messages[taken..])
        {
            if taken == 0 {
                let rows = messages.len().min(FULL_BYTES) / message.len();
                self.spans.reserve(rows.min(FULL_ROWS) * width);
            }
            let at = self.spans.len();
            self.spans.resize(at + width, NULL);
            if find_values(message, start + taken, &mut self.spans[at..]).is_none() {
                self.spans.truncate(first);
                return None;
            }
            taken += message.len();
        }
        Some(taken)
    }
}

/// The first message, if it is complete.
fn first_message(bytes: &[u8]) -> Option<&[u8]> {
    let &[_, a, b, c, d] = bytes.first_chunk()?;
    bytes.get(..=(u32::from_be_bytes([a, b, c, d]) as usize).max(4))
}

/// Sets the spans of the values that are not NULL, for a `DataRow` message that is stored at `offset`.
fn find_values(message: &[u8], offset: usize, spans: &mut [[u32; 2]]) -> Option<()> {
    let (&[.., high, low], mut rest) = message.split_first_chunk::<7>()?;
    if usize::from(u16::from_be_bytes([high, low])) != spans.len() {
        return None;
    }
    let end = u32::try_from(offset + message.len()).ok()?;
    for span in spans {
        let (length, value) = rest.split_first_chunk()?;
        rest = value;
        if let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) {
            rest = value.get(length..)?;
            *span = [end - value.len() as u32, end - rest.len() as u32];
        }
    }
    Some(())
}

/// One row of a [`RowBlock`].
#[derive(Clone, Copy)]
pub struct Row<'a> {
    data: &'a [u8],
    spans: &'a [[u32; 2]],
}

impl<'a> Row<'a> {
    /// The value at `index`; `None` for NULL and past the end.
    #[inline]
    pub fn value(&self, index: usize) -> Option<&'a [u8]> {
        let &[start, end] = self.spans.get(index)?;
        self.data.get(start as usize..end as usize)
    }
}

impl Fields for Row<'_> {
    #[inline]
    fn len(&self) -> usize {
        self.spans.len()
    }

    #[inline]
    fn get(&self, index: usize) -> Option<&[u8]> {
        self.value(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROW: &[u8] = b"D\0\0\0\x10\0\x02\xff\xff\xff\xff\0\0\0\x02ab";

    fn block() -> RowBlock {
        let mut block = RowBlock::default();
        block.clear(Arc::new(vec![String::new(); 2]));
        block
    }

    #[test]
    fn messages_can_be_split_anywhere() {
        let messages = ROW.repeat(3);
        for split in 0..=messages.len() {
            let mut block = block();
            let mut received = messages[..split].to_vec();
            let from = block.take_messages(&mut received, 0).unwrap();
            received.extend(&messages[split..]);
            block.take_messages(&mut received, from).unwrap();
            let rows = block.rows().map(|row| [row.value(0), row.value(1)]);
            assert!(rows.eq([[None, Some(&b"ab"[..])]; 3]));
        }
    }

    #[test]
    fn a_wrong_length_or_number_of_values_is_refused() {
        for at in [4, 6, 14] {
            let mut block = block();
            let mut message = ROW.to_vec();
            message[at] = 3;
            assert_eq!(block.take_messages(&mut [ROW, &message].concat(), 0), None);
            assert!(block.is_empty());
        }
    }
}
