//! Why a configuration cannot be used.

use std::ops::Range;
use std::path::{Path, PathBuf};

use mz_sink_message::{Message, Part};

use crate::Violation;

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
        message: Message,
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
        message: Message,
    },
    /// A library has refused a setting, with a text that names the field.
    Refused {
        /// The configuration.
        file: PathBuf,
        /// The field, what is wrong and what to do.
        message: Message,
    },
    /// The sink's own settings are not what it wants.
    Sink {
        /// The configuration.
        file: PathBuf,
        /// The settings that are wrong.
        wrong: Vec<Violation>,
    },
    /// The schema that the sink came with cannot be used.
    Schema(
        /// Why.
        String,
    ),
}

impl ConfigError {
    /// An error about a field.
    pub(crate) fn at(
        file: &Path,
        line: Option<usize>,
        field: &str,
        why: impl Into<Message>,
    ) -> Self {
        Self::Field {
            file: file.to_owned(),
            line,
            field: field.to_owned(),
            message: why.into(),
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
    pub fn message(&self) -> Message {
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
            } => message
                .clone()
                .after(format!("{}:{line}: invalid TOML: ", file.display())),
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
                message.clone().after(format!("{}: ", file.display()))
            }
            Self::Sink { file, wrong } => {
                let message = match wrong.split_first() {
                    Some((first, others)) => {
                        let first = located(file, None, &first.subject, &first.message);
                        others
                            .iter()
                            .map(Violation::to_message)
                            .fold(first, Message::and)
                    }
                    None => Message::new(file.display()),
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
fn located(file: &Path, line: Option<usize>, field: &str, message: &Message) -> Message {
    message
        .clone()
        .after(": ")
        .after(field)
        .after(line.map_or_else(|| ": ".to_owned(), |line| format!(":{line}: ")))
        .after(file.display())
}

/// An error about a file.
pub(crate) fn refused(path: &Path, message: impl Into<Message>) -> ConfigError {
    ConfigError::Refused {
        file: path.to_owned(),
        message: message.into(),
    }
}

/// Adds the advice to correct a misspelled name to `problem`, if one of `known` is close to it.
pub(crate) fn with_correction<'a>(
    problem: Message,
    name: &str,
    known: impl Iterator<Item = &'a str>,
) -> Message {
    match closest(name, known) {
        Some(closest) => problem.advise(format!("rename it to `{closest}`")),
        None => problem,
    }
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
    message: Message,
}

impl Issue {
    pub fn new(field: &str, span: Range<usize>, message: impl Into<Message>) -> Self {
        Self {
            field: field.into(),
            span,
            message: message.into(),
        }
    }

    pub fn message(&self) -> Message {
        self.message.clone().after(format!("{}: ", self.field))
    }

    pub fn in_file(&self, text: &str, path: &Path) -> ConfigError {
        let line = line(text, Some(self.span.clone()));
        ConfigError::at(path, line, &self.field, self.message.clone())
    }
}

pub(crate) fn line(text: &str, span: Option<Range<usize>>) -> Option<usize> {
    let before = text.get(..span?.start)?;
    Some(before.matches('\n').count() + 1)
}
