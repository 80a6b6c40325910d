//! Packages the published crates, and checks without compiling that they are self-contained.
//!
//! A crate reaches shared files through symbolic links, which `cargo package` replaces with copies.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::workspace::{self, Package};
use crate::{process, sources};

/// A package, unpacked.
pub struct Unpacked {
    pub name: String,
    pub folder: PathBuf,
}

/// Writes the packages to `target/package`, and unpacks them in `directory`.
pub fn unpack(directory: &Path) -> Result<Vec<Unpacked>> {
    let members = workspace::packages(&process::root()?)?.into_iter();
    let (published, private): (Vec<_>, Vec<_>) = members.partition(Package::is_published);
    let mut command = process::cargo(&["package", "--workspace", "--no-verify"])?;
    command.args(["--allow-dirty", "--offline", "--quiet"]);
    for member in private {
        command.args(["--exclude", &member.name]);
    }
    process::run(&mut process::cargo(&["fetch", "--locked"])?)?;
    process::run(&mut command)?;
    let archives = process::target()?.join("package");
    let mut unpacked = Vec::new();
    for Package { name, version, .. } in published {
        let archive = archives.join(format!("{name}-{version}.crate"));
        // Archives have a fixed modification time, which would hide changes from cargo.
        process::run(
            Command::new("tar")
                .arg("-xmzf")
                .arg(archive)
                .current_dir(directory),
        )?;
        let folder = directory.join(format!("{name}-{version}"));
        unpacked.push(Unpacked { name, folder });
    }
    Ok(unpacked)
}

/// Fails if a package lacks a file that its build reads.
pub fn check() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let crates = unpack(directory.path())?;
    for Unpacked { name, folder } in &crates {
        let mut missing = missing_includes(folder)?;
        if name == "mz-sink-project" {
            missing.extend(missing_sdk_files(&folder.join("embedded"))?);
        }
        ensure!(
            missing.is_empty(),
            "the package {name} lacks {}; add a symbolic link inside the crate",
            missing.join(", ")
        );
    }
    println!("packages: {} crates are self-contained", crates.len());
    Ok(())
}

/// The paths in `include_*!` and binding macros that do not exist.
fn missing_includes(folder: &Path) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    for file in sources::list(folder, &["build.rs", "src"])? {
        if file.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let file = folder.join(file);
        let source = fs::read_to_string(&file)?;
        let code: String = sources::without_tests(&source).split_whitespace().collect();
        let code = code.replace("concat!(", "");
        let parent = file.parent().unwrap_or(folder);
        for (start, base) in [
            ("include_str!(\"", parent),
            ("include_bytes!(\"", parent),
            ("#[path=\"", parent),
            ("!({path:\"", folder),
        ] {
            let paths = code
                .split(start)
                .skip(1)
                .filter_map(|rest| rest.split('"').next());
            missing.extend(
                paths
                    .filter(|path| !base.join(path).exists())
                    .map(String::from),
            );
        }
    }
    Ok(missing)
}

/// The files of the SDKs that `new` would not find.
fn missing_sdk_files(embedded: &Path) -> Result<Vec<String>> {
    let mut git = Command::new("git");
    git.args([
        "ls-files",
        "guest-sdk",
        ":!guest-sdk/rust/tests",
        ":!guest-sdk/rust/wit",
    ]);
    let tracked = process::output(git.current_dir(process::root()?))?;
    let exists = |file: &str| embedded.join(file).exists();
    let missing = tracked
        .lines()
        .filter(|file| !exists(file) && !exists(&format!("{file}.in")));
    Ok(missing.map(String::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_outside_the_package_are_reported() -> Result<()> {
        let folder = tempfile::tempdir()?;
        fs::create_dir(folder.path().join("src"))?;
        let source =
            r#"include_str!("lib.rs"); include_bytes!("../a"); bindgen!({ path: "wit" });"#;
        fs::write(folder.path().join("src/lib.rs"), source)?;
        assert_eq!(missing_includes(folder.path())?, ["../a", "wit"]);
        Ok(())
    }
}
