//! Values that releases of Materialize print in different ways. Internal to the host; not a stable API.
//!
//! | value | v26.23 | v26.40 |
//! | --- | --- | --- |
//! | an interval | `2 months` | `2 mons` |
//! | an element that spells null in another case than `NULL` | `{null}` | `{"null"}` |
//!
//! Sinks get values as the server prints them, because ids derive from that text. Only comparisons respell.

use crate::catalog::column_type;
use crate::chunk::{Chunk, Value};
use crate::duplicates::Key;
use crate::typed::Type;
use crate::types::{ColumnType, Envelope, View};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    Old,
    /// Also that of PostgreSQL.
    New,
}

/// What both spellings of the unit begin with.
const MON: &str = " mon";

/// The last release that is known to print the old spellings, as in [`release`].
const OLD_RELEASE: u32 = 26_023;

/// The first release that is known to print the new spellings, as in [`release`].
const NEW_RELEASE: u32 = 26_040;

/// A number that differs between two versions of Materialize, such as `v26.23.1 (abc)`, if they may spell
/// a value differently. The release that made the change is not known.
pub fn release(version: &str) -> Option<u32> {
    let mut numbers = version.strip_prefix('v')?.split('.').map(str::parse::<u16>);
    let (major, minor) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    Some((u32::from(major) * 1000 + u32::from(minor)).min(NEW_RELEASE))
}

/// Whether rows that were delivered under the `recorded` release may be spelled differently `now`. Older
/// programs record none, so their rows may have the old spellings.
pub fn may_differ(recorded: Option<u32>, now: Option<u32>) -> bool {
    now.is_some_and(|now| recorded.map_or(now > OLD_RELEASE, |then| then != now))
}

/// Whether a column that identifies the rows of a view has two spellings. Under the diff envelope, all
/// columns identify a row.
pub fn is_in_identity(view: &View, envelope: Envelope) -> bool {
    let mut columns = view.columns.iter().enumerate();
    columns.any(|(at, column)| {
        (envelope == Envelope::Diff || view.key.contains(&at)) && has_spellings(&column.ty)
    })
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
        if !has_spellings(ty) {
            return None;
        }
        let text = str::from_utf8(text).ok()?;
        let mut respelled = self.spell_months(ty, text);
        let mut words = text.as_bytes().windows(4);
        if may_quote_nulls(ty) && words.any(|it| it.eq_ignore_ascii_case(b"null")) {
            let is_map = ty.sql_name().contains("map");
            respelled = Some(self.quote_nulls(respelled.as_deref().unwrap_or(text), is_map));
        }
        respelled.filter(|it| it != text)
    }

    /// `None` if the value has no months, or if they cannot be told from strings.
    fn spell_months(self, ty: &ColumnType, text: &str) -> Option<String> {
        let (first, rest) = text.split_once(MON)?;
        // For each occurrence, whether it is in an interval.
        let mut is_interval = Vec::new();
        if has_only_intervals(ty) {
            is_interval.extend(text.matches(MON).map(|_| true));
        } else if ty.sql_name().contains("interval") {
            ty.value_type()
                .write_json_with(text, &mut Vec::new(), &mut |ty, element, _| {
                    is_interval.extend(element.matches(MON).map(|_| *ty == Type::Interval));
                    Some(())
                })?;
        }
        // The keys of a map are not visited, nor are elements of an unknown type.
        if is_interval.len() != text.matches(MON).count() {
            return None;
        }
        let mut out = String::from(first);
        for (after, is_interval) in rest.split(MON).zip(is_interval) {
            let ending = after.strip_prefix("th").unwrap_or(after);
            out.extend(match self {
                _ if !is_interval => [MON, after],
                Self::Old => [" month", ending],
                Self::New => [MON, ending],
            });
        }
        Some(out)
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

/// Whether some values of this type may have two spellings. A record can contain any type.
pub(crate) fn has_spellings(ty: &ColumnType) -> bool {
    has_only_intervals(ty)
        || may_quote_nulls(ty)
        || matches!(ty, ColumnType::Other(name) if name.starts_with("record"))
}

fn has_only_intervals(ty: &ColumnType) -> bool {
    match ty {
        ColumnType::Other(name) => element_name(name) == "interval",
        other => *other == ColumnType::Interval,
    }
}

fn may_quote_nulls(ty: &ColumnType) -> bool {
    let may_spell_null = |name: &str| {
        let element = column_type(element_name(name), -1);
        matches!(
            element,
            ColumnType::Text | ColumnType::Json | ColumnType::Other(_)
        )
    };
    matches!(ty, ColumnType::Other(name) if is_collection(name) && may_spell_null(name))
}

/// The type of the elements of an array or a list, or else the type itself.
fn element_name(name: &str) -> &str {
    name.trim_end_matches("[]").trim_end_matches(" list")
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
            (
                "map[text=>interval]",
                r#"{null=>"2 months"}"#,
                r#"{"null"=>"2 mons"}"#,
            ),
            (
                "record(a: text,b: interval)",
                r#"("1 month","1 month")"#,
                r#"("1 month","1 mon")"#,
            ),
        ] {
            let (ty, old_text, new_text) = (column_type(ty, -1), old.as_bytes(), new.as_bytes());
            assert_eq!(Spelling::New.apply(&ty, old_text).as_deref(), Some(new));
            assert_eq!(Spelling::Old.apply(&ty, new_text).as_deref(), Some(old));
            assert_eq!(Spelling::of(&ty, old_text), Some(Spelling::Old));
            assert_eq!(Spelling::of(&ty, new_text), Some(Spelling::New));
        }
    }

    #[test]
    fn a_container_has_spellings_unless_its_elements_rule_them_out() {
        let has = |ty: &str| has_spellings(&column_type(ty, -1));
        for ty in [
            "record",
            "record[]",
            "map",
            "list",
            "interval list",
            "jsonb[]",
        ] {
            assert!(has(ty), "{ty}");
        }
        for ty in ["integer[]", "uuid list", "jsonb", "int4range"] {
            assert!(!has(ty), "{ty}");
        }
    }

    #[test]
    fn releases_differ_until_the_new_spellings_are_certain() {
        for (recorded, now, expected) in [
            ("v26.23.0", "v26.23.1", false),
            ("v26.23.0", "v26.24.0", true),
            ("v26.40.0", "v27.1.0", false),
            ("v26.23.0", "", false),
            ("", "v26.23.0", false),
            ("", "v26.40.0", true),
        ] {
            let differs = may_differ(release(recorded), release(now));
            assert_eq!(differs, expected, "{recorded} to {now}");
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
            ("record", r#"("2 months")"#),
            ("map[text=>interval]", r#"{"2 months"=>"1 day"}"#),
        ] {
            assert_eq!(
                Spelling::of(&column_type(ty, -1), text.as_bytes()),
                None,
                "{text}"
            );
        }
    }
}
