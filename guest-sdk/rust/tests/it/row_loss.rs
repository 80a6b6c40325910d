//! The rule that withholds a snapshot or resync of which too much was rejected.

use std::cell::Cell;
use std::ops::Range;

use mz_sink_guest::row_loss::{Readers, Tallied, check};
use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{Batch, Chunk, ChunkParts, ColumnData, Error, Info, ValueRef, Values};

const VIEW: usize = 1;

/// The number of rows that another view has before those of [`VIEW`]. All of them are rejected.
const OTHER_ROWS: u64 = 70;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Changes,
    Snapshot,
    Resync,
    /// A snapshot that names its deletes, because the target has rows of other writers.
    SharedSnapshot,
}

/// A target whose readers see a range of keys.
struct Visible {
    keys: Range<i64>,
    requests: Cell<u32>,
}

impl Readers for Visible {
    fn count(&self, _: usize) -> Result<u64, Error> {
        self.requests.update(|requests| requests + 1);
        Ok(self.keys.clone().count() as u64)
    }

    fn count_keys(&self, chunk: &Chunk, rows: &[u32]) -> Result<u64, Error> {
        self.requests.update(|requests| requests + 1);
        let is_visible = |row: &&u32| {
            let key = chunk.columns()[0].get(**row as usize);
            matches!(key, Some(ValueRef::Int(key)) if self.keys.contains(&key))
        };
        Ok(rows.iter().filter(is_visible).count() as u64)
    }
}

fn chunk(view: usize, first_row: u64, keys: Range<i64>, op: u8) -> Result<Chunk, Error> {
    let keys = Vec::from_iter(keys);
    let rows = keys.len();
    Ok(Chunk::new(ChunkParts {
        view: view as u32,
        rows: rows as u32,
        first_row,
        timestamps: vec![1; rows],
        ops: vec![op; rows],
        counts: Vec::new(),
        ordinals: vec![0; rows],
        columns: vec![ColumnData::new(None, Values::Ints(keys))],
    })?)
}

/// Writes the ranges of rejected, accepted and deleted keys twice, and returns whether they are withheld.
fn is_withheld(kind: Kind, visible: &Visible, keys: [Range<i64>; 3]) -> Result<bool, Error> {
    let rejected_end = OTHER_ROWS + keys[0].clone().count() as u64;
    let mut chunks = vec![chunk(0, 0, 0..OTHER_ROWS as i64, 0)?];
    let mut position = OTHER_ROWS;
    for (keys, op) in keys.into_iter().zip([0, 0, 1]) {
        let next = chunk(VIEW, position, keys, op)?;
        position += next.len() as u64;
        chunks.push(next);
    }
    let mut info = Info::default();
    if matches!(kind, Kind::Snapshot | Kind::SharedSnapshot) {
        info.snapshot_of.push(VIEW as u32);
    }
    let mut batch = ChunkBatch::new(info, chunks);
    if matches!(kind, Kind::Resync | Kind::SharedSnapshot) {
        batch.resync_of.push(VIEW);
    }
    let mut batch = Tallied::new(&mut batch);
    for _ in 0..2 {
        batch.rewind();
        while batch.next(u32::MAX)?.is_some() {}
        for position in 0..rejected_end {
            batch.reject(position, "bad", "")?;
        }
    }
    let tally = batch.tally.clone();
    Ok(check(&mut batch, &tally, VIEW, "v", visible).is_err())
}

fn visible(rows: i64) -> Visible {
    Visible {
        keys: 0..rows,
        requests: Cell::new(0),
    }
}

#[test]
fn only_a_large_loss_with_many_rejections_is_withheld() -> Result<(), Error> {
    use Kind::{Changes, Resync, SharedSnapshot, Snapshot};
    #[rustfmt::skip]
    let cases = [
        ("all rejected", Snapshot, 300, [0..300, 0..0, 0..0], true),
        ("a tenth rejected", Snapshot, 300, [0..30, 30..300, 0..0], false),
        ("over a tenth rejected", Snapshot, 300, [0..31, 31..300, 0..0], true),
        ("ten rows lost", Snapshot, 10, [0..10, 0..0, 0..0], false),
        ("eleven rows lost", Snapshot, 11, [0..11, 0..0, 0..0], true),
        ("a first load", Snapshot, 0, [0..300, 0..0, 0..0], false),
        ("rejected before too", Snapshot, 100, [100..300, 0..100, 0..0], false),
        ("new rows hide the loss", Snapshot, 300, [0..200, 200..1000, 0..0], true),
        ("other keys, all rejected", Snapshot, 300, [300..600, 0..0, 0..0], true),
        ("the view shrinks", Snapshot, 300, [0..1, 1..20, 0..0], false),
        ("all rejected", Resync, 300, [0..300, 0..0, 0..0], true),
        ("only changed rows rejected", Resync, 300, [0..30, 0..0, 0..0], false),
        ("other keys, all rejected", Resync, 300, [300..600, 0..0, 0..300], true),
        ("rejected before too", Resync, 100, [100..300, 0..0, 0..5], false),
        ("the view shrinks", Resync, 300, [0..2, 0..0, 100..300], false),
        ("few rows among others", SharedSnapshot, 9000, [0..300, 0..0, 0..0], true),
        ("rejected before too", SharedSnapshot, 9000, [9000..9200, 0..100, 0..0], false),
        ("ordinary changes", Changes, 300, [0..300, 0..0, 0..0], false),
    ];
    for (case, kind, rows, keys, expected) in cases {
        assert_eq!(
            is_withheld(kind, &visible(rows), keys)?,
            expected,
            "{kind:?}: {case}"
        );
    }
    Ok(())
}

#[test]
fn few_rejections_cost_no_request() -> Result<(), Error> {
    for kind in [Kind::Snapshot, Kind::Resync] {
        let target = visible(300);
        assert!(!is_withheld(kind, &target, [0..3, 3..100, 100..300])?);
        assert_eq!(target.requests.get(), 0);
    }
    Ok(())
}
