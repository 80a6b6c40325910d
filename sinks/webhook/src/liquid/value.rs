//! Template values, with JavaScript's conversions. Exact numbers, times and the order of null differ.

use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;
use std::rc::Rc;

use mz_sink_guest::json_text::push_quoted;
use mz_sink_guest::text::Type;

use super::time::compare_times;

#[derive(Clone, Default)]
pub(crate) enum Value {
    #[default]
    Undefined,
    Null,
    Bool(bool),
    /// A float, which may have been rounded.
    Number(f64),
    /// A literal or a count. It calculates exactly beside an exact number, and otherwise as a float.
    Plain(f64),
    /// An integer or decimal, as the text of a JSON number.
    Exact(Rc<str>),
    /// A number that a row has as a JSON string, such as a `numeric`. It is written as that string,
    /// and otherwise behaves like [`Self::Exact`].
    Quoted(Rc<str>),
    String(Rc<str>, Meaning),
    Array(Rc<[Value]>),
    Object(Rc<Object>),
    /// The result of `as_json`. It stays text, because parsing could round its numbers.
    Json(Rc<str>),
    /// The result of `raw`, which is not escaped.
    Raw(Rc<str>),
    /// JSON from a row that is written unchanged, such as a deeply nested array.
    Verbatim(Rc<str>),
    /// Stands for a nested value in an example row. It has every member, and is written as `1`.
    Placeholder,
    /// The literals `nil`, `empty` and `blank`, which each equal a class of values.
    Nil,
    Empty,
    Blank,
}

/// The kind of value that a string spells, which decides how it is compared and escaped.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Meaning {
    /// A string of no known type, such as a literal or a member of `jsonb`.
    Text,
    /// The value of a `text` column, which is never taken for a time.
    TextColumn,
    /// A date or a timestamp.
    Instant,
    TimeOfDay,
    Interval,
    /// The literal `now` or `today`, which can stand for the event's time.
    Now,
    /// A `uuid` in an example row.
    Uuid,
    /// An array or a list in the text form, in an example row.
    ListAsText,
    /// The result of `json`.
    Json,
    /// Percent-encoded text in which `+` is a space.
    FormEncoded,
    /// Percent-encoded text in which `+` stands for itself.
    UriEncoded,
}

/// Ordered fields. Reads are recorded, so that the URL guards know which columns a template used.
pub(crate) struct Object(Vec<(Rc<str>, Value, Cell<bool>)>);

impl Object {
    pub fn new<K: Into<Rc<str>>>(fields: impl IntoIterator<Item = (K, Value)>) -> Self {
        let unread = |(name, value): (K, Value)| (name.into(), value, Cell::new(false));
        let mut fields: Vec<_> = fields.into_iter().map(unread).collect();
        // JavaScript lists integer keys first.
        if fields.iter().any(|(name, ..)| starts_with_digit(name)) {
            fields.sort_by_key(|(name, ..)| index_of(name).unwrap_or(u32::MAX));
        }
        Self(fields)
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        let (_, value, is_read) = self.0.iter().find(|(key, ..)| &**key == name)?;
        is_read.set(true);
        Some(value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value, is_read)| {
            is_read.set(true);
            (&**name, value)
        })
    }

    /// The fields that were read since the last call.
    pub fn take_reads(&self) -> Vec<(&str, &Value)> {
        let read = self.0.iter().filter(|(.., is_read)| is_read.take());
        read.map(|(name, value, _)| (&**name, value)).collect()
    }
}

fn starts_with_digit(name: &str) -> bool {
    name.as_bytes().first().is_some_and(u8::is_ascii_digit)
}

fn index_of(name: &str) -> Option<u32> {
    name.parse()
        .ok()
        .filter(|index: &u32| index.to_string() == name)
}

impl Value {
    pub fn object<K: Into<Rc<str>>>(fields: impl IntoIterator<Item = (K, Value)>) -> Self {
        Self::Object(Rc::new(Object::new(fields)))
    }

    pub fn is_nil(&self) -> bool {
        matches!(self, Self::Undefined | Self::Null | Self::Nil)
    }

