//! Finds the remedy in an error that arrives as a plain string: from a guest, from a server, or in
//! a type from an earlier release. The [parent module](super) lists these sources. The host builds
//! all other messages from typed parts.
//!
//! By convention, such text states the problem and then the advice, in clauses that end with `;` or
//! `.`. These forms become typed parts, and rendering them for a file restores the text:
//!
//! | form | example |
//! | --- | --- |
//! | a command in backticks | `` `mz-wasm-sink resnapshot --view v` `` |
//! | a dotted setting, in the advice or in backticks | `sink.statuses = { 422 = "retry" }` |
//! | a key in a table | `` `on_existing = "replace"` in [sink] `` |
//! | several keys in a table | `` `env = "A"` and `hosts = ["https://a"]` in [secrets.a] `` |
//!
//! [`commands`](super::commands) decides which commands are accepted.

use std::borrow::Cow;

use super::commands::{self, Author, PROGRAM};
use super::quotation::{CLOSE_QUOTE, OPEN_QUOTE, own_words_start, quotation};
use super::{Message, Part};

/// Imperative verbs that mark a clause of an error message as a remedy, as in "set `source.key`".
const IMPERATIVES: &str = "add allow alter ask build cast change check choose connect convert correct \
    create declare delete drop encode export filter fix free generate give grant install keep list \
    lower make move name open pass percent-encode point put qualify raise rebuild recreate remove \
    rename renew replace report restart restore resume retire retry run save see send set shorten sign \
    specify start stop take try update upgrade upload use wait write";

/// Words that can precede the imperative verb of a remedy, such as "if" in "if the table is gone,
/// run ...".
const CONDITIONS: [&str; 7] = ["if", "to", "for", "once", "otherwise", "unless", "please"];

/// The top-level tables of the configuration. The parser recognises a dotted name as a setting only
/// if the name begins with one of these.
const SECTIONS: &str = "admin buffer capabilities checkpoint commit component dead_letter grants ledger \
    limits materialize postgres registries retry secrets signing sink source verify";

/// File extensions, which keep a file name such as `sink.wasm` from being parsed as a setting.
const EXTENSIONS: [&str; 8] = ["checkpoint", "go", "js", "py", "rs", "toml", "ts", "wasm"];

/// The maximum number of clauses to search for a remedy. This bounds the work that hostile text can
/// cause.
const MAX_CLAUSES: usize = 64;

const CLAUSE: &[&str] = &["; ", ". ", ": "];
pub(super) const SENTENCE: &[&str] = &["; ", ". "];

impl Message {
    /// Parses a message that the host wrote itself. This is needed for public types from earlier
    /// releases, which hold errors only as strings.
    pub fn parse(text: &str) -> Self {
        split(text, Author::Host)
    }

    /// Parses a guest's error, warning or rejection.
    pub fn from_guest(text: &str) -> Self {
        split(text, Author::Guest)
    }

    /// Parses an error string from a `serve` process that did not send a typed message. `code` is
    /// the error code, or empty if there is none.
    pub fn from_server(code: &str, text: &str) -> Self {
        match text.split_once("): ") {
            Some((call, rest))
                if code.starts_with("sink-") && clause_starts(call, SENTENCE).is_empty() =>
            {
                split(rest, Author::Server).in_call(format!("{call})"))
            }
            _ => split(text, Author::Server),
        }
    }
}

/// Prepares error text from a target or from Materialize for embedding in a message. Returns the
/// text as a [`quotation`] if it could be mistaken for a remedy, and unchanged otherwise.
pub fn foreign(text: &str) -> Cow<'_, str> {
    if text.contains([OPEN_QUOTE, CLOSE_QUOTE]) || resembles_advice(text) {
        quotation(text).into()
    } else {
        text.into()
    }
}

/// Splits text into its problem and its remedy, and finds its settings and commands.
fn split(text: &str, author: Author) -> Message {
    let text = commands::quote_refused(text, author);
    let (problem, remedy) = text.split_at(advice_start(&text).unwrap_or(text.len()));
    Message {
        call: None,
        problem: parts(problem, false, author),
        remedy: parts(remedy, true, author),
    }
}

/// Returns the offset at which the remedy in `text` begins, if there is one.
pub fn advice_start(text: &str) -> Option<usize> {
    let own_words = own_words_start(text);
    let first_clause = clause_starts(text, SENTENCE).first().copied();
    clause_starts(text, CLAUSE)
        .into_iter()
        .filter(|&start| start >= own_words)
        .take(MAX_CLAUSES)
        .filter(|&start| {
            first_clause.is_some_and(|end| start >= end) || follows_statement(text, start)
        })
        .find(|&start| is_advice(&text[start..]))
}

