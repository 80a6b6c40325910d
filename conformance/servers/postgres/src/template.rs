//! A new cluster's files. `initdb` takes a second, and a copy of its result a tenth of that.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, bail};

use crate::programs::Account;
use crate::{PASSWORD, SUPERUSER};

/// Who sits at the machine needs no password, and who comes over the network does. A file has the
/// password of the superuser.
const ARGUMENTS: [&str; 6] = [
    "--auth-local=trust",
    "--auth-host=scram-sha-256",
    "--encoding=UTF8",
    "--locale=C",
    "--no-sync",
    "--pgdata=data",
];

/// Makes the folder `data` in `folder`, as `initdb` would. This blocks for up to a few seconds.
pub(crate) fn copy_into(folder: &Path, programs: &Path, account: Account) -> anyhow::Result<()> {
    let template = template(programs, account)?;
    copy(&template, &folder.join("data"))
}

/// Returns the template in the target folder, and makes it if this build has none yet.
fn template(programs: &Path, account: Account) -> anyhow::Result<PathBuf> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);

    let initdb = programs.join("initdb");
    let version = run(Command::new(&initdb).arg("--version"))?.stdout;
    let mut hasher = DefaultHasher::new();
    (version, ARGUMENTS, SUPERUSER, PASSWORD, account).hash(&mut hasher);
    let templates = target()?.join("tmp");
    let template = templates.join(format!("postgres-{:016x}", hasher.finish()));
    if template.exists() {
        return Ok(template);
    }

    // The user who runs the servers may have no access to the target folder.
    let folder = tempfile::tempdir().context("cannot make a temporary folder")?;
    account.own(folder.path())?;
    let password = folder.path().join("password");
    std::fs::write(&password, PASSWORD)?;
    account.own(&password)?;
    let mut initdb = account.command(initdb, folder.path());
    run(initdb
        .args(ARGUMENTS)
        .args(["--username", SUPERUSER, "--pwfile=password"]))?;

    std::fs::create_dir_all(&templates)?;
    let partial = tempfile::tempdir_in(&templates)?;
    let copied = partial.path().join("data");
    copy(&folder.path().join("data"), &copied)?;
    match std::fs::rename(&copied, &template) {
        // Another process may have been faster.
        Err(_) if template.exists() => Ok(template),
        Err(error) => Err(error).context("moving the new template to its place"),
        Ok(()) => Ok(template),
    }
}

/// The target folder of this build: its programs are in `target/PROFILE`, and its tests in
/// `target/PROFILE/deps`.
fn target() -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?;
    let folder = program.parent().context("the program is in no folder")?;
    let profile = if folder.ends_with("deps") {
        folder.parent()
    } else {
        Some(folder)
    };
    let target = profile.and_then(Path::parent);
    Ok(target.context("there is no target folder")?.to_owned())
}

/// Copies a file or folder with its owners.
pub(crate) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    run(Command::new("cp").arg("-a").args([from, to])).map(drop)
}

/// Runs a program to its end. If it fails, the error has its messages.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<Output> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .with_context(|| format!("starting {program}"))?;
    if !output.status.success() {
        let told = String::from_utf8_lossy(&output.stderr);
        bail!("{program} failed ({}): {told}", output.status);
    }
    Ok(output)
}