    pub fn is_number(&self) -> bool {
        matches!(
            self,
            Self::Number(_) | Self::Plain(_) | Self::Exact(_) | Self::Quoted(_) | Self::Verbatim(_)
        )
    }

    /// Liquid's truth: everything but `false` and nil.
    pub fn is_truthy(&self) -> bool {
        !self.is_nil() && !matches!(self, Self::Bool(false))
    }

    /// JavaScript's truth, which applies to optional arguments of filters.
    pub fn is_set(&self) -> bool {
        match self {
            Self::Number(_) | Self::Plain(_) | Self::Exact(_) | Self::Quoted(_) => {
                self.operand() != 0.0
            }
            Self::String(text, _) => !text.is_empty(),
            _ => self.is_truthy(),
        }
    }

    /// The text that string filters work on.
    pub fn text(&self) -> Cow<'_, str> {
        self.joined("")
    }

    /// Like [`Self::text`], with a separator between the items of arrays.
    pub fn joined(&self, separator: &str) -> Cow<'_, str> {
        match self {
            Self::Undefined | Self::Null | Self::Nil | Self::Empty | Self::Blank => "".into(),
            Self::Bool(true) => "true".into(),
            Self::Bool(false) => "false".into(),
            Self::Number(number) | Self::Plain(number) => {
                ryu_js::Buffer::new().format(*number).to_owned().into()
            }
            Self::String(text, _)
            | Self::Exact(text)
            | Self::Quoted(text)
            | Self::Json(text)
            | Self::Raw(text)
            | Self::Verbatim(text) => Cow::Borrowed(text),
            Self::Placeholder => "1".into(),
            Self::Array(items) => {
                let texts: Vec<_> = items.iter().map(|item| item.joined(separator)).collect();
                texts.join(separator).into()
            }
            Self::Object(_) => "[object Object]".into(),
        }
    }

    /// JavaScript's `Number(value)`.
    pub fn number(&self) -> f64 {
        match self {
            Self::Undefined => f64::NAN,
            Self::Bool(value) => f64::from(*value),
            Self::Number(number) | Self::Plain(number) => *number,
            _ => parse_number(self.joined(",").trim_matches(is_space)).unwrap_or(f64::NAN),
        }
    }

    /// The operand of arithmetic. A string such as `12 kg` counts as its leading integer, and anything else
    /// that is not a number as 0.
    pub fn operand(&self) -> f64 {
        match (self.number(), self) {
            (number, _) if !number.is_nan() => number + 0.0,
            (_, Self::String(text, _)) => {
                let text = text.trim_start_matches(is_space);
                let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
                let rest = digits.trim_start_matches(|c: char| c.is_ascii_digit());
                text[..text.len() - rest.len()].parse().unwrap_or(0.0)
            }
            _ => 0.0,
        }
    }

    /// The items that array filters work on.
    pub fn items(&self) -> &[Value] {
        match self {
            Self::Array(items) => items,
            _ if self.is_nil() => &[],
            _ => std::slice::from_ref(self),
        }
    }

    /// The items that a loop visits.
    pub fn entries(&self) -> Rc<[Value]> {
        let pair = |(name, value): (&str, &Value)| Self::from_iter([name.into(), value.clone()]);
        match self {
            Self::Array(items) => items.clone(),
            Self::String(text, _) | Self::Quoted(text) if !text.is_empty() => [self.clone()].into(),
            Self::Object(object) => object.iter().map(pair).collect(),
            Self::Placeholder => [Self::Placeholder].into(),
            _ => [].into(),
        }
    }

    pub fn property(&self, key: &Value) -> Value {
        if let (
            Self::Array(items),
            Self::Number(_) | Self::Plain(_) | Self::Exact(_) | Self::Quoted(_),
        ) = (self, key)
            && key.number() < 0.0
        {
            return self.field(&(items.len() as f64 + key.number()).to_string());
        }
        self.field(&key.text())
    }

    pub fn field(&self, name: &str) -> Value {
        let index = || index_of(name).map(|index| index as usize);
        let found = match (self, name) {
            (Self::Null | Self::Placeholder, _) => Some(self.clone()),
            (Self::Array(items), "size" | "length") => Some(items.len().into()),
            (Self::Array(items), "first") => items.first().cloned(),
            (Self::Array(items), "last") => items.last().cloned(),
            (Self::Array(items), _) => index().and_then(|index| items.get(index).cloned()),
            (Self::String(text, _) | Self::Quoted(text), "size" | "length") => {
                Some(text.encode_utf16().count().into())
            }
            (Self::String(text, _) | Self::Quoted(text), _) => index()
                .and_then(|index| text.encode_utf16().nth(index))
                .map(|unit| String::from_utf16_lossy(&[unit]).into()),
            (Self::Json(text), _) => {
                Self::from_json(text.trim(), &Type::Json).map(|value| value.field(name))
            }
            (Self::Object(object), _) => {
                let size = || (name == "size").then(|| object.0.len().into());
                object.get(name).cloned().or_else(size)
            }
            _ => None,
        };
        found.unwrap_or_default()
    }

    pub fn equals(&self, other: &Value) -> bool {
        match (self, other) {
            (Self::Nil, value) | (value, Self::Nil) if value.is_nil() => true,
            (Self::Blank, value) | (value, Self::Blank) => match value {
                Self::String(text, _) => text.chars().all(is_space),
                Self::Array(items) => items.is_empty(),
                Self::Object(object) => object.0.is_empty(),
                _ => !value.is_truthy(),
            },
            (Self::Empty, value) | (value, Self::Empty) => match value {
                Self::String(text, _) => text.is_empty(),
                Self::Array(items) => items.is_empty(),
                Self::Object(object) => object.0.is_empty(),
                _ => false,
            },
            (Self::Undefined, Self::Undefined) | (Self::Null, Self::Null) => true,
            _ if let Some(kind) = self.time_kind().or(other.time_kind()) => {
                compare_times(kind, self, other).is_some_and(Ordering::is_eq)
            }
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Number(a), Self::Number(b)) => a == b,
            (Self::String(a, _), Self::String(b, _)) | (Self::Verbatim(a), Self::Verbatim(b)) => {
                a == b
            }
            // The event has such a number as a string, so it also equals that string.
            (Self::Quoted(a), Self::Quoted(b) | Self::String(b, _))
            | (Self::String(a, _), Self::Quoted(b)) => {
                a == b
                    || self
                        .decimal()
                        .is_some_and(|number| Some(number) == other.decimal())
            }
            _ if self.is_number() && other.is_number() => {
                self.compare_numbers(other).is_some_and(Ordering::is_eq)
            }
            (Self::Array(a), Self::Array(b)) => {
                a.len() == b.len() && a.iter().zip(b.iter()).all(|(a, b)| a.equals(b))
            }
            (Self::Object(a), Self::Object(b)) => {
                let is_shared = |(name, value): (_, &Value)| {
                    b.get(name).is_some_and(|other| value.equals(other))
                };
                Rc::ptr_eq(a, b) || (a.0.len() == b.0.len() && a.iter().all(is_shared))
            }
            _ => false,
        }
    }

    /// Times compare as such, two other strings by UTF-16 code units, and everything else as numbers.
    /// Null has no order.
    pub fn compare(&self, other: &Value) -> Option<Ordering> {
        use Value::{Blank, Bool, Empty, Nil, Null, Undefined};
        let is_numeric = |value: &Value| value.is_number() || matches!(value, Bool(_));
        match (self, other) {
            (Undefined | Null | Nil | Empty | Blank, _)
            | (_, Undefined | Null | Nil | Empty | Blank) => None,
            _ if let Some(kind) = self.time_kind().or(other.time_kind()) => {
                compare_times(kind, self, other)
            }
            _ if is_numeric(self) || is_numeric(other) => self.compare_numbers(other),
            _ => Some(
                self.joined(",")
                    .encode_utf16()
                    .cmp(other.joined(",").encode_utf16()),
            ),
        }
    }

    /// JavaScript's `JSON.stringify(value, null, indent)`.
    pub fn json(&self, indent: &str) -> String {
        let mut json = String::new();
        self.push_json(indent, &mut json);
        json
    }

    /// Appends the result of [`Self::json`].
    pub fn push_json(&self, indent: &str, out: &mut String) {
        match self {
            Self::Undefined | Self::Null => out.push_str("null"),
            Self::Number(number) | Self::Plain(number) if !number.is_finite() => {
                out.push_str("null");
            }
            Self::Number(number) | Self::Plain(number) => {
                out.push_str(ryu_js::Buffer::new().format(*number));
            }
            Self::Bool(_)
            | Self::Exact(_)
            | Self::Json(_)
            | Self::Verbatim(_)
            | Self::Placeholder => out.push_str(&self.text()),
            Self::String(text, _) | Self::Quoted(text) | Self::Raw(text) => push_quoted(text, out),
            Self::Array(items) => {
                out.push('[');
                push_members(items.iter().map(|item| (None, item)), indent, out);
                out.push(']');
            }
            Self::Object(object) => {
                out.push('{');
                let members = object.iter().map(|(name, value)| (Some(name), value));
                push_members(members, indent, out);
                out.push('}');
            }
            Self::Nil | Self::Empty | Self::Blank => out.push_str("{}"),
        }
    }

    /// The approximate size in bytes. Fails for a value that is nested too deeply.
    pub(super) fn weight(&self, depth: usize) -> super::Result<usize> {
        let nested = |value: &Value| Ok(1 + value.weight(super::deeper(depth)?)?);
        match self {
            Self::String(text, _)
            | Self::Exact(text)
            | Self::Quoted(text)
            | Self::Json(text)
            | Self::Raw(text)
            | Self::Verbatim(text) => Ok(text.len()),
            Self::Array(items) => items.iter().map(nested).sum(),
            Self::Object(object) => object.0.iter().map(|(_, value, _)| nested(value)).sum(),
            _ => Ok(1),
        }
    }
}

