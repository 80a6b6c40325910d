//! The builds of `mz-wasm-sink` that take turns in a benchmark.
//!
//! Ratios from different days vary too much to show a regression, so `--against` measures another
//! build in the same run.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Which builds are measured, and how often.
#[derive(clap::Args)]
pub struct Lineup {
    /// Also measure this build of mz-wasm-sink, with its built-in sinks. Can be repeated.
    #[arg(long, value_name = "PROGRAM")]
    against: Vec<PathBuf>,
    /// Rounds, in which all take turns; the median counts.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
}

impl Lineup {
    /// The number of rounds.
    pub fn rounds(&self) -> usize {
        self.rounds.get()
    }

    /// Returns `own`, followed by the other builds with `sink`: a built-in sink's name, or a file.
    pub fn programs(&self, own: Program, sink: impl AsRef<Path>) -> Vec<Program> {
        let others = self.against.iter().map(|path| Program {
            name: path.display().to_string(),
            path: path.clone(),
            component: sink.as_ref().into(),
        });
        std::iter::once(own).chain(others).collect()
    }

    /// Measures every contender once in each round, and returns the results by contender.
    pub async fn take_turns<C, T>(
        &self,
        contenders: &[C],
        mut measure: impl AsyncFnMut(&C) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<Vec<T>>> {
        let mut results: Vec<_> = contenders.iter().map(|_| Vec::new()).collect();
        for round in 1..=self.rounds() {
            eprintln!("round {round}/{}", self.rounds);
            for (contender, results) in contenders.iter().zip(&mut results) {
                results.push(measure(contender).await?);
            }
        }
        Ok(results)
    }
}

/// A build of `mz-wasm-sink` with a sink.
pub struct Program {
    /// The name in printed tables.
    pub name: String,
    /// The executable.
    pub path: PathBuf,
    component: PathBuf,
}

impl Program {
    /// The build of this working tree.
    pub fn own(binaries: &Path, component: &Path) -> Self {
        Self {
            name: "this build".into(),
            path: binaries.join("mz-wasm-sink"),
            component: component.into(),
        }
    }

    /// Prepares `mz-wasm-sink run`.
    pub fn run(&self, config: &Path) -> Command {
        self.command(&["run", "--progress", "none"], config)
    }

    /// Prepares a command for the sink. Its state is kept beside `config`, so that builds share none.
    pub fn command(&self, arguments: &[&str], config: &Path) -> Command {
        let mut command = Command::new(&self.path);
        command.args(arguments).arg(&self.component);
        command.arg("--config").arg(config);
        command.env("API_KEY", "bench-key").env("RUST_LOG", "error");
        command.envs(config.parent().map(|folder| ("XDG_STATE_HOME", folder)));
        command
    }
}
