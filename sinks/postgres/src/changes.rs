//! Classifies the rows of a chunk as puts, deletes or refused rows.

use std::collections::HashMap;
use std::ops::Range;

use mz_sink_guest::{Chunk, ColumnData, ColumnType, Op, ValueRef};
use sha2::{Digest, Sha256};

use crate::form::Form;
use crate::json;
use crate::table::{Source, Table};

/// One row that is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Change {
    /// Its index in the chunk.
    pub row: usize,
    /// For a view without a key: the diff of the row's count.
    pub count: i64,
    /// For a view without a key: the digest of the row.
    pub id: u128,
}

impl Change {
    /// The change of a row that is not counted.
    pub fn of_row(row: usize) -> Self {
        let count = 1;
        let id = 0;
        Change { row, count, id }
    }
}

/// The changes of a chunk, one for each key.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Rows to insert or update, or whose count increases.
    pub puts: Vec<Change>,
    /// Rows to delete, or whose count decreases.
    pub gone: Vec<Change>,
    /// Refused rows whose older version stays; see [`Table::keeps_stale_rows`].
    pub stale: Vec<Change>,
    /// Rows that the table cannot store.
    pub refused: Vec<Refused>,
}

/// A row that the table cannot store.
#[derive(Debug)]
pub(crate) struct Refused {
    pub row: usize,
    /// The column of the table.
    pub column: usize,
    pub why: Why,
}

/// Why a table cannot store a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    NullInKey,
    Nul,
    /// Materialize keeps the keys `0` and `-0` apart, and a primary key does not.
    NegativeZero,
    /// The server would silently truncate trailing spaces beyond this many characters.
    Spaces(usize),
    /// The type of the column cannot hold the value, or would change it.
    DoesNotFit,
    /// The server cannot parse the key.
    InvalidKey,
}

impl Changes {
    /// Classifies the chunk's rows with these indexes into puts, deletes and refused rows.
    pub fn new(table: &Table, chunk: &Chunk, rows: impl Iterator<Item = usize>) -> Self {
        let suspects = Suspect::all(table, chunk);
        let mut changes = Changes::default();
        if table.is_counted {
            changes.count(chunk, rows, &suspects);
            return changes;
        }
        for row in rows {
            let change = Change::of_row(row);
            let bad = first_refusal(&suspects, chunk, row);
            let has_key = bad.as_ref().is_none_or(|bad| !table.is_key(bad.column));
            match (chunk.op(row), bad) {
                (Op::Put, None) => changes.puts.push(change),
                (Op::Put, Some(bad)) => {
                    changes.refused.push(bad);
                    changes.outdate(table, has_key.then_some(change));
                }
                // A key violation: the view still has the key. The host writes the dead letter.
                (Op::Delete, _) if chunk.count(row) > 1 => {
                    changes.outdate(table, has_key.then_some(change));
                }
                // A key that the table cannot store was never written, so there is nothing to
                // delete.
                (Op::Delete, _) => changes.gone.extend(has_key.then_some(change)),
            }
        }
        changes
    }

    /// Takes refused rows out of the puts, and returns them.
    pub fn withdraw(&mut self, table: &Table, is_refused: impl Fn(&Change) -> bool) -> Vec<Change> {
        let refused: Vec<_> = self.puts.extract_if(.., |put| is_refused(put)).collect();
        self.outdate(table, refused.iter().copied());
        refused
    }

    /// Keeps or deletes the older rows with the keys of refused ones.
    fn outdate(&mut self, table: &Table, refused: impl IntoIterator<Item = Change>) {
        if table.keeps_stale_rows {
            self.stale.extend(refused);
        } else if !table.is_counted {
            self.gone.extend(refused);
        }
    }

    /// Adds up the changes of equal rows.
    fn count(&mut self, chunk: &Chunk, rows: impl Iterator<Item = usize>, suspects: &[Suspect]) {
        let mut sums: Vec<Change> = Vec::new();
        let mut known: HashMap<u128, usize> = HashMap::new();
        for row in rows {
            let count = i64::try_from(chunk.count(row)).unwrap_or(i64::MAX);
            let count = match chunk.op(row) {
                Op::Put => count,
                Op::Delete => -count,
            };
            if let Some(bad) = first_refusal(suspects, chunk, row) {
                // The table never had the row, so there is nothing to delete.
                self.refused.extend((count > 0).then_some(bad));
                continue;
            }
            let id = digest(chunk.columns(), row);
            let at = *known.entry(id).or_insert(sums.len());
            match sums.get_mut(at) {
                Some(sum) => sum.count = sum.count.saturating_add(count),
                None => sums.push(Change { row, count, id }),
            }
        }
        for sum in sums {
            match sum.count {
                0 => {}
                1.. => self.puts.push(sum),
                _ => self.gone.push(sum),
            }
        }
    }
}

