//! JSON in the text form of Materialize, and as the result of a query.

use std::collections::BTreeMap;

use mz_sink_guest::Error;
use mz_sink_guest::postgres::Outcome;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

/// Parses the first value of a query's result. Returns the default if it is NULL, or if there is no row.
pub(crate) fn parse<T: DeserializeOwned + Default>(outcome: &Outcome) -> Result<T, Error> {
    let parsed = outcome.text().map(serde_json::from_str).transpose()?;
    Ok(parsed.unwrap_or_default())
}

/// An array or object whose closing bracket has not been read yet.
enum Container {
    Array,
    Object {
        /// The position of its first member in the output.
        start: usize,
        /// The key of each member, and the position at which the member begins.
        members: Vec<(String, usize)>,
    },
}

/// Writes a JSON value as Materialize would: without spaces, and with the keys in order. PostgreSQL
/// has them in another order. Numbers keep their text.
///
/// This does not recurse, because PostgreSQL nests values deeper than the sandbox's stack allows.
pub(crate) fn write(json: &RawValue, out: &mut String) -> Result<(), serde_json::Error> {
    let mut rest = json.get();
    let mut open = Vec::new();
    while let Some(next) = rest.chars().next() {
        if next == '"' {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            let text = strings.next().transpose()?.unwrap_or_default();
            rest = &rest[strings.byte_offset()..];
            let quoted = serde_json::to_string(&text)?;
            if let Some(Container::Object { members, .. }) = open.last_mut()
                && !out.ends_with(':')
            {
                members.push((text, out.len()));
            }
            out.push_str(&quoted);
            continue;
        }
        match next {
            '[' => open.push(Container::Array),
            '{' => open.push(Container::Object {
                start: out.len() + 1,
                members: Vec::new(),
            }),
            ']' | '}' => {
                if let Some(Container::Object { start, members }) = open.pop()
                    && !members.is_sorted_by(|a, b| a.0 < b.0)
                {
                    let sorted = sorted_members(&members, out);
                    out.truncate(start);
                    out.push_str(&sorted);
                }
            }
            _ => {}
        }
        if !next.is_ascii_whitespace() {
            out.push(next);
        }
        rest = &rest[next.len_utf8()..];
    }
    Ok(())
}

/// Joins the members at the end of `out` in the order of their keys.
fn sorted_members(members: &[(String, usize)], out: &str) -> String {
    // Each member but the last is followed by a comma.
    let ends = members.iter().skip(1).map(|(_, start)| start - 1);
    let members = members.iter().zip(ends.chain([out.len()]));
    let sorted: BTreeMap<_, _> = members
        .map(|((key, start), end)| (key, &out[*start..end]))
        .collect();
    Vec::from_iter(sorted.into_values()).join(",")
}

/// The position of the first `\u0000`, which stands for a character that PostgreSQL cannot store.
pub(crate) fn nul_escape(json: &str) -> Option<usize> {
    // Most texts have none, and this search is quick.
    json.contains("\\u0000").then_some(())?;
    let mut at = 0;
    while let Some(escape) = json[at..].find('\\') {
        at += escape;
        if json[at..].starts_with("\\u0000") {
            return Some(at);
        }
        // The character after a backslash has one byte.
        at += 2;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_order_and_numbers_keep_their_text() {
        let text = r#"{"b": [1.50, 9007199254740993, "\u00e9\n"], "aa": {"z": null, "y": true}}"#;
        let mut out = String::new();
        write(serde_json::from_str(text).unwrap(), &mut out).unwrap();
        let expected = r#"{"aa":{"y":true,"z":null},"b":[1.50,9007199254740993,"é\n"]}"#;
        assert_eq!(out, expected);
    }

    #[test]
    fn any_depth_is_written_without_recursion() {
        let nested = |open: &str, close: &str| open.repeat(10_000) + &close.repeat(10_000);
        let text = nested(r#"{"b": "}:", "aa": ["#, "]}");
        let mut out = String::new();
        write(serde_json::from_str(&text).unwrap(), &mut out).unwrap();
        assert!(out == nested(r#"{"aa":["#, r#"],"b":"}:"}"#));
    }

    #[test]
    fn an_escaped_backslash_does_not_begin_an_escape() {
        assert_eq!(nul_escape(r#""a\u0000""#), Some(2));
        assert_eq!(nul_escape(r#""a\\u0000""#), None);
        assert_eq!(nul_escape(r#""\\\u0000""#), Some(3));
    }
}
