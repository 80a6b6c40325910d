//! Tests the recipes of the manual, with Debian's ClickHouse and Chroma's own package from PyPI.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::share::Share;
use crate::{cargo_test, debian, packages, process};

/// Selects the tests of this step.
pub const FILTER: &str = "recipes::";

const CHROMA: &str = "chromadb==1.5.9";

/// Starts Chroma's server, which is native code and needs none of the client's dependencies.
const LAUNCHER: &str = "#!/usr/bin/env python3\nimport sys, chromadb_rust_bindings\nchromadb_rust_bindings.cli(sys.argv)\n";

/// Installs what is missing, and runs the tests.
pub fn test(share: &Share) -> Result<()> {
    if !Path::new("/usr/sbin/clickhouse-server").exists() {
        debian::install(&["clickhouse-server"], "ClickHouse")?;
    }
    let chroma = install_chroma(&packages::python()?)?;
    cargo_test::build()?;
    let mut command = process::cargo(&["test", "--workspace", "--test", "end_to_end"])?;
    cargo_test::select_share(&mut command, share);
    process::run(
        command
            .env("CHROMA", chroma)
            .args(["--", "--ignored", FILTER]),
    )
}

/// Returns the program.
fn install_chroma(python: &Path) -> Result<PathBuf> {
    let folder = process::target()?.join(CHROMA);
    let launcher = folder.join("chroma");
    if !launcher.exists() {
        let mut pip = Command::new(python);
        pip.args(["-m", "pip", "install", "--quiet", "--no-deps", CHROMA]);
        process::run(pip.arg("--target").arg(&folder))?;
        fs::write(&launcher, LAUNCHER)?;
        fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755))?;
    }
    Ok(launcher)
}
