//! Checks that the packages, the chart and the changelog have the workspace's version.

use std::fs;

use anyhow::{Result, ensure};

use crate::process;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Each file, and the start of its first line that must have the version.
const DECLARATIONS: [(&str, &str); 8] = [
    ("CHANGELOG.md", "## "),
    ("guest-sdk/javascript/package.json", "\"version\":"),
    ("guest-sdk/python/pyproject.toml", "version ="),
    ("host/deploy/chart/Chart.yaml", "version:"),
    ("host/deploy/chart/Chart.yaml", "appVersion:"),
    ("host/deploy/kustomization.yaml", "newTag:"),
    (
        "sinks/turbopuffer/readers/python/pyproject.toml",
        "version =",
    ),
    (
        "sinks/turbopuffer/readers/typescript/package.json",
        "\"version\":",
    ),
];

/// Fails if a file has another version.
pub fn check() -> Result<()> {
    for (file, prefix) in DECLARATIONS {
        let text = fs::read_to_string(process::root()?.join(file))?;
        let declared = text
            .lines()
            .filter(|line| *line != "## Unreleased")
            .find_map(|line| line.trim().strip_prefix(prefix));
        let found = declared.and_then(|rest| rest.split([' ', '"']).find(|word| !word.is_empty()));
        ensure!(
            found == Some(VERSION),
            "{file} has the version {}, but the workspace has {VERSION}",
            found.unwrap_or("none")
        );
    }
    println!("versions: all are {VERSION}");
    Ok(())
}
