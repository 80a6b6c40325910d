//! The expected result for one hostile component. Each has its own file.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::guest;

/// One hostile component.
#[derive(Clone, Debug)]
pub struct Case {
    /// The name of its files, without the extension.
    pub name: String,
    /// What is expected.
    pub expected: Expected,
    /// The component.
    pub component: Guest,
}

/// Where a component comes from.
#[derive(Clone, Debug)]
pub enum Guest {
    /// Built from text.
    Text(Vec<u8>),
    /// One that `cargo xtask guests` builds, by name.
    Built(String),
}

/// The content of a case file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expected {
    /// What the component tries, and what the host does about it, in one sentence.
    pub shows: String,
    /// The command that gets the component.
    #[serde(default)]
    pub command: Command,
    /// The exit code.
    pub exit: i32,
    /// The code in `error[...]`; `None` when the program ends normally.
    pub code: Option<String>,
    /// Texts that the output must contain, in any order.
    #[serde(default)]
    pub says: Vec<String>,
    /// Whether the server that is trusted with the secret gets it.
    #[serde(default)]
    pub sends_secret: bool,
    /// The program is asked to stop (SIGTERM) as soon as its output contains this.
    pub stop_after: Option<String>,
    /// The name of a component of `cargo xtask guests`, which replaces the text beside this file.
    component: Option<String>,
    /// Settings that replace those of the configuration, key by key. In their texts, `{trusted}`
    /// stands for the URL of the server that is trusted with the secret `canary`, and `{accomplice}`
    /// for that of another one.
    #[serde(default)]
    pub config: toml::Table,
}

/// A command that takes a component.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Command {
    /// `inspect`, with the same configuration.
    Inspect,
    /// `check`.
    Check,
    /// `run`.
    #[default]
    Run,
}

impl Command {
    /// The command's name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Inspect => "inspect",
            Self::Check => "check",
            Self::Run => "run",
        }
    }
}

/// All cases, by name.
///
/// # Errors
/// When a file cannot be read, or a case has only one of its two files.
pub fn cases() -> Result<Vec<Case>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures/guests/hostile");
    let mut names = Vec::new();
    for entry in folder.read_dir()? {
        let path = entry?.path();
        let name = path.file_stem().context("a file without a name")?;
        names.push(name.to_string_lossy().into_owned());
    }
    names.sort();
    names.dedup();
    let case = |name: String| {
        let file = folder.join(&name);
        read(&file, name).with_context(|| file.display().to_string())
    };
    let mut cases = names.into_iter().map(case).collect::<Result<Vec<_>>>()?;
    let twins: Vec<_> = cases.iter().filter_map(through_wasi).collect();
    cases.extend(twins);
    Ok(cases)
}

/// The same attempt to steal a secret, with `wasi:http`.
fn through_wasi(case: &Case) -> Option<Case> {
    let mut twin = case.clone();
    twin.expected
        .component
        .as_ref()
        .filter(|component| *component == "thief")?;
    let settings = twin.expected.config.get_mut("sink")?.as_table_mut()?;
    settings.insert("wasi".into(), true.into());
    twin.name += "-wasi";
    Some(twin)
}

fn read(file: &Path, name: String) -> Result<Case> {
    let text = |extension: &str| -> Result<String> {
        let path: PathBuf = file.with_extension(extension);
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    };
    let expected: Expected = toml::from_str(&text("toml")?)?;
    let component = match &expected.component {
        Some(built) => {
            let is_alone = !file.with_extension("wat").exists();
            ensure!(is_alone, "has a component and a text: take one out");
            Guest::Built(built.clone())
        }
        None => Guest::Text(guest::component(&text("wat")?)?),
    };
    Ok(Case {
        name,
        expected,
        component,
    })
}
