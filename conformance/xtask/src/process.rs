//! Starts other programs, mostly cargo, from the workspace root.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

/// Returns the workspace root. `cargo run` says where this crate is.
pub fn root() -> Result<PathBuf> {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR")
        .context("the workspace was not found: start this as `cargo xtask …`")?;
    let root = PathBuf::from(manifest).join("../..");
    root.canonicalize()
        .with_context(|| format!("{} cannot be read", root.display()))
}

/// The folder for all builds: `target`, unless the caller has configured another one for cargo.
pub fn target() -> Result<PathBuf> {
    #[derive(serde::Deserialize)]
    struct Metadata {
        target_directory: PathBuf,
    }
    let words = ["metadata", "--no-deps", "--format-version", "1"];
    let text = output(&mut cargo(&words)?)?;
    let metadata: Metadata =
        serde_json::from_str(&text).context("reading the answer of `cargo metadata`")?;
    Ok(metadata.target_directory)
}

/// The user's folder for caches.
pub fn cache() -> Result<PathBuf> {
    std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .filter(|cache| cache.is_absolute())
        .or_else(|| std::env::home_dir().map(|home| home.join(".cache")))
        .context("no cache directory: set XDG_CACHE_HOME or HOME")
}

/// Builds programs with the same profile as the tests, and returns their folder.
///
/// The whole workspace is selected, so that the dependencies have the same features as in all other
/// steps. Otherwise they would be compiled again.
pub fn programs(names: &[&str]) -> Result<PathBuf> {
    let mut command = cargo(&["build", "--workspace"])?;
    for name in names {
        command.args(["--bin", name]);
    }
    run(&mut command)?;
    Ok(target()?.join("debug"))
}

/// Returns a cargo command that runs in the workspace root, as if it were called from a shell. The
/// variables that the outer `cargo run` has set for this crate are removed. The caller's toolchain
/// stays.
pub fn cargo(arguments: &[&str]) -> Result<Command> {
    let mut cargo = command("cargo")?;
    cargo.args(arguments);
    crate::clippy::configure(&mut cargo, arguments);
    Ok(cargo)
}

/// The same for any program.
pub fn command(program: &str) -> Result<Command> {
    let mut command = Command::new(program);
    command.current_dir(root()?);
    for (name, _) in std::env::vars_os() {
        if describes_this_crate(&name) {
            command.env_remove(name);
        }
    }
    Ok(command)
}

fn describes_this_crate(name: &OsString) -> bool {
    let name = name.to_string_lossy();
    name == "CARGO"
        || [
            "CARGO_MANIFEST_",
            "CARGO_PKG_",
            "CARGO_BIN_",
            "CARGO_CRATE_",
        ]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// Runs a command with its output on the terminal; an error names the command.
pub fn run(command: &mut Command) -> Result<()> {
    let status = command
        .status()
        .with_context(|| format!("could not start `{}`", shown(command)))?;
    if !status.success() {
        bail!("`{}` failed with {status}", shown(command));
    }
    Ok(())
}

/// Runs a command and returns what it wrote to standard output; its errors go to the terminal.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("could not start `{}`", shown(command)))?;
    if !output.status.success() {
        bail!("`{}` failed with {}", shown(command), output.status);
    }
    String::from_utf8(output.stdout)
        .with_context(|| format!("`{}` wrote something that is not UTF-8", shown(command)))
}

/// Whether a command can be started and succeeds. Its output is not shown.
pub fn succeeds(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// The command as a user would type it.
pub fn shown(command: &Command) -> String {
    let mut text = command.get_program().to_string_lossy().into_owned();
    for argument in command.get_args() {
        text.push(' ');
        text.push_str(&argument.to_string_lossy());
    }
    text
}
