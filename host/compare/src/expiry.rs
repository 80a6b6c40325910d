//! When rows expire in a target, as its sink declares with `mz:expiry` (see `wit/README.md`).

use mz_sink_core::chunk::{Chunk, Value};
use mz_sink_core::types::{ColumnType, View};
use serde::Deserialize;

/// The member name that marks a page's first element as an expiry declaration rather than a row.
pub(super) const EXPIRY: &str = "mz:expiry";

const DAY_MS: i64 = 86_400_000;

#[derive(Deserialize)]
struct Declaration {
    now_ms: u64,
    column: Option<String>,
    default_ms: Option<u64>,
}

/// The expiry of a view's rows. Times are Unix milliseconds on the target's clock.
#[derive(Clone, Debug)]
pub struct Expiry {
    /// The time at which the first page was read.
    pub now_ms: u64,
    column: Option<(usize, ColumnType)>,
    default_ms: Option<u64>,
}

impl Expiry {
    pub(super) fn parse(view: &View, json: &str) -> Option<Self> {
        let declared: Declaration = serde_json::from_str(json).ok()?;
        let mut columns = view.columns.iter().enumerate();
        let column = columns.find(|(_, column)| Some(&column.name) == declared.column.as_ref());
        Some(Self {
            now_ms: declared.now_ms,
            column: column.map(|(index, column)| (index, column.ty.clone())),
            default_ms: declared.default_ms,
        })
    }

    /// Returns the earliest time at which a row of the view can expire, or `None` if it never does.
    pub fn of_row(&self, chunk: &Chunk, row: usize) -> Option<u64> {
        let Some((index, ty)) = &self.column else {
            return self.default_ms;
        };
        let time = match (chunk.columns[*index].get(row), ty) {
            (Value::Int(days), ColumnType::Date) => days.saturating_mul(DAY_MS),
            (Value::Int(micros), ColumnType::Timestamp | ColumnType::TimestampTz) => micros / 1000,
            (Value::Uint(time), ColumnType::MzTimestamp) => return Some(time),
            _ => return self.default_ms,
        };
        Some(time.try_into().unwrap_or(0))
    }
}
