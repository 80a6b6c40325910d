//! The text form of a row, `r::text`, and its digest, as in the recording `row_digests`.

use crate::print::Printer;
use crate::types::{Column, LIST, MAP, is_array};

const QUOTES: u8 = 1;
const DOUBLING: u8 = 2;

/// What each byte of a field needs. Benchmarks convert millions of rows.
static NEEDS: [u8; 256] = {
    let mut needs = [0; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        if matches!(byte, b'"' | b'\\') {
            needs[byte as usize] = DOUBLING;
        } else if matches!(byte, b'(' | b')' | b',') || byte.is_ascii_whitespace() {
            needs[byte as usize] = QUOTES;
        }
        byte += 1;
    }
    needs
};

/// Converts the rows of one object to text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RecordFormat {
    /// For each column, its type and whether it is never quoted. PostgreSQL would quote arrays.
    columns: Box<[(u32, bool)]>,
    pub(crate) printer: Printer,
}

impl RecordFormat {
    pub(crate) fn new(columns: &[Column]) -> Self {
        // No recording has a map in a record. The server's `strconv` treats it like a list.
        let is_verbatim =
            |column: &Column| matches!(column.oid, LIST | MAP) || is_array(column.oid);
        Self {
            columns: columns
                .iter()
                .map(|column| (column.oid, is_verbatim(column)))
                .collect(),
            printer: Printer::default(),
        }
    }

    pub(crate) fn text(&self, row: &[Option<String>]) -> String {
        let mut text = Vec::new();
        self.write(
            0..row.len(),
            |at| row[at].as_deref().map(str::as_bytes),
            &mut text,
        );
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Appends `ROW(columns)::text`. NULL is empty.
    pub(crate) fn write<'a>(
        &self,
        columns: impl Iterator<Item = usize>,
        value: impl Fn(usize) -> Option<&'a [u8]>,
        out: &mut Vec<u8>,
    ) {
        out.push(b'(');
        for (nth, at) in columns.enumerate() {
            out.extend((nth > 0).then_some(b','));
            let Some(text) = value(at) else { continue };
            let (oid, is_verbatim) = self.columns[at];
            let stored = self
                .printer
                .may_change(oid, text.len())
                .then(|| String::from_utf8_lossy(text));
            let printed = stored
                .as_deref()
                .map(|stored| self.printer.print(oid, stored));
            let text = printed.as_deref().map_or(text, str::as_bytes);
            let needs = text
                .iter()
                .fold(0, |needs, byte| needs | NEEDS[usize::from(*byte)]);
            if is_verbatim || (needs == 0 && !text.is_empty()) {
                out.extend_from_slice(text);
                continue;
            }
            out.push(b'"');
            if needs & DOUBLING == 0 {
                out.extend_from_slice(text);
            } else {
                for &byte in text {
                    out.extend((NEEDS[usize::from(byte)] == DOUBLING).then_some(byte));
                    out.push(byte);
                }
            }
            out.push(b'"');
        }
        out.push(b')');
    }
}

/// MD5 (RFC 1321) in hexadecimal.
pub(crate) fn md5(text: &str) -> String {
    const SHIFTS: [[u32; 4]; 4] = [
        [7, 12, 17, 22],
        [5, 9, 14, 20],
        [4, 11, 16, 23],
        [6, 10, 15, 21],
    ];
    static SINES: std::sync::LazyLock<[u32; 64]> = std::sync::LazyLock::new(|| {
        std::array::from_fn(|i| ((i as f64 + 1.0).sin().abs() * 2_f64.powi(32)) as u32)
    });
    let mut message = [text.as_bytes(), &[0x80]].concat();
    message.resize((message.len() + 8).next_multiple_of(64) - 8, 0);
    message.extend((text.len() as u64 * 8).to_le_bytes());
    let mut state: [u32; 4] = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];
    for block in message.as_chunks::<4>().0.chunks(16) {
        let [mut a, mut b, mut c, mut d] = state;
        for (i, sine) in SINES.iter().enumerate() {
            let (mixed, word) = match i / 16 {
                0 => ((b & c) | (!b & d), i),
                1 => ((d & b) | (!d & c), 5 * i + 1),
                2 => (b ^ c ^ d, 3 * i + 5),
                _ => (c ^ (b | !d), 7 * i),
            };
            let terms = [mixed, *sine, u32::from_le_bytes(block[word % 16])];
            let sum = terms.into_iter().fold(a, u32::wrapping_add);
            let rotated = sum.rotate_left(SHIFTS[i / 16][i % 4]);
            (a, b, c, d) = (d, b.wrapping_add(rotated), b, c);
        }
        for (word, added) in state.iter_mut().zip([a, b, c, d]) {
            *word = word.wrapping_add(added);
        }
    }
    state
        .map(|word| format!("{:08x}", word.swap_bytes()))
        .concat()
}

#[cfg(test)]
mod tests {
    use super::md5;

    #[test]
    fn md5_matches_the_vectors_of_its_rfc() {
        let alphanumeric = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
        for (text, digest) in [
            ("", "d41d8cd98f00b204e9800998ecf8427e"),
            ("abc", "900150983cd24fb0d6963f7d28e17f72"),
            (alphanumeric, "d174ab98d277d9f5a5611c2c9f419d9f"),
            (&"1234567890".repeat(8), "57edf4a22be3c955ac49da2e2107b67a"),
        ] {
            assert_eq!(md5(text), digest);
        }
    }
}
