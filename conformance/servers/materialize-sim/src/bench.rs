//! A generated table for measurements. Each row is computed from its number.

mod selection;

use std::sync::{Arc, Mutex};

use crate::datarow::{self, RowBuffer};
use crate::digests::Values;
use crate::envelope::State;
use crate::error::SqlError;
use crate::feed::{Feed, Request, Step, too_large};
use crate::row::Row;
use crate::slice::row_size;
use crate::types::{BOOL, Column, INT4, INT8, NUMERIC, TEXT};
use crate::wall_clock;
use selection::{Hashes, Selection};

/// The type `real[]`.
const FLOAT4_ARRAY: u32 = 1021;

const MAX_COLUMNS: usize = 8;

/// The time between two steps of changes, in milliseconds.
const STEP: u64 = 1000;

/// The contents of a generated table.
#[derive(Debug, Clone, Copy, Default)]
pub struct BenchOptions {
    /// The number of rows in the snapshot. All have the same timestamp.
    pub rows: u64,
    /// The number of rows that are updated each second after the snapshot, at most `rows`.
    pub changes_per_second: u64,
    /// The dimensions of the vector in each row. With 0, the table has other columns.
    pub dimensions: usize,
}

impl BenchOptions {
    /// The size that the server reports for each row, in bytes.
    pub fn row_size(self) -> u64 {
        Bench::new(self).row_size()
    }
}

/// The number of different vectors. Formatting the numbers for each row would take longer than
/// sending them.
const VECTORS: u64 = 64;

/// The table `(id bigint, a int, b bigint, price numeric, name text, note text, flag bool, at timestamptz)`,
/// or `(id bigint, title text, body text, embedding real[])`.
pub(crate) struct Bench {
    pub(crate) columns: Vec<Column>,
    pub(crate) start: u64,
    pub(crate) rows: u64,
    rate: u64,
    /// The updates that the snapshot already contains.
    pub(crate) earlier_updates: u64,
    /// If not 0, column `a` is the id modulo this.
    pub(crate) tenants: u64,
    /// The vectors in the format in which they are sent.
    vectors: Vec<Vec<u8>>,
    /// Those of the last sliced snapshot.
    hashes: Mutex<Option<Arc<Hashes>>>,
}

impl Bench {
    pub(crate) fn new(options: BenchOptions) -> Self {
        let column = |name: &str, sql_type: &str, oid| Column::exact(name, sql_type, oid, -1);
        let id = column("id", "bigint", INT8).not_null();
        let of_vectors = [
            column("title", "text", TEXT),
            column("body", "text", TEXT),
            column("embedding", "real[]", FLOAT4_ARRAY),
        ];
        let plain = [
            column("a", "integer", INT4),
            column("b", "bigint", INT8),
            Column::exact("price", "numeric", NUMERIC, 2_555_910),
            column("name", "text", TEXT),
            column("note", "text", TEXT),
            column("flag", "boolean", BOOL),
            column("at", "timestamp with time zone", 1184),
        ];
        let mut columns = vec![id];
        match options.dimensions {
            0 => columns.extend(plain),
            _ => columns.extend(of_vectors),
        }
        let vectors = match options.dimensions {
            0 => Vec::new(),
            dimensions => (0..VECTORS).map(|seed| vector(seed, dimensions)).collect(),
        };
        let rate = options.changes_per_second.min(options.rows);
        Self {
            columns,
            start: wall_clock(),
            rows: options.rows,
            rate,
            earlier_updates: 0,
            tenants: 0,
            vectors,
            hashes: Mutex::default(),
        }
    }

    /// The write frontier. Changes happen at whole steps after the start.
    pub(crate) fn upper(&self) -> u64 {
        wall_clock().max(self.start + 1)
    }

    pub(crate) fn row(&self, id: u64, version: u64) -> Row {
        let mut bytes = Vec::new();
        self.write_row(&mut bytes, id, version);
        decode(&bytes)
    }

    /// All rows count as large as a typical one.
    pub(crate) fn row_size(&self) -> u64 {
        row_size(&self.row(1_000_000, 0))
    }

