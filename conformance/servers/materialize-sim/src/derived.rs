//! Computes the rows of a view from those of its input.

use std::sync::{Arc, Mutex};

use crate::error::SqlError;
use crate::filter::Predicate;
use crate::ledger::{Ledger, Updates};
use crate::object::{Content, Object};
use crate::print::Printer;
use crate::record::{RecordFormat, md5};
use crate::reduce::Reduce;
use crate::refresh::Refresh;
use crate::row::{Row, SharedChange, consolidate};
use crate::types::{Column, FLOAT8, INT4, INT8, NUMERIC, TEXT};
use crate::{lock, run_blocking};

/// How a view computes its rows from those of one input.
pub(crate) struct Derivation {
    pub(crate) input: Arc<Object>,
    pub(crate) filter: Option<Predicate>,
    /// Whether the optimizer would remove the input, because of `WHERE false`.
    pub(crate) is_empty: bool,
    pub(crate) reduce: Option<Reduce>,
    pub(crate) outputs: Outputs,
    /// Computes further rows from the same input, for `UNION ALL`.
    pub(crate) union: Option<Box<Derivation>>,
}

impl Derivation {
    /// The history of a view that is created now.
    pub(crate) fn ledger(&self, now: u64, refresh: Option<Refresh>) -> Ledger {
        if self.is_empty {
            return Ledger::constant(Updates::default());
        }
        let Content::Ledger(input) = &self.input.content else {
            return Ledger::new(now + 1);
        };
        let period_ms = refresh.map(|refresh| refresh.period_ms);
        lock(input).derive(period_ms, self.initial(), |updates| self.apply(updates))
    }

    /// The view's rows while its input is empty.
    fn initial(&self) -> Updates {
        let rows = self.reduce.as_ref().map(Reduce::initial);
        self.outputs.apply(&rows.unwrap_or_default())
    }

    /// Computes the view from the closed times of its input, and holds no lock meanwhile.
    pub(crate) fn scan(&self) -> Option<Content> {
        let Content::Ledger(input) = &self.input.content else {
            return None;
        };
        if self.is_empty {
            return None;
        }
        let closed = lock(input).closed();
        let ledger =
            run_blocking(|| closed.derive(None, self.initial(), |updates| self.apply(updates)));
        Some(Content::Ledger(Arc::new(Mutex::new(ledger))))
    }

    /// Returns the view's updates for the next updates of its input, whose errors it inherits.
    pub(crate) fn apply(&self, input: &Updates) -> Updates {
        let filtered: Option<Vec<_>> = self.filter.as_ref().map(|holds| {
            let changes = input.changes.iter();
            changes
                .filter(|(row, _)| holds(row) == Some(true))
                .cloned()
                .collect()
        });
        let changes = filtered.as_ref().unwrap_or(&input.changes);
        let mut updates = match &self.reduce {
            Some(reduce) => self.outputs.apply(&reduce.apply(changes)),
            None => self.outputs.apply(changes),
        };
        if let Some(second) = &self.union {
            updates.changes.extend(second.apply(input).changes);
            updates.changes = consolidate(&updates.changes);
        }
        updates.errors.extend(input.errors.iter().cloned());
        updates
    }

    /// The key of the grouping or of the input, if the view keeps all of its columns.
    pub(crate) fn key(&self) -> Option<Vec<usize>> {
        let key = match &self.reduce {
            _ if self.union.is_some() => return None,
            Some(reduce) => reduce.key.clone(),
            None => self.input.key()?.into_iter().map(Scalar::Column).collect(),
        };
        let output = |part| {
            self.outputs
                .0
                .iter()
                .position(|(scalar, _)| *scalar == part)
        };
        let mut key: Vec<usize> = key.into_iter().map(output).collect::<Option<_>>()?;
        key.sort_unstable();
        Some(key)
    }
}

/// The value of each column, with the column's type.
pub(crate) struct Outputs(pub(crate) Vec<(Scalar, u32)>);

/// An expression that computes a value from a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Scalar {
    /// The column at this position.
    Column(usize),
    /// `round` of the `float8` column at this position.
    Round(usize),
    /// The column at this position, cast to `int`.
    ToInteger(usize),
    /// The column at this position, which has this type, cast to `text`.
    ToText(usize, u32),
    /// The MD5 of the whole row.
    Digest(RecordFormat),
    /// The NULL of this type.
    Null(String),
    Number(i128),
    Binary(Operator, Box<Scalar>, Box<Scalar>),
}

/// The operators for integers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Plus,
    Minus,
    Times,
    Divide,
}

impl Outputs {
    /// Returns the changes of the view for changes of its input.
    pub(crate) fn apply(&self, input: &[SharedChange]) -> Updates {
        let mut derived = Updates::default();
        for (row, diff) in input {
            match self.row(row) {
                Ok(row) => derived.changes.push((Arc::new(row), *diff)),
                Err(text) => derived.errors.push((text, *diff)),
            }
        }
        derived.changes = consolidate(&derived.changes);
        derived
    }

    fn row(&self, input: &Row) -> Result<Row, String> {
        self.0
            .iter()
            .map(|(output, oid)| output.value(input, *oid))
            .collect()
    }
}

