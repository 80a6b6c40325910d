//! Tests how a sink pulls rows from a [`BatchReader`].
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::io;
use std::sync::Mutex;

use mz_sink_core::chunk::{Value, Values};
use mz_sink_core::release::Segment;
use mz_sink_core::session::Write;
use mz_sink_core::types::{Column, ColumnType, Envelope, Op};

use super::*;
use crate::dead_letter::DeadLetters;
use crate::spill::{Spill, SpillFiles};

/// A dead-letter log that records the id of each rejected row.
#[derive(Default)]
struct RejectedIds(Mutex<Vec<i64>>);

impl DeadLetters for RejectedIds {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let id = id(refused.chunk, refused.row);
        self.0.lock().unwrap().push(id);
        Ok(8)
    }
}

fn id(chunk: &Chunk, row: usize) -> i64 {
    match chunk.columns[0].get(row) {
        Value::Int(id) => id,
        _ => panic!("an id that is not one"),
    }
}

/// Builds a batch with six parts in two views, where every second part is spilled to disk. Each
/// row's id is its position in the batch.
fn reader(letters: Arc<RejectedIds>) -> BatchReader {
    let spill = Spill::new(Arc::new(SpillFiles::open(std::env::temp_dir()).unwrap()));
    let mut next = 0;
    let mut segments = Vec::new();
    for (id, (view, rows)) in (0..).zip([(0, 40), (0, 1), (0, 100), (0, 7), (1, 30), (1, 50)]) {
        let mut chunk = Chunk::new(view, &[ColumnType::Int64]);
        chunk.timestamps = vec![5; rows];
        chunk.ops = vec![Op::Put as u8; rows];
        chunk.ordinals = vec![0; rows];
        chunk.columns[0].values = Values::Ints((next..).take(rows).collect());
        next += rows as i64;
        let is_spilled = id % 2 == 1;
        let chunk = Arc::new(chunk);
        if is_spilled {
            spill.add(id, chunk.clone());
            spill.write(id).unwrap();
        }
        segments.push(Segment {
            id,
            view,
            rows,
            bytes: chunk.byte_len(),
            min: 5,
            max: 5,
            chunk: (!is_spilled).then_some(chunk),
        });
    }
    let view = |name: &str| View {
        name: name.into(),
        columns: vec![Column {
            name: "id".into(),
            ty: ColumnType::Int64,
            nullable: false,
        }],
        key: vec![0],
        joined: 0,
        keeps_history: false,
    };
    let write = Write {
        info: BatchInfo {
            lower: 5,
            upper: 6,
            committed: None,
            generation: 0,
            epoch: 0,
            rows: next as u64,
            bytes: 0,
            snapshot_of: Vec::new(),
        },
        segments,
        net: false,
        spared: Vec::new(),
        expected: None,
        next: String::new(),
        views: [view("a"), view("b")].into(),
    };
    let (requests, _) = tokio::sync::mpsc::unbounded_channel();
    let prepare = Prepare {
        spill,
        requests,
        dead_letters: letters,
        open_letters: None,
        settled: Arc::default(),
        memory: usize::MAX,
        pairs_rows: false,
        mode: DeliveryMode::Convergent,
        envelope: Envelope::Upsert,
        meter: None,
        piece_size: Arc::default(),
        progress: Arc::default(),
    };
    prepare.batch(&write, false).unwrap()
}

/// The size of one test row in bytes: timestamp, operation, ordinal and id.
const ROW: usize = 8 + 1 + 4 + 8;

/// Reads to the end, and returns the view and the number of rows of each chunk.
fn read(reader: &mut BatchReader, max_bytes: usize) -> Vec<(u32, usize)> {
    let mut chunks = Vec::new();
    let mut position = 0;
    while let Some((at, chunk)) = reader.next(max_bytes).unwrap() {
        assert_eq!(at, position);
        for row in 0..chunk.rows() {
            assert_eq!(id(&chunk, row), position as i64);
            position += 1;
        }
        chunks.push((chunk.view, chunk.rows()));
    }
    assert_eq!(position, reader.info().rows);
    chunks
}

#[test]
fn a_sink_gets_as_many_rows_of_a_view_as_it_asks_for_whatever_the_parts_are() {
    let mut reader = reader(Arc::default());
    let large = [(0, 148), (1, 80)];
    assert_eq!(read(&mut reader, 1 << 20), large);
    reader.rewind();
    let middle = [(0, 60), (0, 60), (0, 28), (1, 60), (1, 20)];
    assert_eq!(read(&mut reader, 60 * ROW + 1), middle);
    reader.rewind();
    assert_eq!(read(&mut reader, 1).len(), 228);
    // A rewind in the middle of joined parts goes back to the first row.
    reader.rewind();
    reader.next(60 * ROW).unwrap();
    reader.rewind();
    assert_eq!(read(&mut reader, 1 << 20), large);
}