    /// The number of single-row updates at or before `time`.
    fn updates(&self, time: u64) -> u64 {
        self.earlier_updates + time.saturating_sub(self.start) / STEP * self.rate
    }

    /// Calls `each` for every row of the contents at `as_of`.
    pub(crate) fn for_each_row(&self, as_of: u64, mut each: impl FnMut(&Row, i64)) {
        if as_of < self.start {
            return;
        }
        let mut bytes = Vec::new();
        for id in 0..self.rows {
            bytes.clear();
            self.write_row(&mut bytes, id, self.version(id, self.updates(as_of)));
            each(&decode(&bytes), 1);
        }
    }

    /// [`Self::for_each_row`] without allocations. It computes only the id if no other column is `needed`.
    pub(crate) fn scan(&self, as_of: u64, needed: &[usize], mut each: impl FnMut(&Values<'_>)) {
        let mut bytes = Vec::new();
        let updates = self.updates(as_of);
        if as_of >= self.start {
            for id in 0..self.rows {
                let version = self.version(id, updates);
                each(&self.values(id, version, needed, &mut bytes));
            }
        }
    }

    fn values<'a>(
        &self,
        id: u64,
        version: u64,
        needed: &[usize],
        buffer: &'a mut Vec<u8>,
    ) -> [Option<&'a [u8]>; MAX_COLUMNS] {
        buffer.clear();
        if needed.iter().all(|at| *at == 0) {
            datarow::integer(buffer, id);
        } else {
            self.write_row(buffer, id, version);
        }
        let mut values = values(buffer);
        std::array::from_fn(|_| values.next())
    }

    /// Writes the values of a row into a message.
    fn write_row(&self, out: &mut Vec<u8>, id: u64, version: u64) {
        let mixed = (id ^ (version << 40)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        match self.vectors.get((mixed >> 58) as usize) {
            Some(vector) => write_document(out, id, version, vector),
            None => write_plain(out, id, version, mixed, self.tenants),
        }
    }

    /// How often the first `updates` updates have changed row `id`.
    fn version(&self, id: u64, updates: u64) -> u64 {
        if updates <= id {
            0
        } else {
            (updates - id).div_ceil(self.rows)
        }
    }
}

/// Returns random numbers between -1 and 1, as the server prints them.
fn vector(seed: u64, dimensions: usize) -> Vec<u8> {
    let number = |at: usize| {
        let mixed = ((seed << 32) + at as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let number = (mixed >> 40) as f32 / (1 << 23) as f32 - 1.0;
        number.to_string()
    };
    let numbers: Vec<String> = (0..dimensions).map(number).collect();
    format!("{{{}}}", numbers.join(",")).into_bytes()
}

/// Writes a row with two texts and a vector.
fn write_document(out: &mut Vec<u8>, id: u64, version: u64, vector: &[u8]) {
    const BODY: &[u8] = b" is a text of some length, as a product or a message has one: it says \
        what the thing is, what it is good for, who made it, and why somebody should look at it \
        once more before the day is over.";
    let mut number = itoa::Buffer::new();
    let number = number.format(id).as_bytes();
    let mut count = itoa::Buffer::new();
    datarow::integer(out, id);
    let count = count.format(version).as_bytes();
    pieces(out, &[b"Document ", number, b", version ", count]);
    pieces(out, &[b"Document ", number, BODY]);
    datarow::value(out, Some(vector));
}

/// Writes a row with eight columns.
fn write_plain(out: &mut Vec<u8>, id: u64, version: u64, mixed: u64, tenants: u64) {
    datarow::integer(out, id);
    datarow::integer(out, id.checked_rem(tenants).unwrap_or(mixed >> 33) as i32);
    datarow::integer(out, (mixed >> 1) as i64);
    // A price always has two decimals that are not zero.
    let cents = mixed >> 48;
    let price = [digit(cents / 10 % 9 + 1), digit(cents % 9 + 1)];
    pieces(
        out,
        &[itoa::Buffer::new().format(cents).as_bytes(), b".", &price],
    );
    let mut number = itoa::Buffer::new();
    let number = number.format(id).as_bytes();
    pieces(out, &[b"item-", number]);
    let mut count = itoa::Buffer::new();
    pieces(
        out,
        &[
            b"row ",
            number,
            b" of a generated table, v",
            count.format(version).as_bytes(),
        ],
    );
    datarow::value(out, Some(if mixed & 1 == 0 { b"t" } else { b"f" }));
    let minute = id / 60 % 60;
    let clock = [
        digit(minute / 10),
        digit(minute % 10),
        b':',
        digit(id % 60 / 10),
        digit(id % 10),
    ];
    pieces(out, &[b"2026-01-01 00:", &clock, b"+00"]);
}

fn digit(number: u64) -> u8 {
    b'0' + (number % 10) as u8
}

fn pieces(out: &mut Vec<u8>, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    out.extend_from_slice(&(length as i32).to_be_bytes());
    for part in parts {
        out.extend_from_slice(part);
    }
}

fn values(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = bytes.split_off(..4)?.try_into().ok()?;
        bytes.split_off(..u32::from_be_bytes(length) as usize)
    })
}

