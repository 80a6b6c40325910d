//! Dead letters are rows that never reached the target. This module defines their storage format
//! and how to select them.
//!
//! The storage format is JSON lines. Format 2 is written. Format 1, which lacks `text` and
//! `snapshot`, is still read. The files in `dead_letter/golden` pin both formats.

use std::collections::BTreeMap;

use mz_sink_message::Message;
use serde::Deserialize;

use crate::chunk::{Chunk, Value};
use crate::types::{Column, Op, Timestamp, View};
use crate::{json, keys, text};

pub mod index;
mod selection;
#[cfg(test)]
mod tests;

pub use selection::{Matcher, Selection, SelectionError};

/// The format that this version writes, and the newest that it reads.
pub const FORMAT: u32 = 2;

/// The suffix of a dead letter's message if its row was rejected during a resync.
pub const IN_RESYNC: &str = " (in a resync)";

/// The dead-letter category for a key that several rows share.
pub const KEY_VIOLATION: &str = "key-violation";

/// The category of an event that `resend` has not finished. No later change supersedes it, because it may
/// have arrived after that change.
pub const RESEND: &str = "resend";

/// The message of a key violation that holds a row which was withheld from an event sink.
pub const WITHHELD: &str =
    "another row has this key, so this row was not sent: source.key must be unique";

/// The message for a duplicate of a routed view's own key. Its line has NULL in the columns that choose the
/// destination, and stays until the key is unique again.
pub const OWN_KEY_DUPLICATED: &str = "several rows have this key, whatever their destinations are: \
    make source.key unique, or add the columns that choose the destination to it";

/// The message of a *displacement*: a line which records that the receiver has had a row of a
/// duplicated key, once the ledger no longer shows that. A snapshot withholds such a row like any other,
/// but it needs no dead letter. Displacements are never listed, and end when their key is unique again.
pub const DISPLACED: &str = "this row was sent before another row had its key";

/// A rejected row that is about to be stored as a dead letter.
#[derive(Clone, Copy, Debug)]
pub struct Refused<'a> {
    /// The view that the row belongs to.
    pub view: &'a View,
    /// The chunk that contains the row.
    pub chunk: &'a Chunk,
    /// The row's index in `chunk`.
    pub row: usize,
    /// Whether the row is part of a snapshot.
    pub is_snapshot: bool,
    /// Whether the row is an event, which no other row of its key can replace.
    pub is_event: bool,
    /// A short, machine-readable reason for the rejection, such as `too-long`.
    pub category: &'a str,
    /// A human-readable reason for the rejection. It must not contain row values.
    pub message: &'a str,
    /// The target's own error message, which may quote row values and must never be logged.
    /// [`Entry`] has no field for it, so only commands that print the whole line can show it.
    pub server_message: Option<&'a str>,
}

impl Refused<'_> {
    /// Returns whether the row was withheld from an event sink, because its key is duplicated.
    pub fn is_withheld(&self) -> bool {
        self.category == KEY_VIOLATION && self.chunk.op(self.row) == Op::Put
    }

    /// Encodes the dead letter as one JSON line, including the newline.
    pub fn line(&self, sink_id: &str) -> Vec<u8> {
        to_line(&self.members(sink_id))
    }

    fn members(&self, sink_id: &str) -> serde_json::Value {
        let Self {
            view, chunk, row, ..
        } = *self;
        let mut form = Vec::new();
        json::write_rows(chunk, view, 0, row..row + 1, &mut form);
        let form = serde_json::from_slice(&form).unwrap_or(serde_json::Value::Null);
        let id = match (self.category, chunk.op(row)) {
            (KEY_VIOLATION, Op::Delete) => keys::violation_key(sink_id, view, chunk, row),
            (KEY_VIOLATION, Op::Put) if self.message == index::RESOLVED => {
                keys::tombstone_key(sink_id, view, chunk, row)
            }
            (KEY_VIOLATION, Op::Put) if self.message == DISPLACED => {
                keys::displacement_key(sink_id, view, chunk, row)
            }
            _ => keys::idempotency_key(sink_id, view, chunk, row, self.is_snapshot),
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
            "text": texts(view, chunk, row),
        });
        if self.is_event && self.is_snapshot {
            line["event"] = true.into();
        }
        if view.keeps_history && chunk.op(row) == Op::Put {
            line["version"] = true.into();
        }
        if let Some(server_message) = self.server_message {
            line["server_message"] = server_message.into();
        }
        line
    }
}

fn to_line(members: &serde_json::Value) -> Vec<u8> {
    format!("{members}\n").into_bytes()
}