#[test]
fn a_rejected_row_of_joined_parts_is_found_by_its_position() {
    let letters = Arc::new(RejectedIds::default());
    let mut reader = reader(letters.clone());
    reader.next(1 << 20).unwrap();
    for position in [0, 39, 40, 41, 147, 148, 227] {
        reader.reject(position, "test", "as planned").unwrap();
    }
    assert!(reader.reject(228, "test", "no such row").is_err());
    assert_eq!(*letters.0.lock().unwrap(), [0, 39, 40, 41, 147, 148, 227]);
}

#[test]
fn a_retry_gets_the_unsettled_rows_at_consecutive_positions() {
    let letters = Arc::new(RejectedIds::default());
    let first = reader(letters.clone());
    let attempt = || {
        let mut reader = reader(letters.clone());
        reader.prepare.settled = first.prepare.settled.clone();
        reader.begin_attempt(None);
        reader.hide_settled();
        let chunks = std::iter::from_fn(|| reader.next(1 << 20).unwrap());
        let ids = |(_, chunk): (_, Arc<Chunk>)| {
            Vec::from_iter((0..chunk.rows()).map(|row| id(&chunk, row)))
        };
        let ids: Vec<_> = chunks.flat_map(ids).collect();
        assert_eq!(ids.len() as u64, reader.info.rows);
        (reader, ids)
    };
    let (mut reader, _) = attempt();
    reader.acknowledge(0..38);
    reader.acknowledge(42..225);
    let (mut reader, ids) = attempt();
    assert_eq!(ids, [38, 39, 40, 41, 225, 226, 227]);
    reader.acknowledge(3..5);
    reader.reject(6, "test", "as planned").unwrap();
    assert_eq!(*letters.0.lock().unwrap(), [227]);
    assert_eq!(attempt().1, [38, 39, 40, 226]);
}

#[test]
fn rows_that_a_rollback_would_lose_are_not_settled() {
    for (mode, rows) in [
        (DeliveryMode::Transactional, 0),
        (DeliveryMode::Convergent, 1),
    ] {
        let mut reader = reader(Arc::default());
        reader.prepare.mode = mode;
        reader.begin_attempt(None);
        reader.acknowledge(0..1);
        assert_eq!(reader.prepare.settled().count(), rows);
    }
}

#[test]
fn rows_before_a_part_that_cannot_be_read_arrive_and_then_the_error() {
    let mut reader = reader(Arc::default());
    reader.prepare.spill.forget(&[1]);
    let (_, chunk) = reader.next(1 << 20).unwrap().unwrap();
    assert_eq!(chunk.rows(), 40);
    for _ in 0..2 {
        let error = reader.next(1 << 20).unwrap_err();
        assert!(matches!(error, PullError::SourceLost(_)), "{error}");
    }
}

#[test]
fn netting_leaves_a_large_batch_on_the_disk() {
    let spill = Spill::new(Arc::new(SpillFiles::open(std::env::temp_dir()).unwrap()));
    // Timestamp 4 has two rows. Timestamp 5 has many rows, and overwrites key 150.
    let segments = [(4, 150..152), (5, 0..100), (5, 100..151)];
    let segments = segments.into_iter().zip(0..).map(|((time, ids), id)| {
        let rows = ids.clone().count();
        let mut chunk = Chunk::new(0, &[ColumnType::Int64]);
        chunk.timestamps = vec![time; rows];
        chunk.ops = vec![Op::Put as u8; rows];
        chunk.ordinals = vec![0; rows];
        chunk.columns[0].values = Values::Ints(ids.collect());
        let bytes = chunk.byte_len();
        spill.add(id, Arc::new(chunk));
        spill.write(id).unwrap();
        Segment {
            id,
            view: 0,
            rows,
            bytes,
            min: time,
            max: time,
            chunk: None,
        }
    });
    let other = reader(Arc::default());
    let write = Write {
        info: other.info.clone(),
        views: other.views.clone(),
        segments: segments.collect(),
        net: true,
        spared: Vec::new(),
        expected: None,
        next: String::new(),
    };
    let prepare = Prepare {
        spill,
        memory: 1000,
        ..other.prepare
    };
    let mut reader = prepare.batch(&write, true).unwrap();
    let is_in_memory = |placed: &Placed| matches!(placed.part, Part::Memory(_));
    assert!(!reader.parts.iter().any(is_in_memory));
    assert_eq!(reader.info.rows, 152);
    let (_, chunk) = reader.next(usize::MAX).unwrap().unwrap();
    let ids: Vec<_> = (0..chunk.rows()).map(|row| id(&chunk, row)).collect();
    assert_eq!(ids, Vec::from_iter([151].into_iter().chain(0..151)));
}
