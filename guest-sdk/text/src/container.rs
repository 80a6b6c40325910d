//! The syntax of containers: `{a,"b,c",NULL}`, `[0:1]={7,7}`, `{a=>1}` and `(1,"a ""b""",)`.
//!
//! The text alone is ambiguous, since `{a=>1}` is also a list of one string, so the type drives the parser.

use std::borrow::Cow;

use crate::json::write_json_string;
use crate::types::{MAX_DEPTH, Type};

/// Writes JSON in one pass over the text. Methods that read a prefix return the rest.
pub(crate) struct Decoder<'a, F> {
    pub(crate) out: &'a mut Vec<u8>,
    pub(crate) scalar: &'a mut F,
}

impl<F: FnMut(&Type, &str, &mut Vec<u8>) -> Option<()>> Decoder<'_, F> {
    /// Converts a whole, unquoted value.
    pub(crate) fn value(&mut self, ty: &Type, text: &str) -> Option<()> {
        if ty.is_container() {
            self.container(ty, text, MAX_DEPTH)?
                .is_empty()
                .then_some(())
        } else {
            (self.scalar)(ty, text, self.out)
        }
    }

    fn container<'t>(
        &mut self,
        ty: &Type,
        mut text: &'t str,
        dimensions: usize,
    ) -> Option<&'t str> {
        let (element, [open, close]) = match ty {
            Type::Array(element) | Type::List(element) => (element, *b"[]"),
            Type::Map(element) => (element, *b"{}"),
            Type::Record(fields) => return self.record(fields, text),
            _ => return None,
        };
        if text.starts_with('[') {
            (_, text) = text.split_once('=')?;
        }
        self.out.push(open);
        let mut is_first = true;
        let rest = for_each_item(text, |text| {
            if !std::mem::take(&mut is_first) {
                self.out.push(b',');
            }
            match ty {
                Type::Map(_) => {
                    let (key, rest) = split_key(text)?;
                    write_json_string(key.as_bytes(), self.out);
                    self.out.push(b':');
                    self.element(element, rest, b'}')
                }
                Type::Array(_) if text.starts_with('{') && !has_braces(element) => {
                    self.container(ty, text, dimensions.checked_sub(1)?)
                }
                _ => self.element(element, text, b'}'),
            }
        });
        self.out.push(close);
        rest
    }

    fn record<'t>(&mut self, fields: &[(String, Type)], text: &'t str) -> Option<&'t str> {
        let mut text = text.strip_prefix('(')?;
        self.out.push(b'{');
        for (at, (name, ty)) in fields.iter().enumerate() {
            if at > 0 {
                text = text.strip_prefix(',')?;
                self.out.push(b',');
            }
            write_json_string(name.as_bytes(), self.out);
            self.out.push(b':');
            text = self.element(ty, text, b')')?;
        }
        self.out.push(b'}');
        text.strip_prefix(')')
    }

    /// Converts one element of a container that ends with `close`.
    fn element<'t>(&mut self, ty: &Type, text: &'t str, close: u8) -> Option<&'t str> {
        // Materialize nests arrays, lists and maps without quotes, also those of a named type.
        let (value, rest) = match ty {
            _ if has_braces(ty) && text.starts_with(['{', '[']) => {
                return self.container(ty, text, MAX_DEPTH);
            }
            Type::Other if text.starts_with('{') => braced(text)?,
            _ => token(text, close)?,
        };
        let null = if close == b')' { "" } else { "NULL" };
        if value == null && !text.starts_with('"') {
            self.out.extend_from_slice(b"null");
        } else {
            self.value(ty, &value)?;
        }
        Some(rest)
    }
}

fn has_braces(ty: &Type) -> bool {
    matches!(ty, Type::Array(_) | Type::List(_) | Type::Map(_))
}

/// Reads `{item,...}` and returns the rest. `item` does the same for one item.
#[inline]
pub fn for_each_item<'t>(
    text: &'t str,
    mut item: impl FnMut(&'t str) -> Option<&'t str>,
) -> Option<&'t str> {
    let mut text = text.strip_prefix('{')?;
    let mut has_more = !text.starts_with('}');
    while has_more {
        text = item(text)?;
        has_more = text.starts_with(',');
        text = &text[usize::from(has_more)..];
    }
    text.strip_prefix('}')
}

/// Splits a map's entry into its key and the text after `=>`.
pub fn split_key(text: &str) -> Option<(Cow<'_, str>, &str)> {
    let (key, rest) = token(text, b'=')?;
    Some((key, rest.strip_prefix("=>")?))
}

/// Splits off a quoted string, or else everything before a comma or `end`.
pub fn token(text: &str, end: u8) -> Option<(Cow<'_, str>, &str)> {
    let find = |text: &str, a: u8, b: u8| text.bytes().position(|byte| byte == a || byte == b);
    let Some(mut rest) = text.strip_prefix('"') else {
        let (bare, rest) = text.split_at(find(text, b',', end)?);
        return Some((bare.into(), rest));
    };
    let mut value = Cow::Borrowed("");
    loop {
        let (plain, special) = rest.split_at(find(rest, b'"', b'\\')?);
        value += plain;
        rest = &special[1..];
        // Records escape a quote by doubling it.
        if special.starts_with('"') && !rest.starts_with('"') {
            return Some((value, rest));
        }
        let mut characters = rest.chars();
        value.to_mut().push(characters.next()?);
        rest = characters.as_str();
    }
}

/// Splits after the brace that closes the first one.
fn braced(text: &str) -> Option<(Cow<'_, str>, &str)> {
    let mut rest = &text[1..];
    let mut open = 1;
    while open > 0 {
        rest = &rest[rest.find(['{', '}', '"'])?..];
        if rest.starts_with('"') {
            (_, rest) = token(rest, b'}')?;
        } else {
            open += if rest.starts_with('{') { 1 } else { -1 };
            rest = &rest[1..];
        }
    }
    Some((text[..text.len() - rest.len()].into(), rest))
}

/// Appends an element of an array, list or map, quoted where Materialize would quote it.
pub fn write_element(text: &str, in_map: bool, out: &mut String) {
    let is_special = |byte: u8| match byte {
        b'{' | b'}' | b',' | b'"' | b'\\' => true,
        b'=' | b'>' => in_map,
        _ => byte.is_ascii_whitespace(),
    };
    if !text.is_empty() && text != "NULL" && !text.bytes().any(is_special) {
        return out.push_str(text);
    }
    out.push('"');
    for character in text.chars() {
        if matches!(character, '"' | '\\') {
            out.push('\\');
        }
        out.push(character);
    }
    out.push('"');
}
