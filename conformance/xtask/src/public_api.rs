//! Keeps the public API of the published libraries from growing by accident.
//!
//! Every public item of a release must keep working, so `public-api.txt` records how many each crate
//! has, and adding one takes an edit there. Items are counted from the formatted source, because
//! rustdoc's JSON output needs a nightly compiler.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::{process, sources, workspace};

const LIMITS: &str = "conformance/xtask/public-api.txt";

/// Fails if a published library has another number of public items than recorded.
pub fn check() -> Result<()> {
    let root = process::root()?;
    let limits =
        fs::read_to_string(root.join(LIMITS)).with_context(|| format!("reading {LIMITS}"))?;
    let mut changed = Vec::new();
    for package in workspace::packages(&root)? {
        if package.is_published_library() {
            let line = format!("{} {}", package.name, count_crate(package.folder()?)?);
            if !limits.lines().any(|recorded| recorded == line) {
                changed.push(line);
            }
        }
    }
    ensure!(
        changed.is_empty(),
        "the number of public items has changed. Make a new item `pub(crate)`, or `#[doc(hidden)]` \
         if only other crates of this workspace need it. If the change is intended, put these lines \
         into {LIMITS}:\n{}",
        changed.join("\n")
    );
    println!("public API: unchanged in size");
    Ok(())
}

fn count_crate(folder: &Path) -> Result<usize> {
    let mut files = Vec::new();
    let mut hidden = Vec::new();
    for file in sources::list(folder, &["src"])? {
        if file.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(folder.join(&file))?;
            let (count, modules) = scan(sources::without_tests(&source));
            hidden.extend(modules.iter().map(|name| module_path(&file).join(name)));
            files.push((module_path(&file), count));
        }
    }
    files.retain(|(module, _)| !hidden.iter().any(|hidden| module.starts_with(hidden)));
    Ok(files.iter().map(|(_, count)| count).sum())
}

/// The folder that holds the submodules of a file.
fn module_path(file: &Path) -> PathBuf {
    match file.parent() {
        Some(parent) if file.ends_with("lib.rs") || file.ends_with("mod.rs") => parent.into(),
        _ => file.with_extension(""),
    }
}

/// Returns the number of `pub` items and fields that are not hidden, and the hidden modules.
fn scan(source: &str) -> (usize, Vec<&str>) {
    let (mut count, mut modules) = (0, Vec::new());
    let mut lines = source.lines();
    while let Some(line) = lines.next() {
        if line.trim_start() != "#[doc(hidden)]" {
            count += usize::from(line.trim_start().starts_with("pub "));
            continue;
        }
        let indent = &line[..line.len() - line.trim_start().len()];
        // The item ends at its first line that has this indentation and is complete.
        let is_last = |line: &&str| {
            let rest = line.strip_prefix(indent).unwrap_or_default();
            !rest.starts_with([' ', '/', '#']) && rest.ends_with([';', ',', '}'])
        };
        let last = lines.find(is_last).unwrap_or_default().trim();
        modules.extend(
            last.strip_prefix("pub mod ")
                .and_then(|name| name.strip_suffix(';')),
        );
    }
    (count, modules)
}

#[cfg(test)]
mod tests {
    use super::scan;

    #[test]
    fn hidden_items_and_their_members_do_not_count() {
        let source = "\
pub struct A {
    pub a: u8,
    #[doc(hidden)]
    pub b: u8,
    pub(crate) c: u8,
}
#[doc(hidden)]
#[derive(Debug)]
pub struct B {
    pub d: u8,
}
#[doc(hidden)]
pub mod internal;
pub fn f() {}
";
        assert_eq!(scan(source), (3, vec!["internal"]));
    }
}
