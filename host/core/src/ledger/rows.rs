//! Converts rows to ledger keys and digests, and keys back to rows.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::entry::{State, Version};
use super::page::{Corrupt, append};
use super::record::RecordHasher;
use crate::catalog::column_type;
use crate::chunk::{Chunk, Value};
use crate::spelling::{Spelling, has_spellings};
use crate::text;
use crate::types::{ColumnType, Envelope, Op, Timestamp, View};
use crate::view_identity::ViewIdentity;

/// The columns from which a ledger table's keys and digests are derived. Each column name maps to
/// the name of its type's text form. Two types share a text form if they print equal values
/// identically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Layout {
    /// The columns of a ledger key: the view's key, or all columns under the diff envelope.
    key: BTreeMap<String, String>,
    /// The columns of a row digest: all columns, or none under the diff envelope.
    digested: BTreeMap<String, String>,
    /// Whether digests are seahashes of the record text, which Materialize can compute too. Ledgers
    /// written by release 71a3aa4 use XXH3 instead.
    #[serde(default)]
    has_record_digests: bool,
}

impl Layout {
    /// Returns the layout of `view` under `envelope`.
    pub fn of(view: &View, envelope: Envelope) -> Self {
        let columns = view
            .columns
            .iter()
            .map(|column| (column.name.clone(), text_form(&column.ty)));
        Self::new(columns.collect(), &view.key_names(), envelope)
    }

    /// Returns the layout of a view as a checkpoint records it.
    pub fn recorded(view: &ViewIdentity) -> Self {
        let column = |(name, ty): (String, String)| (name, text_form(&column_type(&ty, -1)));
        let columns = view.columns.iter().cloned().map(column);
        Self::new(columns.collect(), &view.key, view.envelope)
    }

    fn new(
        mut digested: BTreeMap<String, String>,
        key_names: &[String],
        envelope: Envelope,
    ) -> Self {
        let mut key = digested.clone();
        match envelope {
            Envelope::Upsert => key.retain(|name, _| key_names.contains(name)),
            Envelope::Diff => digested.clear(),
        }
        Self {
            key,
            digested,
            has_record_digests: envelope == Envelope::Upsert,
        }
    }

    /// Returns a copy of this layout that uses the digest function of `other`.
    #[must_use]
    pub fn with_digests_of(&self, other: &Self) -> Self {
        Self {
            has_record_digests: other.has_record_digests,
            ..self.clone()
        }
    }

    /// Returns the salt that is prepended to a row's text before hashing. The salt depends on the
    /// columns, so that digests in different layouts never match. It is long enough to fill all
    /// four lanes of seahash. `seed` is the manifest's seed.
    pub fn salt(&self, seed: u64) -> String {
        let mut input = Vec::new();
        append(&(seed, &self.digested), &mut input);
        hex::encode(Sha256::digest(input))
    }

    /// Returns the layout whose key columns are those by which a receiver of events identifies a
    /// row of `view`. These are the view's key columns, or all columns if the view has no key.
    pub fn identifying(view: &View) -> Self {
        if view.key.is_empty() {
            Self::of(view, Envelope::Diff)
        } else {
            Self::of(view, Envelope::Upsert)
        }
    }

    /// Returns the layout whose key columns identify a row of `view` within its destination, or `None`
    /// if the keys in this layout cannot. Of the columns in `routed_by`, it has those that these keys have.
    pub fn locating(&self, view: &View, routed_by: &[String]) -> Option<Self> {
        let mut locating = Self::identifying(view);
        let mut routing = Self::of(view, Envelope::Diff).key;
        routing.retain(|name, form| routed_by.contains(name) && self.key.get(name) == Some(form));
        locating.key.append(&mut routing);
        (self.identifies_rows_of(view) || self.key == locating.key).then_some(locating)
    }

    /// Returns whether ledger keys are whole rows, as under the diff envelope.
    pub fn has_whole_rows(&self) -> bool {
        self.digested.is_empty()
    }

    /// Returns whether a ledger key in this layout is enough to identify a row of `view`.
    pub fn identifies_rows_of(&self, view: &View) -> bool {
        let key = Self::identifying(view).key;
        if !self.has_whole_rows() || view.key.is_empty() {
            return self.key == key;
        }
        key.iter()
            .all(|(name, form)| self.key.get(name) == Some(form))
    }

