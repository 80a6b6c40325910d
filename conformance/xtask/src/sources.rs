//! The sources of a crate, without its tests.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

/// The files at or below `roots`, sorted and relative to `folder`. Follows links.
pub fn list(folder: &Path, roots: &[&str]) -> Result<Vec<PathBuf>> {
    let mut pending: Vec<_> = roots.iter().map(PathBuf::from).collect();
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        if stem == "tests" || stem.starts_with('.') {
            continue;
        }
        let full = folder.join(&path);
        if full.is_dir() {
            for entry in fs::read_dir(full)? {
                pending.push(path.join(entry?.file_name()));
            }
        } else if full.exists() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Removes the test module from the end of a formatted file.
pub fn without_tests(source: &str) -> &str {
    match source.split_once("\n#[cfg(test)]\nmod tests {") {
        Some((code, tests)) if matches!(tests.split_once("\n}\n"), Some((_, ""))) => code,
        _ => source,
    }
}
