//! Values that releases of Materialize print in different ways.
//!
//! | release | value | before | since |
//! | --- | --- | --- | --- |
//! | v26.36 | an interval | `2 months` | `2 mons` |
//! | v26.36 | an element that spells null in another case than `NULL` | `{null}` | `{"null"}` |
//! | v26.38 | a BC date in a composite value | unquoted | quoted |
//! | v26.38 | a fraction that rounds up to a whole second | wrong | corrected |
//!
//! The old and the new text form of a value are its two *spellings*. Sinks get values as the server
//! prints them, because ids derive from that text. Values are converted between spellings only for
//! comparisons, and only for the changes of v26.36.

use crate::catalog::column_type;
use crate::chunk::{Chunk, Value};
use crate::duplicates::Key;
use crate::typed::Type;
use crate::types::{ColumnType, Envelope, View};

/// How a Materialize release prints intervals, and collection elements whose text is the word
/// "null".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    /// The spelling before v26.36.
    Old,
    /// The spelling since v26.36, which PostgreSQL uses too.
    New,
}

/// The common prefix of the interval units ` month` and ` mon`.
const MON: &str = " mon";

/// The first words of the names of types that contain a date or a time.
const DATE_TYPES: [&str; 7] = [
    "date",
    "daterange",
    "time",
    "timestamp",
    "timestamptz",
    "tsrange",
    "tstzrange",
];

/// The [`release`] that changed how intervals and elements with the text "null" are printed.
const MONS_RELEASE: u32 = 26_036;

/// The [`release`] that changed how BC dates and fractions of seconds are printed.
const DATES_RELEASE: u32 = 26_038;

/// The highest number that [`release`] returns. No later release is known to print a value
/// differently, so they all share this number, and an upgrade among them changes no checkpoint.
const MAX_RELEASE: u32 = 26_040;

/// Converts a Materialize version such as `v26.23.1 (abc)` to a comparable number such as 26023.
pub fn release(version: &str) -> Option<u32> {
    let mut numbers = version.strip_prefix('v')?.split('.').map(str::parse::<u16>);
    let major = numbers.next()?.ok()?;
    let minor = numbers.next()?.ok()?;
    Some((u32::from(major) * 1000 + u32::from(minor)).min(MAX_RELEASE))
}

/// Returns whether Materialize release `now` may print the view's keys differently from release
/// `recorded`, under which they were delivered. Older versions of the host record no release, so
/// their rows are assumed to predate v26.36.
pub(crate) fn respells(view: &View, envelope: Envelope, recorded: Option<u32>, now: u32) -> bool {
    let crosses = |change: u32, then: u32| (then >= change) != (now >= change);
    identity_types(view, envelope).any(|ty| {
        (has_spellings(ty) && crosses(MONS_RELEASE, recorded.unwrap_or(0)))
            // Without a recorded release, assume that dates are unchanged. Otherwise, upgrading the
            // host would reload every view with a timestamp in its key.
            || (has_date_spellings(ty) && crosses(DATES_RELEASE, recorded.unwrap_or(now)))
    })
}

/// Returns whether any known change of spelling affects the columns that identify a view's rows.
pub fn is_in_identity(view: &View, envelope: Envelope) -> bool {
    identity_types(view, envelope).any(|ty| has_spellings(ty) || has_date_spellings(ty))
}

/// Returns the types of the columns that identify a row: the key, or all columns under the diff
/// envelope.
fn identity_types(view: &View, envelope: Envelope) -> impl Iterator<Item = &ColumnType> {
    let columns = view.columns.iter().enumerate();
    columns
        .filter(move |(at, _)| envelope == Envelope::Diff || view.key.contains(at))
        .map(|(_, column)| &column.ty)
}

/// Returns whether v26.38 may have changed how a value of this type is printed.
fn has_date_spellings(ty: &ColumnType) -> bool {
    match ty {
        ColumnType::Time | ColumnType::Timestamp | ColumnType::TimestampTz => true,
        ColumnType::Other(name) => {
            let mut words = name.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
            let has_unknown_elements = matches!(element_name(name), "list" | "map" | "record");
            has_unknown_elements || words.any(|word| DATE_TYPES.contains(&word))
        }
        _ => false,
    }
}

