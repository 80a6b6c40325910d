//! The languages that a sink can be written in.

use std::fmt;
use std::str::FromStr;

/// A language with an SDK and a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// Built by cargo.
    Rust,
    /// Built by componentize-js, runs in StarlingMonkey.
    JavaScript,
    /// As JavaScript, with a type check before.
    TypeScript,
    /// Built by componentize-py, runs in CPython.
    Python,
    /// Built by zig, or by clang with wasi-libc. C++ as well.
    C,
    /// Built by the usual compiler.
    Go,
    /// Any other language: the project has the contract, and a script that calls the compiler.
    Wit,
}

impl Language {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::Rust,
        Self::JavaScript,
        Self::TypeScript,
        Self::Python,
        Self::C,
        Self::Go,
        Self::Wit,
    ];

    /// Its name in lower case, as an argument has it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::JavaScript => "javascript",
            Self::TypeScript => "typescript",
            Self::Python => "python",
            Self::C => "c",
            Self::Go => "go",
            Self::Wit => "wit",
        }
    }
}

/// The interface that a new sink implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// `put`, `delete` and `clear`.
    Keyed,
    /// `send`.
    Events,
    /// The contract itself.
    Full,
}

impl Form {
    /// The short form, if the language's SDK has one.
    #[must_use]
    pub const fn default_for(language: Language) -> Self {
        match language {
            Language::C | Language::Go | Language::Wit => Self::Full,
            _ => Self::Keyed,
        }
    }

    pub(crate) fn exists_in(self, language: Language) -> bool {
        self == Self::Full || Self::default_for(language) != Self::Full
    }
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Language {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL
            .into_iter()
            .find(|language| language.name() == text);
        found.ok_or_else(|| {
            format!(
                "{text:?} is not one of {}",
                Self::ALL.map(Self::name).join(", ")
            )
        })
    }
}

/// The command that installs the dependencies of a project. Cargo needs none.
pub(crate) fn install(language: Language) -> Option<&'static str> {
    match language {
        Language::Rust | Language::C | Language::Go | Language::Wit => None,
        Language::JavaScript | Language::TypeScript => Some("npm install"),
        Language::Python => {
            Some("python3 -m venv .venv && .venv/bin/pip install -r requirements.txt")
        }
    }
}
