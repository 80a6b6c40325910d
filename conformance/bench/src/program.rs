//! The builds of `mz-wasm-sink` that take turns in a benchmark.
//!
//! Ratios from different days vary too much to show a regression, so `--against` measures another
//! build in the same run.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use e2e::Host;

/// Which builds are measured, and how often.
#[derive(clap::Args)]
pub struct Lineup {
    /// Also measure this build of mz-wasm-sink, with its built-in sinks. Can be repeated.
    #[arg(long, value_name = "PROGRAM")]
    against: Vec<PathBuf>,
    /// Rounds, in which all take turns; the median counts.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// Earlier rounds, which fill the caches and do not count.
    #[arg(long, default_value_t = 1)]
    warm_up: usize,
}

impl Lineup {
    /// Returns, for each round, whether it counts.
    pub fn rounds(&self) -> impl Iterator<Item = bool> {
        let warm_up = self.warm_up;
        let rounds = self.rounds.get();
        (1..=warm_up + rounds).map(move |round| {
            if round > warm_up {
                eprintln!("round {}/{rounds}", round - warm_up);
            } else {
                eprintln!("warming up");
            }
            round > warm_up
        })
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

    /// Returns all builds, for a benchmark whose configuration directory names the components.
    pub fn servers(&self) -> anyhow::Result<Vec<Program>> {
        let bench = std::env::current_exe()?;
        let own = Program::own(bench.parent().context("no folder")?, "".as_ref());
        Ok(self.programs(own, ""))
    }

    /// Measures every contender once in each round, and returns the results by contender.
    pub async fn take_turns<C, T>(
        &self,
        contenders: &[C],
        mut measure: impl AsyncFnMut(&C) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<Vec<T>>> {
        let mut results: Vec<_> = contenders.iter().map(|_| Vec::new()).collect();
        for (round, counts) in self.rounds().enumerate() {
            for at in rotated(contenders.len(), round) {
                let result = measure(&contenders[at]).await?;
                results[at].extend(counts.then_some(result));
            }
        }
        Ok(results)
    }
}

/// The order of `count` contenders in a round. Each round begins with the next one, because the first
/// tends to be slower.
pub fn rotated(count: usize, round: usize) -> impl Iterator<Item = usize> {
    (round..round + count).map(move |at| at % count)
}

/// A build, or one of the baselines `B` of a benchmark.
pub enum Entrant<'a, B> {
    /// A build.
    Sink(&'a Program),
    /// A baseline, with its name in printed tables.
    Baseline(B, &'static str),
}

impl<'a, B> Entrant<'a, B> {
    /// Returns the builds, followed by the baselines.
    pub fn all(
        programs: &'a [Program],
        baselines: impl IntoIterator<Item = (B, &'static str)>,
    ) -> Vec<Self> {
        let baselines = baselines.into_iter();
        let baselines = baselines.map(|(baseline, name)| Self::Baseline(baseline, name));
        programs.iter().map(Self::Sink).chain(baselines).collect()
    }

    /// The name in printed tables.
    pub fn name(&self) -> &str {
        match self {
            Self::Sink(program) => &program.name,
            Self::Baseline(_, name) => name,
        }
    }
}

/// A build of `mz-wasm-sink` with a sink.
pub struct Program {
    /// The name in printed tables.
    pub name: String,
    /// The executable.
    pub path: PathBuf,
    /// A built-in sink's name, or a file.
    pub component: PathBuf,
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

    /// Starts `mz-wasm-sink serve`. Its log and its socket are kept beside `directory`.
    pub fn serve(&self, directory: &Path) -> anyhow::Result<Host> {
        let arguments = [
            "serve".as_ref(),
            "--config-dir".as_ref(),
            directory.as_os_str(),
        ];
        let folder = directory.parent().context("no folder")?;
        Host::start_program(&self.path, &arguments, folder, &[])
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
