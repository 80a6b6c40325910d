//! Why a project cannot be made or built.

use std::io;
use std::path::PathBuf;

use mz_sink_message::Message;

use crate::language::Language;

/// Why a project cannot be made or built, and what to do about it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The name cannot be that of a package.
    #[error("{name:?} is not a valid {language} package name: {reason}")]
    Name {
        /// The name.
        name: String,
        /// For which language.
        language: Language,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The language's SDK has only the full interface.
    #[error("{}", self.message())]
    NoShortForm(Language),
    /// The folder for a new project is in use.
    #[error("{}", self.message())]
    NotEmpty {
        /// The folder, or a file in its place.
        folder: PathBuf,
    },
    /// A file cannot be read or written.
    #[error("{path}: {source}", path = path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// The folder holds no project.
    #[error("{}", self.message())]
    NoProject {
        /// The folder.
        folder: PathBuf,
    },
    /// A manifest cannot be used.
    #[error("{path}: {reason}", path = path.display())]
    Manifest {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A program that the build needs is not on this machine.
    #[error("{}", self.message())]
    MissingTool {
        /// What it is.
        tool: &'static str,
        /// How to get it.
        remedy: &'static str,
    },
    /// A program is there, but too old for the build.
    #[error("{}", self.message())]
    OldTool {
        /// What it is.
        tool: &'static str,
        /// Its version.
        found: String,
        /// The oldest version that works.
        needed: &'static str,
    },
    /// What the project depends on is not in its folder.
    #[error("{}", self.message())]
    NotInstalled {
        /// The project.
        folder: PathBuf,
        /// What installs them, within the folder.
        command: &'static str,
    },
    /// The language's tool failed. It has written the reason to standard error.
    #[error("{}", self.message())]
    Failed {
        /// The tool.
        tool: &'static str,
    },
    /// The compiled module cannot be made into a component.
    #[error("the compiled module cannot be converted to a component: {0}")]
    Encode(String),
}

impl Error {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::NoShortForm(value) => Message::new(format!(
                "the template for {value} has only the full interface"
            ))
            .advise("remove --events, or choose rust, javascript, typescript or python"),
            Self::NotEmpty { folder } => {
                Message::new(format!("{} exists and is not empty", folder.display()))
                    .advise("choose another name, or empty it")
            }
            Self::NoProject { folder } => Message::new(format!(
                "{} has no Cargo.toml, package.json, pyproject.toml, go.mod, compile_flags.txt or \
                 build.sh",
                folder.display()
            ))
            .advise("specify a sink's project directory, or create one with `mz-wasm-sink new`"),
            Self::MissingTool { tool, remedy } => {
                Message::new(format!("{tool} is missing")).advise(remedy)
            }
            Self::OldTool {
                tool,
                found,
                needed,
            } => Message::new(format!("{tool} {found} is too old"))
                .advise(format!("install {needed} or newer")),
            Self::NotInstalled { folder, command } => Message::new(format!(
                "the dependencies of {} are not installed",
                folder.display()
            ))
            .advise(format!("run `{command}` there")),
            Self::Failed { tool } => Message::new(format!("{tool} could not build the sink"))
                .advise("see its output above"),
            other => Message::new(other),
        }
    }

    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}