    /// Returns whether a resync can compare ledger entries in this layout with the rows of `view`.
    /// Normally the ledger keys must have the same columns. If the sink receives previous rows
    /// (`pairs_rows`), the columns may differ, because the stored rows can be
    /// [converted](Self::convert). The columns in common must still have the same text form.
    pub fn can_resync(&self, view: &View, envelope: Envelope, pairs_rows: bool) -> bool {
        let now = Self::of(view, envelope);
        let mut columns = self.key.iter();
        let agrees =
            columns.all(|(name, form)| now.key.get(name).is_none_or(|current| current == form));
        now.has_key_of(self)
            || (pairs_rows && agrees && self.has_whole_rows() && self.identifies_rows_of(view))
    }

    /// Converts `key` to the layout `to`, and appends it to `out`. A column becomes NULL if this
    /// layout lacks it or has it in a different text form.
    ///
    /// # Errors
    /// Returns an error if `key` is not a key in this layout.
    pub fn convert(&self, mut key: &[u8], to: &Self, out: &mut Vec<u8>) -> Result<(), Corrupt> {
        // Both layouts are sorted by column name, so a single merge pass suffices.
        let mut columns = self.key.iter().peekable();
        for target_column in &to.key {
            let mut found = None;
            while let Some(column) = columns.next_if(|(name, _)| *name <= target_column.0) {
                let value: Option<&[u8]>;
                (value, key) = postcard::take_from_bytes(key).map_err(|_| Corrupt)?;
                found = if column == target_column { value } else { None };
            }
            append(&found.map(serde_bytes::Bytes::new), out);
        }
        Ok(())
    }

    /// Returns a converter between the old and new spellings of ledger keys. Returns `None` if all
    /// Materialize releases print the key columns identically. `view` supplies the element types of
    /// collections, which a layout does not record.
    pub fn respeller(&self, view: &View) -> Option<KeyRespeller> {
        let type_of = |(name, form): (&String, &String)| {
            let mut columns = view.columns.iter();
            let column =
                columns.find(|column| column.name == *name && text_form(&column.ty) == *form);
            column.map_or_else(|| column_type(form, -1), |column| column.ty.clone())
        };
        let types: Vec<_> = self.key.iter().map(type_of).collect();
        types
            .iter()
            .any(has_spellings)
            .then_some(KeyRespeller(types))
    }

    /// Returns whether this layout and `other` have the same kind of ledger key, so that a key
    /// identifies the same row in both.
    pub fn has_key_of(&self, other: &Self) -> bool {
        self.key == other.key && self.has_whole_rows() == other.has_whole_rows()
    }

    /// Returns whether this layout differs from `older` only by having more columns.
    pub fn adds_columns_to(&self, older: &Self) -> bool {
        if !self.has_whole_rows() {
            return self.extends(older) && self.digested != older.digested;
        }
        let is_kept = |(name, form)| self.key.get::<String>(name) == Some(form);
        older.has_whole_rows() && self.key != older.key && older.key.iter().all(is_kept)
    }

    /// Returns whether a row that was delivered in the `older` layout can count as unchanged in this
    /// one. With `needs_all_columns`, the receiver must also get every added column.
    pub fn can_match(&self, older: &Self, needs_all_columns: bool) -> bool {
        self.extends(older) && !(needs_all_columns && self.adds_columns_to(older))
    }

    /// Returns whether digests in the `older` layout can be computed from rows in this layout.
    pub fn extends(&self, older: &Self) -> bool {
        let mut columns = older.digested.iter();
        self.has_key_of(older) && columns.all(|(name, form)| self.digested.get(name) == Some(form))
    }
}

/// Converts ledger keys between [spellings](crate::spelling): the ways in which different releases
/// of Materialize print the same value.
#[derive(Debug)]
pub struct KeyRespeller(Vec<ColumnType>);

impl KeyRespeller {
    /// Returns whether `key` uses the old or the new spelling, or `None` if both are identical.
    ///
    /// # Errors
    /// Returns an error if `key` is not a key in this layout.
    pub fn spelling(&self, mut key: &[u8]) -> Result<Option<Spelling>, Corrupt> {
        for ty in &self.0 {
            let value: Option<&[u8]>;
            (value, key) = postcard::take_from_bytes(key).map_err(|_| Corrupt)?;
            if let Some(spelling) = value.and_then(|text| Spelling::of(ty, text)) {
                return Ok(Some(spelling));
            }
        }
        Ok(None)
    }

    /// Converts `key` to the new spelling, and appends it to `out`.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::spelling`].
    pub fn upgrade(&self, mut key: &[u8], out: &mut Vec<u8>) -> Result<(), Corrupt> {
        for ty in &self.0 {
            let value: Option<&[u8]>;
            (value, key) = postcard::take_from_bytes(key).map_err(|_| Corrupt)?;
            let new = value.and_then(|text| Spelling::New.apply(ty, text));
            let value = new.as_deref().map(str::as_bytes).or(value);
            append(&value.map(serde_bytes::Bytes::new), out);
        }
        Ok(())
    }
}