fn decode(bytes: &[u8]) -> Row {
    values(bytes)
        .map(|text| Some(String::from_utf8_lossy(text).into_owned()))
        .collect()
}

enum Phase {
    Start,
    /// Waits for AS OF to be closed.
    Hydrating,
    Snapshot {
        next: u64,
        updates: u64,
    },
    /// Sends the updates up to the frontier. `next` is the next update, and `retracted` says
    /// whether its retraction was sent.
    Stream {
        next: u64,
        retracted: bool,
        frontier: u64,
    },
    Ended,
}

pub(crate) struct BenchFeed {
    bench: Arc<Bench>,
    request: Request,
    phase: Phase,
    upper: u64,
    selection: Selection,
}

impl BenchFeed {
    /// # Errors
    /// 0A000 for a key other than `id`, or `id` and `a` in either order with tenants.
    pub(crate) fn new(bench: Arc<Bench>, request: Request) -> Result<Self, SqlError> {
        let expected: &[&[usize]] = if bench.tenants > 0 {
            &[&[0, 1], &[1, 0]]
        } else {
            &[&[0]]
        };
        if request
            .shape
            .key
            .as_ref()
            .is_some_and(|key| !expected.contains(&key.as_slice()))
        {
            return Err(SqlError::unsupported(
                "another key than (id) for a generated table",
            ));
        }
        if request
            .slice
            .as_ref()
            .is_some_and(|slice| slice.output.is_some())
        {
            return Err(SqlError::unsupported(
                "an extra column for a generated table",
            ));
        }
        Ok(Self {
            upper: request.as_of,
            selection: Selection::new(bench.clone(), request.slice.clone()),
            bench,
            request,
            phase: Phase::Start,
        })
    }

    /// Refuses a batch of so many rows if this slice's share of it is above the limit.
    fn check_size(&self, rows: u64) -> Result<(), SqlError> {
        let rows = self
            .request
            .slice
            .as_ref()
            .map_or(rows, |slice| slice.share(rows));
        if rows * self.bench.row_size() > self.request.max_batch_bytes {
            return Err(too_large("result", self.request.max_batch_bytes));
        }
        Ok(())
    }

    fn change(&mut self, out: &mut RowBuffer, time: &[u8], diff: i64, id: u64, version: u64) {
        if self.selection.contains(id, version) {
            self.row(out, time, diff, id, version);
        }
    }

    fn row(&self, out: &mut RowBuffer, time: &[u8], diff: i64, id: u64, version: u64) {
        let shape = &self.request.shape;
        let state = match shape.key {
            Some(_) => State::Named("upsert"),
            None => State::Diff(diff),
        };
        out.row(|bytes| {
            let at = shape.start_row(bytes, time, state);
            let start = bytes.len();
            self.bench.write_row(bytes, id, version);
            // The key's columns come first, in the order of the key.
            if shape.key.as_deref() == Some(&[1, 0]) {
                let mut lengths = values(&bytes[start..]).map(|value| 4 + value.len());
                let [first, second] = std::array::from_fn(|_| lengths.next().unwrap_or(0));
                drop(lengths);
                bytes[start..start + first + second].rotate_left(first);
            }
            datarow::finish(bytes, at);
        });
    }

