//! Rejects rows that turbopuffer would not accept. This is done for each row, because one such row
//! would make turbopuffer reject the whole request.

use std::collections::BTreeSet;

use mz_sink_guest::json::PlainText;
use mz_sink_guest::{Batch, Chunk, Error, Op, Values};

use crate::array;
use crate::ids::IdRule;
use crate::scalar::{self, DATETIME_MICROS, MICROS_PER_DAY};
use crate::schema::{Attribute, MAX_FILTERABLE_LEN, Table};
use crate::types::Encoding;
use crate::vector::{self, ColumnVectors};

/// Why an attribute cannot hold a value, or one of its elements.
#[derive(Clone, Copy)]
pub(crate) enum InvalidValue {
    Negative,
    NotFinite,
    YearOutOfRange,
    TooLong(usize),
    NotFlat,
}

impl InvalidValue {
    /// The category of the dead letter, and the end of its message.
    fn describe(self) -> (&'static str, String) {
        let keep = |why: &str| format!("{why}: declare it as string in `types` to keep it");
        match self {
            Self::Negative => ("negative-value", "is negative and declared as uint".into()),
            Self::NotFinite => ("not-finite", keep("is NaN or infinite")),
            Self::YearOutOfRange => ("year-out-of-range", keep("is outside the years 1 to 9999")),
            Self::TooLong(max @ MAX_FILTERABLE_LEN) => (
                "value-too-long",
                format!(
                    "is longer than {max} bytes: set `filterable = false` for it in `schema` to keep it"
                ),
            ),
            Self::TooLong(max) => ("value-too-long", format!("is longer than {max} bytes")),
            Self::NotFlat => (
                "not-a-flat-array",
                keep("has a NULL element or several dimensions"),
            ),
        }
    }
}

/// Why a row is rejected.
struct Refusal {
    row: usize,
    category: &'static str,
    message: String,
}

/// The rows of a chunk, by what happens to them.
#[derive(Default)]
pub(crate) struct Selection {
    /// To be written.
    pub(crate) accepted: Vec<u32>,
    /// Rejected, but with a valid key: an older document of that key must be hidden.
    pub(crate) keyed: Vec<u32>,
}

/// Rejects the rows that cannot be written, and returns the others. Their vectors are kept, so that each is
/// parsed only once.
pub(crate) fn screened<B: Batch>(
    table: &Table,
    chunk: &Chunk,
    batch: &mut B,
) -> Result<(Selection, ColumnVectors), Error> {
    if chunk.columns().len() != table.columns.len() {
        return Err(crate::encode::mismatch(table));
    }
    let mut refusals = Vec::new();
    screen_key(table, chunk, &mut refusals);
    let without_id: BTreeSet<usize> = refusals.iter().map(|refusal| refusal.row).collect();
    let mut vectors = ColumnVectors::new();
    for attribute in &table.attributes {
        screen_attribute(attribute, chunk, &mut refusals, &mut vectors);
    }
    if refusals.is_empty() {
        let accepted = (0..chunk.len() as u32).collect();
        let keyed = Vec::new();
        return Ok((Selection { accepted, keyed }, vectors));
    }
    refusals.sort_by_key(|refusal| refusal.row);
    refusals.dedup_by_key(|refusal| refusal.row);
    let mut accepted = vec![true; chunk.len()];
    let mut keyed = Vec::new();
    for refusal in refusals {
        batch.reject(
            chunk.position(refusal.row),
            refusal.category,
            &refusal.message,
        )?;
        accepted[refusal.row] = false;
        if !without_id.contains(&refusal.row) {
            keyed.push(refusal.row as u32);
        }
    }
    let kept = |&row: &u32| accepted[row as usize];
    let accepted = (0..chunk.len() as u32).filter(kept).collect();
    Ok((Selection { accepted, keyed }, vectors))
}

fn screen_key(table: &Table, chunk: &Chunk, refusals: &mut Vec<Refusal>) {
    for &index in &table.key {
        let column = &chunk.columns()[index];
        if column.has_nulls() {
            let null = |&row: &usize| column.is_null(row);
            refusals.extend((0..chunk.len()).filter(null).map(|row| Refusal {
                row,
                category: "null-key",
                message: format!(
                    "the key column `{}` of `{}` is NULL, so the row has no document id; replace NULL \
                     in the view, for example with COALESCE",
                    table.columns[index], table.view
                ),
            }));
        }
    }
    let IdRule::NonNegative { column } = table.id else {
        return;
    };
    if let Values::Ints(values) = chunk.columns()[column].values() {
        for (row, _) in values.iter().enumerate().filter(|(_, value)| **value < 0) {
            refusals.push(Refusal {
                row,
                category: "negative-id",
                message: "the key is negative and ids are unsigned: set `id_type = \"string\"`"
                    .into(),
            });
        }
    }
}