/// The puts among some rows of a chunk, by their digest.
pub(crate) fn equal_puts(chunk: &Chunk, rows: Range<usize>) -> HashMap<u128, Vec<Change>> {
    let mut puts: HashMap<_, Vec<_>> = HashMap::new();
    for row in rows.filter(|row| chunk.op(*row) == Op::Put) {
        let id = digest(chunk.columns(), row);
        let count = i64::try_from(chunk.count(row)).unwrap_or(i64::MAX);
        puts.entry(id).or_default().push(Change { row, count, id });
    }
    puts
}

/// A digest of some values of a row. It is stored, so it must stay the same in later versions.
pub(crate) fn digest<'a>(columns: impl IntoIterator<Item = &'a ColumnData>, row: usize) -> u128 {
    let mut hasher = Sha256::new();
    for column in columns {
        let Some(value) = column.get(row) else {
            hasher.update([0]);
            continue;
        };
        hasher.update([1]);
        match value {
            ValueRef::Bool(value) => hasher.update([value.into()]),
            ValueRef::Int(value) => hasher.update(value.to_le_bytes()),
            ValueRef::Uint(value) => hasher.update(value.to_le_bytes()),
            ValueRef::Float(value) => hasher.update(value.to_bits().to_le_bytes()),
            ValueRef::Text(value) => {
                hasher.update((value.len() as u64).to_le_bytes());
                hasher.update(value);
            }
            ValueRef::Bytes(value) => {
                hasher.update((value.len() as u64).to_le_bytes());
                hasher.update(value);
            }
        }
    }
    let digest: [u8; 32] = hasher.finalize().into();
    u128::from_be_bytes(std::array::from_fn(|at| digest[at]))
}

/// Returns the first reason why a row cannot be stored.
fn first_refusal(suspects: &[Suspect], chunk: &Chunk, row: usize) -> Option<Refused> {
    let Suspect { column, why, .. } = *suspects.iter().find(|suspect| suspect.is_in(chunk, row))?;
    Some(Refused { row, column, why })
}

/// A column of a chunk in which some value cannot be stored. Most chunks have none, so their rows
/// need not be looked at one by one.
struct Suspect {
    /// Its index in the table.
    column: usize,
    /// Its index in the view.
    source: usize,
    why: Why,
    is_json: bool,
}

impl Suspect {
    /// The suspects of a chunk. Key columns come first.
    fn all(table: &Table, chunk: &Chunk) -> Vec<Self> {
        let mut columns = Vec::new();
        for (at, column) in table.columns.iter().enumerate() {
            let Source::View(source) = column.source else {
                continue;
            };
            let suspect = |why| Suspect {
                column: at,
                source,
                why,
                is_json: column.form == Form::Scalar(ColumnType::Json),
            };
            let is_key = table.is_key(at);
            let data = chunk.columns().get(source);
            if is_key && !column.is_nullable_key && data.is_some_and(ColumnData::has_nulls) {
                columns.push(suspect(Why::NullInKey));
            }
            let may_have_nul = !column.form.is_plain() && (is_key || !table.replaces_nul);
            let possible = [
                (is_key && column.merges_zeros()).then_some(Why::NegativeZero),
                may_have_nul.then_some(Why::Nul),
                column.most_characters.map(Why::Spaces),
            ];
            let occurs = |suspect: &Suspect| (0..chunk.len()).any(|row| suspect.is_in(chunk, row));
            columns.extend(possible.into_iter().flatten().map(suspect).filter(occurs));
        }
        columns.sort_by_key(|suspect| !table.is_key(suspect.column));
        columns
    }

    fn is_in(&self, chunk: &Chunk, row: usize) -> bool {
        let data = chunk.columns().get(self.source);
        match (self.why, data.and_then(|data| data.get(row))) {
            (Why::NullInKey, value) => value.is_none(),
            (Why::Nul, Some(ValueRef::Text(text))) => {
                text.as_bytes().contains(&0) || self.is_json && json::nul_escape(text).is_some()
            }
            (Why::Spaces(most), Some(ValueRef::Text(text))) => {
                let rest = text.char_indices().nth(most).map(|(at, _)| &text[at..]);
                rest.is_some_and(|rest| rest.bytes().all(|byte| byte == b' '))
            }
            (Why::NegativeZero, Some(ValueRef::Float(value))) => {
                value == 0.0 && value.is_sign_negative()
            }
            // An array or a vector, or a text for a float column.
            (Why::NegativeZero, Some(ValueRef::Text(text))) => text
                .split(['{', '}', '[', ']', ','])
                .any(|part| part == "-0"),
            (Why::Nul | Why::NegativeZero | Why::Spaces(_), _)
            | (Why::DoesNotFit | Why::InvalidKey, _) => false,
        }
    }
}
