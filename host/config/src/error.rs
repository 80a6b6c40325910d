//! Why a configuration cannot be used.

use std::ops::Range;
use std::path::{Path, PathBuf};

use mz_sink_message::{Message, Part};

/// Why a configuration cannot be used. Names the file and the field, never a value.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    Read {
        /// The configuration.
        file: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// It is not TOML.
    Syntax {
        /// The configuration.
        file: PathBuf,
        /// The line, from 1.
        line: usize,
        /// What is wrong.
        message: String,
    },
    /// A field is missing, unknown, or has a value it cannot have.
    Field {
        /// The configuration.
        file: PathBuf,
        /// The line, from 1, if the field stands in one.
        line: Option<usize>,
        /// The path of the field, such as `source.key`.
        field: String,
        /// What is wrong and what to do.
        message: String,
    },
    /// A library has refused a setting, with a text that names the field.
    Refused {
        /// The configuration.
        file: PathBuf,
        /// The field, what is wrong and what to do.
        message: String,
    },
    /// The sink's own settings are not what it wants.
    Sink {
        /// The configuration.
        file: PathBuf,
        /// One text for each setting.
        wrong: Vec<String>,
    },
    /// The schema that the sink came with cannot be used.
    Schema(
        /// Why.
        String,
    ),
}

impl ConfigError {
    /// An error about a field.
    pub(crate) fn at(file: &Path, line: Option<usize>, field: &str, why: impl ToString) -> Self {
        Self::Field {
            file: file.to_owned(),
            line,
            field: field.to_owned(),
            message: why.to_string(),
        }
    }

    /// The file that has the mistake, if it is in one.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::Read { file, .. }
            | Self::Syntax { file, .. }
            | Self::Field { file, .. }
            | Self::Refused { file, .. }
            | Self::Sink { file, .. } => Some(file),
            Self::Schema(_) => None,
        }
    }

    /// The problem and the remedy as data.
    #[allow(clippy::disallowed_methods, reason = "released `ConfigError`")]
    pub fn message(&self) -> Message {
        // The variants are released, so the advice in their strings cannot get a field of its own.
        match self {
            Self::Read { file, source } => {
                let file = file.display();
                Message::new(format!("cannot read the configuration {file}: {source}")).advise(
                    "specify it with --config, create it with `mz-wasm-sink init`, or start from \
                     the output of `mz-wasm-sink example-config`",
                )
            }
            Self::Syntax {
                file,
                line,
                message,
            } => {
                Message::parse(message).after(format!("{}:{line}: invalid TOML: ", file.display()))
            }
            Self::Field {
                file,
                line,
                field,
                message,
            } => {
                let located = located(file, *line, field, message);
                // The example has neither the settings of a tenant nor those of `serve`.
                let is_in = |depth, name| {
                    file.ancestors()
                        .nth(depth)
                        .is_some_and(|up| up.ends_with(name))
                };
                if is_in(0, "serve.toml") || is_in(1, "tenants") || is_in(2, "sinks") {
                    return located;
                }
                located.advise("`mz-wasm-sink example-config` explains every setting")
            }
            Self::Refused { file, message } => {
                Message::parse(message).after(format!("{}: ", file.display()))
            }
            Self::Sink { file, wrong } => {
                let all = wrong.join("; ");
                let message = match all.split_once(": ") {
                    Some((field, rest)) => located(file, None, field, rest),
                    None => Message::parse(&all).after(format!("{}: ", file.display())),
                };
                message.advise("`mz-wasm-sink inspect` shows the settings of a sink")
            }
            Self::Schema(why) => {
                Message::new(format!("the sink's configuration schema is invalid: {why}"))
                    .advise("fix it in the sink's code")
            }
        }
    }

    /// The field of `file` that a result of [`Self::message`] is about.
    pub fn field_in<'a>(message: &'a Message, file: &Path) -> Option<&'a str> {
        let mut parts = message.parts();
        match (parts.next()?, parts.nth(1)?) {
            (Part::Text(path), Part::Text(field)) if *path == file.to_string_lossy() => {
                Some(field.as_str())
            }
            _ => None,
        }
    }
}

impl std::fmt::Display for ConfigError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.message())
    }
}

/// The file, the line and the field are the first three parts, for [`ConfigError::field_in`].
#[allow(clippy::disallowed_methods, reason = "released `ConfigError`")]
fn located(file: &Path, line: Option<usize>, field: &str, message: &str) -> Message {
    Message::parse(message)
        .after(": ")
        .after(field)
        .after(line.map_or_else(|| ": ".to_owned(), |line| format!(":{line}: ")))
        .after(file.display())
}

/// An error about a file.
pub(crate) fn refused(path: &Path, message: impl ToString) -> ConfigError {
    ConfigError::Refused {
        file: path.to_owned(),
        message: message.to_string(),
    }
}

/// Advice for a misspelled name, if one of `known` is close to it.
pub(crate) fn correction<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    closest(name, known).map(|closest| format!("; rename it to `{closest}`"))
}

/// The one of `known` that `name` probably misspells.
pub fn closest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let distances = known.map(|known| (strsim::osa_distance(name, known), known));
    let (distance, closest) = distances.min()?;
    (distance <= closest.len() / 3).then_some(closest)
}

/// An error or a warning about one field.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{field}: {message}")]
pub(crate) struct Issue {
    pub field: String,
    span: Range<usize>,
    message: String,
}

impl Issue {
    pub fn new(field: &str, span: Range<usize>, message: &str) -> Self {
        Self {
            field: field.into(),
            span,
            message: message.into(),
        }
    }

    pub fn in_file(&self, text: &str, path: &Path) -> ConfigError {
        let line = line(text, Some(self.span.clone()));
        ConfigError::at(path, line, &self.field, &self.message)
    }
}

pub(crate) fn line(text: &str, span: Option<Range<usize>>) -> Option<usize> {
    let before = text.get(..span?.start)?;
    Some(before.matches('\n').count() + 1)
}
