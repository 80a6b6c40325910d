//! Reads a TOML file of ours, and says what is wrong with it and where.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

use mz_sink_message::{Message, assign_in};
use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, Issue, line, refused, with_correction};
use super::expand::{Notes, expand};
use super::{input, postgres, shape};

/// The newest format that this program knows.
pub(crate) const VERSION: i64 = 2;

impl Notes {
    /// Replaces an error about a field by its likely cause, an unset variable in that field.
    pub fn explain(&self, error: ConfigError, text: &str) -> ConfigError {
        if let ConfigError::Field { file, field, .. } = &error
            && let Some(cause) = self
                .unset
                .iter()
                .find(|unset| field.starts_with(&unset.field))
        {
            return cause.in_file(text, file);
        }
        error
    }
}

pub(super) fn read_file(path: &Path) -> Result<String, ConfigError> {
    input::read_text(path, input::MAX_FILE).map_err(|source| match source.kind() {
        ErrorKind::InvalidData => refused(
            path,
            Message::new("is not UTF-8").advise("save it as UTF-8"),
        ),
        ErrorKind::FileTooLarge => refused(
            path,
            Message::new(source).advise("check the path, or shorten the file"),
        ),
        _ => ConfigError::Read {
            file: path.to_owned(),
            source,
        },
    })
}

/// Reads the text of the file `path` literally.
pub(super) fn read<T: DeserializeOwned>(text: &str, path: &Path) -> Result<T, ConfigError> {
    deserialize(document(text, path)?, text, path)
}

/// Reads a file that only an operator can write, and which may therefore use the environment.
pub(super) fn read_trusted<T: DeserializeOwned>(
    text: &str,
    path: &Path,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<(T, Notes), ConfigError> {
    let located = |issue: Issue| issue.in_file(text, path);
    let mut table = document(text, path)?;
    let folder = path.parent().unwrap_or(Path::new(""));
    let notes = expand(table.get_mut(), folder, env).map_err(located)?;
    postgres::desugar_passwords(table.get_mut()).map_err(located)?;
    let settings = deserialize(table, text, path).map_err(|error| notes.explain(error, text))?;
    Ok((settings, notes))
}

fn document<'a>(text: &'a str, path: &Path) -> Result<Spanned<DeTable<'a>>, ConfigError> {
    let syntax = |error: toml::de::Error| ConfigError::Syntax {
        file: path.to_owned(),
        line: line(text, error.span()).unwrap_or(1),
        message: with_paste_hint(without_values(error.message()).into(), text, error.span()),
    };
    shape::check(text).map_err(|(at, why)| ConfigError::Syntax {
        file: path.to_owned(),
        line: line(text, Some(at..at)).unwrap_or(1),
        message: why.into(),
    })?;
    // The version comes first, because a newer file may have fields that this program does not
    // know.
    let table: toml::Table = text.parse().map_err(syntax)?;
    check_version(&table).map_err(|message| ConfigError::at(path, None, "version", message))?;

    DeTable::parse(text).map_err(syntax)
}

fn deserialize<T: DeserializeOwned>(
    table: Spanned<DeTable>,
    text: &str,
    path: &Path,
) -> Result<T, ConfigError> {
    serde_path_to_error::deserialize(toml::Deserializer::from(table)).map_err(|error| {
        let (field, message) = explain(&error);
        ConfigError::at(path, line(text, error.inner().span()), &field, message)
    })
}

/// Names what pasting from a page or a chat may have left in the line of a syntax error.
fn with_paste_hint(problem: Message, text: &str, span: Option<Range<usize>>) -> Message {
    let found = line(text, span).and_then(|number| text.lines().nth(number - 1));
    match found.unwrap_or_default() {
        line if line.starts_with("```") => problem.advise("remove the Markdown fence"),
        line if line.contains(['\u{a0}', '\u{202f}', '\u{200b}']) => problem
            .append("; this line has a non-breaking or zero-width space")
            .advise("retype its spaces"),
        line if line.contains(['“', '”', '‘', '’']) => {
            problem.advise("use straight quotes")
        }
        _ => problem,
    }
}

