//! Keeps row values from changing which resource a URL names.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str};

use crate::config::Method;
use crate::liquid::is_space;

/// Everything but the unreserved characters of RFC 3986.
pub(crate) const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// What JavaScript's `encodeURIComponent` escapes.
pub(crate) const COMPONENT: &AsciiSet = &RESERVED
    .remove(b'!')
    .remove(b'*')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')');

/// A URL, and the literal texts and escaped values that it consists of. `None` is SQL's NULL.
#[derive(Default)]
pub(crate) struct RenderedUrl {
    pub url: String,
    pub texts: Vec<String>,
    pub values: Vec<Option<String>>,
}

impl RenderedUrl {
    /// Whether the values leave the shape of the URL intact. An empty segment names the whole
    /// collection, and dots name its parent. DELETE also demands a value in each parameter. POST
    /// replaces and removes no resource, so there a null counts as an empty string.
    pub fn keeps_shape(&self, method: Method) -> bool {
        let mut in_query = false;
        let mut segment = Segment::default();
        for (index, text) in self.texts.iter().enumerate() {
            if !in_query {
                let mut parts = text.split(['/', '?']);
                segment.text.extend(parts.next());
                if let Some(last) = parts.next_back() {
                    if !segment.is_safe() {
                        return false;
                    }
                    segment = Segment {
                        text: last.into(),
                        values: None,
                    };
                }
            }
            in_query |= text.contains('?');
            let Some(value) = self.values.get(index) else {
                break;
            };
            let filled = value.as_deref().unwrap_or_default();
            if in_query {
                if method == Method::Delete && filled.is_empty() {
                    return false;
                }
            } else if index > 0 || !text.is_empty() {
                // A value at the very start is a URL of its own, which only grants restrict.
                if value.is_none() && method != Method::Post {
                    return false;
                }
                segment.values.get_or_insert_default().push_str(filled);
                segment.text.push_str(filled);
            }
        }
        segment.is_safe()
    }

    /// Whether a tag or a filter has hidden a blank value from `keeps_shape` without putting anything
    /// in its place, as `default` would. `filled` is the same URL with an example for that value.
    pub fn hides_blank(&self, filled: &Self, method: Method) -> bool {
        let is_visible = |(value, other): (&Option<String>, &Option<String>)| {
            value == other || is_blank(&decoded(value.as_deref().unwrap_or_default()))
        };
        if self.texts == filled.texts && self.values.iter().zip(&filled.values).all(is_visible) {
            return false;
        }
        let name = |url| {
            decoded(if method == Method::Delete {
                url
            } else {
                without_query(url)
            })
            .replace(is_filler, "")
        };
        let part = name(&self.url);
        let whole = name(&filled.url);
        let mut remaining = whole.chars();
        part != whole && part.chars().all(|wanted| remaining.any(|c| c == wanted))
    }
}

#[derive(Default)]
struct Segment {
    text: String,
    /// Its values without the literal text, if it has any.
    values: Option<String>,
}

impl Segment {
    fn is_safe(&self) -> bool {
        let Some(values) = &self.values else {
            return true;
        };
        // Only the filter `raw` leaves these unescaped.
        if self.text.contains(['?', '#']) || self.text.split('/').any(str::is_empty) {
            return false;
        }
        // Some servers decode slashes before they route, trim spaces, or drop what follows a semicolon.
        let is_relative = |part| matches!(before(part, ';').trim_matches(is_space), "." | "..");
        let text = decoded(&self.text);
        !is_blank(before(&decoded(values), ';')) && !text.split(['/', '\\']).any(is_relative)
    }
}

fn is_filler(character: char) -> bool {
    is_space(character) || matches!(character, '/' | '\\')
}

/// Whether a value has nothing that could name a resource.
pub(crate) fn is_blank(text: &str) -> bool {
    text.chars().all(is_filler)
}

/// Whether the path has something that the host refuses below a granted path, as a possible traversal.
pub(crate) fn is_ambiguous(url: &str) -> bool {
    let path = decoded(without_query(url));
    let is_dot = |c| matches!(c, '.' | '\u{2024}'..='\u{2026}' | '\u{ff0e}');
    let is_dots =
        |part: &str| part.contains(is_dot) && part.chars().all(|c| is_dot(c) || is_space(c));
    let separators = [
        '/', '?', '#', '\u{2044}', '\u{2215}', '\u{ff03}', '\u{ff0f}', '\u{ff1f}',
    ];
    path.contains(|c: char| c.is_control() || matches!(c, '%' | '\\' | '\u{2216}' | '\u{ff3c}'))
        || path
            .split(separators)
            .skip(1)
            .any(|part| is_dots(before(part, ';')))
}

/// Whether there is a scheme, a host and a valid port. The host parses each URL in full.
pub(crate) fn is_absolute(url: &str) -> bool {
    let Some((scheme, rest)) = url.trim().split_once(':') else {
        return false;
    };
    let authority = rest
        .trim_start_matches('/')
        .split(['/', '?', '#'])
        .next()
        .unwrap_or_default();
    let port = authority
        .rsplit(['@', ']'])
        .next()
        .and_then(|host| host.split_once(':'));
    !scheme.is_empty()
        && scheme.chars().all(|c| c.is_ascii_alphabetic())
        && !authority.is_empty()
        && !authority.contains([' ', '<', '>'])
        && port.is_none_or(|(_, port)| port.is_empty() || port.parse::<u16>().is_ok())
}

pub(crate) fn without_query(url: &str) -> &str {
    before(url, '?')
}

fn before(text: &str, end: char) -> &str {
    text.split_once(end).map_or(text, |(before, _)| before)
}

/// Invalid UTF-8 stays escaped, and does not hide the rest.
fn decoded(text: &str) -> Cow<'_, str> {
    let decoder = percent_decode_str(text);
    decoder.clone().decode_utf8().unwrap_or_else(|_| {
        decoder
            .decode_utf8_lossy()
            .replace(char::REPLACEMENT_CHARACTER, "%FF")
            .into()
    })
}
