//! One change of a view: its keys, its default event, and the variables of templates.

use std::collections::BTreeMap;
use std::rc::Rc;

use mz_sink_guest::{Column, ColumnType, JsonRow, Op, Result, View};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::calendar::DateTime;
use crate::liquid::{Object, Value, quoted};
use crate::progress::RowId;

pub(crate) struct Change<'a> {
    pub view: &'a View,
    pub position: u64,
    pub id: RowId,
    pub time: u64,
    pub op: Op,
    pub is_snapshot: bool,
    pub is_resync: bool,
    pub idempotency_key: String,
    /// The same for all changes of a key, and for all changes of a view without a key.
    pub correlation_key: Rc<str>,
    count: u64,
    /// The row as the host wrote it.
    pub json: String,
}

impl<'a> Change<'a> {
    /// The keys are pinned by `conformance/fixtures/vectors/keys.json`.
    pub fn new(
        row: &JsonRow,
        id: RowId,
        sink_id: &str,
        view: &'a View,
        is_snapshot: bool,
        is_resync: bool,
    ) -> Result<Self> {
        let (sink, name, key) = (quoted(sink_id), quoted(&view.name), row.key(view)?);
        Ok(Self {
            view,
            position: row.position,
            id,
            time: row.timestamp,
            op: row.op,
            is_snapshot,
            is_resync,
            idempotency_key: row.idempotency_key(sink_id, view, is_snapshot)?,
            correlation_key: digest(&format!("[{sink},{name},{key}]")).into(),
            count: row.count,
            json: row.row.get().into(),
        })
    }

    /// A change to test templates with, together with [`example_row`].
    pub fn example(view: &'a View, op: Op, is_resync: bool) -> Self {
        Self {
            view,
            position: 0,
            id: (0, 0),
            time: 0,
            op,
            is_snapshot: false,
            is_resync,
            idempotency_key: "0".repeat(64),
            correlation_key: "0".repeat(64).into(),
            count: 1,
            json: String::new(),
        }
    }

    pub fn default_event(&self) -> String {
        format!(
            r#"{{"view":{},"op":"{}","timestamp":"{}","count":{},{}"idempotency_key":"{}","correlation_key":"{}","row":{}}}"#,
            quoted(&self.view.name),
            self.op_name(),
            self.timestamp(),
            self.count,
            if self.is_resync {
                r#""resync":true,"#
            } else {
                ""
            },
            self.idempotency_key,
            self.correlation_key,
            self.json
        )
    }

    /// The variables of a template, which have the names of the default event.
    pub fn variables(&self, row: &Rc<Object>) -> Object {
        Object::new([
            ("view", self.view.name.as_str().into()),
            ("op", self.op_name().into()),
            ("timestamp", self.timestamp().into()),
            ("count", Value::Number(self.count as f64)),
            ("resync", Value::Bool(self.is_resync)),
            ("idempotency_key", self.idempotency_key.as_str().into()),
            (
                "correlation_key",
                Value::String(self.correlation_key.clone()),
            ),
            ("row", Value::Object(row.clone())),
        ])
    }

    /// `None` if the JSON does not have a scalar for each column.
    pub fn row(&self) -> Option<Rc<Object>> {
        let values: BTreeMap<String, &RawValue> = serde_json::from_str(&self.json).ok()?;
        let fields = self.view.columns.iter().map(|column| {
            let value = match values.get(&column.name)?.get() {
                "null" => Value::Null,
                "true" => Value::Bool(true),
                "false" => Value::Bool(false),
                text if text.starts_with('"') => serde_json::from_str::<String>(text).ok()?.into(),
                number => Value::Number(number.parse().ok()?),
            };
            Some((column.name.as_str(), value))
        });
        Some(Object::new(fields.collect::<Option<Vec<_>>>()?).into())
    }

    fn op_name(&self) -> &'static str {
        if self.op == Op::Delete {
            "delete"
        } else {
            "put"
        }
    }

    fn timestamp(&self) -> String {
        DateTime::new(self.time as f64)
            .map_or_else(|| self.time.to_string(), |date| date.to_string())
    }
}

pub(crate) fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

pub(crate) fn key_names(view: &View) -> Vec<&str> {
    view.key
        .iter()
        .map(|&index| view.columns[index].name.as_str())
        .collect()
}

/// With `key_only`, the other columns are null, as in a deletion.
pub(crate) fn example_row(view: &View, key_only: bool) -> Rc<Object> {
    let fields = view.columns.iter().enumerate().map(|(index, column)| {
        let is_null = key_only && !view.key.contains(&index);
        (
            column.name.as_str(),
            if is_null {
                Value::Null
            } else {
                example_value(column)
            },
        )
    });
    Object::new(fields).into()
}

fn example_value(column: &Column) -> Value {
    match column.ty {
        ColumnType::Boolean => Value::Bool(true),
        ColumnType::Numeric(_) => "1.5".into(),
        ColumnType::Json | ColumnType::Other(_) => "{}".into(),
        ColumnType::Bytes => "\\x00".into(),
        ColumnType::Uuid => "00000000-0000-4000-8000-000000000000".into(),
        ColumnType::Date => "2026-01-31".into(),
        ColumnType::Time => "12:00:00".into(),
        ColumnType::Timestamp => "2026-01-31 12:00:00".into(),
        ColumnType::TimestampTz => "2026-01-31 12:00:00+00".into(),
        ColumnType::Interval => "01:00:00".into(),
        // It can be used as a string, a number and JSON.
        ColumnType::Text => "1".into(),
        _ => Value::Number(1.0),
    }
}
