//! The WHERE clause of UPDATE, DELETE and views: comparisons of columns with literals.

use std::cmp::Ordering;

use crate::changes::position;
use crate::error::SqlError;
use crate::literal::stored_text;
use crate::object::Object;
use crate::row::Row;
use crate::slice::Slice;
use crate::statement::Literal;
use crate::types::{TEXT, is_small_integer};

/// `real`, `double precision`, `numeric` and `uint8`.
const OTHER_NUMBERS: [u32; 4] = [700, 701, 1700, 16464];

/// Booleans, strings, dates, times and UUIDs, whose canonical text sorts like their values.
const SORTED_AS_TEXT: [u32; 10] = [16, 17, 25, 1042, 1043, 1082, 1083, 1114, 1184, 2950];

/// Whether an ordering satisfies a comparison.
pub(crate) type Operator = fn(Ordering) -> bool;

#[derive(Debug, Clone)]
pub(crate) enum Filter {
    Compare(String, Operator, Literal),
    IsNull(String),
    Slice(Slice<String>),
    Not(Box<Filter>),
    And(Vec<Filter>),
    Or(Vec<Filter>),
}

/// `None` is SQL's unknown.
pub(crate) type Predicate = Box<dyn Fn(&Row) -> Option<bool> + Send + Sync>;

impl Filter {
    /// Whether it is false whatever the row is.
    pub(crate) fn is_false(&self) -> bool {
        match self {
            Self::And(parts) => parts.iter().any(Self::is_false),
            Self::Or(parts) => parts.iter().all(Self::is_false),
            _ => false,
        }
    }

    /// Resolves the columns, and converts the literals to their types.
    pub(crate) fn bind(&self, object: &Object) -> Result<Predicate, SqlError> {
        Ok(match self {
            Self::Compare(column, operator, literal) => {
                comparison(object, column, *operator, literal)?
            }
            Self::IsNull(column) => {
                let at = position(object, column)?;
                Box::new(move |row| Some(row[at].is_none()))
            }
            Self::Slice(slice) => {
                let slice = slice.resolve(&mut object.columns.clone())?;
                Box::new(move |row| Some(slice.select_row(row).is_some()))
            }
            Self::Not(inner) => {
                let inner = inner.bind(object)?;
                Box::new(move |row| inner(row).map(|holds| !holds))
            }
            Self::And(parts) | Self::Or(parts) => {
                let decisive = matches!(self, Self::Or(_));
                let parts: Vec<_> = parts
                    .iter()
                    .map(|part| part.bind(object))
                    .collect::<Result<_, _>>()?;
                Box::new(move |row| {
                    let mut result = Some(!decisive);
                    for value in parts.iter().map(|part| part(row)) {
                        if value == Some(decisive) {
                            return value;
                        }
                        result = result.and(value);
                    }
                    result
                })
            }
        })
    }
}

fn comparison(
    object: &Object,
    name: &str,
    operator: Operator,
    literal: &Literal,
) -> Result<Predicate, SqlError> {
    let at = position(object, name)?;
    let column = &object.columns[at];
    let wanted = literal
        .text()
        .map(|text| stored_text(column, text))
        .transpose()?;
    let is_equality = operator(Ordering::Less) == operator(Ordering::Greater);
    let order = value_order(if is_equality { TEXT } else { column.oid })?;
    Ok(Box::new(move |row| {
        order(row[at].as_deref()?, wanted.as_deref()?).map(operator)
    }))
}

type ValueOrder = fn(&str, &str) -> Option<Ordering>;

/// How the values of a type are compared.
pub(crate) fn value_order(oid: u32) -> Result<ValueOrder, SqlError> {
    if SORTED_AS_TEXT.contains(&oid) {
        Ok(|a, b| Some(a.cmp(b)))
    } else if is_small_integer(oid) || OTHER_NUMBERS.contains(&oid) {
        Ok(compare_numbers)
    } else {
        Err(SqlError::unsupported(
            "ordering this type in UPDATE, DELETE or a view",
        ))
    }
}

fn compare_numbers(a: &str, b: &str) -> Option<Ordering> {
    if let (Ok(a), Ok(b)) = (a.parse::<i128>(), b.parse::<i128>()) {
        return Some(a.cmp(&b));
    }
    Some(a.parse::<f64>().ok()?.total_cmp(&b.parse().ok()?))
}