/// Returns the values of a row in Materialize's text format, by column name.
fn texts(view: &View, chunk: &Chunk, row: usize) -> BTreeMap<String, Option<String>> {
    let columns = view.columns.iter().zip(&chunk.columns);
    let texts = columns.map(|(column, values)| {
        let text = match values.get(row) {
            Value::Null => None,
            value => Some(text::to_string(value, &column.ty)),
        };
        (column.name.clone(), text)
    });
    texts.collect()
}

/// Returns a hash of a put's values, or `None` for a delete.
pub fn row_digest(view: &View, chunk: &Chunk, row: usize) -> Option<[u8; 16]> {
    (chunk.op(row) == Op::Put).then(|| digest_of(Some(&texts(view, chunk, row))))
}

fn digest_of(values: Option<&BTreeMap<String, Option<String>>>) -> [u8; 16] {
    index::digest(&serde_json::json!(values).to_string()).to_le_bytes()
}

/// A stored dead letter, parsed from its JSON line.
#[derive(Clone, Debug, Deserialize)]
pub struct Entry {
    /// Identifies the change. The same change always has the same id.
    pub id: String,
    /// The id of the sink that rejected the row.
    pub sink_id: String,
    /// The name of the view that the row belongs to.
    pub view: String,
    /// A hash of the row's key, shared by all changes of that key. See [`keys::correlation_key`].
    pub key: String,
    /// A short, machine-readable reason for the rejection, such as `too-long`.
    pub category: String,
    /// A human-readable reason for the rejection.
    pub message: String,
    /// The rejected change, in the JSON form that scripting guests receive.
    pub change: Change,
    /// Whether the row is part of a snapshot. Added in format 2.
    #[serde(default)]
    pub snapshot: bool,
    /// Whether the row is part of an event sink's snapshot or resync. Only a later dead letter with
    /// the same values supersedes such a row.
    #[serde(default)]
    pub event: bool,
    /// Whether the row is a version in [a history](View::keeps_history), which nothing supersedes.
    #[serde(default)]
    pub version: bool,
    /// Whether the line is a [displacement](DISPLACED), or the tombstone of one.
    #[serde(default)]
    pub displaced: bool,
    /// The row's values in Materialize's text format, by column name. Added in format 2.
    #[serde(default)]
    pub text: Option<BTreeMap<String, Option<String>>>,
    /// The line as it was read, without its newline.
    #[serde(skip)]
    pub line: String,
    /// Orders the entries of one store, the oldest first.
    #[serde(skip)]
    pub position: u64,
}

/// The optional fields of a dead letter's JSON line. They describe the columns and the key of the
/// row's view.
#[derive(Default, Deserialize)]
pub struct Shape {
    /// The columns that the view had when the row was rejected.
    pub columns: Option<Vec<Column>>,
    /// The names of its key columns at that time.
    pub key_columns: Option<Vec<String>>,
}

impl Entry {
    /// Returns whether this dead letter holds a row that was withheld from an event sink, because
    /// its key was duplicated. It stays until that row is delivered or discarded.
    pub fn is_withheld(&self) -> bool {
        self.category == KEY_VIOLATION && self.change.op == "put" && !self.displaced
    }

    /// Returns whether this dead letter holds only a duplicated key, without the values of a row.
    pub fn is_duplicated_key(&self) -> bool {
        self.category == KEY_VIOLATION && self.change.op == "delete"
    }

    /// Returns whether this dead letter holds [a routed view's own key](OWN_KEY_DUPLICATED).
    pub fn is_own_key(&self) -> bool {
        self.is_duplicated_key() && self.message == OWN_KEY_DUPLICATED
    }

    /// Parses the columns and the key from this dead letter's line.
    pub fn shape(&self) -> Shape {
        serde_json::from_str(&self.line).unwrap_or_default()
    }

    /// Whether this dead letter has the given change of its key, at any timestamp.
    pub fn has_row(&self, view: &View, chunk: &Chunk, row: usize) -> bool {
        match chunk.op(row) {
            Op::Delete => self.change.op == "delete",
            Op::Put => self.change.op == "put" && self.text == Some(texts(view, chunk, row)),
        }
    }

    /// Returns the [`row_digest`] of this dead letter's change.
    pub fn row_digest(&self) -> Option<[u8; 16]> {
        (self.change.op == "put").then(|| digest_of(self.text.as_ref()))
    }

    /// Like [`Self::has_row`], but compares only the columns that both the dead letter and `view` have.
    pub fn has_values(&self, view: &View, chunk: &Chunk, row: usize) -> bool {
        if chunk.op(row) == Op::Delete {
            return self.change.op == "delete";
        }
        let Some(stored) = &self.text else {
            return false;
        };
        let is_equal = |(column, value)| stored.get(column).is_none_or(|stored| stored == value);
        self.change.op == "put" && texts(view, chunk, row).iter().all(is_equal)
    }

