//! Runs steps that mostly wait beside the other steps of a test run.

use std::fs::File;
use std::io::{self, Seek};
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};

use crate::process;

/// Steps in a process of their own. Their output is shown when they end.
pub struct Background {
    child: Child,
    output: File,
}

impl Background {
    /// Starts the steps, with the flag that selects this run's share.
    pub fn start(steps: &[&str], share: &str) -> Result<Self> {
        let output = tempfile::tempfile()?;
        // `cargo xtask` could compile it again, with other features.
        let mut command = Command::new(process::target()?.join("debug/xtask"));
        command.args(["test", "--only", &steps.join(",")]);
        command.args(share.split(' '));
        command
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        let child = command.spawn().context("could not start xtask")?;
        Ok(Self { child, output })
    }

    /// Waits for the steps, and prints their output.
    pub fn finish(mut self) -> Result<()> {
        let status = self.child.wait()?;
        self.output.rewind()?;
        io::copy(&mut self.output, &mut io::stdout())?;
        ensure!(
            status.success(),
            "a step in the background has failed, as shown above"
        );
        Ok(())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Killing it after a failure of another step would leave its servers running.
        let _ = self.child.wait();
    }
}
