//! How the rows of each view become keys and values.

use std::collections::BTreeSet;

use mz_sink_guest::text::Template;
pub(crate) use mz_sink_guest::wording::invalid;
use mz_sink_guest::{Chunk, ColumnType, Error, Log, Result, Values, View};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use redis_fence::{Action, KeyColumn, Pattern, Shape, StoredLayout, ValueFormat, report_all};

use crate::expiry::ExpiryPolicy;
use crate::score;
use crate::sets::SetColumns;
use crate::settings::{RowFormat, Settings, ViewSettings};
use crate::value::Codec;

/// In a default prefix, so that those of the views `a` and `a:b` do not overlap.
const ESCAPED: &AsciiSet = &CONTROLS.add(b':').add(b'%');

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Hash,
    Column(usize),
    Set(SetColumns),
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

/// The place of one row in Redis.
pub(crate) struct Address {
    pub key: Vec<u8>,
    /// `Some` if the key is a set.
    pub member: Option<Vec<u8>>,
}

impl Address {
    pub fn bytes(&self) -> usize {
        self.key.len() + self.member.as_ref().map_or(0, Vec::len)
    }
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
        let layout = Layout::new(view, &own, settings)?;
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

fn wrong(view: &View, setting: &str, message: &str) -> Error {
    invalid(format!("sink.views.{}.{setting} {message}", view.name))
}

fn position(view: &View, name: &str) -> Option<usize> {
    view.columns.iter().position(|column| column.name == name)
}

impl Format {
    fn new(view: &View, settings: &ViewSettings, default: RowFormat) -> Result<Self> {
        let format = match (&settings.column, settings.format) {
            (Some(_), Some(_)) => {
                let message = "cannot be combined with `format`; remove one of them";
                return Err(wrong(view, "column", message));
            }
            (Some(_), None) => RowFormat::Json,
            (None, format) => format.unwrap_or(default),
        };
        if let Some(set) = SetColumns::new(view, settings, format)? {
            return Ok(Self::Set(set));
        }
        match &settings.column {
            Some(name) => position(view, name)
                .map(Self::Column)
                .ok_or_else(|| wrong(view, "column", "is not a column of the view")),
            None if format == RowFormat::Hash => Ok(Self::Hash),
            None => Ok(Self::Json),
        }
    }

    /// The columns of a set, or `None` if each row has a key of its own.
    pub fn set(self) -> Option<SetColumns> {
        match self {
            Self::Set(set) => Some(set),
            _ => None,
        }
    }

    /// The commands that write and read the keys.
    pub fn acl_rules(self) -> &'static [&'static str] {
        match self {
            Self::Json | Self::Column(_) => &["+mset", "+get"],
            Self::Hash => &["+hset", "+hgetall", "+hkeys", "+hdel", "+persist"],
            Self::Set(set) => set.kind().acl_rules(),
        }
    }
}

/// The view's name and its key columns, joined by colons. The member of a set is not part of its key.
fn default_template(view: &View, member: Option<usize>) -> Template {
    let key = view.key.iter().filter(|column| Some(**column) != member);
    let columns = Vec::from_iter(key.map(|column| view.columns[*column].name.clone()));
    let mut literals = vec![":".to_owned(); columns.len()];
    literals.push(String::new());
    literals[0].insert_str(0, &utf8_percent_encode(&view.name, ESCAPED).to_string());
    Template { literals, columns }
}

/// Returns the columns that a template names, which must be the view's key, apart from a `member`.
fn key_columns(view: &View, template: &Template, member: Option<usize>) -> Result<Vec<usize>> {
    let names = template.columns.iter();
    let columns = Vec::from_iter(names.filter_map(|name| position(view, name)));
    let named = BTreeSet::from_iter(columns.iter().copied());
    let is_each_once = named.len() == template.columns.len();
    let stored = BTreeSet::from_iter(named.into_iter().chain(member));
    if is_each_once && stored == BTreeSet::from_iter(view.key.iter().copied()) {
        return Ok(columns);
    }
    if member.is_some() && !is_each_once {
        let message = "must name only columns of the view, and each at most once";
        return Err(wrong(view, "key", message));
    }
    let braced = |at: &usize| format!("{{{}}}", view.columns[*at].name);
    let key = Vec::from_iter(view.key.iter().map(braced)).join(", ");
    let message = format!("must name each key column once, and no other column: {key}");
    Err(wrong(view, "key", &message))
}

