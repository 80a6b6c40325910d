//! Hash-partitions the rows of each side (the view and the target) by key, so that one pair of
//! parts fits into memory and can be compared on its own.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;
use std::io::{self, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use foldhash::quality::RandomState;
use mz_sink_compare::{Change, Comparison, Counts, Differences, Rejections, Row};
use mz_sink_core::types::{Frontier, Timestamp};
use tempfile::SpooledTempFile;

use super::record::{self, Kind, Record};
use crate::spill_total::{Charge, SpillTotal};

/// The number of parts per side. Each part has a write buffer of [`BUFFER`] bytes.
const PARTS: usize = 64;
const BUFFER: usize = 16 << 10;

/// The approximate ratio of a row's size in memory to its size on disk.
const OVERHEAD: u64 = 4;

/// The bytes per row in the hash table of [`remove_equal`], including its free slots.
const INDEX_ENTRY: u64 = 96;

/// The maximum number of times that an oversized part is split. A part that is still too large
/// after that probably contains only one key.
const MAX_DEPTH: u64 = 4;

/// Decides which keys are sampled, and which part each key goes to. Both sides must share one
/// `Sample`.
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
        // Map the top 53 bits of the hash to a float in [0, 1).
        let place = (self.hash.hash_one(("sample", key)) >> 11) as f64 / (1_u64 << 53) as f64;
        place < self.share
    }
}

/// The rows of one side of a comparison (the view or the target), partitioned by key.
pub(super) struct Parts {
    files: Vec<BufWriter<PartFile>>,
    memory: usize,
    folder: PathBuf,
    sample: Sample,
    depth: u64,
}

/// The temporary file of one part. Bytes that are still in memory count towards the spill limit
/// too, because they may move to disk at any time.
struct PartFile {
    file: SpooledTempFile,
    charge: Charge,
    rows: u64,
    bytes: u64,
}

impl Write for PartFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.charge.add(bytes.len() as u64)?;
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Tracks the rows that may be missing from the target because they have expired there.
pub(super) struct Expired {
    /// The target's clock after the target was read, in Unix milliseconds. 0 if the target's rows
    /// do not expire.
    pub(super) by_ms: u64,
    /// The number of missing rows that may have expired.
    pub(super) rows: AtomicU64,
}

/// Controls which differences a comparison returns, and in what form.
#[derive(Clone, Copy)]
pub(super) struct Listing<'a> {
    pub(super) max_differences: usize,
    /// See [`VerifyLimits::max_values`](super::VerifyLimits::max_values).
    pub(super) max_values: usize,
    /// Whether the target is expected to hold any one of a duplicated key's rows, instead of all of
    /// them.
    pub(super) merges_duplicates: bool,
    /// If the target is shared, counts the rows of other writers, which are not reported as
    /// differences.
    pub(super) other_rows: Option<&'a AtomicU64>,
}

impl Parts {
    /// Creates empty parts that keep up to `memory` bytes in memory, and spill the rest to
    /// `folder`.
    pub(super) fn new(memory: usize, folder: &Path, sample: &Sample) -> Self {
        Self::at_depth(0, PARTS, memory, folder, sample)
    }

    fn at_depth(depth: u64, parts: usize, memory: usize, folder: &Path, sample: &Sample) -> Self {
        let file = |_| {
            let file = tempfile::spooled_tempfile_in(memory / parts, folder);
            let charge = SpillTotal::of_process().charge();
            let part = PartFile {
                file,
                charge,
                rows: 0,
                bytes: 0,
            };
            BufWriter::with_capacity(BUFFER, part)
        };
        Self {
            files: (0..parts).map(file).collect(),
            memory,
            folder: folder.to_owned(),
            sample: sample.clone(),
            depth,
        }
    }

    /// Splits off the second half of the parts. No rows may be added to either half afterwards.
    fn split_off(&mut self) -> Self {
        Self {
            files: self.files.split_off(self.files.len() / 2),
            folder: self.folder.clone(),
            sample: self.sample.clone(),
            ..*self
        }
    }

    /// Adds a change from the view's stream.
    pub(super) fn change(&mut self, row: &Row, change: Change, time: Timestamp) -> io::Result<()> {
        self.put(Record::new(row, Kind::Change(change, time)))
    }

    /// Records that a row of the view expires in the target at `time_ms`.
    pub(super) fn expires(&mut self, row: &Row, time_ms: u64, time: Timestamp) -> io::Result<()> {
        self.put(Record {
            key: &row.key,
            rest: &[],
            kind: Kind::Expires(time_ms, time),
        })
    }

    /// Adds a row that was read from the target.
    pub(super) fn found(&mut self, row: &Row) -> io::Result<()> {
        self.put(Record::new(row, Kind::Found))
    }

