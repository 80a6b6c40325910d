//! Finds the libraries that cargo has built for the workspace.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::workspace::Package;
use crate::{cargo_test, process};

/// Builds the workspace, and returns the file of each member and direct dependency by crate name.
pub fn libraries(members: &[Package]) -> Result<BTreeMap<String, PathBuf>> {
    let mut build = process::cargo(cargo_test::BUILD)?;
    let messages = process::output(build.arg("--message-format=json-render-diagnostics"))?;
    let mut metadata_of_members = Vec::new();
    let mut builds = BTreeMap::<String, Vec<PathBuf>>::new();
    for line in messages.lines() {
        let message: Value = serde_json::from_str(line)?;
        let (Some(id), Some(name), Some(files)) = (
            message["package_id"].as_str(),
            message["target"]["name"].as_str(),
            message["filenames"].as_array(),
        ) else {
            continue;
        };
        let mut files = files.iter().filter_map(Value::as_str);
        let is_macro = message["target"]["kind"][0] == "proc-macro";
        let Some(file) = files.find(|file| is_macro || file.ends_with(".rmeta")) else {
            continue;
        };
        if members.iter().any(|member| member.id == id) {
            metadata_of_members.push(fs::read(file)?);
        } else if !is_direct_dependency(id, members) {
            continue;
        }
        builds.entry(name.into()).or_default().push(file.into());
    }
    // A crate that macros also use can have a second build, with incompatible types. Cargo's messages
    // do not tell them apart, but a crate's metadata has the file name hashes of its dependencies.
    let is_linked = |file: &&PathBuf| {
        let stem = file.file_stem().unwrap_or_default().to_string_lossy();
        let hash = stem.rsplit('-').next().unwrap_or_default().as_bytes();
        let mut metadata = metadata_of_members.iter();
        metadata.any(|bytes| memchr::memmem::find(bytes, hash).is_some())
    };
    let select = |(name, files): (String, Vec<PathBuf>)| {
        let file = files
            .iter()
            .find(|file| files.len() == 1 || is_linked(file));
        let file = file.with_context(|| format!("cannot choose among the builds of {name}"))?;
        Ok((name, file.clone()))
    };
    builds.into_iter().map(select).collect()
}

/// The workspace's requirements are prefixes of versions, such as `0.11`.
fn is_direct_dependency(id: &str, members: &[Package]) -> bool {
    let mut dependencies = members.iter().flat_map(|member| &member.dependencies);
    dependencies.any(|it| {
        let version = it.req.trim_start_matches(['^', '~', '=']);
        format!("{id}.").contains(&format!("#{}@{version}.", it.name))
    })
}
