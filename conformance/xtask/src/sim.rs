//! Runs the simulator of the whole worker.

use std::process::{Command, ExitCode};

use anyhow::{Result, bail};

use crate::{process, share};

/// The feature that can add deliberate bugs to the core.
const PLANTED: &str = "planted-bugs";

/// Runs the simulator with the caller's arguments.
pub fn run(arguments: &[String]) -> Result<ExitCode> {
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let plants = arguments.contains(&"--bites") || arguments.contains(&"--bug");
    simulate(plants, &arguments).map(|()| ExitCode::SUCCESS)
}

/// Runs the part of every test run: one fault at each point, and the fixed seeds. A full run also checks that
/// each deliberate bug is found, which needs a second build of the core.
pub fn test(share: &share::Share) -> Result<()> {
    simulate(false, &["--sweep", "--step", share.sweep_step])?;
    simulate(false, &["--seeds", share.seeds])?;
    if share.is_full {
        simulate(true, &["--bites"])?;
    }
    Ok(())
}

fn simulate(plants: bool, arguments: &[&str]) -> Result<()> {
    let planted = format!("mz-sink-sim/{PLANTED}");
    let features: &[&str] = if plants { &[&planted] } else { &[] };
    let folder = process::programs(&["mz-sink-sim"], features)?;
    process::run(Command::new(folder.join("mz-sink-sim")).args(arguments))
}

/// Checks that only the simulator can have deliberate bugs: the product must not contain them,
/// whatever its features are.
pub fn check() -> Result<()> {
    let tree = |package: &str| {
        let words = ["tree", "--all-features", "--invert", "mz-sink-core"];
        let edges = ["--edges", "normal,build,features", "--package", package];
        process::output(&mut process::cargo(&[&words[..], &edges].concat())?)
    };
    // If the feature had another name, the check below would find nothing.
    if !tree("mz-sink-sim")?.contains(PLANTED) {
        bail!("the simulator has lost its feature `{PLANTED}`");
    }
    if tree("mz-wasm-sink")?.contains(PLANTED) {
        bail!("mz-wasm-sink can be built with `{PLANTED}`, which is for the simulator only");
    }
    println!("planted mistakes: none in the product");
    Ok(())
}