/// Returns whether `text` could be parsed as a remedy once it is embedded in a message. Clauses
/// inside quotes and brackets count too, because the surrounding message could change how those
/// pair up.
pub fn resembles_advice(text: &str) -> bool {
    let separators = CLAUSE
        .iter()
        .flat_map(|separator| text.match_indices(separator));
    let mut starts = separators.map(|(at, separator)| at + separator.len());
    text.contains(PROGRAM)
        || is_advice(text.trim_start())
        || starts
            .by_ref()
            .take(MAX_CLAUSES)
            .any(|start| is_advice(&text[start..]))
        || starts.next().is_some()
}

/// Returns whether the text before `start` has at least five spaces, and so is probably a full
/// clause. Callers use this to decide whether a colon ends a clause: an earlier colon usually
/// follows only a location or a setting's name.
pub(super) fn follows_statement(text: &str, start: usize) -> bool {
    text[..start].split(' ').nth(5).is_some()
}

/// Returns the offsets of the characters that are outside quotes and brackets.
fn top_level(text: &str) -> impl Iterator<Item = usize> {
    let mut quote = None;
    let mut depth = 0_usize;
    let mut is_escaped = false;
    text.char_indices().filter_map(move |(at, c)| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match (quote, c) {
            (_, OPEN_QUOTE) => quote = Some(CLOSE_QUOTE),
            _ if was_escaped => {}
            (Some('"'), '\\') => is_escaped = true,
            (Some(open), _) if open == c => quote = None,
            (Some(_), _) => {}
            (None, '`' | '"') => quote = Some(c),
            (None, '(' | '[' | '{') => depth += 1,
            (None, ')' | ']' | '}') if depth > 0 => depth -= 1,
            _ if depth == 0 => return Some(at),
            _ => {}
        }
        None
    })
}

/// Returns the offset after each separator that is outside quotes and brackets.
pub(super) fn clause_starts(text: &str, separators: &[&str]) -> Vec<usize> {
    let after_separator = |at: usize| {
        let found = separators
            .iter()
            .find(|separator| text[at..].starts_with(**separator));
        found.map(|separator| at + separator.len())
    };
    top_level(text).filter_map(after_separator).collect()
}

fn is_advice(rest: &str) -> bool {
    let is_end = |&at: &usize| SENTENCE.iter().any(|end| rest[at..].starts_with(end));
    let end = top_level(rest).find(is_end);
    let clause = without_capital(&rest[..end.unwrap_or(rest.len())]);
    let (first, after) = clause.split_once([' ', ',']).unwrap_or((&clause, ""));
    let is_conditional = CONDITIONS.contains(&first)
        && (clause.split(", ").skip(1).any(is_imperative)
            || (first != "to" && is_imperative(after)));
    let is_marked = ["hint: ", "for example", "`mz-wasm-sink ", "`dlq "]
        .iter()
        .any(|marker| clause.starts_with(marker));
    is_marked || is_conditional || is_imperative(&clause)
}

fn is_imperative(clause: &str) -> bool {
    let (verb, object) = clause.split_once(' ').unwrap_or((clause, ""));
    // A verb followed by JSON, as in `filter ["And"]`, is not a remedy but part of a request that a
    // server has echoed.
    IMPERATIVES.split(' ').any(|imperative| imperative == verb)
        && !object.starts_with("[\"")
        && !object.starts_with('{')
}

/// Lowercases the first letter of `sentence`, unless it begins with an upper-case keyword such as
/// `GRANT`.
pub(super) fn without_capital(sentence: &str) -> String {
    match sentence.as_bytes() {
        [b'A'..=b'Z', b'a'..=b'z', ..] => sentence[..1].to_lowercase() + &sentence[1..],
        _ => sentence.to_owned(),
    }
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-.".contains(c)
}

