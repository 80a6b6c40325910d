//! Checks that code written against released libraries compiles with today's.
//!
//! Each release is exported to `target/released/COMMIT`, and its workspace dependencies on the
//! published libraries are pointed at this workspace. What remains of it is the code of a user:
//! programs, sinks, examples and integration tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use toml::{Table, Value};

use crate::process;
use crate::share::Share;
use crate::workspace::{Package, packages};

/// The commits of the releases whose library interfaces must keep working, the latest first.
const RELEASES: [&str; 4] = [
    "71a3aa4b680058c942f4206e788c9eddf6e288de",
    "fee698d757fc470be4c96b8fab1bdf8f01e48eeb",
    "74a59a704986e6b3309934e09683215abdd827c0",
    "c238115e6646401d2fbd424bf803e6e5c80c4ac1",
];

fn folder_of(package: &Package) -> Result<Value> {
    let folder = package.folder()?.to_str();
    let folder = folder.with_context(|| format!("the path of {} is not UTF-8", package.name))?;
    Ok(folder.into())
}

/// Checks the latest release, which has all items of the older ones. A full run checks those too.
pub fn check(share: &Share) -> Result<()> {
    let (root, target) = (process::root()?, process::target()?);
    for commit in RELEASES {
        require_commit(&root, commit)?;
    }
    let mut libraries = packages(&root)?;
    libraries.retain(Package::is_published_library);
    let mut broken = Vec::new();
    let count = if share.is_full { RELEASES.len() } else { 1 };
    for commit in &RELEASES[..count] {
        let release = &commit[..7];
        let folder = target.join("released").join(release);
        println!("checking {}", folder.display());
        export(&root, commit, &folder)?;
        redirect(&folder, release, &root, &libraries)?;
        let mut check = process::cargo(&["check", "--workspace", "--all-targets", "--keep-going"])?;
        check.arg("--manifest-path").arg(folder.join("Cargo.toml"));
        check.arg("--target-dir").arg(&target);
        let output = check.arg("--message-format=short").output()?;
        if let Err(error) = compare_errors(&root, release, &output) {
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
fn compare_errors(root: &Path, release: &str, output: &Output) -> Result<()> {
    let list = root.join(format!(
        "conformance/fixtures/releases/{release}/conflicts.txt"
    ));
    let list = fs::read_to_string(list).unwrap_or_default();
    let expected: BTreeSet<_> = list
        .lines()
        .filter(|it| !it.starts_with('#'))
        .map(place)
        .collect();
    let messages = String::from_utf8_lossy(&output.stderr);
    let errors = || messages.lines().filter(|line| line.contains(": error"));
    let new: BTreeSet<_> = errors()
        .filter(|line| !expected.contains(place(line)))
        .collect();
    ensure!(new.is_empty(), "{}", Vec::from_iter(new).join("\n"));
    let found: BTreeSet<_> = errors().map(place).collect();
    let stale: Vec<_> = expected.difference(&found).collect();
    ensure!(
        stale.is_empty(),
        "{messages}\nno error at these places of conflicts.txt: {stale:?}"
    );
    ensure!(output.status.success() || !found.is_empty(), "{messages}");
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
    // `-m` sets new timestamps. With those of the commit, cargo would reuse stale builds.
    process::run(
        Command::new("tar")
            .arg("-xmf")
            .arg(archive.path())
            .current_dir(folder),
    )
}

/// Makes the exported workspace in `folder` use `libraries` instead of its own.
fn redirect(folder: &Path, release: &str, root: &Path, libraries: &[Package]) -> Result<()> {
    let mut manifest = read(&folder.join("Cargo.toml"))?;
    let workspace = table(&mut manifest, "workspace")?;
    let mut members = Vec::new();
    for package in packages(folder)? {
        let name = &package.name;
        let Some(library) = libraries.iter().find(|library| library.name == *name) else {
            ensure!(
                !package.is_published_library(),
                "release {release} published the library {name}, which this workspace does not"
            );
            members.push(folder_of(&package)?);
            continue;
        };
        let dependency = Table::from_iter([("path".to_owned(), folder_of(library)?)]);
        table(workspace, "dependencies")?.insert(name.clone(), dependency.into());
        if package.has_target(&["bin", "example", "test"]) {
            let mut member = read(&package.manifest_path)?;
            replace_library(&mut member, name)?;
            fs::write(&package.manifest_path, member.to_string())?;
            members.push(folder_of(&package)?);
        }
    }
    workspace.insert("members".to_owned(), members.into());
    // Renamed items keep deprecated aliases, whose warnings would bury the errors.
    table(table(workspace, "lints")?, "rust")?.insert("deprecated".to_owned(), "allow".into());
    // Cargo identifies a member's builds by its name, version and relative path. With the same
    // version, a release would overwrite those of this workspace, which would then look fresh.
    let version = format!("0.0.0-release-{release}");
    table(workspace, "package")?.insert("version".to_owned(), version.into());
    // The same profiles and versions let cargo reuse the builds of third-party crates.
    let profiles = read(&root.join("Cargo.toml"))?.remove("profile");
    manifest.extend(profiles.map(|profiles| ("profile".to_owned(), profiles)));
    fs::copy(root.join("Cargo.lock"), folder.join("Cargo.lock"))?;
    Ok(fs::write(folder.join("Cargo.toml"), manifest.to_string())?)
}

/// Makes the other targets of a package use today's library of the same name instead of its own.
fn replace_library(manifest: &mut Table, name: &str) -> Result<()> {
    manifest.remove("lib");
    table(manifest, "package")?.insert("autolib".to_owned(), false.into());
    let dependency = Table::from_iter([("workspace".to_owned(), true.into())]);
    table(manifest, "dependencies")?.insert(name.to_owned(), dependency.into());
    Ok(())
}

fn read(path: &Path) -> Result<Table> {
    let context = || format!("reading {}", path.display());
    let text = fs::read_to_string(path).with_context(context)?;
    text.parse().with_context(context)
}

/// Returns the table `key`, which is added if it is missing.
fn table<'a>(parent: &'a mut Table, key: &str) -> Result<&'a mut Table> {
    let value = parent.entry(key).or_insert_with(|| Table::new().into());
    value
        .as_table_mut()
        .with_context(|| format!("`{key}` in a manifest is not a table"))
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