fn screen_attribute(
    attribute: &Attribute,
    chunk: &Chunk,
    refusals: &mut Vec<Refusal>,
    vectors: &mut ColumnVectors,
) {
    let column = &chunk.columns()[attribute.column];
    let mut refuse = |rows: &mut dyn Iterator<Item = usize>,
                      (category, why): (&'static str, String)| {
        refusals.extend(rows.filter(|&row| !column.is_null(row)).map(|row| Refusal {
            row,
            category,
            message: format!("attribute `{}` {why}", attribute.name),
        }));
    };
    let mut scratch = Vec::new();
    match (attribute.encoding, column.values()) {
        (Encoding::Unsigned, Values::Ints(values)) => refuse(
            &mut matching(values, |value| *value < 0),
            InvalidValue::Negative.describe(),
        ),
        (Encoding::Float | Encoding::Float32, Values::Floats(values)) => refuse(
            &mut matching(values, |value| !value.is_finite()),
            InvalidValue::NotFinite.describe(),
        ),
        (Encoding::NumericAsFloat, Values::Texts(texts)) => refuse(
            &mut (0..chunk.len()).filter(|&row| !scalar::is_finite(texts.get(row))),
            (
                "not-finite",
                "does not fit a float: declare it as string in `types` to keep it".into(),
            ),
        ),
        (Encoding::Datetime { .. }, Values::Ints(values)) => refuse(
            &mut matching(values, |value| !DATETIME_MICROS.contains(value)),
            InvalidValue::YearOutOfRange.describe(),
        ),
        (Encoding::Midnight, Values::Ints(days)) => refuse(
            &mut matching(days, |days| {
                !DATETIME_MICROS.contains(&days.saturating_mul(MICROS_PER_DAY))
            }),
            InvalidValue::YearOutOfRange.describe(),
        ),
        (Encoding::Text, Values::Texts(texts)) if texts.longest() > attribute.max_len => refuse(
            &mut (0..chunk.len()).filter(|&row| texts.get(row).len() > attribute.max_len),
            InvalidValue::TooLong(attribute.max_len).describe(),
        ),
        (Encoding::JsonText, Values::Texts(texts)) => refuse(
            &mut (0..chunk.len()).filter(|&row| {
                scratch.clear();
                attribute
                    .value_type
                    .write_json(texts.get(row), &mut scratch);
                scratch.len() > attribute.max_len
            }),
            InvalidValue::TooLong(attribute.max_len).describe(),
        ),
        (Encoding::SparseVector, Values::Texts(texts)) => refuse(
            &mut (0..chunk.len())
                .filter(|&row| vector::sparse(&attribute.value_type, texts.get(row)).is_none()),
            (
                "not-a-vector",
                "is not an object of numbers that fit 16-bit floats".into(),
            ),
        ),
        (Encoding::Array(element), Values::Texts(texts)) => {
            let ty = &attribute.value_type;
            let max_len = attribute.max_len;
            for row in (0..chunk.len()).filter(|&row| !column.is_null(row)) {
                scratch.clear();
                if let Err(invalid) =
                    array::push(ty, element, max_len, texts.get(row), &mut scratch)
                {
                    refuse(&mut std::iter::once(row), invalid.describe());
                }
            }
        }
        (Encoding::Vector { dimensions }, Values::Texts(texts)) => {
            let dimensions = dimensions as usize;
            for row in 0..chunk.len() {
                let parse = || vector::parsed(texts.get(row), dimensions);
                let numbers = (!column.is_null(row)).then(parse);
                let is_deleted = chunk.op(row) == Op::Delete;
                let why = match numbers {
                    None if is_deleted => continue,
                    None => "is null, and every document must have a vector",
                    Some(Some(numbers)) if numbers.len() == dimensions => {
                        vectors.insert((attribute.column, row), numbers);
                        continue;
                    }
                    Some(Some(_)) => "does not have the number of dimensions set in `vectors`",
                    Some(None) => "is not a list of finite numbers",
                };
                refusals.push(Refusal {
                    row,
                    category: "not-a-vector",
                    message: format!("attribute `{}` {why}", attribute.name),
                });
            }
        }
        (Encoding::Plain(PlainText::Base64), Values::Bytes(bytes))
            if base64_len(bytes.longest()) > attribute.max_len =>
        {
            refuse(
                &mut (0..chunk.len())
                    .filter(|&row| base64_len(bytes.get(row).len()) > attribute.max_len),
                (
                    "value-too-long",
                    format!("is longer than {} bytes in base64", attribute.max_len),
                ),
            );
        }
        _ => {}
    }
}

fn matching<T>(values: &[T], refused: impl Fn(&T) -> bool) -> impl Iterator<Item = usize> {
    let rows = values.iter().enumerate();
    rows.filter(move |(_, value)| refused(value))
        .map(|(row, _)| row)
}

fn base64_len(bytes: usize) -> usize {
    bytes.div_ceil(3) * 4
}