impl Spelling {
    /// Detects the spelling from the first value in `chunk` whose two spellings differ. Returns
    /// `None` if there is no such value.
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

    /// Returns the spelling that `text` uses, or `None` if both spellings of the value are the
    /// same.
    pub(crate) fn of(ty: &ColumnType, text: &[u8]) -> Option<Self> {
        let differs = |to: Self| to.apply(ty, text).is_some();
        let old = differs(Self::New).then_some(Self::Old);
        old.or_else(|| differs(Self::Old).then_some(Self::New))
    }

    /// Converts a value to this spelling. Returns `None` if the text would not change.
    pub fn apply(self, ty: &ColumnType, text: &[u8]) -> Option<String> {
        if !has_spellings(ty) {
            return None;
        }
        let text = str::from_utf8(text).ok()?;
        let mut respelled = self.spell_months(ty, text);
        let mut words = text.as_bytes().windows(4);
        if may_quote_nulls(ty) && words.any(|word| word.eq_ignore_ascii_case(b"null")) {
            let is_map = ty.sql_name().contains("map");
            respelled = Some(self.quote_nulls(respelled.as_deref().unwrap_or(text), is_map));
        }
        respelled.filter(|converted| converted != text)
    }

    /// Converts the month units of intervals to this spelling. Returns `None` if the value has no
    /// months, or if its intervals cannot be distinguished from strings.
    fn spell_months(self, ty: &ColumnType, text: &str) -> Option<String> {
        let (first, rest) = text.split_once(MON)?;
        // For each occurrence of `MON`, whether it is in an interval rather than in a string.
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
        // Give up if some occurrence of `MON` could not be classified, for example in a map key or
        // in an element of unknown type.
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

    /// Converts a key of `view` to this spelling.
    pub fn of_key(self, view: &View, mut key: Key) -> Key {
        for (at, value) in view.key.iter().zip(&mut key) {
            let ty = &view.columns[*at].ty;
            if let Some(respelled) = value
                .as_ref()
                .and_then(|text| self.apply(ty, text.as_bytes()))
            {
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

/// Returns the length of the element or delimiter at the start of `text`.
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

/// Returns whether values of this type may have two spellings. Every record type may, because a
/// record can contain any type.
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

/// Returns the name of the element type of an array or list, or `name` itself for any other type.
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
            let ty = column_type(ty, -1);
            let old_text = old.as_bytes();
            let new_text = new.as_bytes();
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
    fn only_an_upgrade_across_a_change_of_the_key_respells_a_view() {
        for (ty, recorded, now, expected) in [
            ("interval", "v26.23.0", "v26.35.2", false),
            ("interval", "v26.35.2", "v26.36.0", true),
            ("interval", "v26.36.0", "v26.35.2", true),
            ("text[]", "v26.36.0", "v27.1.0", false),
            ("text[]", "", "v26.35.0", false),
            ("text[]", "", "v26.40.0", true),
            ("date[]", "v26.23.0", "v26.37.0", false),
            ("date[]", "v26.37.0", "v26.38.0", true),
            ("date", "v26.23.0", "v26.40.0", false),
            ("record", "v26.37.0", "v26.38.0", true),
            ("record", "v26.38.0", "v27.1.0", false),
            ("timestamp with time zone", "v26.37.0", "v26.38.0", true),
            ("timestamp with time zone", "", "v26.40.0", false),
        ] {
            let column = crate::types::Column {
                name: "c".into(),
                ty: column_type(ty, -1),
                nullable: false,
            };
            let view = View::with_key("v", vec![column], &[]).expect("a view");
            let then = release(recorded);
            let now = release(now).expect("a version");
            let found = [Envelope::Diff, Envelope::Upsert]
                .map(|envelope| respells(&view, envelope, then, now));
            assert_eq!(found, [expected, false], "{ty} from {recorded} to {now}");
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
