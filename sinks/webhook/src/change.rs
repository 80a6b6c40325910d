//! One change of a view: its keys, its default event, and the variables of templates.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;

use mz_sink_guest::delivery::{EventReader, RowId};
use mz_sink_guest::event_format::{self, EventFormat};
use mz_sink_guest::events::{Kind, Transition};
use mz_sink_guest::text::Type;
use mz_sink_guest::{Clock, Op, Result, TypedRow, View};
use serde_json::value::RawValue;

use crate::example::{example_row, row_of_types, text_example};
use crate::layout::Layout;
use crate::liquid::{Deletion, Meaning, Object, Value};

/// The reason for a failure if [`Change::row`] returns `None`.
pub(crate) const UNREADABLE_ROW: &str = "it lacks a column of its view";

/// A change as all event sinks see it, with what only this sink needs.
pub(crate) struct Change<'a> {
    inner: event_format::Change<'a>,
    layout: Rc<Layout>,
    pub id: RowId,
    /// Whether `snapshot = "ignore"` or `when` omits the change.
    pub is_ignored: bool,
    /// The same for all changes of a key, and for all changes of a view without a key.
    pub correlation_key: Rc<str>,
    /// The view's columns as the host wrote them.
    pub json: String,
}

impl<'a> Deref for Change<'a> {
    type Target = event_format::Change<'a>;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl<'a> Change<'a> {
    /// `layouts` has one entry for each view. The keys are pinned by
    /// `conformance/fixtures/vectors/keys.json`.
    pub fn new(
        row: &TypedRow,
        id: RowId,
        layouts: &[Rc<Layout>],
        reader: &EventReader<'a>,
    ) -> Result<Self> {
        let (view, state) = reader.view(row)?;
        let layout = layouts[row.view].clone();
        let key = row.key(view)?;
        let correlation_key = layout.correlation_key(&key);
        let idempotency_key = layout.idempotency_key(row, &key, state.is_snapshot);
        let inner = reader.change_with_keys(row, key, idempotency_key)?;
        let json = match &inner.transition {
            Some(transition) => transition.row.clone(),
            None => row.row.get().to_owned(),
        };
        Ok(Self {
            inner,
            layout,
            id,
            is_ignored: state.is_ignored,
            correlation_key,
            json,
        })
    }

    /// A change to test templates with, together with [`example_row`].
    pub fn example(view: &'a View, op: Op, is_resync: bool) -> Self {
        let key = view.key.iter().map(|&at| text_example(&view.columns[at]));
        Self {
            inner: event_format::Change {
                format: EventFormat::Plain,
                sink_id: "",
                view,
                position: 0,
                op,
                timestamp: 0,
                count: 1,
                is_snapshot: false,
                is_resync,
                idempotency_key: "0".repeat(64),
                key: key.collect::<Value>().json(""),
                transition: None,
            },
            layout: Layout::new("", view).into(),
            id: (0, 0),
            is_ignored: false,
            correlation_key: "0".repeat(64).into(),
            json: String::new(),
        }
    }

    /// An [example](Self::example) for each kind of change that has this operation.
    pub fn examples(view: &'a View, op: Op, is_resync: bool, format: EventFormat) -> Vec<Self> {
        let example = || Self::example(view, op, is_resync);
        let kinds: &[_] = match op {
            _ if format == EventFormat::Plain => return vec![example()],
            Op::Put => &[Kind::Update, Kind::Insert, Kind::Snapshot],
            Op::Delete => &[Kind::Delete],
        };
        let of_kind = |kind: &Kind| {
            let mut transition = Transition::new(*kind, String::new());
            transition.before = matches!(kind, Kind::Update | Kind::Delete)
                .then(|| Value::Object(example_row(view, false)).json(""));
            let names = view.columns.iter().map(|column| column.name.clone());
            transition.changed = (*kind == Kind::Update).then(|| names.collect());
            let mut change = example();
            change.inner.format = format;
            change.inner.transition = Some(transition);
            change
        };
        kinds.iter().map(of_kind).collect()
    }

    /// The variables of a body, each with a value of its type. An update has all of them.
    pub fn typed_variables(view: &View, format: EventFormat) -> Object {
        let row = row_of_types(view);
        let variables = Change::examples(view, Op::Put, false, format)[0].variables(&row);
        Object::new(variables.iter().map(|(name, value)| match name {
            "before" => (name, Value::Object(row.clone())),
            _ => (name, value.clone()),
        }))
    }

    /// Whether this is a deletion in a format with previous rows, whose previous row is unknown.
    pub fn lacks_previous_row(&self) -> bool {
        let mut transition = self.transition.iter();
        self.op == Op::Delete && transition.any(|transition| transition.before.is_none())
    }

