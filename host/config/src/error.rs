//! Why a configuration cannot be used.

use std::ops::Range;
use std::path::{Path, PathBuf};

/// Why a configuration cannot be used. Names the file and the field, never a value.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error(
        "cannot read the configuration {}: {source}; specify it with --config, create it with \
         `mz-wasm-sink init`, or start from the output of `mz-wasm-sink example-config`",
        file.display()
    )]
    Read {
        /// The configuration.
        file: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// It is not TOML.
    #[error("{}:{line}: invalid TOML: {message}", file.display())]
    Syntax {
        /// The configuration.
        file: PathBuf,
        /// The line, from 1.
        line: usize,
        /// What is wrong.
        message: String,
    },
    /// A field is missing, unknown, or has a value it cannot have.
    #[error(
        "{}{}: {field}: {message}; `mz-wasm-sink example-config` explains every setting",
        file.display(),
        line.map(|line| format!(":{line}")).unwrap_or_default()
    )]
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
    #[error("{}: {message}", file.display())]
    Refused {
        /// The configuration.
        file: PathBuf,
        /// The field, what is wrong and what to do.
        message: String,
    },
    /// The sink's own settings are not what it wants.
    #[error(
        "{}: {}; `mz-wasm-sink inspect` shows the settings of a sink",
        file.display(),
        wrong.join("; ")
    )]
    Sink {
        /// The configuration.
        file: PathBuf,
        /// One text for each setting.
        wrong: Vec<String>,
    },
    /// The schema that the sink came with cannot be used.
    #[error("the sink's configuration schema is invalid: {0}; fix it in the sink's code")]
    Schema(
        /// Why.
        String,
    ),
}

impl ConfigError {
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
}

/// Advice for a misspelled name, if one of `known` is close to it.
pub(crate) fn correction<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    closest(name, known).map(|closest| format!("; rename it to `{closest}`"))
}

/// The one of `known` that `name` probably misspells. Internal.
#[doc(hidden)]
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
        ConfigError::Field {
            file: path.to_owned(),
            line: line(text, Some(self.span.clone())),
            field: self.field.clone(),
            message: self.message.clone(),
        }
    }
}

pub(crate) fn line(text: &str, span: Option<Range<usize>>) -> Option<usize> {
    let before = text.get(..span?.start)?;
    Some(before.matches('\n').count() + 1)
}
