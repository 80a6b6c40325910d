//! What all changes of a view have in common, which is computed once when the sink opens.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mz_sink_guest::convergent::digest;
use mz_sink_guest::delivery::IdempotencyKeys;
use mz_sink_guest::json_text::members;
use mz_sink_guest::text::Type;
use mz_sink_guest::{Column, ColumnType, JsonRow, View};
use serde_json::value::RawValue;

use crate::js_date::DateTime;
use crate::liquid::{Object, Value, quoted};

/// The variables of templates. Those from `kind` on need previous rows.
const VARIABLES: [&str; 12] = [
    "view",
    "op",
    "timestamp",
    "count",
    "resync",
    "idempotency_key",
    "correlation_key",
    "row",
    "kind",
    "changed",
    "before",
    "after",
];

/// The constant parts of a view's keys, events and template variables.
pub(crate) struct Layout {
    pub name: Rc<str>,
    /// The view's name as a JSON string.
    pub quoted_name: String,
    /// The input of a correlation key, up to the row's key.
    correlation_prefix: String,
    idempotency_keys: IdempotencyKeys,
    columns: Vec<ColumnLayout>,
    variable_names: [Rc<str>; VARIABLES.len()],
    /// The last timestamp that was formatted, because consecutive changes mostly share theirs.
    last_timestamp: RefCell<Option<(u64, Rc<str>)>>,
}

struct ColumnLayout {
    name: Rc<str>,
    quoted_name: String,
    json_type: Type,
}

impl Layout {
    pub fn new(sink_id: &str, view: &View) -> Self {
        let quoted_name = quoted(&view.name);
        let column = |column: &Column| ColumnLayout {
            name: column.name.as_str().into(),
            quoted_name: quoted(&column.name),
            json_type: json_type(view, column),
        };
        Self {
            name: view.name.as_str().into(),
            correlation_prefix: format!("[{},{quoted_name},", quoted(sink_id)),
            quoted_name,
            idempotency_keys: IdempotencyKeys::new(sink_id, view),
            columns: view.columns.iter().map(column).collect(),
            variable_names: VARIABLES.map(Rc::from),
            last_timestamp: RefCell::default(),
        }
    }

    /// `key` is the row's key as a JSON array.
    pub fn correlation_key(&self, key: &str) -> Rc<str> {
        digest(&[&self.correlation_prefix, key, "]"].concat()).into()
    }

    pub fn idempotency_key(&self, row: &JsonRow, key: &str, is_snapshot: bool) -> String {
        self.idempotency_keys.derive(row, key, is_snapshot)
    }

    pub fn iso_timestamp(&self, timestamp: u64) -> Rc<str> {
        let mut last = self.last_timestamp.borrow_mut();
        last.take_if(|(formatted, _)| *formatted != timestamp);
        let (_, text) = last.get_or_insert_with(|| {
            let date = DateTime::new(timestamp as f64);
            let text = date.map_or_else(|| timestamp.to_string(), |date| date.to_string());
            (timestamp, text.into())
        });
        text.clone()
    }

    /// Names `values`, which are in the order of [`VARIABLES`].
    pub fn variables(&self, values: impl Iterator<Item = Value>) -> Object {
        Object::new(self.variable_names.iter().cloned().zip(values))
    }

    /// Reads a row for templates. `None` if the JSON does not have a value for each column.
    pub fn row(&self, json: &str) -> Option<Rc<Object>> {
        let mut members = members(json)?;
        let row = self.object(|column| {
            let (name, value) = members.next()?;
            (name == column.quoted_name).then_some(value)
        });
        // The members may be in another order, or their names may have other escapes.
        row.or_else(|| {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
            self.object(|column| Some(members.get(&*column.name)?.get()))
        })
    }

    fn object<'j>(
        &self,
        mut json_of: impl FnMut(&ColumnLayout) -> Option<&'j str>,
    ) -> Option<Rc<Object>> {
        let mut fields = Vec::with_capacity(self.columns.len());
        for column in &self.columns {
            let value = Value::from_json(json_of(column)?, &column.json_type)?;
            fields.push((column.name.clone(), value));
        }
        Some(Object::new(fields).into())
    }
}

/// A column's type, as far as it concerns the numbers and times in its JSON.
fn json_type(view: &View, column: &Column) -> Type {
    match &column.ty {
        ColumnType::Other(_) => view.value_type(column).unwrap_or(Type::Other),
        ColumnType::Json => Type::Json,
        ColumnType::Numeric(_) => Type::Numeric,
        ColumnType::Float32 | ColumnType::Float64 => Type::Float64,
        ColumnType::Date | ColumnType::Timestamp | ColumnType::TimestampTz => Type::Timestamp,
        ColumnType::Text => Type::Text,
        ColumnType::Time => Type::Time,
        ColumnType::Interval => Type::Interval,
        ty if ty.is_integer() => Type::Int64,
        _ => Type::Other,
    }
}