    /// Calls `each` with the non-key values of every row whose key also occurs in `other`.
    pub(super) fn semi_join(self, other: &mut Self, mut each: impl FnMut(&[u8])) -> io::Result<()> {
        for (part, other) in self.files.into_iter().zip(&mut other.files) {
            other.flush()?;
            let other = &mut other.get_mut().file;
            let mut keys = HashSet::new();
            other.rewind()?;
            record::read_all(other, |record| {
                keys.insert(self.sample.hash.hash_one(record.key));
                Ok(())
            })?;
            read(finished(part)?, |record| {
                if keys.contains(&self.sample.hash.hash_one(record.key)) {
                    each(record.rest);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn put(&mut self, record: Record<'_>) -> io::Result<()> {
        if !self.sample.has(record.key) {
            return Ok(());
        }
        let part = self.sample.hash.hash_one((self.depth, record.key)) % self.files.len() as u64;
        let file = &mut self.files[part as usize];
        file.get_mut().rows += 1;
        record.write(file)
    }
}

/// Calls `each` with all rows of a part, in their order.
fn read(mut part: PartFile, each: impl FnMut(Record<'_>) -> io::Result<()>) -> io::Result<()> {
    record::read_all(&mut part.file, each)
}

/// The state of one key in [`remove_equal`]. The slice holds the non-key values of the view's only
/// row for that key.
#[derive(Clone, Copy)]
enum Match<'a> {
    Expected(&'a [u8]),
    Equal(&'a [u8]),
    Undecided,
}

/// Counts and drops the keys that trivially match: the view has one unchanged row, and the target
/// has exactly that row. This fast path covers nearly all keys without allocating per row. The rows
/// of all other keys go to `of_view` and `of_target`.
fn remove_equal(
    (mut view, target): (PartFile, PartFile),
    end: Frontier,
    of_view: &mut Parts,
    of_target: &mut Parts,
) -> io::Result<u64> {
    let mut bytes = Vec::with_capacity(view.bytes as usize);
    view.file.read_to_end(&mut bytes)?;
    let mut keys = HashMap::with_capacity_and_hasher(view.rows as usize, RandomState::default());
    drop(view);
    for record in record::parse_all(&bytes) {
        let first = match record.kind {
            Kind::Change(Change::Before(1), time) if time < end => Match::Expected(record.rest),
            _ => Match::Undecided,
        };
        let entry = keys.entry(record.key);
        entry
            .and_modify(|state| *state = Match::Undecided)
            .or_insert(first);
    }
    let mut equal = 0;
    read(target, |record| {
        if let Some(state) = keys.get_mut(record.key) {
            match std::mem::replace(state, Match::Undecided) {
                Match::Expected(rest) if rest == record.rest => {
                    *state = Match::Equal(rest);
                    equal += 1;
                    return Ok(());
                }
                Match::Equal(rest) => {
                    equal -= 1;
                    of_target.put(Record { rest, ..record })?;
                }
                Match::Expected(_) | Match::Undecided => {}
            }
        }
        of_target.put(record)
    })?;
    if equal < keys.len() {
        record::parse_all(&bytes)
            .filter(|record| !matches!(keys[record.key], Match::Equal(_)))
            .try_for_each(|record| of_view.put(record))?;
    }
    Ok(equal as u64)
}

/// Compares the view's rows with the target's, on two threads. Ignores changes at or after `end`,
/// which the target cannot have.
pub(super) fn compare(
    mut of_view: Parts,
    mut of_target: Parts,
    end: Frontier,
    rejected: &Rejections,
    expired: &Expired,
    listing: Listing<'_>,
) -> io::Result<(Counts, Differences)> {
    let halves = (of_view.split_off(), of_target.split_off());
    std::thread::scope(|scope| {
        let other = scope
            .spawn(move || compare_serially(halves.0, halves.1, end, rejected, expired, listing));
        let (mut counts, mut differences) =
            compare_serially(of_view, of_target, end, rejected, expired, listing)?;
        let other = other
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        counts.add(other.0);
        differences.append(other.1);
        differences.truncate(listing.max_differences);
        Ok((counts, differences))
    })
}

fn compare_serially(
    of_view: Parts,
    of_target: Parts,
    end: Frontier,
    rejected: &Rejections,
    expired: &Expired,
    listing: Listing<'_>,
) -> io::Result<(Counts, Differences)> {
    let Parts {
        files,
        memory,
        folder,
        sample,
        depth,
    } = of_view;
    let mut counts = Counts::default();
    let mut differences = Differences::new(listing.max_values);

    let pairs: Vec<_> = files.into_iter().zip(of_target.files).collect();
    for (view, target) in pairs {
        let mut view = finished(view)?;
        let mut target = finished(target)?;
        if view.bytes + view.rows * INDEX_ENTRY <= memory as u64 {
            let remainder = || Parts::at_depth(depth, 1, memory / PARTS, &folder, &sample);
            let mut of_view = remainder();
            let mut of_target = remainder();
            counts.equal += remove_equal((view, target), end, &mut of_view, &mut of_target)?;
            view = finished(of_view.files.remove(0))?;
            target = finished(of_target.files.remove(0))?;
        }
        let left = Listing {
            max_differences: listing.max_differences - differences.len(),
            ..listing
        };

        let size = (view.bytes + target.bytes) * OVERHEAD;
        if size > memory as u64 && depth < MAX_DEPTH {
            let parts = (2 * size).div_ceil(memory.max(1) as u64).min(PARTS as u64) as usize;
            let deeper = || Parts::at_depth(depth + 1, parts, memory, &folder, &sample);
            let mut of_view = deeper();
            let mut of_target = deeper();
            read(view, |record| of_view.put(record))?;
            read(target, |record| of_target.put(record))?;
            let (part_counts, found) =
                compare_serially(of_view, of_target, end, rejected, expired, left)?;
            counts.add(part_counts);
            differences.append(found);
        } else {
            let mut comparison = Comparison::default();
            let mut take = |Record { key, rest, kind }: Record<'_>| {
                let row = Row {
                    key: key.into(),
                    rest: rest.into(),
                };
                match kind {
                    Kind::Found => comparison.found(row),
                    Kind::Expires(time_ms, time) if time < end && time_ms <= expired.by_ms => {
                        comparison.expire(row.key)
                    }
                    Kind::Expires(..) => {}
                    Kind::Change(_, time) if time >= end => {}
                    Kind::Change(change, _) => comparison.change(row, change),
                }
                Ok(())
            };
            read(view, &mut take)?;
            read(target, &mut take)?;
            if listing.merges_duplicates {
                comparison.merge_duplicates();
            }
            if let Some(other_rows) = listing.other_rows {
                other_rows.fetch_add(comparison.remove_other_rows(rejected), Relaxed);
            }
            if expired.by_ms > 0 {
                expired.rows.fetch_add(comparison.expired(), Relaxed);
            }
            let (part_counts, found) = comparison.finish_with(rejected, left.max_differences);
            counts.add(part_counts);
            differences.add(found);
        }
    }
    Ok((counts, differences))
}

/// Flushes a part, and rewinds it for reading.
fn finished(part: BufWriter<PartFile>) -> io::Result<PartFile> {
    let mut part = part.into_inner().map_err(io::IntoInnerError::into_error)?;
    part.file.rewind()?;
    Ok(part)
}

#[cfg(test)]
mod tests {
    use mz_sink_compare::Form;
    use mz_sink_core::types::{Envelope, View};

    use super::*;

    /// Returns every sequence of up to two of `items`.
    fn sequences<T: Copy>(items: &[T]) -> Vec<Vec<T>> {
        let optional = || items.iter().copied().map(Some).chain([None]);
        let pairs = optional().flat_map(|a| optional().map(move |b| [a, b]));
        pairs
            .map(|pair| pair.into_iter().flatten().collect())
            .collect()
    }

    #[test]
    fn the_result_is_that_of_one_comparison_with_any_amount_of_memory() -> io::Result<()> {
        use Change::{Before, Delete, Put, Replace, Violation};
        let histories = sequences(&[Before(1), Before(2), Put(1), Replace, Delete(1), Violation]);
        let view = View {
            name: "v".into(),
            columns: Vec::new(),
            key: Vec::new(),
            joined: 0,
            keeps_history: false,
        };
        let form = Form::new(&view, Envelope::Diff, "[]").map_err(io::Error::other)?;
        let rejected = Rejections::new(&form, []);
        let folder = tempfile::tempdir()?;
        for memory in [2 << 10, 1 << 20] {
            let sample = Sample::new(1.0);
            let parts = || Parts::new(memory, folder.path(), &sample);
            let mut of_view = parts();
            let mut of_target = parts();
            let mut model = Comparison::default();
            for (history, a) in histories.iter().zip(0..) {
                for (found, b) in sequences(&[0, 1, 2]).into_iter().zip(0..) {
                    // The last value is larger than a read buffer.
                    let row = |value: usize| Row {
                        key: vec![a, b],
                        rest: vec![7; [0, 1, 70_000][value]],
                    };
                    for (value, change) in history.iter().enumerate() {
                        of_view.change(&row(value), *change, 0)?;
                        model.change(row(value), *change);
                    }
                    for value in found {
                        of_target.found(&row(value))?;
                        model.found(row(value));
                    }
                }
            }
            let expired = Expired {
                by_ms: 0,
                rows: AtomicU64::new(0),
            };
            let all = Listing {
                max_differences: usize::MAX,
                max_values: usize::MAX,
                merges_duplicates: false,
                other_rows: None,
            };
            let actual = compare(of_view, of_target, 1, &rejected, &expired, all)?;
            let mut expected = model.finish_with(&rejected, usize::MAX);
            (expected.1).sort_by(|a, b| (a.fault, &a.key).cmp(&(b.fault, &b.key)));
            assert_eq!(actual.0, expected.0);
            assert!(
                actual.1.with_values() == expected.1,
                "the differences are not the same"
            );
        }
        Ok(())
    }
}
