//! Values that releases of Materialize print in different ways. Internal to the host; not a stable API.
//!
//! | value | v26.23 | v26.40 |
//! | --- | --- | --- |
//! | an interval | `2 months` | `2 mons` |
//! | an element that spells null in another case than `NULL` | `{null}` | `{"null"}` |
//!
//! Sinks get values as the server prints them, because ids derive from that text. Only comparisons respell.

use crate::chunk::{Chunk, Value};
use crate::duplicates::Key;
use crate::types::{ColumnType, View};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    Old,
    /// Also that of PostgreSQL.
    New,
}

/// The first release that is known to print the new spellings, as in [`release`].
const NEW_RELEASE: u32 = 26_040;

/// A number that differs between two versions of Materialize, such as `v26.23.1 (abc)`, if they may spell
/// a value differently. The release that made the change is not known.
pub fn release(version: &str) -> Option<u32> {
    let mut numbers = version.strip_prefix('v')?.split('.').map(str::parse::<u16>);
    let (major, minor) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    Some((u32::from(major) * 1000 + u32::from(minor)).min(NEW_RELEASE))
}

/// Whether some keys of a view have two spellings.
pub fn is_in_key(view: &View) -> bool {
    view.key
        .iter()
        .any(|at| has_spellings(&view.columns[*at].ty))
}

impl Spelling {
    /// That of the first value in a chunk of `view` that has two.
    pub fn of_chunk(view: &View, chunk: &Chunk) -> Option<Self> {
        let columns = view.columns.iter().zip(&chunk.columns);
        let mut columns = columns.filter(|(column, _)| has_spellings(&column.ty));
        columns.find_map(|(column, data)| {
            (0..chunk.rows()).find_map(|row| match data.get(row) {
                Value::Text(text) => Self::of(&column.ty, text),
                _ => None,
            })
        })
    }

    /// `None` if the value has only one.
    pub(crate) fn of(ty: &ColumnType, text: &[u8]) -> Option<Self> {
        let differs = |to: Self| to.apply(ty, text).is_some();
        let old = differs(Self::New).then_some(Self::Old);
        old.or_else(|| differs(Self::Old).then_some(Self::New))
    }

    /// A value in this spelling; `None` if it has that already.
    pub(crate) fn apply(self, ty: &ColumnType, text: &[u8]) -> Option<String> {
        let respelled = match ty {
            _ if has_intervals(ty) => {
                let new = str::from_utf8(text).ok()?.replace(" month", " mon");
                match self {
                    Self::Old => new.replace(" mon", " month"),
                    Self::New => new,
                }
            }
            ColumnType::Other(name)
                if is_collection(name)
                    && text.windows(4).any(|it| it.eq_ignore_ascii_case(b"null")) =>
            {
                self.quote_nulls(str::from_utf8(text).ok()?, name.contains("map"))
            }
            _ => return None,
        };
        (respelled.as_bytes() != text).then_some(respelled)
    }

    /// A key of `view` in this spelling.
    pub(crate) fn of_key(self, view: &View, mut key: Key) -> Key {
        for (at, value) in view.key.iter().zip(&mut key) {
            let ty = &view.columns[*at].ty;
            if let Some(respelled) = value.as_ref().and_then(|it| self.apply(ty, it.as_bytes())) {
                *value = Some(respelled);
            }
        }
        key
    }

    fn quote_nulls(self, mut rest: &str, is_map: bool) -> String {
        let mut out = String::with_capacity(rest.len() + 2);
        while !rest.is_empty() {
            let token;
            (token, rest) = rest.split_at(token_len(rest.as_bytes(), is_map));
            let word = token.trim_matches('"');
            match self {
                _ if word == "NULL" || !word.eq_ignore_ascii_case("null") => out += token,
                Self::Old => out += word,
                Self::New => out.extend(["\"", word, "\""]),
            }
        }
        out
    }
}

/// The length of the element or the delimiter at the start of `text`.
fn token_len(text: &[u8], is_map: bool) -> usize {
    let delimiter = |at: usize| match text[at..] {
        [b'{' | b'}' | b',', ..] => Some(1),
        [b'=', b'>', ..] if is_map => Some(2),
        _ => None,
    };
    if text.starts_with(b"\"") {
        let mut is_escaped = false;
        let end = text[1..].iter().position(|byte| {
            let is_end = *byte == b'"' && !is_escaped;
            is_escaped = *byte == b'\\' && !is_escaped;
            is_end
        });
        return end.map_or(text.len(), |end| end + 2);
    }
    let next = || (1..text.len()).find(|at| delimiter(*at).is_some());
    delimiter(0).or_else(next).unwrap_or(text.len())
}

/// Whether some values of this type have two spellings.
pub(crate) fn has_spellings(ty: &ColumnType) -> bool {
    has_intervals(ty) || matches!(ty, ColumnType::Other(name) if is_collection(name))
}

/// A list whose element type is unknown may hold strings, in which `month` is not `mon`.
fn has_intervals(ty: &ColumnType) -> bool {
    match ty {
        ColumnType::Other(name) => name == "interval[]" || name.starts_with("interval list"),
        other => *other == ColumnType::Interval,
    }
}

fn is_collection(name: &str) -> bool {
    name.ends_with("[]")
        || name.ends_with(" list")
        || name.starts_with("map[")
        || matches!(name, "list" | "map")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::column_type;

    #[test]
    fn each_spelling_converts_to_the_other() {
        for (ty, old, new) in [
            ("interval", "1 year 2 months 3 days", "1 year 2 mons 3 days"),
            ("interval", "1 month -1 days", "1 mon -1 days"),
            ("interval[]", r#"{"1 month",NULL}"#, r#"{"1 mon",NULL}"#),
            (
                "text[]",
                r#"{null,Null,"NULL",NULL}"#,
                r#"{"null","Null","NULL",NULL}"#,
            ),
            ("text[]", r#"[0:1]={"é\\",null}"#, r#"[0:1]={"é\\","null"}"#),
            ("list", "{{null},{nullable}}", r#"{{"null"},{nullable}}"#),
            ("map", "{null=>null}", r#"{"null"=>"null"}"#),
        ] {
            let (ty, old_text, new_text) = (column_type(ty, -1), old.as_bytes(), new.as_bytes());
            assert_eq!(Spelling::New.apply(&ty, old_text).as_deref(), Some(new));
            assert_eq!(Spelling::Old.apply(&ty, new_text).as_deref(), Some(old));
            assert_eq!(Spelling::of(&ty, old_text), Some(Spelling::Old));
            assert_eq!(Spelling::of(&ty, new_text), Some(Spelling::New));
        }
    }

    #[test]
    fn other_values_have_one_spelling() {
        for (ty, text) in [
            ("interval", "3 days"),
            ("text", "2 months"),
            ("text[]", r#"{"2 months","a,null","\"null\"",a=>null}"#),
            ("list", r#"{"2 months"}"#),
            ("jsonb", r#"{"a":[1,null]}"#),
            ("record", "(null)"),
        ] {
            assert_eq!(
                Spelling::of(&column_type(ty, -1), text.as_bytes()),
                None,
                "{text}"
            );
        }
    }
}
