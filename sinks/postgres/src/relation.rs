//! Rows as parameters of a statement, in place of a table.

use mz_sink_guest::Chunk;
use mz_sink_guest::postgres::{Statement, Value};

use crate::cell::Cells;
use crate::changes::Change;
use crate::table::{Source, Table};

impl Table {
    /// Rows of a chunk as a FROM item: a relation `n` with columns `c0`, `c1` and so on, numbered as in the
    /// table. Each column is one parameter: an array.
    pub fn relation(
        &self,
        columns: impl IntoIterator<Item = usize>,
        chunk: &Chunk,
        rows: &[Change],
    ) -> Statement {
        self.relation_with(columns, chunk, rows, [])
    }

    /// A [relation](Self::relation) with `more` columns, each given by its name, its type and its array.
    pub fn relation_with<'a>(
        &self,
        columns: impl IntoIterator<Item = usize>,
        chunk: &Chunk,
        rows: &[Change],
        more: impl IntoIterator<Item = (&'a str, &'a str, String)>,
    ) -> Statement {
        let mut select = Vec::new();
        let mut params = Vec::new();
        for at in columns {
            let column = &self.columns[at];
            params.push(Value::Text(array(self, at, chunk, rows)));
            let number = params.len();
            let ty = &column.sql_type;
            let (sent, cast) = if column.is_sent_as_text() {
                ("text", format!("::{ty}"))
            } else {
                (ty.as_str(), String::new())
            };
            select.push(format!("unnest(${number}::{sent}[]){cast} AS c{at}"));
        }
        for (name, ty, values) in more {
            params.push(Value::Text(values));
            select.push(format!("unnest(${}::{ty}[]) AS {name}", params.len()));
        }
        // In FROM, the server would first copy each array into a tuple store.
        let sql = format!("(SELECT {}) AS n", select.join(", "));
        Statement { sql, params }
    }

    /// The [relation](Self::relation) of the keys of rows, with their counts if the view has no key.
    pub fn keys(&self, chunk: &Chunk, rows: &[Change]) -> Statement {
        let is_needed = |at: &usize| self.is_key(*at) || self.columns[*at].source == Source::Count;
        self.relation((0..self.columns.len()).filter(is_needed), chunk, rows)
    }
}

/// The values of a column as the text of an array.
pub(crate) fn array(table: &Table, column: usize, chunk: &Chunk, rows: &[Change]) -> String {
    let mut elements = Vec::with_capacity(rows.len() * 8);
    append(&mut Cells::new(table, chunk), column, rows, &mut elements);
    literal(&elements)
}

/// Appends the values of a column to the elements of an array.
pub(crate) fn append(cells: &mut Cells<'_>, column: usize, rows: &[Change], out: &mut Vec<u8>) {
    let is_plain = cells.table.columns[column].form.is_plain();
    for change in rows {
        if !out.is_empty() {
            out.push(b',');
        }
        match cells.text(column, change) {
            None => out.extend_from_slice(b"NULL"),
            Some(text) if is_plain => out.extend_from_slice(text),
            Some(text) => write_quoted(text, out),
        }
    }
}

/// The text of an array with these elements.
pub(crate) fn literal(elements: &[u8]) -> String {
    // Invalid UTF-8 is not expected: strings are valid, and everything else is ASCII.
    String::from_utf8([b"{", elements, b"}"].concat())
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

fn write_quoted(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    let mut clean = 0;
    for (at, byte) in text.iter().enumerate() {
        if matches!(byte, b'"' | b'\\') {
            out.extend_from_slice(&text[clean..at]);
            out.push(b'\\');
            clean = at;
        }
    }
    out.extend_from_slice(&text[clean..]);
    out.push(b'"');
}
