//! The encoding of rows in the temporary files of a comparison.

use std::io::{self, Read, Write};

use mz_sink_compare::{Change, Row};
use mz_sink_core::types::Timestamp;

const READ_BYTES: u64 = 64 << 10;

/// Whether a record is a change of the view, a row found in the target, or an expiry time.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Change(Change, Timestamp),
    Found,
    /// The expiry time of a row in the target, in Unix milliseconds, and the timestamp of the row's
    /// change.
    Expires(u64, Timestamp),
}

/// A borrowed [`Row`] of the view or the target.
#[derive(Clone, Copy)]
pub(super) struct Record<'a> {
    pub(super) key: &'a [u8],
    pub(super) rest: &'a [u8],
    pub(super) kind: Kind,
}

impl<'a> Record<'a> {
    pub(super) fn new(Row { key, rest }: &'a Row, kind: Kind) -> Self {
        Self { key, rest, kind }
    }

    pub(super) fn write(self, out: &mut impl Write) -> io::Result<()> {
        let (tag, count, time) = match self.kind {
            Kind::Found => (0, 1, 0),
            Kind::Change(Change::Before(count), time) => (1, count, time),
            Kind::Change(Change::Put(count), time) => (2, count, time),
            Kind::Change(Change::Delete(count), time) => (3, count, time),
            Kind::Change(Change::Violation, time) => (4, 1, time),
            Kind::Change(Change::Replace, time) => (5, 1, time),
            Kind::Expires(time_ms, time) => (6, time_ms, time),
        };
        out.write_all(&[tag])?;
        out.write_all(&u64::to_le_bytes(count))?;
        out.write_all(&u64::to_le_bytes(time))?;
        for bytes in [self.key, self.rest] {
            out.write_all(&(bytes.len() as u32).to_le_bytes())?;
            out.write_all(bytes)?;
        }
        Ok(())
    }

    /// Parses the first record and advances `bytes` past it. Returns `None` if the record is
    /// incomplete.
    fn parse(bytes: &mut &'a [u8]) -> Option<Self> {
        let field = |bytes: &'a [u8]| {
            let (len, after) = bytes.split_first_chunk()?;
            after.split_at_checked(u32::from_le_bytes(*len) as usize)
        };
        let (tag, after) = bytes.split_first()?;
        let (count, after) = after.split_first_chunk()?;
        let (time, after) = after.split_first_chunk()?;
        let (key, after) = field(after)?;
        let (rest, after) = field(after)?;
        *bytes = after;
        let count = u64::from_le_bytes(*count);
        let time = u64::from_le_bytes(*time);
        let kind = match tag {
            0 => Kind::Found,
            1 => Kind::Change(Change::Before(count), time),
            2 => Kind::Change(Change::Put(count), time),
            3 => Kind::Change(Change::Delete(count), time),
            5 => Kind::Change(Change::Replace, time),
            6 => Kind::Expires(count, time),
            _ => Kind::Change(Change::Violation, time),
        };
        Some(Self { key, rest, kind })
    }
}

pub(super) fn parse_all(mut bytes: &[u8]) -> impl Iterator<Item = Record<'_>> {
    std::iter::from_fn(move || Record::parse(&mut bytes))
}

/// Calls `each` with the records of a file, in order.
pub(super) fn read_all(
    file: &mut impl Read,
    mut each: impl FnMut(Record<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    while file.take(READ_BYTES).read_to_end(&mut buffer)? > 0 {
        let mut unread = buffer.as_slice();
        while let Some(record) = Record::parse(&mut unread) {
            each(record)?;
        }
        buffer.drain(..buffer.len() - unread.len());
    }
    if buffer.is_empty() {
        Ok(())
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}
