//! How the rows of each view become keys and values.

pub(crate) use mz_sink_guest::wording::invalid;
use mz_sink_guest::{Chunk, ColumnType, Log, Result, Values, View};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use redis_fence::{
    Action, KeyColumn, Pattern, Shape, StoredLayout, ValueFormat, report_all, split_template,
};

use crate::expiry::ExpiryPolicy;
use crate::settings::{RowFormat, Settings, ViewSettings};
use crate::value::Codec;

/// In a default prefix, so that those of the views `a` and `a:b` do not overlap.
const ESCAPED: &AsciiSet = &CONTROLS.add(b':').add(b'%');

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Row(RowFormat),
    Column(usize),
}

pub(crate) struct Layout {
    pub view: View,
    pub pattern: Pattern,
    /// The column of each field of the pattern.
    pub key_columns: Vec<usize>,
    pub format: Format,
    pub codecs: Vec<Codec>,
    pub expiry: ExpiryPolicy,
}

/// Why a row cannot be stored: a category, and a message.
pub(crate) type Rejection = (&'static str, &'static str);

pub(crate) const TOO_LARGE: Rejection = ("row-too-large", "the row exceeds sink.max_row_bytes");

/// Validates the settings against the views.
pub(crate) fn layouts(
    host: &impl Log,
    settings: &Settings,
    views: Vec<View>,
) -> Result<Vec<Layout>> {
    if let Some(name) = settings
        .views
        .keys()
        .find(|name| views.iter().all(|view| view.name != **name))
    {
        let names: Vec<_> = views.iter().map(|view| view.name.as_str()).collect();
        return Err(invalid(format!(
            "sink.views.{name} does not match any view of this sink ({})",
            names.join(", ")
        ))
        .advise("correct or remove it"));
    }
    let mut layouts: Vec<Layout> = Vec::new();
    let add = |view: View| {
        let own = settings.views.get(&view.name).cloned().unwrap_or_default();
        let expiry = ExpiryPolicy::new(&view, &own, settings)?;
        let layout = Layout::new(view, &own, settings.format, expiry)?;
        if let Some(other) = layouts
            .iter()
            .find(|other| !other.pattern.is_disjoint(&layout.pattern))
        {
            let a = &other.view.name;
            let b = &layout.view.name;
            return Err(
                invalid(format!("the keys of `{a}` and `{b}` could collide"))
                    .advise(format!("give sink.views.{b}.key another prefix")),
            );
        }
        layouts.push(layout);
        Ok(())
    };
    report_all(host, views.into_iter().map(add))?;
    Ok(layouts)
}

impl Layout {
    fn new(
        view: View,
        settings: &ViewSettings,
        default: RowFormat,
        expiry: ExpiryPolicy,
    ) -> Result<Self> {
        let name = &view.name;
        if view.key.is_empty() {
            return Err(
                invalid(format!("view `{name}` needs a key and the upsert envelope"))
                    .advise("set source.key"),
            );
        }
        let wrong = |setting: &str, message: &str| {
            invalid(format!("sink.views.{name}.{setting} {message}"))
        };
        let column = |wanted: &str| view.columns.iter().position(|column| column.name == wanted);
        let (literals, key_columns) = if let Some(template) = &settings.key {
            let (literals, names) =
                split_template(template).map_err(|message| wrong("key", message))?;
            let columns: Vec<_> = names.iter().filter_map(|name| column(name)).collect();
            if names.len() != view.key.len() || !view.key.iter().all(|key| columns.contains(key)) {
                let key: Vec<_> = view
                    .key
                    .iter()
                    .map(|at| format!("{{{}}}", view.columns[*at].name))
                    .collect();
                return Err(wrong(
                    "key",
                    &format!(
                        "must name each key column once, and no other column: {}",
                        key.join(", ")
                    ),
                ));
            }
            (literals, columns)
        } else {
            let mut literals = vec![format!("{}:", utf8_percent_encode(name, ESCAPED))];
            literals.extend(
                view.key
                    .iter()
                    .skip(1)
                    .map(|_| ":".to_owned())
                    .chain([String::new()]),
            );
            (literals, view.key.clone())
        };
        let shapes: Vec<_> = key_columns
            .iter()
            .map(|at| Shape::of(&view.columns[*at].ty))
            .collect();
        let pattern =
            Pattern::new(name, literals, &shapes).map_err(|message| wrong("key", message))?;
        let format = match (&settings.column, settings.format) {
            (Some(_), Some(_)) => {
                return Err(wrong(
                    "column",
                    "cannot be combined with `format`; remove one of them",
                ));
            }
            (Some(wanted), None) => Format::Column(
                column(wanted).ok_or_else(|| wrong("column", "is not a column of the view"))?,
            ),
            (None, format) => Format::Row(format.unwrap_or(default)),
        };
        let codecs = view
            .columns
            .iter()
            .map(|column| Codec::new(&view, column))
            .collect();
        Ok(Self {
            view,
            pattern,
            key_columns,
            format,
            codecs,
            expiry,
        })
    }