/// Returns the name of a type's text form. Types that share a text form print equal values
/// identically. Manifests store these names, so they must not change.
fn text_form(ty: &ColumnType) -> String {
    use ColumnType as T;
    match ty {
        T::Int16 | T::Int32 | T::Int64 | T::Uint16 | T::Uint32 | T::Uint64 | T::Numeric(_) => {
            "number"
        }
        T::Boolean => "boolean",
        T::Float32 => "real",
        T::Float64 => "double",
        T::Text => "text",
        T::Bytes => "bytea",
        T::Uuid => "uuid",
        T::Json => "jsonb",
        T::Date => "date",
        T::Time => "time",
        T::Timestamp => "timestamp",
        T::TimestampTz => "timestamptz",
        T::Interval => "interval",
        T::MzTimestamp => "mz_timestamp",
        T::Other(name) => return crate::typed::catalog_name(name),
    }
    .into()
}

/// Encodes the rows of one view as ledger keys and entries.
#[derive(Debug)]
pub struct RowCodec {
    types: Vec<ColumnType>,
    key: Vec<usize>,
    digested: Vec<usize>,
    /// The seed of XXH3 digests. It depends on the layout, so that digests in different layouts
    /// never match.
    seed: u64,
    record: Option<RecordHasher>,
    /// The positions of the columns that are digested as an older server would have printed them.
    respelled: Vec<usize>,
    /// The positions of the view's columns that the layout lacks because they were added later. A
    /// row counts as delivered only if it is NULL in all of these columns.
    added: Vec<usize>,
    scratch: Vec<u8>,
}

impl RowCodec {
    /// Creates a codec that encodes rows of `view` as entries in `layout`. The view's own layout
    /// must [extend](Layout::extends) `layout`. `seed` is the manifest's seed.
    pub fn new(view: &View, layout: &Layout, seed: u64) -> Self {
        let positions = |columns: &BTreeMap<String, String>| {
            let position = |name: &String| view.columns.iter().position(|c| c.name == *name);
            columns.keys().filter_map(position).collect()
        };
        let mut scratch = Vec::new();
        append(&layout.digested, &mut scratch);
        Self {
            types: view.columns.iter().map(|c| c.ty.clone()).collect(),
            key: positions(&layout.key),
            digested: positions(&layout.digested),
            seed: xxh3_64_with_seed(&scratch, seed),
            record: layout
                .has_record_digests
                .then(|| RecordHasher::new(&layout.salt(seed))),
            respelled: Vec::new(),
            added: Vec::new(),
            scratch,
        }
    }

    /// Returns a codec that digests values as an older server printed them, or `None` if no column
    /// is affected.
    ///
    /// Key columns are not respelled, so that a row whose key has a new spelling is sent once more.
    /// The ledger's entry for the old key may be outdated, because a later delete may have been
    /// recorded under the new spelling.
    pub fn with_old_spellings(mut self) -> Option<Self> {
        let is_respelled = |at: &&usize| has_spellings(&self.types[**at]) && !self.key.contains(at);
        self.respelled = self.digested.iter().filter(is_respelled).copied().collect();
        (!self.respelled.is_empty()).then_some(self)
    }

    /// Makes the codec treat a row as undelivered if it has a non-NULL value in a column that the
    /// layout lacks.
    #[must_use]
    pub fn with_null_in_added_columns(mut self) -> Self {
        let is_added = |at: &usize| !self.digested.contains(at) && !self.key.contains(at);
        self.added = (0..self.types.len()).filter(is_added).collect();
        self
    }

    /// Overwrites `key` with the ledger key of a row, which encodes the key values in Materialize's
    /// text format.
    pub fn key(&mut self, chunk: &Chunk, row: usize, key: &mut Vec<u8>) {
        key.clear();
        for column in &self.key {
            let value = chunk.columns[*column].get(row);
            self.scratch.clear();
            text::write(value, &self.types[*column], &mut self.scratch);
            let text = (value != Value::Null).then_some(serde_bytes::Bytes::new(&self.scratch));
            append(&text, key);
        }
    }

