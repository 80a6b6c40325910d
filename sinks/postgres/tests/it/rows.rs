//! Batches from rows as Materialize sends them.

use mz_sink_core::chunk::{Chunk as CoreChunk, Values as CoreValues};
use mz_sink_core::decode::Decoder;
use mz_sink_core::types::{self as core, Envelope};
use mz_sink_guest::{
    Batch, Chunk, ChunkParts, Column, ColumnData, ColumnType, Info, PackedBytes, PackedTexts,
    PullError, Values, View,
};

/// A row: the number of its view, its time, what happened to it, and its values.
pub struct Row {
    pub view: usize,
    pub time: u64,
    /// How many come or go. With a key, -2 is a key violation.
    pub diff: i64,
    pub values: Vec<Option<String>>,
}

/// The rows of one write.
pub struct TestBatch {
    pub info: Info,
    pub rejected: Vec<(u64, String, String)>,
    chunks: Vec<Chunk>,
    next: usize,
}

impl TestBatch {
    /// A batch of chunks with at most this many rows.
    pub fn new(views: &[core::View], info: Info, rows: &[Row], in_chunk: usize) -> Self {
        let mut chunks: Vec<(u64, CoreChunk)> = Vec::new();
        for (at, row) in rows.iter().enumerate() {
            let view = &views[row.view];
            let is_full = |(_, chunk): &(u64, CoreChunk)| {
                chunk.view as usize != row.view || chunk.rows() == in_chunk
            };
            if chunks.last().is_none_or(is_full) {
                let types = view.columns.iter().map(|column| &column.ty);
                chunks.push((at as u64, CoreChunk::new(row.view as u32, types)));
            }
            let (_, chunk) = chunks.last_mut().unwrap();
            decode(view, row, chunk);
        }
        TestBatch {
            info,
            rejected: Vec::new(),
            chunks: chunks
                .iter()
                .map(|(first, chunk)| of_guest(*first, chunk))
                .collect(),
            next: 0,
        }
    }
}

impl Batch for TestBatch {
    fn info(&self) -> Info {
        self.info.clone()
    }

    fn next(&mut self, _: u32) -> Result<Option<Chunk>, PullError> {
        let chunk = self.chunks.get(self.next).cloned();
        self.next += 1;
        Ok(chunk)
    }

    fn next_json(&mut self, _: u32) -> Result<Option<String>, PullError> {
        unreachable!("the sink pulls columns")
    }

