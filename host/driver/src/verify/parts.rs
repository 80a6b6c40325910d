//! Rows of one side, split into parts by their keys, so that one part of both sides fits into memory.

use std::hash::BuildHasher;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use foldhash::quality::RandomState;
use mz_sink_core::types::{Frontier, Timestamp};
use mz_sink_core::verify::{Change, Comparison, Counts, Difference, Rejections, Row};
use tempfile::SpooledTempFile;

use crate::spill_total::{Charge, SpillTotal};

/// Parts of each side. Each has a buffer of [`BUFFER`] bytes.
const PARTS: usize = 64;
const BUFFER: usize = 16 << 10;

/// A row in memory takes about so many times its bytes on disk.
const OVERHEAD: u64 = 4;

/// Parts that are too large are split again, at most so often. Then they are of one key.
const DEEPEST: u64 = 4;

/// Decides for both sides which keys are compared, and in which part.
#[derive(Clone)]
pub(super) struct Sample {
    share: f64,
    hash: RandomState,
}

impl Sample {
    pub(super) fn new(share: f64) -> Self {
        Self {
            share,
            hash: RandomState::default(),
        }
    }

    fn has(&self, key: &[u8]) -> bool {
        if self.share >= 1.0 {
            return true;
        }
        // 53 bits make a number in [0, 1).
        let place = (self.hash.hash_one(("sample", key)) >> 11) as f64 / (1_u64 << 53) as f64;
        place < self.share
    }
}

/// The rows of one side.
pub(super) struct Parts {
    files: Vec<BufWriter<PartFile>>,
    memory: usize,
    folder: PathBuf,
    sample: Sample,
    depth: u64,
}

/// What is kept of a row.
#[derive(Clone, Copy)]
enum Kind {
    Change(Change, Timestamp),
    Found,
    /// The row of the change at the timestamp may be missing from this Unix time in milliseconds on.
    Expires(u64, Timestamp),
}

/// The rows of one part. Those still in memory count too, because they may move to disk at any time.
struct PartFile {
    file: SpooledTempFile,
    charge: Charge,
}

impl Write for PartFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.charge.add(bytes.len() as u64)?;
        self.file.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The rows that have expired in the target.
pub(super) struct Expired {
    /// The target's time at the end of the pass.
    pub(super) by_ms: u64,
    /// How many are missing.
    pub(super) rows: AtomicU64,
}

impl Parts {
    /// Keeps so many bytes in memory, and the others in `folder`.
    pub(super) fn new(memory: usize, folder: &Path, sample: &Sample) -> Self {
        Self::at_depth(0, PARTS, memory, folder, sample)
    }

    fn at_depth(depth: u64, parts: usize, memory: usize, folder: &Path, sample: &Sample) -> Self {
        let file = |_| {
            let file = tempfile::spooled_tempfile_in(memory / parts, folder);
            let charge = SpillTotal::of_process().charge();
            BufWriter::with_capacity(BUFFER, PartFile { file, charge })
        };
        Self {
            files: (0..parts).map(file).collect(),
            memory,
            folder: folder.to_owned(),
            sample: sample.clone(),
            depth,
        }
    }

    /// Takes half of the parts. No rows may be added afterwards.
    fn split_off(&mut self) -> Self {
        Self {
            files: self.files.split_off(self.files.len() / 2),
            folder: self.folder.clone(),
            sample: self.sample.clone(),
            ..*self
        }
    }

    /// Keeps a row of the view.
    pub(super) fn change(&mut self, row: &Row, change: Change, time: Timestamp) -> io::Result<()> {
        self.put(row, Kind::Change(change, time))
    }

    /// Keeps the time at which a row of the view expires.
    pub(super) fn expires(&mut self, row: &Row, time_ms: u64, time: Timestamp) -> io::Result<()> {
        let row = Row {
            key: row.key.clone(),
            rest: Vec::new(),
        };
        self.put(&row, Kind::Expires(time_ms, time))
    }

    /// Keeps a row of the target.
    pub(super) fn found(&mut self, row: &Row) -> io::Result<()> {
        self.put(row, Kind::Found)
    }

    fn put(&mut self, row: &Row, kind: Kind) -> io::Result<()> {
        if !self.sample.has(&row.key) {
            return Ok(());
        }
        let part = self.sample.hash.hash_one((self.depth, &row.key)) % self.files.len() as u64;
        let file = &mut self.files[part as usize];
        let (kind, count, time) = match kind {
            Kind::Found => (0, 1, 0),
            Kind::Change(Change::Before(count), time) => (1, count, time),
            Kind::Change(Change::Put(count), time) => (2, count, time),
            Kind::Change(Change::Delete(count), time) => (3, count, time),
            Kind::Change(Change::Violation, time) => (4, 1, time),
            Kind::Change(Change::Replace, time) => (5, 1, time),
            Kind::Expires(time_ms, time) => (6, time_ms, time),
        };
        file.write_all(&[kind])?;
        file.write_all(&u64::to_le_bytes(count))?;
        file.write_all(&u64::to_le_bytes(time))?;
        for bytes in [&row.key, &row.rest] {
            file.write_all(&(bytes.len() as u32).to_le_bytes())?;
            file.write_all(bytes)?;
        }
        Ok(())
    }
}