fn parts(mut rest: &str, is_advice: bool, author: Author) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut plain = String::new();
    while let Some(first) = rest.chars().next() {
        let found = match first {
            '`' => code_span(rest, is_advice, author),
            _ if is_advice && !plain.ends_with(|c| is_name(c) || c == '/') && has_section(rest) => {
                assignment(rest).and_then(|(name, value, length)| {
                    let part = setting(name, value, &rest[..length])?;
                    Some((part, length))
                })
            }
            _ => None,
        };
        if let Some((typed, length)) = found {
            parts.extend((!plain.is_empty()).then(|| Part::Text(std::mem::take(&mut plain))));
            parts.push(typed);
            rest = &rest[length..];
            continue;
        }
        // Treat double-quoted text and unrecognized code spans as plain text. They hold values or
        // names from the target, which must not be parsed as settings.
        let closed = if "`\"".contains(first) {
            rest.get(1..)
        } else {
            None
        };
        let closed = closed.and_then(|after| after.find(first));
        // Do not skip quoted text that contains a backtick. Its opening quote may be unpaired, and
        // skipping one backtick would mispair all later ones.
        let closed = closed.filter(|&end| !rest[1..=end].contains('`'));
        let (skipped, after) = rest.split_at(closed.map_or(first.len_utf8(), |end| end + 2));
        plain += skipped;
        rest = after;
    }
    parts.extend((!plain.is_empty()).then_some(Part::Text(plain)));
    parts
}

/// Parses a leading `KEY` or `KEY = VALUE`. Returns the key, the value and the bytes consumed.
fn assignment(text: &str) -> Option<(&str, Option<&str>, usize)> {
    let key = text[..text.find(|c| !is_name(c)).unwrap_or(text.len())].trim_end_matches('.');
    if key.is_empty() {
        return None;
    }
    let Some(rest) = text[key.len()..].strip_prefix(" = ") else {
        return Some((key, None, key.len()));
    };
    let end = top_level(rest).find(|&at| rest[at..].starts_with([' ', ',', ';', ':', ')']));
    let value = rest[..end.unwrap_or(rest.len())].trim_end_matches('.');
    Some((key, Some(value), key.len() + " = ".len() + value.len()))
}

fn has_section(text: &str) -> bool {
    let mut rests = SECTIONS
        .split(' ')
        .filter_map(|section| text.strip_prefix(section));
    rests.any(|rest| rest.starts_with(['.', ']']))
}

fn setting(name: &str, value: Option<&str>, text: &str) -> Option<Part> {
    let (section, key) = name.split_once('.')?;
    // `materialize` is also the default database, so `materialize.public.t` is an object's name.
    let is_object = section == "materialize" && key.contains('.');
    let is_setting = has_section(name) && !EXTENSIONS.contains(&key);
    (is_setting && !is_object).then(|| Part::Setting {
        name: name.into(),
        value: value.map(String::from),
        text: text.into(),
    })
}

/// Parses a leading `[TABLE]`. Returns the name of the table and the bytes consumed.
fn header(text: &str) -> Option<(&str, usize)> {
    let (name, _) = text.strip_prefix('[')?.split_once(']')?;
    Some((name, name.len() + 2))
}

/// Parses a leading code span as a command or a setting. Returns the part and the bytes consumed.
fn code_span(whole: &str, is_advice: bool, author: Author) -> Option<(Part, usize)> {
    let (code, after) = whole[1..].split_once('`')?;
    let mut length = code.len() + 2;
    // A command followed by "for `NAME`" or "with ..." is meant for another sink or other settings,
    // so it must not get the arguments that select this sink.
    let is_other = [" for `", " with "]
        .iter()
        .any(|word| after.starts_with(word));
    // A code span without the `mz-wasm-sink` prefix may be a column name rather than a command.
    // Assume that it is a name if it is outside the remedy, or if it is a common word such as
    // `status`.
    let is_name =
        !code.starts_with(PROGRAM) && (!is_advice || ["check", "logs", "status"].contains(&code));
    if let Some(command) = commands::accepted(code, author)
        && !is_other
        && !is_name
    {
        return Some((command, length));
    }
    let (key, value, _) = assignment(code).filter(|found| found.2 == code.len())?;
    let mut name = key.to_owned();
    let after_list = after_assignments(after);
    if let Some((table, table_length)) = after_list.strip_prefix(" in ").and_then(header) {
        name = format!("{table}.{key}");
        if after_list.len() == after.len() {
            length += " in ".len() + table_length;
        }
    }
    Some((setting(&name, value, &whole[..length])?, length))
}

/// Skips the remaining assignments of a list, such as `` and `b = 2` ``, to reach `in [TABLE]`.
fn after_assignments(mut text: &str) -> &str {
    while let Some(next) = text.strip_prefix(", `").or(text.strip_prefix(" and `"))
        && let Some((code, after)) = next.split_once('`')
        && code.contains(" = ")
    {
        text = after;
    }
    text
}
