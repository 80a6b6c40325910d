//! Dead letters: rows that never reached the target. This is the format in which they are kept, and
//! the way to select some of them.
//!
//! A file of JSON lines. Format 2 is written; format 1, which had no `text` and no `snapshot`, is
//! still read. Both are pinned by the golden files beside this one.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::chunk::{Chunk, Value};
use crate::message::{Message, short_command};
use crate::types::{Column, Timestamp, View};
use crate::{json, keys, text};

#[doc(hidden)]
pub mod index;
#[cfg(test)]
mod tests;

/// The format that this version writes, and the newest that it reads.
pub const FORMAT: u32 = 2;

/// Ends the message of a row that was rejected in a resync. Internal.
#[doc(hidden)]
pub const IN_RESYNC: &str = " (in a resync)";

/// The category of a duplicated key. Internal.
#[doc(hidden)]
pub const KEY_VIOLATION: &str = "key-violation";

/// A row that never reaches the target.
#[derive(Clone, Copy, Debug)]
pub struct Refused<'a> {
    /// Its view.
    pub view: &'a View,
    /// The chunk that it is in.
    pub chunk: &'a Chunk,
    /// Its index in the chunk.
    pub row: usize,
    /// Whether it is of a snapshot.
    pub is_snapshot: bool,
    /// Why, in a word.
    pub category: &'a str,
    /// Why, in a sentence. Without values.
    pub message: &'a str,
}

impl Refused<'_> {
    /// What is kept of it: one line with its newline.
    pub fn line(&self, sink_id: &str) -> Vec<u8> {
        self.line_with_server_message(sink_id, None)
    }

    /// [`Self::line`] with the target's error message. [`Entry`] has no field for it, so only commands
    /// that print the whole line can show it. Internal.
    #[doc(hidden)]
    pub fn line_with_server_message(&self, sink_id: &str, server_message: Option<&str>) -> Vec<u8> {
        let Self {
            view, chunk, row, ..
        } = *self;
        let mut form = Vec::new();
        json::write_rows(chunk, view, 0, row..row + 1, &mut form);
        let form = serde_json::from_slice(&form).unwrap_or(serde_json::Value::Null);
        let texts = view.columns.iter().zip(&chunk.columns).map(|(c, values)| {
            let text = match values.get(row) {
                Value::Null => None,
                value => {
                    let mut text = Vec::new();
                    text::write(value, &c.ty, &mut text);
                    Some(String::from_utf8_lossy(&text).into_owned())
                }
            };
            (c.name.as_str(), text)
        });
        let id = if self.category == KEY_VIOLATION {
            keys::violation_key(sink_id, view, chunk, row)
        } else {
            keys::idempotency_key(sink_id, view, chunk, row, self.is_snapshot)
        };
        let mut line = serde_json::json!({
            "format": FORMAT,
            "id": id,
            "sink_id": sink_id,
            "view": view.name,
            "key": keys::correlation_key(sink_id, view, chunk, row),
            "key_columns": view.key_names(),
            "columns": view.columns,
            "category": self.category,
            "message": self.message,
            "snapshot": self.is_snapshot,
            "change": form[0],
            "text": texts.collect::<BTreeMap<_, _>>(),
        });
        if let Some(server_message) = server_message {
            line["server_message"] = server_message.into();
        }
        let mut line = line.to_string().into_bytes();
        line.push(b'\n');
        line
    }
}

/// A dead letter as it is kept.
#[derive(Clone, Debug, Deserialize)]
pub struct Entry {
    /// Identifies the change. The same change always has the same id.
    pub id: String,
    /// The deployment that the row was for.
    pub sink_id: String,
    /// Its view.
    pub view: String,
    /// Names what the change is about, see [`keys::correlation_key`].
    pub key: String,
    /// Why, in a word.
    pub category: String,
    /// Why, in a sentence.
    pub message: String,
    /// The change that was to be written, in the form that scripting guests get.
    pub change: Change,
    /// Whether it is of a snapshot. Since format 2.
    #[serde(default)]
    pub snapshot: bool,
    /// The values in Materialize's own text form, by column. Since format 2.
    #[serde(default)]
    pub text: Option<BTreeMap<String, Option<String>>>,
    /// The line as it was read, without its newline.
    #[serde(skip)]
    pub line: String,
}

