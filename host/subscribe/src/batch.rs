//! What a consumer receives.

use std::fmt;
use std::sync::Arc;

use mz_sink_core::batch::BatchInfo;
use mz_sink_core::chunk::{Chunk, Value};
use mz_sink_core::types::{Op, View};
use mz_sink_text::Type;
use serde::Deserialize;

use crate::error::{Error, Kind};
use crate::row::Row;

/// Changes at closed timestamps. A large transaction, such as a snapshot, arrives as several parts.
///
/// To apply one, clear the views in [`replace`](Self::replace), and then apply the
/// [`changes`](Self::changes) in order. After a part with a [`token`](Self::token), the result equals
/// all views at the time just before its [`frontier`](Self::frontier).
#[derive(Clone, Debug)]
pub struct Batch {
    pub(crate) info: BatchInfo,
    pub(crate) schemas: Arc<[Schema]>,
    pub(crate) is_first: bool,
    /// The number of rows in the earlier parts.
    pub(crate) offset: u64,
    /// Each has at least one row, and only one timestamp.
    pub(crate) chunks: Vec<Arc<Chunk>>,
    pub(crate) token: Option<String>,
}

/// A view with the parsed types of its columns.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(crate) view: View,
    pub(crate) types: Vec<Type>,
    /// The key columns that can contain both a JSON null and an SQL NULL.
    json_keys: Vec<usize>,
}

impl Schema {
    pub(crate) fn new(view: &View) -> Self {
        let types: Vec<_> = view
            .columns
            .iter()
            .map(|column| column.ty.value_type())
            .collect();
        let mut json_keys = view.key.clone();
        json_keys.retain(|at| match &types[*at] {
            Type::Json => view.columns[*at].nullable,
            other => has_json(other),
        });
        Self {
            view: view.clone(),
            types,
            json_keys,
        }
    }
}

fn has_json(ty: &Type) -> bool {
    match ty {
        Type::Array(inner) | Type::List(inner) | Type::Map(inner) => has_json(inner),
        Type::Record(fields) => fields.iter().any(|(_, ty)| has_json(ty)),
        other => *other == Type::Json,
    }
}

impl Batch {
    /// Whether this part begins a transaction. It cancels any parts since the last token. Those have
    /// touched only views that this one replaces, so they need no undoing.
    pub fn is_first(&self) -> bool {
        self.is_first
    }

    /// The views to clear because a snapshot of them begins, even an empty one. Only a first part has any.
    pub fn replace(&self) -> impl Iterator<Item = &str> {
        let views: &[u32] = if self.is_first {
            &self.info.snapshot_of
        } else {
            &[]
        };
        views
            .iter()
            .map(|view| self.schemas[*view as usize].view.name.as_str())
    }

    /// The changes, view by view in timestamp order. Within a timestamp, retractions come first, also
    /// across parts.
    pub fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        self.chunks.iter().flat_map(|chunk| self.changes_in(chunk))
    }

    pub(crate) fn changes_in<'a>(&'a self, chunk: &'a Chunk) -> impl Iterator<Item = Change<'a>> {
        let schema = &self.schemas[chunk.view as usize];
        (0..chunk.rows()).map(move |index| Change {
            schema,
            chunk,
            index,
        })
    }

    /// In the last part, the time before which all changes have been delivered, in milliseconds since
    /// the epoch. It is `u64::MAX` for constant views, and can move back only when all views are replaced.
    pub fn frontier(&self) -> Option<u64> {
        self.token.as_ref().map(|_| self.info.upper)
    }

    /// In the last part, the token to [resume](crate::Subscribe::resume) from. Store it atomically
    /// with the changes of all parts.
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }
}

/// A row that was added or retracted.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    pub(crate) schema: &'a Schema,
    pub(crate) chunk: &'a Chunk,
    pub(crate) index: usize,
}

impl<'a> Change<'a> {
    /// The view's name as it was given to [`Subscribe`](crate::Subscribe), or `query`.
    #[inline]
    pub fn view(&self) -> &'a str {
        &self.schema.view.name
    }

    /// The logical time, in milliseconds since the epoch.
    #[inline]
    pub fn timestamp(&self) -> u64 {
        self.chunk.timestamps[self.index]
    }

    /// How many copies of the row were added, or retracted if it is negative.
    #[inline]
    pub fn diff(&self) -> i64 {
        let count = self.chunk.count(self.index).cast_signed();
        match self.chunk.op(self.index) {
            Op::Put => count,
            Op::Delete => count.wrapping_neg(),
        }
    }

    /// Deserializes the row into a struct or map by column name, or into a tuple by position.
    ///
    /// Times are RFC 3339 strings. A `numeric` is a string with all of its digits, and a `bytea` a
    /// base64 string, unless the field asks for a number or for bytes. Arrays, lists, maps, records and
    /// `jsonb` are nested values. A `&str` can borrow a `text`, `uuid` or `numeric` column.
    ///
    /// # Errors
    /// `row-mismatch` if the row does not fit `T`. The message can quote the value.
    /// `ambiguous-key` if its key has a JSON `null` where an SQL NULL is possible.
    pub fn row<T: Deserialize<'a>>(&self) -> Result<T, Error> {
        self.check_key()?;
        let Schema { view, types, .. } = self.schema;
        T::deserialize(Row::new(view, types, self.chunk, self.index)).map_err(|error| {
            Error::new(
                Kind::Row,
                format!("cannot deserialize a row of {:?}: {error}", self.view()),
            )
        })
    }

    /// Typed values have only one null, so two different keys would overwrite or delete each other.
    #[inline]
    pub(crate) fn check_key(&self) -> Result<(), Error> {
        self.schema
            .json_keys
            .iter()
            .try_for_each(|at| self.check_no_json_null(*at))
    }

    fn check_no_json_null(&self, column: usize) -> Result<(), Error> {
        let mut has_null = false;
        if let Value::Text(text) = self.chunk.columns[column].get(self.index) {
            let text = String::from_utf8_lossy(text);
            self.schema.types[column].write_json_with(
                &text,
                &mut Vec::new(),
                &mut |ty, text, _| {
                    has_null |= *ty == Type::Json && text == "null";
                    Some(())
                },
            );
        }
        if has_null {
            let view = self.view();
            let name = &self.schema.view.columns[column].name;
            let message = format!(
                "the key column {name:?} of {view:?} contains a JSON null, which looks like SQL NULL; \
                 cast the column to text, or remove the key"
            );
            return Err(Error::new(Kind::Key, message));
        }
        Ok(())
    }
}

/// Omits the row's values.
impl fmt::Debug for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Change")
            .field("view", &self.view())
            .field("timestamp", &self.timestamp())
            .field("diff", &self.diff())
            .finish_non_exhaustive()
    }
}
