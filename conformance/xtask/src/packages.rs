//! Installs the packages of other languages. Each folder has a lock file, and git ignores the
//! packages.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{conda, debian, process};

/// The JavaScript SDK. The sinks in that language refer to it.
const SDK: &str = "guest-sdk/javascript";

/// Folders with a `package-lock.json`.
const NPM: [&str; 13] = [
    SDK,
    "conformance/xtask/linters",
    "conformance/suites/clients/typescript",
    "conformance/fixtures/guests/mistakes-javascript",
    "conformance/fixtures/guests/trouble-javascript",
    "conformance/fixtures/guests/libraries-javascript",
    "conformance/suites/page",
    "sinks/examples/kv/javascript",
    "sinks/examples/kv/typescript",
    "sinks/examples/postgres-typescript",
    "sinks/examples/events-typescript",
    "sinks/examples/minimal-typescript",
    "sinks/turbopuffer/readers/typescript",
];

/// The folder of the Python SDK, with the compiler of components in `.venv`.
const PYTHON_SDK: &str = "guest-sdk/python";

/// The SDKs whose compilers are packages of PyPI, in `.venv`.
const C_SDK: &str = "guest-sdk/c";
const GO_SDK: &str = "guest-sdk/go";

/// The compiler for Go in conda-forge, without the C compiler that only native programs need.
const GO: &str = "go-nocgo=1.26.3";

/// The folder with the official Python clients of the targets in `.venv`.
const PYTHON_CLIENTS: &str = "conformance/suites/clients/python";

/// The folder with the programs that the benchmarks compare sinks with.
const PYTHON_BENCH: &str = "conformance/bench/python";

/// Installs all packages. This is fast when nothing has changed.
pub fn install() -> Result<()> {
    all_npm()?;
    python()?;
    compilers()?;
    environment(PYTHON_CLIENTS)?;
    println!("npm and PyPI packages: ok");
    Ok(())
}

/// Installs Node and the packages of all folders.
pub fn all_npm() -> Result<()> {
    node()?;
    NPM.into_iter().try_for_each(npm)
}

/// Checks that Node and npm are installed.
fn node() -> Result<()> {
    let new_enough = "const [a, b] = process.versions.node.split('.'); \
                      process.exit(a > 20 || a == 20 && b >= 12 ? 0 : 1)";
    let found = || {
        process::succeeds(Command::new("node").args(["-e", new_enough]))
            && process::succeeds(Command::new("npm").arg("--version"))
    };
    if found() {
        return Ok(());
    }
    debian::install(&["nodejs", "npm"], "Node 20.12 or newer with npm")?;
    if !found() {
        bail!(
            "`node` is older than 20.12: install a newer one from https://nodejs.org and put it \
             first on PATH"
        );
    }
    Ok(())
}

/// Installs the packages of a folder's lock file. The SDK's own packages must be installed first.
pub fn npm(folder: &str) -> Result<()> {
    if folder != SDK {
        npm(SDK)?;
    }
    let folder = process::root()?.join(folder);
    let lock = folder.join("package-lock.json");
    // npm empties the folder first, so this file exists only after a complete installation.
    let done = folder.join("node_modules/.installed.json");
    if is_same(&lock, &done) {
        return Ok(());
    }
    println!("{}: installing npm packages", folder.display());
    let mut command = Command::new("npm");
    command.args(["ci", "--no-audit", "--no-fund", "--loglevel", "error"]);
    process::run(command.current_dir(&folder))
        .context("npm needs access to a registry of packages")?;
    copy(&lock, &done)
}

/// Returns the Python that has the compiler of components.
pub fn python() -> Result<PathBuf> {
    environment(PYTHON_SDK)
}

/// Returns the folder with the compiler for C, C++ and Zig.
pub fn zig() -> Result<PathBuf> {
    programs(C_SDK)
}

/// Returns the folder with the compiler for Go. The package of PyPI does not come from its makers, so it
/// is used only where conda-forge cannot be reached.
pub fn go() -> Result<PathBuf> {
    match conda::install("go", &[GO])? {
        Some(folder) => Ok(folder.join("bin")),
        None => programs(GO_SDK),
    }
}

/// Returns `PATH` with these compilers. They come last, because each folder also has a Python.
pub fn compilers() -> Result<OsString> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain([zig()?, go()?]);
    std::env::join_paths(folders).context("PATH cannot name the folders of the compilers")
}

fn programs(folder: &str) -> Result<PathBuf> {
    let mut folder = environment(folder)?;
    folder.pop();
    Ok(folder)
}

/// Returns the Python that has what the programs of the benchmarks import.
pub fn bench_python() -> Result<PathBuf> {
    environment(PYTHON_BENCH)
}

/// Installs the packages of a folder's lock file into a virtual environment there. Returns its
/// Python.
pub fn environment(folder: &str) -> Result<PathBuf> {
    let folder = process::root()?.join(folder);
    let environment = folder.join(".venv");
    let python = environment.join("bin/python");
    let lock = folder.join("requirements.lock");
    let done = environment.join("installed.lock");
    if is_same(&lock, &done) {
        return Ok(python);
    }
    println!("{}: installing PyPI packages", folder.display());
    let mut command = Command::new("python3");
    process::run(command.args(["-m", "venv", "--clear"]).arg(&environment))?;
    let mut pip = Command::new(&python);
    pip.args(["-m", "pip", "install", "--quiet", "--require-hashes"]);
    // The lock is complete. Resolving it again would take the newest version of a package that
    // another one names with an extra, and then refuse that version for lack of a hash.
    pip.arg("--no-deps");
    // Most modules of the vendors' packages are never imported, and Python compiles the others then.
    pip.args(["--disable-pip-version-check", "--no-compile"]);
    process::run(pip.arg("--requirement").arg(&lock))
        .context("pip needs access to a package index")?;
    copy(&lock, &done)?;
    Ok(python)
}

fn is_same(lock: &Path, done: &Path) -> bool {
    matches!((fs::read(lock), fs::read(done)), (Ok(lock), Ok(done)) if lock == done)
}

fn copy(lock: &Path, done: &Path) -> Result<()> {
    fs::copy(lock, done).with_context(|| format!("writing {}", done.display()))?;
    Ok(())
}
