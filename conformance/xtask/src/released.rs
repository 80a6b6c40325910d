//! Checks that code written against released libraries compiles with today's.
//!
//! Each release is exported to `target/released/COMMIT`, and its published libraries are replaced by
//! today's. What remains of it is the code of a user: programs, sinks, examples and integration tests.

mod artifacts;
mod rustc;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::process;
use crate::share::Share;
use crate::workspace::{Package, packages};

/// The commits of the releases whose library interfaces must keep working, the latest first.
const RELEASES: [&str; 7] = [
    "08348978d392d71eb61c424677487b205c87f977",
    "87fa72b317699e24c8f2ce783ba5ac86ab61c71d",
    "8e1675fe4df7bbdb581033cff23b2e76d0269b24",
    "71a3aa4b680058c942f4206e788c9eddf6e288de",
    "fee698d757fc470be4c96b8fab1bdf8f01e48eeb",
    "74a59a704986e6b3309934e09683215abdd827c0",
    "c238115e6646401d2fbd424bf803e6e5c80c4ac1",
];

/// Checks the latest release, which has all items of the older ones. A full run checks those too.
pub fn check(share: &Share) -> Result<()> {
    let (root, target) = (process::root()?, process::target()?);
    for commit in RELEASES {
        require_commit(&root, commit)?;
    }
    let members = packages(&root)?;
    let libraries = artifacts::libraries(&members)?;
    let published = published_libraries(&members);
    let mut broken = Vec::new();
    let count = if share.is_full { RELEASES.len() } else { 1 };
    for commit in &RELEASES[..count] {
        let release = &commit[..7];
        let folder = target.join("released").join(release);
        println!("checking {}", folder.display());
        export(&root, commit, &folder)?;
        let released = packages(&folder)?;
        for name in published_libraries(&released) {
            ensure!(
                published.contains(&name),
                "release {release} published the library {name}, which this workspace does not"
            );
        }
        let checker = rustc::Checker {
            folder: &folder,
            search_path: &target.join("debug/deps"),
            libraries: libraries.clone(),
        };
        let errors = checker.errors(&released, &published)?;
        if let Err(error) = compare_errors(&root, release, &errors) {
            eprintln!("{error:#}");
            broken.push(release);
        }
    }
    ensure!(
        broken.is_empty(),
        "the code of release {} does not compile with today's libraries; keep released items as \
         they were, and add new ones beside them",
        broken.join(" and ")
    );
    Ok(())
}

fn published_libraries(packages: &[Package]) -> Vec<&str> {
    let published = packages.iter().filter(|it| it.is_published_library());
    published.map(|it| &*it.name).collect()
}

fn git(root: &Path) -> Command {
    let mut command = Command::new("git");
    command.current_dir(root);
    command
}

fn require_commit(root: &Path, commit: &str) -> Result<()> {
    ensure!(
        process::succeeds(git(root).args(["cat-file", "-e", &format!("{commit}^{{commit}}")])),
        "git cannot find the released commit {commit}; in a shallow clone, run `git fetch --unshallow`"
    );
    Ok(())
}

/// Compares the places of compile errors with the release's `conflicts.txt`. That lists the uses of
/// items to which a later release gave an incompatible definition.
fn compare_errors(root: &Path, release: &str, errors: &[String]) -> Result<()> {
    let list = root.join(format!(
        "conformance/fixtures/releases/{release}/conflicts.txt"
    ));
    let list = fs::read_to_string(list).unwrap_or_default();
    let expected: BTreeSet<_> = list
        .lines()
        .filter(|it| !it.starts_with('#'))
        .map(place)
        .collect();
    let errors = || errors.iter().map(String::as_str);
    let new: BTreeSet<_> = errors()
        .filter(|line| !expected.contains(place(line)))
        .collect();
    ensure!(new.is_empty(), "{}", Vec::from_iter(new).join("\n"));
    let found: BTreeSet<_> = errors().map(place).collect();
    let stale: Vec<_> = expected.difference(&found).collect();
    ensure!(
        stale.is_empty(),
        "no error at these places of conflicts.txt: {stale:?}"
    );
    Ok(())
}

/// The `FILE:LINE:COLUMN` at the start of a line.
fn place(line: &str) -> &str {
    line.split(": ").next().unwrap_or_default()
}

fn export(root: &Path, commit: &str, folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("removing {}", folder.display()))?;
    }
    fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
    let archive = tempfile::NamedTempFile::new_in(folder)?;
    process::run(
        git(root)
            .args(["archive", "--format=tar", commit, "--output"])
            .arg(archive.path()),
    )?;
    process::run(
        Command::new("tar")
            .arg("-xf")
            .arg(archive.path())
            .current_dir(folder),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_commit_is_an_error_that_names_the_remedy() {
        let clone = tempfile::tempdir().unwrap();
        process::run(git(clone.path()).args(["init", "--quiet"])).unwrap();
        let error = require_commit(clone.path(), RELEASES[0]).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains(RELEASES[0]) && error.contains("--unshallow"),
            "{error}"
        );
    }
}