    /// What the sink records of this layout, to recognise its keys after the settings have changed.
    pub fn stored(&self) -> StoredLayout {
        let key_columns = self.key_columns.iter().map(|&column| KeyColumn {
            name: self.view.columns[column].name.clone(),
            is_verbatim: self.codecs[column].is_verbatim(),
        });
        StoredLayout {
            pattern: self.pattern.clone(),
            format: match self.format {
                Format::Row(RowFormat::Json) => ValueFormat::Json(key_columns.collect()),
                Format::Row(RowFormat::Hash) => ValueFormat::Hash(key_columns.collect()),
                Format::Column(_) => ValueFormat::String,
            },
        }
    }

    /// `None` if a key column is NULL.
    pub fn key(&self, chunk: &Chunk, row: usize) -> Option<Vec<u8>> {
        self.pattern.render(|field, out| {
            let column = self.key_columns[field];
            let value = chunk.columns()[column].get(row);
            value
                .map(|value| self.codecs[column].push_plain(value, out))
                .is_some()
        })
    }

    /// The message for a row that has no [key](Self::key).
    pub fn null_key(&self, chunk: &Chunk, row: usize) -> String {
        let mut key = self.key_columns.iter();
        let null = key.find(|at| chunk.columns()[**at].is_null(row));
        format!(
            "the key column `{}` of `{}` is NULL, so the row has no Redis key; replace NULL in the \
             view, for example with COALESCE",
            null.map_or("", |at| &self.view.columns[*at].name),
            self.view.name
        )
    }

    /// Encodes a row. Values of more than `max_bytes` are refused before they are copied.
    pub fn action(&self, chunk: &Chunk, row: usize, max_bytes: usize) -> Result<Action, Rejection> {
        let value = |column: usize| chunk.columns()[column].get(row);
        let stored = match self.format {
            Format::Column(column) => column..column + 1,
            Format::Row(_) => 0..self.codecs.len(),
        };
        let size = |column: usize| match chunk.columns()[column].values() {
            Values::Texts(texts) => texts.get(row).len(),
            Values::Bytes(bytes) => bytes.get(row).len(),
            _ => 0,
        };
        let bytes: usize = stored.clone().map(size).sum();
        if bytes > max_bytes {
            return Err(TOO_LARGE);
        }
        let plain = |column: usize| value(column).map(|value| self.codecs[column].plain(value));
        Ok(match self.format {
            Format::Column(column) => Action::Set(plain(column).ok_or((
                "null-value",
                "the stored column is NULL; filter such rows or use coalesce in the view",
            ))?),
            Format::Row(RowFormat::Hash) => {
                let fields = stored.filter_map(|column| {
                    Some([
                        self.view.columns[column].name.clone().into(),
                        plain(column)?,
                    ])
                });
                Action::Hash(fields.flatten().collect())
            }
            Format::Row(RowFormat::Json) => {
                let mut out = Vec::with_capacity(bytes + 32 * self.codecs.len());
                for (column, codec) in chunk.columns().iter().zip(&self.codecs) {
                    let value = column.get(row);
                    // Omit a NULL `jsonb` column, because `null` would mean the JSON value.
                    if value.is_some() || codec.ty != ColumnType::Json {
                        out.push(if out.is_empty() { b'{' } else { b',' });
                        codec.push_member(value, &mut out);
                    }
                }
                out.push(b'}');
                Action::Set(out)
            }
        })
    }
}
