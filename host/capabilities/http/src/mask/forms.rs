//! The forms in which a server may return a secret.
//!
//! A form is the secret verbatim, in UTF-16, in hexadecimal or in base64. Each of its characters
//! may be escaped as in URLs, JSON, source code or HTML, and may follow a line break. So a form
//! also matches when it is partly escaped, or is base64 inside JSON. Matching ignores case.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

/// Bytes of the longest escape for a character, such as `&#x0000002f;`.
const ESCAPE: usize = 12;

/// Bytes of the longest way to write a character: a line break in JSON, and an escape.
pub(super) const LONGEST: usize = 4 + ESCAPE;

/// The length of the prefix of a form that the automaton searches for. The rest is compared only
/// where that prefix matches.
pub(super) const HEAD: usize = 32;

/// The most interpretations of a text's escapes that are tracked at once. Only a secret that
/// contains many escapes can have more.
pub(super) const MOST_WAYS: usize = 32;

/// HTML's named character references.
const NAMED: [(&str, u8); 35] = [
    ("amp", b'&'),
    ("apos", b'\''),
    ("ast", b'*'),
    ("bsol", b'\\'),
    ("colon", b':'),
    ("comma", b','),
    ("commat", b'@'),
    ("dollar", b'$'),
    ("equals", b'='),
    ("excl", b'!'),
    ("grave", b'`'),
    ("gt", b'>'),
    ("hat", b'^'),
    ("lbrace", b'{'),
    ("lbrack", b'['),
    ("lcub", b'{'),
    ("lowbar", b'_'),
    ("lpar", b'('),
    ("lsqb", b'['),
    ("lt", b'<'),
    ("num", b'#'),
    ("percnt", b'%'),
    ("period", b'.'),
    ("plus", b'+'),
    ("quest", b'?'),
    ("quot", b'"'),
    ("rbrace", b'}'),
    ("rbrack", b']'),
    ("rcub", b'}'),
    ("rpar", b')'),
    ("rsqb", b']'),
    ("semi", b';'),
    ("sol", b'/'),
    ("verbar", b'|'),
    ("vert", b'|'),
];

/// A secret in one of its encodings. The type has no `Debug`, so that the secret cannot be logged.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Form(Vec<u8>);

impl Form {
    /// All forms of a secret, which has at least [`MIN_SECRET`](super::super::config_error::MIN_SECRET)
    /// bytes.
    pub(super) fn all(secret: &str) -> BTreeSet<Self> {
        // In UTF-16 of either byte order, ASCII characters are separated by zero bytes.
        let letters: Vec<_> = secret.chars().map(String::from).collect();
        let digits: Vec<_> = secret.bytes().map(|byte| format!("{byte:02x}")).collect();
        let mut forms = BTreeSet::from([secret.to_owned(), letters.join("\0")]);
        forms.extend(["", " ", ":", "-"].map(|between| digits.join(between)));
        // The text in base64 depends on how many bytes are before the secret. Characters that also
        // have bits of its neighbours are left out: they have at most 4 bits of the secret.
        for (before, first) in [(0, 0), (1, 2), (2, 3)] {
            let bytes = [&[0; 2][..before], secret.as_bytes()].concat();
            let whole = bytes.len() * 8 / 6;
            for engine in [STANDARD_NO_PAD, URL_SAFE_NO_PAD] {
                forms.insert(engine.encode(&bytes)[first..whole].to_owned());
            }
        }
        forms.into_iter().map(|form| Self(form.into())).collect()
    }

    /// The prefix that the automaton searches for.
    pub(super) fn head(&self) -> &[u8] {
        &self.0[..HEAD.min(self.0.len())]
    }

    /// Where the form starts in `text`, if its head ends at `end`. Counts comparisons in
    /// `compared`.
    pub(super) fn begins(&self, text: &[u8], end: usize, compared: &mut usize) -> usize {
        let head = self.head();
        let begins = follow(head.iter().rev(), end, compared, move |end| {
            let plain = end.checked_sub(1).map(|at| (text[at], at));
            let longer = (2..=LONGEST.min(end)).flat_map(move |length| {
                let at = end - length;
                let ways = is_lead(text[at]).then(|| escapes(&text[at..]));
                let ways = ways.into_iter().flatten().flatten();
                ways.filter_map(move |(byte, taken)| (taken == length).then_some((byte, at)))
            });
            plain.into_iter().chain(longer)
        });
        let first = begins.first().copied();
        let first = first.unwrap_or(end.saturating_sub(head.len()));
        // A leading line break is not part of the form.
        first + line_break(&text[first..])
    }

    /// Where the form ends in `text`, if its head ends at `end`; `None` if the rest does not match.
    pub(super) fn ends(&self, text: &[u8], end: usize, compared: &mut usize) -> Option<usize> {
        let rest = &self.0[self.head().len()..];
        let ends = follow(rest.iter(), end, compared, move |at| {
            let plain = text.get(at).map(|byte| (*byte, at + 1));
            let longer = escapes(&text[at..]).into_iter().flatten();
            let longer = longer.map(move |(byte, length)| (byte, at + length));
            plain.into_iter().chain(longer)
        });
        ends.last().copied()
    }
}