    fn rewind(&mut self) {
        self.next = 0;
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError> {
        // As in the contract: the first refusal of a row stands.
        if self.rejected.iter().all(|(known, _, _)| *known != row) {
            self.rejected.push((row, category.into(), message.into()));
        }
        Ok(())
    }
}

/// A chunk with only this row.
pub fn chunk(view: &core::View, row: &Row) -> CoreChunk {
    let types = view.columns.iter().map(|column| &column.ty);
    let mut chunk = CoreChunk::new(0, types);
    decode(view, row, &mut chunk);
    chunk
}

/// The row as the contract has it in JSON.
pub fn json(view: &core::View, row: &Row) -> serde_json::Value {
    let chunk = chunk(view, row);
    let mut out = Vec::new();
    mz_sink_core::json::write_rows(&chunk, view, 0, 0..1, &mut out);
    let rows: serde_json::Value = serde_json::from_slice(&out).unwrap();
    rows[0]["row"].clone()
}

fn decode(view: &core::View, row: &Row, chunk: &mut CoreChunk) {
    let (envelope, state) = match (view.key.is_empty(), row.diff > 0) {
        (true, _) => (Envelope::Diff, row.diff.to_string()),
        (false, true) => (Envelope::Upsert, "upsert".into()),
        (false, false) => (Envelope::Upsert, "delete".into()),
    };
    let change = match envelope {
        Envelope::Upsert => "mz_state",
        Envelope::Diff => "mz_diff",
    };
    let own = ["mz_timestamp", "mz_progressed", change].map(String::from);
    let names = view.columns.iter().map(|column| column.name.clone());
    let names: Vec<_> = own.into_iter().chain(names).collect();
    let time = row.time.to_string();
    let own = [
        Some(time.as_bytes()),
        Some(&b"f"[..]),
        Some(state.as_bytes()),
    ];
    let values = row
        .values
        .iter()
        .map(|value| value.as_ref().map(String::as_bytes));
    let mut values: Vec<_> = own.into_iter().chain(values).collect();
    values.resize(names.len(), None);
    let decoder = Decoder::new(view, envelope, &names).unwrap();
    decoder.decode(values.as_slice(), chunk).unwrap();
    if envelope == Envelope::Upsert && (row.diff == -2 || !chunk.counts.is_empty()) {
        chunk.counts.resize(chunk.rows() - 1, 1);
        chunk.counts.push(row.diff.unsigned_abs());
    }
}

fn of_guest(first_row: u64, chunk: &CoreChunk) -> Chunk {
    let columns = chunk.columns.iter().map(|column| {
        let values = match &column.values {
            CoreValues::Booleans(v) => Values::Booleans(v.clone()),
            CoreValues::Ints(v) => Values::Ints(v.clone()),
            CoreValues::Uints(v) => Values::Uints(v.clone()),
            CoreValues::Floats(v) => Values::Floats(v.clone()),
            CoreValues::Texts(p) => {
                Values::Texts(PackedTexts::new(p.offsets.clone(), p.data.clone()).unwrap())
            }
            CoreValues::Bytes(p) => {
                Values::Bytes(PackedBytes::new(p.offsets.clone(), p.data.clone()).unwrap())
            }
            other => panic!("no case for {:?}", std::mem::discriminant(other)),
        };
        ColumnData::new(column.validity.clone(), values)
    });
    let chunk = ChunkParts {
        view: chunk.view,
        rows: chunk.rows() as u32,
        first_row,
        timestamps: chunk.timestamps.clone(),
        ops: chunk.ops.clone(),
        counts: chunk.counts.clone(),
        ordinals: chunk.ordinals.clone(),
        columns: columns.collect(),
    };
    Chunk::new(chunk).unwrap()
}

/// A view from its columns, such as `id integer, name text`, and its key.
pub fn view(name: &str, columns: &str, key: &[&str]) -> core::View {
    let columns: Vec<_> = columns
        .split(", ")
        .map(|column| {
            let (name, ty) = column.split_once(' ').unwrap();
            core::Column {
                name: name.into(),
                ty: mz_sink_core::catalog::column_type(ty, -1),
                nullable: true,
            }
        })
        .collect();
    let position = |name: &&str| {
        columns
            .iter()
            .position(|column| column.name == **name)
            .unwrap()
    };
    core::View {
        name: name.into(),
        key: key.iter().map(position).collect(),
        joined: 0,
        keeps_history: false,
        columns,
    }
}

/// The view as the sink sees it.
pub fn for_sink(view: &core::View) -> View {
    let column = |column: &core::Column| Column {
        name: column.name.clone(),
        ty: column_type(&column.ty),
        nullable: column.nullable,
    };
    View {
        name: view.name.clone(),
        columns: view.columns.iter().map(column).collect(),
        key: view.key.clone(),
    }
}

fn column_type(ty: &core::ColumnType) -> ColumnType {
    use core::ColumnType as C;
    match ty {
        C::Boolean => ColumnType::Boolean,
        C::Int16 => ColumnType::Int16,
        C::Int32 => ColumnType::Int32,
        C::Int64 => ColumnType::Int64,
        C::Uint16 => ColumnType::Uint16,
        C::Uint32 => ColumnType::Uint32,
        C::Uint64 => ColumnType::Uint64,
        C::Float32 => ColumnType::Float32,
        C::Float64 => ColumnType::Float64,
        C::Numeric(scale) => ColumnType::Numeric(*scale),
        C::Text => ColumnType::Text,
        C::Bytes => ColumnType::Bytes,
        C::Uuid => ColumnType::Uuid,
        C::Json => ColumnType::Json,
        C::Date => ColumnType::Date,
        C::Time => ColumnType::Time,
        C::Timestamp => ColumnType::Timestamp,
        C::TimestampTz => ColumnType::TimestampTz,
        C::Interval => ColumnType::Interval,
        C::MzTimestamp => ColumnType::MzTimestamp,
        C::Other(name) => ColumnType::Other(name.clone()),
        other => panic!("no case for {other:?}"),
    }
}