/// Calls `each` with all rows of a part, in their order.
fn read(mut part: PartFile, mut each: impl FnMut(&Row, Kind) -> io::Result<()>) -> io::Result<()> {
    let mut part = BufReader::with_capacity(BUFFER, &mut part.file);
    let mut number = [0; 8];
    let (mut kind, mut row) = ([0], Row::default());
    while part.read(&mut kind)? > 0 {
        let mut next = || {
            part.read_exact(&mut number)?;
            Ok::<_, io::Error>(u64::from_le_bytes(number))
        };
        let (count, time) = (next()?, next()?);
        for bytes in [&mut row.key, &mut row.rest] {
            let mut length = [0; 4];
            part.read_exact(&mut length)?;
            bytes.resize(u32::from_le_bytes(length) as usize, 0);
            part.read_exact(bytes)?;
        }
        let kind = match kind[0] {
            0 => Kind::Found,
            1 => Kind::Change(Change::Before(count), time),
            2 => Kind::Change(Change::Put(count), time),
            3 => Kind::Change(Change::Delete(count), time),
            5 => Kind::Change(Change::Replace, time),
            6 => Kind::Expires(count, time),
            _ => Kind::Change(Change::Violation, time),
        };
        each(&row, kind)?;
    }
    Ok(())
}

/// Compares both sides on two threads. The target has no change of `end` or later.
pub(super) fn compare(
    mut of_view: Parts,
    mut of_target: Parts,
    end: Frontier,
    rejected: &Rejections,
    expired: &Expired,
    most: usize,
) -> io::Result<(Counts, Vec<Difference>)> {
    let halves = (of_view.split_off(), of_target.split_off());
    std::thread::scope(|scope| {
        let other =
            scope.spawn(move || compare_serially(halves.0, halves.1, end, rejected, expired, most));
        let (mut counts, mut differences) =
            compare_serially(of_view, of_target, end, rejected, expired, most)?;
        let other = other
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        counts.add(other.0);
        differences.extend(other.1);
        differences.truncate(most);
        Ok((counts, differences))
    })
}

fn compare_serially(
    of_view: Parts,
    of_target: Parts,
    end: Frontier,
    rejected: &Rejections,
    expired: &Expired,
    most: usize,
) -> io::Result<(Counts, Vec<Difference>)> {
    let Parts {
        files,
        memory,
        folder,
        sample,
        depth,
    } = of_view;
    let (mut counts, mut differences) = (Counts::default(), Vec::new());

    let pairs: Vec<_> = files.into_iter().zip(of_target.files).collect();
    for (view, target) in pairs {
        let (view, view_bytes) = finished(view)?;
        let (target, target_bytes) = finished(target)?;
        let left = most - differences.len();

        let size = (view_bytes + target_bytes) * OVERHEAD;
        let (these, found) = if size > memory as u64 && depth < DEEPEST {
            let parts = (2 * size).div_ceil(memory.max(1) as u64).min(PARTS as u64) as usize;
            let deeper = || Parts::at_depth(depth + 1, parts, memory, &folder, &sample);
            let (mut of_view, mut of_target) = (deeper(), deeper());
            read(view, |row, kind| of_view.put(row, kind))?;
            read(target, |row, kind| of_target.put(row, kind))?;
            compare_serially(of_view, of_target, end, rejected, expired, left)?
        } else {
            let mut comparison = Comparison::default();
            let mut take = |row: &Row, kind| {
                match kind {
                    Kind::Found => comparison.found_ref(row),
                    Kind::Expires(time_ms, time) if time < end && time_ms <= expired.by_ms => {
                        comparison.expire(row.key.clone())
                    }
                    Kind::Expires(..) => {}
                    Kind::Change(_, time) if time >= end => {}
                    Kind::Change(change, _) => comparison.change(row.clone(), change),
                }
                Ok(())
            };
            read(view, &mut take)?;
            read(target, &mut take)?;
            if expired.by_ms > 0 {
                expired.rows.fetch_add(comparison.expired(), Relaxed);
            }
            comparison.finish_with(rejected, left)
        };
        counts.add(these);
        differences.extend(found);
    }
    Ok((counts, differences))
}

/// A part from its beginning, and its size in bytes.
fn finished(part: BufWriter<PartFile>) -> io::Result<(PartFile, u64)> {
    let mut part = part.into_inner().map_err(io::IntoInnerError::into_error)?;
    let size = part.file.stream_position()?;
    part.file.rewind()?;
    Ok((part, size))
}
