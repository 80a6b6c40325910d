//! Parses a row of a target's page without copying its names and values.
//!
//! This module scans punctuation and simple values itself, because parsing them with serde_json
//! took a sixth of the run time of `verify`. All other values are left to serde_json.

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::expiry::EXPIRY;

/// The name of the JSON member that lists the target's triggers which can change or skip a row. It
/// appears in the first row of a page, or alone in a page without rows.
pub(super) const TRIGGERS: &str = "mz:triggers";

/// The name of the JSON member with the [`Influences`](crate::Influences) on a table's rows. It appears
/// where [`TRIGGERS`] does.
pub(super) const INFLUENCES: &str = "mz:influences";

/// The maximum length in bytes of a string that `Scanner` reads itself. serde_json is faster for
/// longer strings.
const SHORT_STRING: usize = 64;

/// Why a page of rows from the target cannot be compared. Never contains row values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PageError {
    /// The page is not a JSON array of objects.
    #[error("it is not a JSON array of rows")]
    NoRows,
    /// The rows lack this key column, so they cannot be matched with the view's rows.
    #[error("its rows lack the key column {0:?}")]
    NoKey(String),
}

/// One row of a page: the name and raw JSON value of each member, in document order.
#[derive(Clone, Default)]
pub(super) struct PageRow<'a>(Vec<(Cow<'a, str>, &'a str)>);

impl<'a> PageRow<'a> {
    /// Returns whether this object has only declarations, and is not a row.
    fn is_declaration(&self) -> bool {
        let declares = |(name, json): &(Cow<'a, str>, &str)| match &**name {
            EXPIRY | INFLUENCES => json.starts_with('{'),
            TRIGGERS => json.starts_with('['),
            _ => false,
        };
        !self.0.is_empty() && self.0.iter().all(declares)
    }

    /// Returns the JSON value of the first member, if that member is called `name`.
    #[inline]
    pub(super) fn first(&self, name: &str) -> Option<&'a str> {
        let (found, value) = self.0.first()?;
        (found == name).then_some(*value)
    }

    /// Returns the JSON value of the member `name`. Checks the position `hint` before searching.
    #[inline]
    pub(super) fn get(&self, name: &str, hint: usize) -> Option<&'a str> {
        let mut members = self.0.get(hint).into_iter().chain(&self.0);
        members
            .find(|(found, _)| found == name)
            .map(|(_, value)| *value)
    }
}

/// Calls `each` with the rows of a page, and returns the declaration that precedes them.
pub(super) fn for_each_row<'a>(
    page: &'a str,
    mut each: impl FnMut(&PageRow<'a>),
) -> Result<Option<PageRow<'a>>, PageError> {
    let mut scanner = Scanner(page);
    let mut row = PageRow::default();
    let mut declaration = None;
    let mut is_first = true;
    let parsed = scanner.list(*b"[]", |scanner| {
        row.0.clear();
        scanner.list(*b"{}", |scanner| {
            let name = scanner.name()?;
            scanner.eat(b':')?;
            row.0.push((name, scanner.value()?));
            Some(())
        })?;
        if std::mem::take(&mut is_first) && row.is_declaration() {
            declaration = Some(row.clone());
        } else {
            each(&row);
        }
        Some(())
    });
    let is_complete = parsed.is_some() && scanner.peek().is_none();
    is_complete.then_some(declaration).ok_or(PageError::NoRows)
}

/// Returns the position of the first quote, backslash or control character. Tests eight bytes at a
/// time.
#[inline]
pub(super) fn first_special(bytes: &[u8]) -> Option<usize> {
    let (words, rest) = bytes.as_chunks();
    for (index, word) in words.iter().enumerate() {
        let marks = mz_sink_text::escape_marks(word);
        if marks != 0 {
            return Some(index * 8 + marks.trailing_zeros() as usize / 8);
        }
    }
    let at = rest
        .iter()
        .position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?;
    Some(words.len() * 8 + at)
}

