//! Writes DataRow messages directly into the buffer that is sent to the socket.

/// A buffer with this many bytes is sent.
const FULL: usize = 128 * 1024;

/// Complete DataRow messages for the client.
pub(crate) struct RowBuffer {
    /// The bytes. They always contain whole messages.
    pub(crate) bytes: Vec<u8>,
    /// The number of rows that the FETCH can still return.
    pub(crate) room: u64,
}

impl RowBuffer {
    pub(crate) fn new(room: u64) -> Self {
        Self {
            bytes: Vec::with_capacity(FULL + 16 * 1024),
            room,
        }
    }

    /// Whether the buffer must be sent, or the FETCH is complete, before more rows are added.
    pub(crate) fn is_full(&self) -> bool {
        self.room == 0 || self.bytes.len() >= FULL
    }

    /// Adds one encoded message.
    pub(crate) fn push(&mut self, message: &[u8]) {
        self.bytes.extend_from_slice(message);
        self.room -= 1;
    }

    /// Writes a row directly into the buffer, and counts it.
    pub(crate) fn row(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.bytes);
        self.room -= 1;
    }
}

/// Starts a message of `columns` values, and returns its position. [`finish`] ends the message.
pub(crate) fn start(out: &mut Vec<u8>, columns: usize) -> usize {
    let at = out.len();
    out.extend_from_slice(&[b'D', 0, 0, 0, 0]);
    // Tables cannot have more than i16::MAX columns, so this conversion is always correct.
    out.extend_from_slice(&(columns as i16).to_be_bytes());
    at
}

/// Sets the length of the message that starts at `at`.
pub(crate) fn finish(out: &mut [u8], at: usize) {
    let length = (out.len() - at - 1) as i32;
    out[at + 1..at + 5].copy_from_slice(&length.to_be_bytes());
}

/// Adds a value to the current message.
pub(crate) fn value(out: &mut Vec<u8>, value: Option<&[u8]>) {
    match value {
        None => out.extend_from_slice(&(-1_i32).to_be_bytes()),
        Some(bytes) => {
            out.extend_from_slice(&(bytes.len() as i32).to_be_bytes());
            out.extend_from_slice(bytes);
        }
    }
}

/// Adds an integer to the current message.
pub(crate) fn integer(out: &mut Vec<u8>, number: impl itoa::Integer) {
    value(out, Some(itoa::Buffer::new().format(number).as_bytes()));
}

/// Converts DataRow messages to the CopyData messages of COPY, which are lines of text.
pub(crate) fn copied(rows: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(rows.len());
    let mut rest = rows;
    while let [_, a, b, c, d, message @ ..] = rest {
        let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize - 4;
        let (mut values, next) = message.split_at(length);
        rest = next;
        let at = out.len();
        out.extend_from_slice(b"d\0\0\0\0");
        // Skips the number of values.
        values = &values[2..];
        while let Some((length, text)) = values.split_first_chunk::<4>() {
            match usize::try_from(i32::from_be_bytes(*length)) {
                Ok(length) => {
                    let (text, next) = text.split_at(length);
                    escape(&mut out, text);
                    values = next;
                }
                Err(_) => {
                    out.extend_from_slice(b"\\N");
                    values = text;
                }
            }
            out.push(if values.is_empty() { b'\n' } else { b'\t' });
        }
        finish(&mut out, at);
    }
    out
}

fn escape(out: &mut Vec<u8>, text: &[u8]) {
    let mut rest = text;
    while let Some(at) = rest
        .iter()
        .position(|b| matches!(b, b'\\' | b'\t' | b'\n' | b'\r'))
    {
        let escaped = match rest[at] {
            b'\t' => b't',
            b'\n' => b'n',
            b'\r' => b'r',
            other => other,
        };
        out.extend_from_slice(&rest[..at]);
        out.extend_from_slice(&[b'\\', escaped]);
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
}

/// Writes a whole message of text values.
pub(crate) fn text_row(out: &mut Vec<u8>, values: &[Option<String>]) {
    let at = start(out, values.len());
    for text in values {
        value(out, text.as_deref().map(str::as_bytes));
    }
    finish(out, at);
}
