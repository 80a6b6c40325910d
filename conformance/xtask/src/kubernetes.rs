//! Tests the chart and `serve --kubernetes` with a control plane from conda-forge.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::share::Share;
use crate::{cargo_test, conda, process, setup};

const PACKAGES: [&str; 5] = [
    "kubernetes-node=1.34.3",
    "kubernetes-server=1.34.3",
    "kubernetes-client=1.34.3",
    "kubernetes-helm=4.2.0",
    "etcd=3.4.16",
];

/// The variable that tells tests where the programs are.
pub const VARIABLE: &str = "KUBERNETES_BIN";

/// Why the programs cannot be installed.
pub const MISSING: &str = "it needs `micromamba` and conda-forge";

/// Installs the programs, and returns their folder.
pub fn install() -> Result<Option<PathBuf>> {
    Ok(conda::install("kubernetes", &PACKAGES)?.map(|folder| folder.join("bin")))
}

/// Runs the tests and the soak. If the servers cannot be installed, returns the reason.
pub fn test(share: &Share) -> Result<Option<&'static str>> {
    let Some(programs) = install()? else {
        return Ok(Some(MISSING));
    };
    setup::servers()?;
    cargo_test::build()?;
    let mut tests = process::cargo(&["test", "--workspace", "--test", "end_to_end", "--"])?;
    tests
        .args(["--ignored", "kubernetes::the_chart"])
        .env(VARIABLE, &programs);
    let mut soak = Command::new(process::target()?.join("debug/soak"));
    soak.arg("kubernetes").env(VARIABLE, &programs);
    if share.is_full {
        process::run(&mut tests)?;
        return process::run(&mut soak).map(|()| None);
    }
    soak.args(["--sinks", "12", "--lease-seconds", "6"]);
    // The small soak mostly waits for Leases to expire.
    std::thread::scope(|scope| {
        let soak = scope.spawn(|| process::run(&mut soak));
        let tested = process::run(&mut tests);
        let soaked = soak
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        tested.and(soaked).map(|()| None)
    })
}