/// A JSON scanner that holds the unread part of a page. Methods return `None` for invalid JSON.
struct Scanner<'a>(&'a str);

impl<'a> Scanner<'a> {
    /// Skips whitespace, and returns the next byte.
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.0.bytes().next()? {
                b' ' | b'\n' | b'\r' | b'\t' => self.take(1)?,
                byte => return Some(byte),
            };
        }
    }

    #[inline(always)]
    fn take(&mut self, len: usize) -> Option<&'a str> {
        let taken;
        (taken, self.0) = self.0.split_at_checked(len)?;
        Some(taken)
    }

    #[inline(always)]
    fn eat(&mut self, expected: u8) -> Option<()> {
        self.peek().filter(|byte| *byte == expected)?;
        self.take(1).map(drop)
    }

    fn list(
        &mut self,
        [open, close]: [u8; 2],
        mut item: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.eat(open)?;
        let mut has_more = self.peek()? != close;
        while has_more {
            item(self)?;
            has_more = self.eat(b',').is_some();
        }
        self.eat(close)
    }

    #[inline(always)]
    fn name(&mut self) -> Option<Cow<'a, str>> {
        self.peek().filter(|byte| *byte == b'"')?;
        match self.plain_string_len() {
            Some(len) => self.take(len)?.get(1..len - 1).map(Cow::Borrowed),
            None => self.parse().map(Cow::Owned),
        }
    }

    /// Consumes the next value and returns its raw JSON.
    #[inline(always)]
    fn value(&mut self) -> Option<&'a str> {
        let len = match self.peek()? {
            b'"' => self.plain_string_len(),
            b'1'..=b'9' => {
                let len = self.0.bytes().position(|byte| !byte.is_ascii_digit());
                len.filter(|len| matches!(self.0.as_bytes()[*len], b',' | b'}'))
            }
            _ => ["null", "true", "false"]
                .into_iter()
                .find(|word| self.0.starts_with(word))
                .map(str::len),
        };
        match len {
            Some(len) => self.take(len),
            None => self.parse().map(RawValue::get),
        }
    }

    /// Returns the length of the next string, including its quotes, if it is short and has no
    /// escapes.
    #[inline(always)]
    fn plain_string_len(&self) -> Option<usize> {
        let content = self.0.as_bytes().get(1..self.0.len().min(SHORT_STRING))?;
        let end = first_special(content)?;
        (content[end] == b'"').then_some(end + 2)
    }

    #[inline(never)]
    fn parse<T: Deserialize<'a>>(&mut self) -> Option<T> {
        let mut values = serde_json::Deserializer::from_str(self.0).into_iter();
        let value = values.next()?.ok()?;
        self.take(values.byte_offset())?;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_edit_of_a_page_is_read_as_serde_json_reads_it() {
        let page =
            r#" [{"a":12,"é\n":"ü","c":null}, {},{"d" : -1.5e3,"e":[{"f":"\""}],"g":false}] "#;
        for (at, old) in page.char_indices() {
            for new in [
                "", " ", "\n", "\x0c", "\"", "\\", ",", ":", "0", ".", "é", "[", "]", "{", "}",
            ] {
                for end in [at, at + old.len_utf8(), page.len()] {
                    let edited = [&page[..at], new, &page[end..]].concat();
                    let mut rows = Vec::new();
                    let parsed =
                        for_each_row(&edited, |row| rows.push(BTreeMap::from_iter(row.0.clone())));
                    let expected: Option<Vec<BTreeMap<Cow<'_, str>, &RawValue>>> =
                        serde_json::from_str(&edited).ok();
                    let expected = expected.map(|rows| {
                        let rows = rows.into_iter().map(BTreeMap::into_iter);
                        rows.map(|row| row.map(|(name, value)| (name, value.get())).collect())
                            .collect()
                    });
                    assert_eq!(parsed.ok().map(|_| rows), expected, "{edited}");
                }
            }
        }
    }
}