fn fits(number: i128, oid: u32) -> bool {
    match oid {
        INT4 => i32::try_from(number).is_ok(),
        _ => i64::try_from(number).is_ok(),
    }
}

/// Keeps the sign of a zero. So `0` and `-0` are different keys, as in the recording
/// `float_zero_keys`.
fn round(text: &str) -> String {
    match text.parse::<f64>() {
        // Larger values have no fraction, and may be printed with an exponent.
        Ok(number) if number.abs() < 1e15 => number.round_ties_even().to_string(),
        _ => text.to_owned(),
    }
}

impl Scalar {
    /// Returns the text of the value, whose type is `oid`. Only arithmetic can fail.
    pub(crate) fn value(&self, row: &Row, oid: u32) -> Result<Option<String>, String> {
        match self {
            // The text is copied unchanged, whatever its type is.
            Self::Column(at) => Ok(row[*at].clone()),
            Self::Round(at) => Ok(row[*at].as_deref().map(round)),
            Self::ToText(at, oid) => Ok(row[*at]
                .as_deref()
                .map(|value| Printer::default().print(*oid, value).into())),
            Self::Digest(format) => Ok(Some(md5(&format.text(row)))),
            computed => match computed.integer(row)? {
                Some(number) if !fits(number, oid) => Err("integer out of range".to_owned()),
                number => Ok(number.map(|number| number.to_string())),
            },
        }
    }

    /// Returns the value; `None` for NULL.
    fn integer(&self, row: &Row) -> Result<Option<i128>, String> {
        let (operator, left, right) = match self {
            Self::Null(_) => return Ok(None),
            Self::Number(number) => return Ok(Some(*number)),
            Self::Column(at) => {
                let number = row[*at].as_deref().map(str::parse);
                return number.transpose().map_err(|_| "invalid integer".to_owned());
            }
            Self::ToInteger(at) => {
                let parse = |text: &str| {
                    let invalid =
                        |cause| format!("invalid input syntax for type integer: {cause}: {text:?}");
                    text.trim().parse::<i32>().map(i128::from).map_err(invalid)
                };
                return row[*at].as_deref().map(parse).transpose();
            }
            Self::Round(_) | Self::ToText(..) | Self::Digest(_) => {
                return Err("invalid integer".to_owned());
            }
            Self::Binary(operator, left, right) => (operator, left, right),
        };
        let Some(left) = left.integer(row)? else {
            return Ok(None);
        };
        let Some(right) = right.integer(row)? else {
            return Ok(None);
        };
        let result = match operator {
            Operator::Plus => left.checked_add(right),
            Operator::Minus => left.checked_sub(right),
            Operator::Times => left.checked_mul(right),
            Operator::Divide if right == 0 => return Err("division by zero".to_owned()),
            Operator::Divide => left.checked_div(right),
        };
        result.map(Some).ok_or("integer out of range".to_owned())
    }

    /// Returns the view's column for this value.
    pub(crate) fn column(
        &self,
        name: Option<String>,
        input: &[Column],
    ) -> Result<Column, SqlError> {
        let oid = match self {
            Self::Column(at) => {
                let mut column = input[*at].clone();
                column.name = name.unwrap_or(column.name);
                return Ok(column);
            }
            Self::Null(ty) => {
                let name = name.as_deref().unwrap_or("?column?");
                return Column::new(name, ty)
                    .map_err(|_| SqlError::unsupported("a NULL of this type"));
            }
            Self::Round(_) => {
                let name = name.as_deref().unwrap_or("round");
                return Ok(Column::exact(name, "double precision", FLOAT8, -1));
            }
            Self::ToText(at, _) => {
                let name = name.as_deref().unwrap_or(&input[*at].name);
                return Ok(Column::exact(name, "text", TEXT, -1));
            }
            Self::Digest(_) => {
                return Ok(Column::exact(
                    name.as_deref().unwrap_or("md5"),
                    "text",
                    TEXT,
                    -1,
                ));
            }
            other => other.integer_type(input)?,
        };
        let name = name.unwrap_or_else(|| "?column?".to_owned());
        let sql_type = if oid == INT4 { "integer" } else { "bigint" };
        Ok(Column::exact(name, sql_type, oid, -1))
    }

    fn integer_type(&self, input: &[Column]) -> Result<u32, SqlError> {
        match self {
            Self::Number(number) if i32::try_from(*number).is_ok() => Ok(INT4),
            Self::Number(_) => Ok(INT8),
            Self::ToInteger(_) => Ok(INT4),
            Self::Column(at) => match input[*at].oid {
                oid @ (INT4 | INT8) => Ok(oid),
                NUMERIC => Err(SqlError::unsupported("arithmetic of numerics")),
                _ => Err(SqlError::unsupported("arithmetic of anything but integers")),
            },
            Self::Round(_) | Self::ToText(..) | Self::Digest(_) | Self::Null(_) => {
                Err(SqlError::unsupported("arithmetic of anything but integers"))
            }
            Self::Binary(_, left, right) => {
                let left = left.integer_type(input)?;
                let right = right.integer_type(input)?;
                Ok(if left == INT4 { right } else { left })
            }
        }
    }
}