    /// Returns the values of the key columns, or `None` if the view has no key or the entry
    /// predates `key_columns`.
    pub fn row_key(&self) -> Option<BTreeMap<String, Option<String>>> {
        let key_columns = self.shape().key_columns?;
        let mut key = self.text.clone()?;
        key.retain(|column, _| key_columns.contains(column));
        (!key.is_empty()).then_some(key)
    }
}

/// The change that a dead letter failed to apply.
#[derive(Clone, Debug, Deserialize)]
pub struct Change {
    /// The timestamp of the change.
    #[serde(rename = "ts", deserialize_with = "number")]
    pub time: Timestamp,
    /// The position of the change within its timestamp.
    #[serde(rename = "ord", deserialize_with = "number")]
    pub ordinal: u64,
    /// The operation: `put` or `delete`.
    pub op: String,
    /// The absolute multiplicity of the change, under the diff envelope.
    #[serde(rename = "n", deserialize_with = "number")]
    pub count: u64,
}

/// Deserializes a `u64` from a JSON number or a string. Values beyond 2^53 are stored as strings,
/// because JSON numbers are not exact there.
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

/// Why a file of dead letters cannot be read. The error never contains row values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum ReadError {
    /// A line is not a valid dead letter, for example because it was edited.
    Damaged {
        /// The line number, starting at 1.
        line: usize,
    },
    /// A line was written by a newer version of the host, in an unknown format.
    NewerFormat {
        /// The line number, starting at 1.
        line: usize,
        /// The format that the line declares.
        found: u32,
    },
}

impl ReadError {
    /// Returns the error message with its remedy.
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

/// One line of a dead-letter file.
#[derive(Debug)]
pub enum Line {
    /// A dead letter, a displacement or a tombstone, whose position is its line number.
    Entry(Box<Entry>),
    /// A line with nothing but whitespace.
    Blank,
    /// See [`Letters::fragment`].
    Fragment(String),
}

impl Line {
    /// Parses the line with this `number`. `text` includes the line break, if the line has one.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the line is complete, but not a valid dead letter.
    pub fn parse(text: &str, number: usize) -> Result<Self, ReadError> {
        let line = text.trim_end_matches(['\n', '\r']);
        if line.trim().is_empty() {
            return Ok(Self::Blank);
        }
        match entry(line, number) {
            Err(ReadError::Damaged { .. }) if !text.ends_with('\n') => {
                Ok(Self::Fragment(line.into()))
            }
            entry => Ok(Self::Entry(entry?.into())),
        }
    }
}

/// The parsed contents of a small dead-letter file. The stores read theirs line by line instead.
#[derive(Clone, Debug, Default)]
pub struct Letters {
    /// The dead letters in file order, without duplicates and superseded entries.
    pub entries: Vec<Entry>,
    /// The live [displacements](DISPLACED), which are not dead letters, but must outlast a rewrite.
    pub displacements: Vec<Entry>,
    /// The last line, if its write was interrupted. Its row was never acknowledged as rejected, so
    /// it will be delivered again. A line that lacks only its newline counts as complete.
    pub fragment: Option<String>,
}

impl Letters {
    /// Parses a whole dead-letter file, skipping blank lines.
    ///
    /// # Errors
    /// Returns a [`ReadError`] for the first line that is not a valid dead letter.
    pub fn parse(text: &str) -> Result<Self, ReadError> {
        let mut letters = Self::default();
        let mut index = index::Index::default();
        for (line, number) in text.split_inclusive('\n').zip(1..) {
            match Line::parse(line, number)? {
                Line::Entry(entry) if index.add(&entry) => letters.entries.push(*entry),
                Line::Entry(_) | Line::Blank => {}
                Line::Fragment(text) => letters.fragment = Some(text),
            }
        }
        letters.entries.retain(|entry| !index.is_superseded(entry));
        let displacements = letters.entries.extract_if(.., |entry| entry.displaced);
        letters.displacements = displacements.collect();
        Ok(letters)
    }

    /// Returns the dead letters, followed by the displacements.
    pub fn lines(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().chain(&self.displacements)
    }

    /// Returns the file contents with only the entries for which `keeps` is true, followed by any
    /// incomplete last line.
    pub fn text(&self, keeps: impl Fn(&Entry) -> bool) -> String {
        let kept = self.lines().filter(|entry| keeps(entry));
        let kept = kept.map(|entry| format!("{}\n", entry.line));
        kept.chain(self.fragment.clone()).collect()
    }
}

/// Parses one line without its line break. `number` becomes the entry's position.
///
/// # Errors
/// Returns a [`ReadError`] with that number if the line is not a valid dead letter.
pub fn entry(line: &str, number: usize) -> Result<Entry, ReadError> {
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
        position: number as u64,
        ..entry
    })
}