    fn snapshot(&mut self, out: &mut RowBuffer, mut next: u64, updates: u64) -> Phase {
        let time = self.request.as_of.to_string();
        let rows = if self.request.snapshot {
            self.bench.rows
        } else {
            0
        };
        while let Some(id) = self.selection.first_in(next..rows, updates) {
            if out.is_full() {
                return Phase::Snapshot { next: id, updates };
            }
            self.row(out, time.as_bytes(), 1, id, self.bench.version(id, updates));
            next = id + 1;
        }
        Phase::Stream {
            next: updates,
            retracted: false,
            frontier: self.request.as_of,
        }
    }

    /// Sends the updates before `self.upper`, and then a progress row.
    fn stream(&mut self, out: &mut RowBuffer, mut next: u64, mut retracted: bool) -> Option<Phase> {
        let end = self.request.up_to.unwrap_or(u64::MAX);
        let until = self.bench.updates(self.upper.min(end) - 1);
        while next < until {
            if out.is_full() {
                return Some(Phase::Stream {
                    next,
                    retracted,
                    frontier: self.request.as_of,
                });
            }
            let time = (self.bench.start + (next / self.bench.rate + 1) * STEP).to_string();
            let id = next % self.bench.rows;
            let version = next / self.bench.rows;
            if self.request.shape.key.is_none() && !retracted {
                self.change(out, time.as_bytes(), -1, id, version);
                retracted = true;
            } else {
                self.change(out, time.as_bytes(), 1, id, version + 1);
                next += 1;
                retracted = false;
            }
        }
        if out.is_full() {
            return Some(Phase::Stream {
                next,
                retracted,
                frontier: self.request.as_of,
            });
        }
        if self.request.shape.progress {
            let upper = self.upper;
            out.row(|bytes| self.request.shape.progress_row(bytes, upper));
        }
        if self.upper >= end {
            return Some(Phase::Ended);
        }
        self.phase = Phase::Stream {
            next,
            retracted,
            frontier: self.upper,
        };
        None
    }
}

impl Feed for BenchFeed {
    fn fill(&mut self, out: &mut RowBuffer) -> Result<Step, SqlError> {
        loop {
            if out.is_full() {
                return Ok(Step::Full);
            }
            self.phase = match self.phase {
                Phase::Start => {
                    if self.request.shape.progress {
                        let as_of = self.request.as_of;
                        out.row(|bytes| self.request.shape.progress_row(bytes, as_of));
                    }
                    Phase::Hydrating
                }
                Phase::Hydrating => {
                    if self.bench.upper() <= self.request.as_of {
                        // It is enough to check again at the next tick.
                        return Ok(Step::Idle(None));
                    }
                    self.check_size(u64::from(self.request.snapshot) * self.bench.rows)?;
                    let updates = self.bench.updates(self.request.as_of);
                    Phase::Snapshot { next: 0, updates }
                }
                Phase::Snapshot { next, updates } => self.snapshot(out, next, updates),
                Phase::Stream {
                    next,
                    retracted,
                    frontier,
                } => {
                    if frontier >= self.upper {
                        self.upper = self.bench.upper();
                        if frontier >= self.upper {
                            return Ok(Step::Idle(None));
                        }
                        let below = self.upper.min(self.request.up_to.unwrap_or(u64::MAX));
                        // An update is a retraction and an insertion.
                        self.check_size(2 * self.bench.updates(below - 1).saturating_sub(next))?;
                    }
                    match self.stream(out, next, retracted) {
                        Some(phase) => phase,
                        None => return Ok(Step::Idle(None)),
                    }
                }
                Phase::Ended => return Ok(Step::Ended),
            };
        }
    }
}