/// Appends the items of an array, or the named members of an object, without the brackets.
fn push_members<'a>(
    members: impl Iterator<Item = (Option<&'a str>, &'a Value)>,
    indent: &str,
    out: &mut String,
) {
    let is_indented = !indent.is_empty();
    let start = out.len();
    for (index, (name, value)) in members.enumerate() {
        if index > 0 {
            out.push(',');
        }
        if is_indented {
            out.push('\n');
        }
        if let Some(name) = name {
            push_quoted(name, out);
            out.push(':');
            if is_indented {
                out.push(' ');
            }
        }
        value.push_json(indent, out);
    }
    if is_indented && out.len() > start {
        let lines = out.split_off(start);
        out.push_str(&lines.replace('\n', &format!("\n{indent}")));
        out.push('\n');
    }
}

fn parse_number(text: &str) -> Option<f64> {
    let radix = match text.get(..2) {
        _ if text.is_empty() => return Some(0.0),
        Some("0x" | "0X") => 16,
        Some("0o" | "0O") => 8,
        Some("0b" | "0B") => 2,
        // Rust also accepts `inf`, in any case.
        _ if text.contains(['i', 'I']) && !text.ends_with("Infinity") => return None,
        _ => return text.parse().ok(),
    };
    u128::from_str_radix(&text[2..], radix)
        .ok()
        .map(|number| number as f64)
}

/// JavaScript's `\s`.
pub(crate) fn is_space(character: char) -> bool {
    character == '\u{feff}' || (character.is_whitespace() && character != '\u{85}')
}

pub(crate) fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// A JSON string.
pub(crate) fn quoted(text: &str) -> String {
    let mut json = String::with_capacity(text.len() + 2);
    push_quoted(text, &mut json);
    json
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.into(), Meaning::Text)
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(text.into(), Meaning::Text)
    }
}

impl From<Rc<str>> for Value {
    fn from(text: Rc<str>) -> Self {
        Self::String(text, Meaning::Text)
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Self::Plain(number as f64)
    }
}

impl FromIterator<Value> for Value {
    fn from_iter<I: IntoIterator<Item = Value>>(items: I) -> Self {
        Self::Array(items.into_iter().collect())
    }
}