/// Matches `wanted` starting at the offset `from`, and returns all offsets where a match can end,
/// sorted. `ways` gives the possible characters at an offset, each with the offset that follows.
fn follow<'a, Ways: Iterator<Item = (u8, usize)>>(
    wanted: impl Iterator<Item = &'a u8>,
    from: usize,
    compared: &mut usize,
    ways: impl Fn(usize) -> Ways,
) -> Vec<usize> {
    let mut places = vec![from];
    let mut next = Vec::new();
    for wanted in wanted {
        *compared += places.len();
        for place in places.drain(..) {
            let fits = ways(place).filter(|(byte, _)| byte.eq_ignore_ascii_case(wanted));
            next.extend(fits.map(|(_, to)| to));
        }
        next.sort_unstable();
        next.dedup();
        next.truncate(MOST_WAYS);
        std::mem::swap(&mut places, &mut next);
        if places.is_empty() {
            break;
        }
    }
    places
}

/// Whether `byte` can start an escape or a line break.
pub(super) fn is_lead(byte: u8) -> bool {
    matches!(byte, b'%' | b'\\' | b'&' | b'\r' | b'\n')
}

/// The non-literal readings of the start of `text`: each character with its encoded length.
pub(super) fn escapes(text: &[u8]) -> [Option<(u8, usize)>; 2] {
    let skipped = line_break(text);
    let rest = &text[skipped..];
    let plain = if skipped > 0 { rest.first() } else { None };
    [
        escaped(rest).map(|(byte, length)| (byte, skipped + length)),
        plain.map(|byte| (*byte, skipped + 1)),
    ]
}

/// Bytes of the line break at the beginning of a text, as it is or in JSON. There is one after every
/// 64 or 76 characters of base64 in mails and certificates.
fn line_break(text: &[u8]) -> usize {
    let breaks: [&[u8]; 4] = [b"\n", b"\r\n", b"\\n", b"\\r\\n"];
    let found = breaks.iter().find(|known| text.starts_with(known));
    found.map_or(0, |found| found.len())
}

/// The character that the escape at the beginning of a text stands for, and the length of the escape.
fn escaped(text: &[u8]) -> Option<(u8, usize)> {
    let digits = |digits: Option<&[u8]>| {
        let digits = std::str::from_utf8(digits?).ok()?;
        u8::from_str_radix(digits, 16).ok()
    };
    match text {
        [b'%', rest @ ..] => Some((digits(rest.get(..2))?, 3)),
        [b'\\', b'u' | b'U', b'0', b'0', rest @ ..] => Some((digits(rest.get(..2))?, 6)),
        [b'\\', b'x' | b'X', rest @ ..] => Some((digits(rest.get(..2))?, 4)),
        [b'\\', other, ..] if !other.is_ascii_alphanumeric() => Some((*other, 2)),
        [b'&', rest @ ..] => {
            let end = rest.iter().take(ESCAPE - 1).position(|b| *b == b';')?;
            let name = std::str::from_utf8(&rest[..end]).ok()?;
            let byte = match name.strip_prefix('#') {
                Some(number) => match number.strip_prefix(['x', 'X']) {
                    Some(number) => u8::from_str_radix(number, 16).ok()?,
                    None => number.parse().ok()?,
                },
                None => {
                    let is_it = |(known, _): &&(&str, u8)| known.eq_ignore_ascii_case(name);
                    NAMED.iter().find(is_it)?.1
                }
            };
            Some((byte, end + 2))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_escape_is_read_with_its_length() {
        for (text, expected) in [
            ("%2Fx", Some((b'/', 3))),
            ("\\u002fx", Some((b'/', 6))),
            ("\\x2fx", Some((b'/', 4))),
            ("\\/x", Some((b'/', 2))),
            ("&#47;", Some((b'/', 5))),
            ("&#x002F;", Some((b'/', 8))),
            ("&AMP;", Some((b'&', 5))),
            ("\\n", None),
            ("%2", None),
            ("%zz", None),
            ("\\u0130", None),
            ("&#300;", None),
            ("&sol;", Some((b'/', 5))),
            ("&#0000047;", Some((b'/', 10))),
            ("&#x0000002f;", Some((b'/', 12))),
            ("&#x00000002f;", None),
            ("&nothing;", None),
            ("a", None),
            ("", None),
        ] {
            assert_eq!(escaped(text.as_bytes()), expected, "{text}");
            assert!(expected.is_none_or(|(_, length)| length <= ESCAPE));
        }
    }

    #[test]
    fn a_line_break_may_be_before_a_character() {
        for (text, expected) in [
            ("\nab", [None, Some((b'a', 2))]),
            ("\\r\\n\\/", [Some((b'/', 6)), Some((b'\\', 5))]),
            ("\r\n", [None, None]),
            ("\ra", [None, None]),
            ("%2f", [Some((b'/', 3)), None]),
        ] {
            assert_eq!(escapes(text.as_bytes()), expected, "{text:?}");
        }
    }
}