impl Layout {
    fn new(view: View, own: &ViewSettings, settings: &Settings) -> Result<Self> {
        let name = &view.name;
        if view.key.is_empty() {
            return Err(
                invalid(format!("view `{name}` needs a key and the upsert envelope"))
                    .advise("set source.key"),
            );
        }
        let format = Format::new(&view, own, settings.format)?;
        let member = format.set().map(|set| set.member);
        let template = match &own.key {
            Some(text) => Template::parse(text).map_err(|message| wrong(&view, "key", message))?,
            None => default_template(&view, member),
        };
        let key_columns = key_columns(&view, &template, member)?;
        let shapes = Vec::from_iter(
            key_columns
                .iter()
                .map(|at| Shape::of(&view.columns[*at].ty)),
        );
        let pattern = Pattern::new(name, &template, &shapes);
        let pattern = pattern.map_err(|message| wrong(&view, "key", message))?;
        let expiry = if member.is_some() {
            ExpiryPolicy::default()
        } else {
            ExpiryPolicy::new(&view, own, settings)?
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
                Format::Json => ValueFormat::Json(key_columns.collect()),
                Format::Hash => ValueFormat::Hash(key_columns.collect()),
                Format::Column(_) => ValueFormat::String,
                Format::Set(set) => set.score.map_or(ValueFormat::Set, |score| {
                    ValueFormat::SortedSet(self.view.columns[score].name.clone())
                }),
            },
        }
    }

    /// Where a row is stored. `None` if a column of the view's key is NULL.
    pub fn address(&self, chunk: &Chunk, row: usize) -> Option<Address> {
        let push = |column: usize, out: &mut Vec<u8>| {
            let value = chunk.columns()[column].get(row);
            value
                .map(|value| self.codecs[column].push_plain(value, out))
                .is_some()
        };
        let key = self
            .pattern
            .render(|field, out| push(self.key_columns[field], out))?;
        let mut member = None;
        if let Format::Set(set) = self.format
            && !push(set.member, member.insert(Vec::new()))
        {
            return None;
        }
        Some(Address { key, member })
    }

    /// The action that removes the row which has this [member](Address::member).
    pub fn removal(&self, member: Option<Vec<u8>>) -> Action {
        match self.format.set().zip(member) {
            Some((set, member)) => Action::Remove(set.kind(), member),
            None => Action::Delete,
        }
    }

    /// The message for a row that has no [address](Self::address).
    pub fn null_key(&self, chunk: &Chunk, row: usize) -> String {
        let mut key = self.view.key.iter();
        let null = key.find(|at| chunk.columns()[**at].is_null(row));
        format!(
            "the key column `{}` of `{}` is NULL, so the row has no Redis key; replace NULL in the \
             view, for example with COALESCE",
            null.map_or("", |at| &self.view.columns[*at].name),
            self.view.name
        )
    }

    /// Encodes the row at `address`. Values of more than `max_bytes` are refused before they are copied.
    pub fn action(
        &self,
        chunk: &Chunk,
        row: usize,
        address: &Address,
        max_bytes: usize,
    ) -> Result<Action, Rejection> {
        let value = |column: usize| chunk.columns()[column].get(row);
        let stored = match self.format {
            Format::Column(column) => column..column + 1,
            Format::Json | Format::Hash => 0..self.codecs.len(),
            Format::Set(_) => 0..0,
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
            Format::Set(set) => {
                let member = address.member.clone().unwrap_or_default();
                match set.score {
                    Some(column) => {
                        let score = score::encode(value(column), &self.codecs[column].ty)?;
                        Action::AddSorted([score, member])
                    }
                    None => Action::Add(member),
                }
            }
            Format::Column(column) => Action::Set(plain(column).ok_or((
                "null-value",
                "the stored column is NULL; filter such rows or use coalesce in the view",
            ))?),
            Format::Hash => {
                let fields = stored.filter_map(|column| {
                    Some([
                        self.view.columns[column].name.clone().into(),
                        plain(column)?,
                    ])
                });
                Action::Hash(fields.flatten().collect())
            }
            Format::Json => {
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