/// The optional members of a line that describe its view.
#[derive(Default, Deserialize)]
pub(crate) struct Shape {
    pub(crate) columns: Option<Vec<Column>>,
    pub(crate) key_columns: Option<Vec<String>>,
}

impl Entry {
    pub(crate) fn shape(&self) -> Shape {
        serde_json::from_str(&self.line).unwrap_or_default()
    }

    /// The values of the key columns. `None` if the view has no key, or the entry predates
    /// `key_columns`. Internal.
    #[doc(hidden)]
    pub fn row_key(&self) -> Option<BTreeMap<String, Option<String>>> {
        let key_columns = self.shape().key_columns?;
        let mut key = self.text.clone()?;
        key.retain(|column, _| key_columns.contains(column));
        (!key.is_empty()).then_some(key)
    }
}

/// What was to be done with a row.
#[derive(Clone, Debug, Deserialize)]
pub struct Change {
    /// When it happened.
    #[serde(rename = "ts", deserialize_with = "number")]
    pub time: Timestamp,
    /// Its place within the time.
    #[serde(rename = "ord", deserialize_with = "number")]
    pub ordinal: u64,
    /// `put` or `delete`.
    pub op: String,
    /// How often (diff envelope).
    #[serde(rename = "n", deserialize_with = "number")]
    pub count: u64,
    /// The values.
    pub row: serde_json::Map<String, serde_json::Value>,
}

/// A number, or a text with one: JSON numbers stop being exact at 2^53.
fn number<'de, D: serde::Deserializer<'de>>(d: D) -> Result<u64, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Form {
        Number(u64),
        Text(String),
    }
    match Form::deserialize(d)? {
        Form::Number(number) => Ok(number),
        Form::Text(text) => text.parse().map_err(serde::de::Error::custom),
    }
}

/// Why a file of dead letters cannot be read. Never contains values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum ReadError {
    /// Edited by hand, or something else.
    Damaged {
        /// Counted from 1.
        line: usize,
    },
    /// Written by a later version.
    NewerFormat {
        /// Counted from 1.
        line: usize,
        /// In the line.
        found: u32,
    },
}

impl ReadError {
    /// What is wrong, and what to do. Internal.
    #[doc(hidden)]
    pub fn message(&self) -> Message {
        match self {
            Self::Damaged { line } => {
                Message::new(format!("line {line} is not a valid dead letter"))
                    .advise("restore the file, or remove the line, which discards its row")
            }
            Self::NewerFormat { line, found } => Message::new(format!(
                "line {line} has format {found}, but this version reads only up to {FORMAT}"
            ))
            .advise("use the version that wrote it, or a newer one"),
        }
    }
}

/// The content of a file.
#[derive(Clone, Debug, Default)]
pub struct Letters {
    /// Each dead letter once, in the order in which they were first met.
    pub entries: Vec<Entry>,
    /// The last line, if it was cut off while it was written: its row was never given up, and
    /// comes again. A line that only lacks its newline is whole.
    pub fragment: Option<String>,
}

impl Letters {
    /// Reads a whole file.
    ///
    /// # Errors
    /// [`ReadError`] for the first line that is not a dead letter. Lines without anything on them
    /// are left out.
    pub fn parse(text: &str) -> Result<Self, ReadError> {
        let mut letters = Self::default();
        let mut index = index::Index::default();
        for (line, number) in text.split_inclusive('\n').zip(1..) {
            let is_ended = line.ends_with('\n');
            let line = line.trim_end_matches(['\n', '\r']);
            if line.trim().is_empty() {
                continue;
            }
            let entry = match entry(line, number) {
                Err(ReadError::Damaged { .. }) if !is_ended => {
                    letters.fragment = Some(line.into());
                    continue;
                }
                entry => entry?,
            };
            if index.add(&entry) {
                letters.entries.push(entry);
            }
        }
        letters.entries.retain(|entry| !index.is_superseded(entry));
        Ok(letters)
    }