fn check_version(table: &toml::Table) -> Result<(), Message> {
    match table.get("version").map(toml::Value::as_integer) {
        None | Some(Some(1..=VERSION)) => Ok(()),
        Some(Some(newer)) if newer > VERSION => Err(Message::new(format!(
            "the file has version {newer}, but this mz-wasm-sink supports up to version {VERSION}"
        ))
        .advise("use a newer mz-wasm-sink")),
        Some(Some(_)) => Err(format!("must be 1 or {VERSION}").into()),
        Some(None) => Err(format!("must be a number without quotes, such as {VERSION}").into()),
    }
}

/// The line of a field such as `source.object`, if it is there.
pub(super) fn line_of(text: &str, field: &str) -> Option<usize> {
    let table = DeTable::parse(text).ok()?;
    let mut table = table.get_ref();
    let mut span = None;
    for part in field.split('.') {
        let (key, value) = table.iter().find(|(key, _)| key.get_ref() == part)?;
        span = Some(key.span());
        match value.get_ref() {
            DeValue::Table(inner) => table = inner,
            _ => break,
        }
    }
    line(text, span)
}

/// The field and the text of a serde error.
pub(super) fn explain(error: &serde_path_to_error::Error<toml::de::Error>) -> (String, Message) {
    let path = error.path().to_string();
    let message = error.inner().message();
    let missing = message
        .strip_prefix("missing field `")
        .and_then(|rest| rest.strip_suffix('`'));
    match missing {
        Some(name) if path == "." => (name.into(), Message::new("is missing").advise("add it")),
        Some(name) => (
            format!("{path}.{name}"),
            Message::new("is missing").advise("add it"),
        ),
        None if message.starts_with("unknown field `password`")
            && (path.starts_with("materialize.") || path.starts_with("postgres.")) =>
        {
            (
                path,
                Message::new("is not allowed in this file")
                    .advise("use password_env or password_file"),
            )
        }
        None if path == "grants.http_private" => (
            path,
            Message::new("is now set per server").advise_with(
                "remove it, and use {}",
                [assign_in(
                    "grants",
                    "http",
                    "[{ url = \"https://...\", private = [\"...\"] }]",
                )],
            ),
        ),
        None if message.starts_with("unknown variant `stall`") && message.contains("`stop`") => (
            path,
            Message::new("\"stall\" is now called \"stop\"").advise("use \"stop\""),
        ),
        None => (
            path,
            corrected(message)
                .unwrap_or_else(|| without_rust_types(without_values(message)).into()),
        ),
    }
}

impl ConfigError {
    /// The name of an unknown top-level field that resembles no known one.
    pub fn unknown_section(&self) -> Option<String> {
        let Self::Field { message, .. } = self else {
            return None;
        };
        let message = message.to_string();
        let (name, known) = unknown_field(&message)?;
        // The top-level fields of every file begin with `version`.
        known.starts_with("one of `version`").then(|| name.into())
    }
}

/// The name and the list of known names in serde's error.
fn unknown_field(message: &str) -> Option<(&str, &str)> {
    message
        .strip_prefix("unknown field `")?
        .split_once("`, expected ")
}

/// Replaces serde's list of fields by the one that was probably meant.
fn corrected(message: &str) -> Option<Message> {
    let (name, known) = unknown_field(message)?;
    let problem = Message::new(format!("unknown field `{name}`"));
    let corrected = with_correction(problem, name, known.split('`').skip(1).step_by(2));
    (!corrected.remedy().is_empty()).then_some(corrected)
}

/// Replaces the name of a Rust type at the end of serde's error.
fn without_rust_types(message: String) -> String {
    let (problem, expected) = message.rsplit_once(", expected ").unwrap_or_default();
    let least = u8::from(expected.starts_with("a nonzero "));
    let expected = match expected.trim_start_matches("a nonzero ") {
        "usize" | "u64" => format!("a whole number of at least {least}"),
        "u32" => format!("a whole number from {least} to {}", u32::MAX),
        "i64" => "a whole number".into(),
        "f64" => "a number".into(),
        "a sequence" => "a list".into(),
        _ => return message,
    };
    format!("{problem}, expected {expected}")
}

/// Takes the value out of a message such as `invalid type: string "...", expected a map`: it may
/// be a URL with a password.
fn without_values(message: &str) -> String {
    match (message.split_once(" \""), message.rsplit_once("\", ")) {
        (Some((before, _)), Some((_, after))) if message.starts_with("invalid ") => {
            format!("{before}, {after}")
        }
        _ => message.into(),
    }
}
