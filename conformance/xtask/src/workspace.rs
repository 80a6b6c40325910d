//! The packages of a workspace, from `cargo metadata`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::process;

/// A member of the workspace.
#[derive(Deserialize)]
pub struct Package {
    pub id: String,
    /// Whether plain `cargo test` covers it.
    #[serde(skip)]
    pub is_default: bool,
    pub name: String,
    pub version: String,
    pub manifest_path: PathBuf,
    /// The allowed registries; `None` for all.
    publish: Option<Vec<String>>,
    pub targets: Vec<Target>,
}

/// A library, program, example or test of a package.
#[derive(Deserialize)]
pub struct Target {
    kind: Vec<String>,
    pub test: bool,
    pub doctest: bool,
}

impl Target {
    pub fn is(&self, kinds: &[&str]) -> bool {
        self.kind.iter().any(|kind| kinds.contains(&kind.as_str()))
    }
}

impl Package {
    pub fn is_published(&self) -> bool {
        self.publish.is_none()
    }

    pub fn folder(&self) -> Result<&Path> {
        let folder = self.manifest_path.parent();
        folder.with_context(|| format!("{} has no folder", self.name))
    }
}

/// The members of the workspace in `root`.
pub fn packages(root: &Path) -> Result<Vec<Package>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Package>,
        workspace_default_members: Vec<String>,
    }
    let mut command = process::cargo(&["metadata", "--no-deps", "--format-version", "1"])?;
    command.arg("--manifest-path").arg(root.join("Cargo.toml"));
    let mut metadata: Metadata = serde_json::from_str(&process::output(&mut command)?)
        .context("reading the output of `cargo metadata`")?;
    for package in &mut metadata.packages {
        package.is_default = metadata.workspace_default_members.contains(&package.id);
    }
    Ok(metadata.packages)
}
