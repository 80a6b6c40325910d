//! Sends rows to a table with `COPY ... FROM STDIN`.

use mz_sink_guest::Chunk;
use mz_sink_guest::postgres::{CopyIn, Transaction};

use crate::binary;
use crate::cell::Cells;
use crate::changes::Change;
use crate::table::Table;
use crate::work::{Stop, Work};

/// Encoded rows are sent once they have this many bytes.
const SEND_BYTES: usize = 256 << 10;

/// The format of a COPY. Binary is faster, but some types can only be sent as text.
enum Format {
    Binary(binary::Rows),
    Text,
}

/// Writes rows with one or more COPY statements. [`Self::write`] starts a statement if none is
/// running, and [`Self::finish`] ends it.
pub(crate) struct CopyWriter<'t, T: Transaction> {
    table: &'t Table,
    sql: String,
    format: Format,
    running: Option<T::CopyIn>,
    /// The data of the running statement that has not been sent yet.
    buffer: Vec<u8>,
    written_rows: u64,
    /// The number of rows that the server has stored, according to the finished statements.
    stored_rows: u64,
}

impl<'t, T: Transaction> CopyWriter<'t, T> {
    /// Creates a writer for rows with the columns of `table`. `destination` is a table's name in
    /// SQL, with an optional list of columns.
    pub fn new(table: &'t Table, destination: &str) -> Self {
        let format = binary::Rows::new(table).map_or(Format::Text, Format::Binary);
        let sql = match format {
            Format::Binary(_) => format!("COPY {destination} FROM STDIN (FORMAT binary)"),
            Format::Text => format!("COPY {destination} FROM STDIN"),
        };
        Self {
            table,
            sql,
            format,
            running: None,
            buffer: Vec::with_capacity(SEND_BYTES * 2),
            written_rows: 0,
            stored_rows: 0,
        }
    }

    /// Writes the `rows` of a chunk. The transaction can run no other statement until
    /// [`Self::finish`] is called.
    pub fn write(
        &mut self,
        work: &mut Work<T>,
        chunk: &Chunk,
        rows: &[Change],
    ) -> Result<(), Stop> {
        let stream = match self.running.take() {
            Some(stream) => stream,
            None => self.start(work)?,
        };
        let mut cells = Cells::new(self.table, chunk);
        for row in rows {
            match &self.format {
                Format::Binary(encoder) => encoder.write(&mut cells, row, &mut self.buffer),
                Format::Text => write_text_row(&mut cells, row, &mut self.buffer),
            }
            if self.buffer.len() >= SEND_BYTES {
                stream.write(&self.buffer)?;
                self.buffer.clear();
            }
        }
        self.written_rows += rows.len() as u64;
        self.running = Some(stream);
        Ok(())
    }

    /// Ends the running statement, if there is one.
    pub fn finish(&mut self) -> Result<(), Stop> {
        let Some(stream) = self.running.take() else {
            return Ok(());
        };
        if let Format::Binary(_) = self.format {
            self.buffer.extend_from_slice(&binary::END);
        }
        stream.write(&self.buffer)?;
        self.buffer.clear();
        self.stored_rows += stream.finish()?;
        Ok(())
    }

    /// Whether the server has stored fewer rows than were written. Call [`Self::finish`] first.
    pub fn has_skipped_rows(&self) -> bool {
        self.stored_rows < self.written_rows
    }

    fn start(&mut self, work: &mut Work<T>) -> Result<T::CopyIn, Stop> {
        if let Format::Binary(_) = self.format {
            self.buffer.extend_from_slice(binary::HEADER);
        }
        work.copy_in(&self.sql)
    }
}

/// Appends a row in the text format of COPY.
fn write_text_row(cells: &mut Cells<'_>, row: &Change, out: &mut Vec<u8>) {
    for column in 0..cells.table.columns.len() {
        if column > 0 {
            out.push(b'\t');
        }
        let is_plain = cells.table.columns[column].form.is_plain();
        match cells.text(column, row) {
            None => out.extend_from_slice(b"\\N"),
            Some(text) if is_plain => out.extend_from_slice(text),
            Some(text) => write_escaped(text, out),
        }
    }
    out.push(b'\n');
}

/// Appends a value, and escapes the bytes that have a meaning in the text format of COPY.
fn write_escaped(text: &[u8], out: &mut Vec<u8>) {
    let mut unwritten_from = 0;
    for (index, byte) in text.iter().enumerate() {
        let escape = match byte {
            b'\\' => b'\\',
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            _ => continue,
        };
        out.extend_from_slice(&text[unwritten_from..index]);
        out.extend_from_slice(&[b'\\', escape]);
        unwritten_from = index + 1;
    }
    out.extend_from_slice(&text[unwritten_from..]);
}
