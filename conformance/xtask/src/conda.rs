//! Installs programs from conda-forge.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::process;

/// Installs packages into a folder of `target`, and returns it. Returns `None` if there is no
/// `micromamba`, or if it fails.
pub fn install(folder: &str, packages: &[&str]) -> Result<Option<PathBuf>> {
    let folder = process::target()?.join(folder);
    let done = folder.join("installed");
    let wanted = packages.join(" ");
    if fs::read_to_string(&done).is_ok_and(|found| found == wanted) {
        return Ok(Some(folder));
    }
    if !process::succeeds(Command::new("micromamba").arg("--version")) {
        return Ok(None);
    }
    println!("installing {wanted} from conda-forge");
    if folder.exists() {
        fs::remove_dir_all(&folder).context("removing an older installation")?;
    }
    let mut install = Command::new("micromamba");
    install.args(["create", "--yes", "--quiet", "--override-channels"]);
    install.args(["--channel", "conda-forge", "--prefix"]);
    let status = install.arg(&folder).args(packages).status();
    if !status.context("starting micromamba")?.success() {
        return Ok(None);
    }
    fs::write(&done, wanted)?;
    Ok(Some(folder))
}
