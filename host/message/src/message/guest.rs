//! Reads the markup in a remedy that a guest has sent.
//!
//! These forms become typed parts, so that each audience sees them in its own terms:
//!
//! | form | example |
//! | --- | --- |
//! | a command in backticks | `` `mz-wasm-sink resnapshot --view v` `` |
//! | a dotted setting, with or without backticks | `source.key` |
//! | such a setting with a value | `sink.statuses = { 422 = "retry" }` |
//! | a key in a table, with or without a value | `` `on_existing = "replace"` in [sink] `` |

use super::commands::{self, PROGRAM};
use super::layout::top_level;
use super::{Message, Part, text};

/// The top-level tables of the configuration. A dotted name is a setting only if it begins with one
/// of them.
const SECTIONS: [&str; 19] = [
    "admin",
    "buffer",
    "capabilities",
    "checkpoint",
    "commit",
    "component",
    "dead_letter",
    "grants",
    "ledger",
    "limits",
    "materialize",
    "postgres",
    "registries",
    "retry",
    "secrets",
    "signing",
    "sink",
    "source",
    "verify",
];

/// File extensions, which keep a file name such as `sink.wasm` from being read as a setting.
const EXTENSIONS: [&str; 8] = ["checkpoint", "go", "js", "py", "rs", "toml", "ts", "wasm"];

impl Message {
    /// Adds the remedy that a guest has sent. If it has a command that a guest may not advise, all
    /// of it is added to the problem instead, as the sink's words.
    #[must_use]
    pub fn advise_as_guest(self, remedy: &str) -> Self {
        match parts(remedy) {
            Some(parts) => self.advise_parts(parts),
            None => self.and(Self::new(remedy)),
        }
    }
}

/// Returns the parts of a remedy, or `None` if it has a command that a guest may not advise.
fn parts(mut rest: &str) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let (part, length) = match code_span(rest) {
            Some(span) => match setting_in_table(span, &rest[span.len()..]) {
                Some(found) => found,
                None => (span_part(span)?, span.len()),
            },
            None => setting(rest).unwrap_or_else(|| plain(rest)),
        };
        match (parts.last_mut(), part) {
            (Some(Part::Text(last)), Part::Text(more)) => last.push_str(&more),
            (_, part) => parts.push(part),
        }
        rest = &rest[length..];
    }
    // A command outside a code span has not been checked.
    let has_command = |part: &Part| match part {
        Part::Text(text) | Part::Setting { text, .. } => commands::has_command(text),
        _ => false,
    };
    (!parts.iter().any(has_command)).then_some(parts)
}

/// Returns the code span that `rest` begins with, including its backticks.
fn code_span(rest: &str) -> Option<&str> {
    let end = rest.strip_prefix('`')?.find('`')?;
    Some(&rest[..end + 2])
}

fn span_part(span: &str) -> Option<Part> {
    let code = span.trim_matches('`');
    if let Some(line) = code.strip_prefix(PROGRAM) {
        return commands::advised_by_guest(line);
    }
    match setting(code) {
        Some((Part::Setting { name, value, .. }, length)) if length == code.len() => {
            let text = span.into();
            Some(Part::Setting { name, value, text })
        }
        _ => Some(text(span)),
    }
}

/// Reads `` `KEY` in [TABLE] `` or `` `KEY = VALUE` in [TABLE] `` from a code span and the text
/// after it. Returns the setting and its length.
fn setting_in_table(span: &str, after: &str) -> Option<(Part, usize)> {
    let (table, _) = after.strip_prefix(" in [")?.split_once(']')?;
    let code = span.trim_matches('`');
    let (key, value) = match code.split_once(" = ") {
        Some((key, value)) => (key, Some(value.to_owned())),
        None => (code, None),
    };
    if !key.chars().all(is_name) || !SECTIONS.contains(&table.split('.').next()?) {
        return None;
    }
    let name = format!("{table}.{key}");
    let text = format!("{span} in [{table}]");
    let length = text.len();
    Some((Part::Setting { name, value, text }, length))
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-.".contains(c)
}

/// Returns the text that `rest` begins with, and its length: a whole word or path, a whole string
/// in double quotes, or else one character. So no setting is found inside a name or a value.
fn plain(rest: &str) -> (Part, usize) {
    let quoted = rest.strip_prefix('"').and_then(|inner| inner.find('"'));
    let word = rest.find(|c| !is_name(c) && c != '/');
    let length = match quoted {
        Some(end) => end + 2,
        None => rest.ceil_char_boundary(word.unwrap_or(rest.len()).max(1)),
    };
    (text(&rest[..length]), length)
}

/// Reads a leading `NAME` or `NAME = VALUE`. Returns the setting and its length.
fn setting(rest: &str) -> Option<(Part, usize)> {
    let name = rest.split(|c| !is_name(c)).next()?.trim_end_matches('.');
    let (section, key) = name.split_once('.')?;
    // `materialize` is also the default database, so `materialize.public.t` is an object's name.
    let is_object = section == "materialize" && key.contains('.');
    if !SECTIONS.contains(&section) || EXTENSIONS.contains(&key) || is_object {
        return None;
    }
    let value = rest[name.len()..].strip_prefix(" = ").map(leading_value);
    let length = name.len() + value.map_or(0, |value| " = ".len() + value.len());
    let part = Part::Setting {
        name: name.into(),
        value: value.map(String::from),
        text: rest[..length].into(),
    };
    Some((part, length))
}

/// Returns the TOML value that `rest` begins with.
fn leading_value(rest: &str) -> &str {
    let end = top_level(rest).find(|&at| rest[at..].starts_with([' ', ',', ';', ':', ')']));
    rest[..end.unwrap_or(rest.len())].trim_end_matches('.')
}