    pub fn default_event(&self) -> String {
        if let Some(envelope) = self.envelope() {
            return envelope;
        }
        let resync = if self.is_resync {
            r#""resync":true,"#
        } else {
            ""
        };
        let previous = (self.transition.as_ref()).map(|transition| self.members(transition));
        [
            r#"{"view":"#,
            &self.layout.quoted_name,
            r#","op":""#,
            self.op.name(),
            r#"","timestamp":""#,
            &self.layout.iso_timestamp(self.timestamp),
            r#"","count":"#,
            itoa::Buffer::new().format(self.count),
            ",",
            resync,
            r#""idempotency_key":""#,
            &self.idempotency_key,
            r#"","correlation_key":""#,
            &self.correlation_key,
            r#"","row":"#,
            &self.json,
            if previous.is_some() { "," } else { "" },
            previous.as_deref().unwrap_or_default(),
            "}",
        ]
        .concat()
    }

    /// The variables of a body, which have the names of the default event.
    pub fn variables(&self, row: &Rc<Object>) -> Object {
        let common = self.common_values(row).into_iter();
        let Some(transition) = &self.transition else {
            return self.layout.variables(common);
        };
        let before = (transition.before.as_ref()).and_then(|before| self.layout.row(before));
        let after = (self.op == Op::Put).then(|| row.clone());
        let rows = [before, after].map(|row| row.map_or(Value::Null, Value::Object));
        let values = common.chain(kind_and_changed(transition)).chain(rows);
        self.layout.variables(values)
    }

    /// The variables of a URL or a header. The guards of URLs watch only `row`, so there is no other row.
    pub fn head_variables(&self, row: &Rc<Object>) -> Object {
        let common = self.common_values(row).into_iter();
        let of_previous = self.transition.iter().flat_map(kind_and_changed);
        self.layout.variables(common.chain(of_previous))
    }

    /// The values of the variables that every event format has.
    fn common_values(&self, row: &Rc<Object>) -> [Value; 8] {
        [
            self.layout.name.clone().into(),
            self.op.name().into(),
            Value::String(self.layout.iso_timestamp(self.timestamp), Meaning::Instant),
            Value::Plain(self.count as f64),
            Value::Bool(self.is_resync),
            self.idempotency_key.as_str().into(),
            self.correlation_key.clone().into(),
            Value::Object(row.clone()),
        ]
    }

    /// `None` if the JSON does not have a value for each column.
    pub fn row(&self) -> Option<Rc<Object>> {
        self.layout.row(&self.json)
    }

    /// The row for a URL or a header. Its key names a resource, which must be the same in both forms.
    pub fn with_text_key(&self, row: &Object) -> Option<Rc<Object>> {
        let values: Vec<&RawValue> = serde_json::from_str(&self.key).ok()?;
        let columns = self.view.key.iter().map(|&at| &self.view.columns[at]);
        let is_typed = |column| {
            self.view
                .value_type(column)
                .is_some_and(|value_type| value_type.differs_from_text())
        };
        let typed = columns.zip(values).filter(|(column, _)| is_typed(*column));
        let key: BTreeMap<_, _> = typed.map(|(column, text)| (&*column.name, text)).collect();
        let fields = row.iter().map(|(name, value)| match key.get(name) {
            Some(text) => Some((name, Value::from_json(text.get(), &Type::Other)?)),
            None => Some((name, value.clone())),
        });
        Some(Object::new(fields.collect::<Option<Vec<_>>>()?).into())
    }
}

/// Applies `inspect` to a deletion of `view` that stands for all that have only their key.
pub(crate) fn with_example_deletion<T>(
    view: &View,
    clock: &dyn Clock,
    inspect: impl FnOnce(&Deletion) -> T,
) -> T {
    let change = Change::example(view, Op::Delete, false);
    inspect(&Deletion {
        variables: &change.variables(&example_row(view, true)),
        missing: other_columns(view),
        is_example: true,
        clock,
    })
}

fn kind_and_changed(transition: &Transition) -> [Value; 2] {
    let changed = transition.changed.as_ref().map(|names| {
        let names = names.iter().map(|name| name.as_str().into());
        names.collect()
    });
    [
        transition.kind.as_str().into(),
        changed.unwrap_or(Value::Null),
    ]
}

pub(crate) fn key_names(view: &View) -> Vec<&str> {
    view.key
        .iter()
        .map(|&index| view.columns[index].name.as_str())
        .collect()
}

/// Returns the names of the columns that a deletion lacks if it has only its key.
pub(crate) fn other_columns(view: &View) -> Vec<&str> {
    let columns = view.columns.iter().enumerate();
    let others = columns.filter(|(index, _)| !view.key.contains(index));
    others.map(|(_, column)| column.name.as_str()).collect()
}