    /// Returns the ledger entry that records the change at `row`.
    pub fn version(&mut self, chunk: &Chunk, row: usize) -> Version {
        let op = chunk.op(row);
        let count = chunk.count(row);
        let is_set = |column: &usize| chunk.columns[*column].get(row) != Value::Null;
        let state = match op {
            _ if self.digested.is_empty() => {
                let count = i64::try_from(count).unwrap_or(i64::MAX);
                State::Counted {
                    diff: if op == Op::Put { count } else { -count },
                    ordinal: chunk.ordinals[row],
                }
            }
            Op::Put if self.added.iter().any(is_set) => State::InFlight,
            Op::Put => State::Present(self.digest(chunk, row)),
            // A delete with a count above 1 marks a key violation. The sink may keep the key's
            // previous row in that case, so record the change as rejected.
            Op::Delete if count > 1 => State::Rejected,
            Op::Delete => State::Deleted,
        };
        Version::new(chunk.timestamps[row], state)
    }

    fn digest(&mut self, chunk: &Chunk, row: usize) -> [u8; 8] {
        let respell = |column: &usize| match chunk.columns[*column].get(row) {
            Value::Text(text) => Some((*column, Spelling::Old.apply(&self.types[*column], text)?)),
            _ => None,
        };
        let respelled: Vec<_> = self.respelled.iter().filter_map(respell).collect();
        let value_of = |column: usize| match respelled.iter().find(|(at, _)| *at == column) {
            Some((_, text)) => Value::Text(text.as_bytes()),
            None => chunk.columns[column].get(row),
        };
        if let Some(record) = &mut self.record {
            for column in &self.digested {
                record.push(value_of(*column), &self.types[*column]);
            }
            return record.finish().to_le_bytes();
        }
        let out = &mut self.scratch;
        out.clear();
        for column in &self.digested {
            let (kind, number, bytes) = match value_of(*column) {
                Value::Null => (0, 0, &[][..]),
                Value::Boolean(value) => (1, u64::from(value), &[][..]),
                Value::Int(value) => (1 + u8::from(value < 0), value.unsigned_abs(), &[][..]),
                Value::Uint(value) => (1, value, &[][..]),
                Value::Float(value) => (1, value.to_bits(), &[][..]),
                Value::Text(bytes) | Value::Bytes(bytes) => (3, bytes.len() as u64, bytes),
            };
            out.push(kind);
            out.extend_from_slice(&number.to_le_bytes());
            out.extend_from_slice(bytes);
        }
        xxh3_64_with_seed(out, self.seed).to_le_bytes()
    }

    /// Decodes a ledger key and appends it to `chunk` as a row, with NULL in all other columns. A
    /// negative `diff` makes the row a delete.
    ///
    /// # Errors
    /// Returns an error if the key does not fit the view's types. The chunk is unchanged then.
    pub fn push_row(
        &self,
        key: &[u8],
        (time, ordinal, diff): (Timestamp, u32, i64),
        chunk: &mut Chunk,
    ) -> Result<(), Corrupt> {
        let mut rest = key;
        let mut values = vec![None; self.types.len()];
        for column in &self.key {
            (values[*column], rest) =
                postcard::take_from_bytes::<Option<&[u8]>>(rest).map_err(|_| Corrupt)?;
        }
        let at = chunk.rows();
        chunk.timestamps.push(time);
        chunk
            .ops
            .push(if diff > 0 { Op::Put } else { Op::Delete } as u8);
        chunk.ordinals.push(ordinal);
        chunk.push_count(at, diff.unsigned_abs());
        let mut fits = true;
        for ((data, ty), value) in chunk.columns.iter_mut().zip(&self.types).zip(values) {
            let pushed = value.and_then(|value| text::push(&mut data.values, ty, value));
            if pushed.is_none() {
                fits &= value.is_none();
                data.values.push_null();
            }
            data.mark(at, pushed.is_none());
        }
        if !fits {
            chunk.pop();
            return Err(Corrupt);
        }
        Ok(())
    }

    /// Encodes a ledger key from the values of the view's key columns. Returns `None` if the ledger
    /// key needs other columns too.
    pub fn key_of_values(&self, view: &View, values: &[Option<String>]) -> Option<Vec<u8>> {
        let texts = view.key_names().into_iter().zip(values.iter().cloned());
        self.key_of_texts(view, &texts.collect())
    }

    /// Encodes a ledger key from values by column name, as a dead letter stores them. Returns
    /// `None` if a key column is missing.
    pub fn key_of_texts(
        &self,
        view: &View,
        texts: &BTreeMap<String, Option<String>>,
    ) -> Option<Vec<u8>> {
        let mut key = Vec::new();
        for column in &self.key {
            let text = texts.get(&view.columns[*column].name)?.as_ref();
            append(
                &text.map(|text| serde_bytes::Bytes::new(text.as_bytes())),
                &mut key,
            );
        }
        Some(key)
    }
}
