//! Runs the simulator of the whole worker.

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::{Result, bail};

use crate::{process, share};

const PROGRAM: &str = "mz-sink-sim";

/// The feature that can add deliberate bugs to the core.
const PLANTED: &str = "planted-bugs";

/// Runs the simulator with the caller's arguments.
pub fn run(arguments: &[String]) -> Result<ExitCode> {
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let plants = arguments.contains(&"--bites") || arguments.contains(&"--bug");
    process::run(Command::new(optimised(plants)?).args(arguments))?;
    Ok(ExitCode::SUCCESS)
}

/// Injects one fault at each point, and runs the quick slice of the enumeration; the simulator's own
/// tests run the seeds. A full run adds more seeds, and checks that each deliberate bug is found, which
/// needs a second build of the core.
pub fn test(share: &share::Share) -> Result<()> {
    let program = if share.is_full {
        optimised(false)?
    } else {
        process::programs(&[PROGRAM])?.join(PROGRAM)
    };
    process::run(Command::new(&program).args(["--sweep", "--step", share.sweep_step]))?;
    process::run(Command::new(&program).arg("--enumerate"))?;
    if share.is_full {
        process::run(Command::new(&program).args(["--seeds", "2000"]))?;
        process::run(Command::new(optimised(true)?).arg("--bites"))?;
    }
    Ok(())
}

/// Builds the simulator for long runs, where optimising it saves more time than it takes.
fn optimised(plants: bool) -> Result<PathBuf> {
    let mut build = process::cargo(&["build", "--profile", "sim", "--package", PROGRAM])?;
    if plants {
        build.args(["--features", PLANTED]);
    }
    process::run(&mut build)?;
    Ok(process::target()?.join("sim").join(PROGRAM))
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
