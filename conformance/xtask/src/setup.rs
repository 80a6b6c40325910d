//! Installs what building and testing need.

use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{debian, packages, process, toolchain};

/// The disk space that a full build needs, in GiB.
const DISK: u64 = 12;

/// Installs everything. This takes about a second when nothing is missing.
pub fn run() -> Result<()> {
    disk()?;
    crates()?;
    println!("guest toolchain: {}", toolchain::ready()?.origin());
    components()?;
    python()?;
    servers()?;
    packages::install()
}

/// Checks the disk space, because a full disk causes many different and unclear errors.
fn disk() -> Result<()> {
    let target = process::target()?;
    std::fs::create_dir_all(&target).with_context(|| format!("making {}", target.display()))?;
    let free = process::output(Command::new("df").arg("-Pk").arg(&target))?;
    let free: Option<u64> = (free.lines().nth(1))
        .and_then(|line| line.split_whitespace().nth(3))
        .and_then(|kib| kib.parse().ok());
    let is_built = target.join("debug/mz-wasm-sink").exists();
    match free.map(|kib| kib >> 20) {
        Some(gib) if gib < DISK && !is_built => bail!(
            "{} has {gib} GiB left, and a build takes {DISK}: free some, or set CARGO_TARGET_DIR \
             to a folder on another disk",
            target.display()
        ),
        _ => Ok(()),
    }
}

/// Downloads all crates at once, so that a missing network is reported here and not during a build.
fn crates() -> Result<()> {
    process::run(&mut process::cargo(&["fetch", "--quiet", "--locked"])?).context(
        "not all crates are here: connect to crates.io, or see whether Cargo.lock is up to date",
    )
}

/// Installs components that rustup's minimal profile does not include.
fn components() -> Result<()> {
    for (subcommand, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        if !process::succeeds(&mut process::cargo(&[subcommand, "--version"])?) {
            println!("{component}: adding it with rustup");
            process::run(Command::new("rustup").args(["component", "add", component]))
                .with_context(|| format!("`cargo {subcommand}` is missing"))?;
        }
    }
    println!("rustfmt, clippy: ok");
    Ok(())
}

/// Installs Python. It builds the sinks in Python, and tests use it for the official turbopuffer
/// client.
fn python() -> Result<()> {
    let new_enough = "import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))";
    let found = || process::succeeds(Command::new("python3").args(["-c", new_enough]));
    if !found() {
        debian::install(
            &["python3", "python3-venv"],
            "Python 3.11 or newer with venv",
        )?;
        if !found() {
            bail!(
                "`python3` is older than 3.11 or lacks the venv module: \
                 install a newer one and put it first on PATH"
            );
        }
    }
    println!("python: ok");
    Ok(())
}

/// Installs PostgreSQL, PgBouncer, Redis, a registry of components, Prometheus and a browser. Tests start their own servers. Those
/// that Debian may start after the installation are not used.
pub fn servers() -> Result<()> {
    // Debian has these programs in folders that may not be on PATH.
    let programs = [
        (
            "postgresql",
            "command -v initdb || ls /usr/lib/postgresql/*/bin/initdb",
        ),
        ("pgbouncer", "PATH=$PATH:/usr/sbin; command -v pgbouncer"),
        ("redis-server", "command -v redis-server"),
        ("docker-registry", "command -v docker-registry"),
        // With promtool, which checks metrics and alert rules.
        ("prometheus", "command -v promtool"),
        (
            "chromium",
            "command -v chromium || command -v google-chrome",
        ),
    ];
    let is_missing = |find: &str| !process::succeeds(Command::new("sh").args(["-c", find]));
    let missing: Vec<&str> = programs
        .into_iter()
        .filter_map(|(package, find)| is_missing(find).then_some(package))
        .collect();
    if !missing.is_empty() {
        let what = "PostgreSQL with PgBouncer, Redis, docker-registry, Prometheus or Chromium";
        debian::install(&missing, what)?;
    }
    println!("PostgreSQL, PgBouncer, Redis, docker-registry, Prometheus, Chromium: ok");
    Ok(())
}