    /// The text of a file with those for which `keeps` is true, and with the fragment.
    pub fn text(&self, keeps: impl Fn(&Entry) -> bool) -> String {
        let kept = self.entries.iter().filter(|entry| keeps(entry));
        let kept = kept.map(|entry| format!("{}\n", entry.line));
        kept.chain(self.fragment.clone()).collect()
    }
}

/// Reads one line, which has this number.
fn entry(line: &str, number: usize) -> Result<Entry, ReadError> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }
    let damaged = |_| ReadError::Damaged { line: number };
    let Versioned { format } = serde_json::from_str(line).map_err(damaged)?;
    if format > FORMAT {
        return Err(ReadError::NewerFormat {
            line: number,
            found: format,
        });
    }
    let entry: Entry = serde_json::from_str(line).map_err(damaged)?;
    if format == 0 || !matches!(entry.change.op.as_str(), "put" | "delete") {
        return Err(ReadError::Damaged { line: number });
    }
    Ok(Entry {
        line: line.into(),
        ..entry
    })
}

/// Selects dead letters: those that match all fields that are given.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Beginnings of ids.
    pub ids: Vec<String>,
    /// The view.
    pub view: Option<String>,
    /// The category.
    pub category: Option<String>,
    /// The deployment.
    pub sink_id: Option<String>,
}

/// An id that does not identify one dead letter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum SelectionError {
    /// It is empty, and so the beginning of every id.
    Empty,
    /// No id begins with it.
    Unknown(String),
    /// Several ids begin with it.
    Ambiguous(String),
}

impl SelectionError {
    /// What is wrong, and what to do. Internal.
    #[doc(hidden)]
    pub fn message(&self) -> Message {
        match self {
            Self::Empty => Message::new("an id is empty")
                .advise_with("{} shows the ids", [short_command("dlq list")]),
            Self::Unknown(id) => Message::new(format!("there is no dead letter {id}"))
                .advise_with("{} shows the ids", [short_command("dlq list")]),
            Self::Ambiguous(id) => {
                Message::new(format!("several ids begin with {id}")).advise("use a longer prefix")
            }
        }
    }
}

impl Selection {
    /// The selected dead letters.
    ///
    /// # Errors
    /// [`SelectionError`] for the first beginning that is not that of exactly one id.
    pub fn of<'a>(&self, entries: &'a [Entry]) -> Result<Vec<&'a Entry>, SelectionError> {
        // Ids are hexadecimal, and some programs show them in capitals.
        let begins = |entry: &Entry, begin: &str| {
            let head = entry.id.get(..begin.len());
            head.is_some_and(|head| head.eq_ignore_ascii_case(begin))
        };
        for begin in &self.ids {
            if begin.is_empty() {
                return Err(SelectionError::Empty);
            }
            let mut fit = entries.iter().filter(|entry| begins(entry, begin));
            match (fit.next(), fit.next()) {
                (Some(_), None) => {}
                (None, _) => return Err(SelectionError::Unknown(begin.clone())),
                (Some(_), Some(_)) => return Err(SelectionError::Ambiguous(begin.clone())),
            }
        }
        let is = |given: &Option<String>, value: &str| given.as_ref().is_none_or(|g| g == value);
        let fits = |entry: &&Entry| {
            (self.ids.is_empty() || self.ids.iter().any(|begin| begins(entry, begin)))
                && is(&self.view, &entry.view)
                && is(&self.category, &entry.category)
                && is(&self.sink_id, &entry.sink_id)
        };
        Ok(entries.iter().filter(fits).collect())
    }
}
