//! Example rows, with which templates and conditions are checked when the sink opens.

use std::rc::Rc;

use mz_sink_guest::text::Type;
use mz_sink_guest::{Column, ColumnType, View};

use crate::liquid::{Meaning, Object, Value};

/// With `key_only`, the other columns are null, as in a deletion.
pub(crate) fn example_row(view: &View, key_only: bool) -> Rc<Object> {
    let fields = view.columns.iter().enumerate().map(|(index, column)| {
        let is_null = key_only && !view.key.contains(&index);
        (
            column.name.as_str(),
            if is_null {
                Value::Null
            } else {
                example_value(view, column)
            },
        )
    });
    Object::new(fields).into()
}

fn example_value(view: &View, column: &Column) -> Value {
    match view.value_type(column) {
        Some(Type::Bytes) => "AA==".into(),
        Some(Type::Timestamp) => string("2026-01-31T12:00:00", Meaning::Instant),
        Some(Type::TimestampTz) => string("2026-01-31T12:00:00Z", Meaning::Instant),
        Some(ty) if ty.is_container() || ty == Type::Json => Value::Placeholder,
        _ => text_example(column),
    }
}

pub(crate) fn text_example(column: &Column) -> Value {
    match &column.ty {
        ColumnType::Boolean => Value::Bool(true),
        ColumnType::Numeric(_) => Value::Quoted("1.5".into()),
        ColumnType::Other(name) if name.ends_with("[]") || name == "list" => {
            string("{}", Meaning::ListAsText)
        }
        ColumnType::Json | ColumnType::Other(_) => "{}".into(),
        ColumnType::Bytes => "\\x00".into(),
        ColumnType::Uuid => string("00000000-0000-4000-8000-000000000000", Meaning::Uuid),
        ColumnType::Date => string("2026-01-31", Meaning::Instant),
        ColumnType::Time => string("12:00:00", Meaning::TimeOfDay),
        ColumnType::Timestamp => string("2026-01-31 12:00:00", Meaning::Instant),
        ColumnType::TimestampTz => string("2026-01-31 12:00:00+00", Meaning::Instant),
        ColumnType::Interval => string("01:00:00", Meaning::Interval),
        // `1` is valid as a string, as a number and as JSON.
        ColumnType::Text => "1".into(),
        _ => Value::Number(1.0),
    }
}

/// Like [`example_row`], with a list of one item for each list, so that comparisons can be checked.
pub(crate) fn row_of_types(view: &View) -> Rc<Object> {
    let fields = view.columns.iter().map(|column| {
        let value = match view.value_type(column) {
            Some(Type::Array(item) | Type::List(item)) => {
                [item_example(&item)].into_iter().collect()
            }
            _ => example_value(view, column),
        };
        (column.name.as_str(), value)
    });
    Object::new(fields).into()
}

fn item_example(ty: &Type) -> Value {
    match ty {
        Type::Text | Type::Uuid => "1".into(),
        Type::Boolean => Value::Bool(true),
        Type::Int16 | Type::Int32 | Type::Int64 => Value::Number(1.0),
        Type::Date | Type::Timestamp | Type::TimestampTz => string("2026-01-31", Meaning::Instant),
        _ => Value::Placeholder,
    }
}

fn string(text: &str, meaning: Meaning) -> Value {
    Value::String(text.into(), meaning)
}
