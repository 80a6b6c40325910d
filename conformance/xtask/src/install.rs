//! Installs the program as users do, and tests the result outside the checkout.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Result;

use crate::{crates, guests, process, setup};

const PROGRAM: &str = "mz-wasm-sink";
const SERVER: &str = "mz-wasm-sink-server";

/// What to install from.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Source {
    /// The last commit, through a local git URL.
    Git,
    /// The packages of the working tree.
    Package,
    /// `mz-wasm-sink-server` from the last commit.
    Server,
}

/// Tests one source, or all. Builds in cargo's target directory, so the install time is that of a
/// new machine only if the directory has no release build.
pub fn test(only: Option<Source>) -> Result<()> {
    setup::servers()?;
    // Cargo takes the crates of an earlier commit for fresh, and would install old code from git.
    process::run(&mut process::cargo(&["clean", "--release", "--workspace"])?)?;
    match only {
        Some(source) => test_source(source),
        None => [Source::Git, Source::Package, Source::Server]
            .into_iter()
            .try_for_each(test_source),
    }
}

fn test_source(source: Source) -> Result<()> {
    let is_server = matches!(source, Source::Server);
    let name = if is_server { SERVER } else { PROGRAM };
    let prefix = tempfile::tempdir()?;
    let packages = tempfile::tempdir()?;
    let mut install = process::cargo(&["install", "--locked", "--root"])?;
    install.arg(prefix.path()).current_dir(&prefix);
    install.arg("--target-dir").arg(process::target()?);
    match source {
        Source::Git | Source::Server => {
            let url = format!("file://{}", process::root()?.display());
            install.args(["--git", &url, name]);
        }
        Source::Package => {
            workspace_of_packages(packages.path())?;
            let folder = format!("{PROGRAM}-{}", env!("CARGO_PKG_VERSION"));
            install.arg("--path").arg(packages.path().join(folder));
        }
    }
    let install_seconds = timed(&mut install)?;
    packages.close()?;

    let program = prefix.path().join("bin").join(name);
    let megabytes = fs::metadata(&program)?.len() as f64 / 1e6;
    println!("{source:?}: installed in {install_seconds:.0} s, {megabytes:.1} MB");
    let filter = if is_server {
        "serve::all_sinks"
    } else {
        let seconds = timed(Command::new(&program).arg("demo").current_dir(&prefix))?;
        println!("{source:?}: demo in {seconds:.1} s");
        "first_run::"
    };
    guests::run(&["kv-rust".into()])?;
    let mut tests = process::cargo(&["test", "--workspace", "--test", "end_to_end"])?;
    process::run(
        tests
            .args([filter, "--", "--include-ignored"])
            .env("E2E_PROGRAM", program),
    )
}

/// Unpacks the packages into a workspace in which they stand in for their published versions.
fn workspace_of_packages(directory: &Path) -> Result<()> {
    let root = process::root()?;
    let mut manifest =
        format!("[workspace]\nresolver = '3'\nmembers = ['{PROGRAM}-*']\n[patch.crates-io]\n");
    for package in crates::unpack(directory)? {
        manifest += &format!("{}.path = '{}'\n", package.name, package.folder.display());
    }
    // With the same profiles, both installs share their compiled dependencies.
    let mut profiles: toml::Table = fs::read_to_string(root.join("Cargo.toml"))?.parse()?;
    profiles.retain(|key, _| key == "profile");
    fs::write(
        directory.join("Cargo.toml"),
        format!("{manifest}{profiles}"),
    )?;
    fs::copy(root.join("Cargo.lock"), directory.join("Cargo.lock"))?;
    process::run(process::cargo(&["update", "--workspace", "--quiet"])?.current_dir(directory))
}

fn timed(command: &mut Command) -> Result<f64> {
    let started = Instant::now();
    process::run(command)?;
    Ok(started.elapsed().as_secs_f64())
}
