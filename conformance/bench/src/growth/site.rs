//! The servers and files of one scenario at one size, and the commands that run there.

use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use materialize_sim::{Control, Options, Server};
use tempfile::TempDir;

use super::report::{Requests, Step};
use super::target::{Sink, Target};
use crate::postgres::TABLE;
use crate::postgres::source::{COLUMNS, create_table, row};
use crate::process::{Process, Usage, reaped_cpu_seconds};

/// The exit code of `run --once` while a dead letter is open.
const OPEN_DEAD_LETTERS: i32 = 4;

const TIMEOUT: Duration = Duration::from_secs(900);

/// The contents of some rows of the table.
#[derive(Clone, Copy, Default)]
pub struct Contents {
    /// Rows of different versions differ.
    pub version: u64,
    /// The column `note` is padded to this size.
    pub note_bytes: usize,
}

impl Contents {
    fn row(self, id: u64) -> Vec<Option<String>> {
        let mut row = row(id, self.version);
        let note = COLUMNS.iter().position(|(name, _)| *name == "note");
        if let Some(note) = note.and_then(|note| row[note].as_mut()) {
            *note += &"x".repeat(self.note_bytes.saturating_sub(note.len()));
        }
        row
    }
}

/// Materialize with an empty table, a target, and a folder with the configuration of a sink between them.
pub struct Site {
    pub sink: Sink,
    pub target: Target,
    pub materialize: Server,
    control: Control,
    program: PathBuf,
    folder: TempDir,
    steps: Vec<Step>,
}

impl Site {
    pub async fn start(program: PathBuf, sink: Sink) -> Result<Self> {
        // `run --once` waits for the next tick.
        let options = Options {
            tick: Duration::from_millis(100),
            ..Options::default()
        };
        let materialize = Server::start(options).await?;
        let control = materialize.control();
        create_table(&control, 0)?;
        control.set_proved_key(TABLE, &[0])?;
        let site = Self {
            sink,
            target: Target::start(sink).await?,
            materialize,
            control,
            program,
            folder: tempfile::tempdir()?,
            steps: Vec::new(),
        };
        site.configure("")?;
        // Compiles the component, if it is not in the cache yet.
        site.run("inspect").await?;
        Ok(site)
    }

    pub fn into_steps(self) -> Vec<Step> {
        self.steps
    }

    /// Writes the sink's configuration, with these dotted keys in addition to or in place of the target's. Its buffer is small, so that
    /// memory beyond that setting shows without a huge input.
    pub fn configure(&self, settings: &str) -> Result<()> {
        let of_target = self.target.settings();
        let is_overridden = |line: &str| {
            let key = line.split_inclusive('=').next().unwrap_or_default();
            settings.lines().any(|own| own.starts_with(key))
        };
        let of_target = Vec::from_iter(of_target.lines().filter(|line| !is_overridden(line)));
        let config = format!(
            "sink_id = 'bench'\ncomponent.file = 'builtin:{}'\nmaterialize.url = '{}'\n\
             source.object = '{TABLE}'\nsource.key = 'id'\nbuffer.memory = '8MiB'\n{}\n{settings}\n",
            self.sink.name(),
            self.materialize.url(),
            of_target.join("\n"),
        );
        self.write("mz-wasm-sink.toml", &config)
    }

    /// Writes a file in the working directory of the commands.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.folder.path().join(name);
        std::fs::create_dir_all(path.parent().context("no folder")?)?;
        Ok(std::fs::write(path, text)?)
    }

    /// Inserts rows at one timestamp, and returns it.
    pub fn insert(&self, ids: Range<u64>, contents: Contents) -> Result<u64> {
        let changes = ids.map(|id| (contents.row(id), 1));
        Ok(self.control.apply(TABLE, changes.collect())?)
    }

    /// Updates rows to their next version, at one timestamp.
    pub fn update(&self, ids: Range<u64>, old: Contents) -> Result<()> {
        let new = Contents {
            version: old.version + 1,
            ..old
        };
        let changes = ids.flat_map(|id| [(old.row(id), -1), (new.row(id), 1)]);
        self.control.apply(TABLE, changes.collect())?;
        Ok(())
    }

    /// Deletes the history of the table, so that a stopped sink cannot resume.
    pub fn lose_history(&self) -> Result<()> {
        self.control.apply(TABLE, Vec::new())?;
        Ok(self.control.compact(TABLE, u64::MAX)?)
    }

    /// Starts a command, whose words are separated by spaces. It writes to `OUTPUT.out` and `OUTPUT.err`.
    pub fn spawn(&self, line: &str, output: &str) -> Result<Process> {
        let folder = self.folder.path();
        let file = |extension| File::create(folder.join(output).with_extension(extension));
        let mut command = Command::new(&self.program);
        command.args(line.split(' ')).current_dir(folder);
        command.env("API_KEY", "bench-key");
        // A command must find only the processes and the state of this site.
        command.env("XDG_RUNTIME_DIR", folder);
        command.env("XDG_STATE_HOME", folder);
        command.env_remove("MZ_WASM_SINK_URL");
        command.env("MATERIALIZE_URL", self.materialize.url());
        command.stdin(Stdio::null());
        Process::start(command.stdout(file("out")?).stderr(file("err")?))
    }

    /// Runs a command that only prepares a step, and returns its standard output.
    pub async fn run(&self, line: &str) -> Result<String> {
        Ok(self.execute(line).await?.0)
    }

    /// Runs a command as a step, and returns its standard output.
    pub async fn measure(&mut self, name: &'static str, line: &str) -> Result<String> {
        let before = self.requests().await?;
        let (output, usage) = self.execute(line).await?;
        self.record(name, usage, before).await?;
        Ok(output)
    }

    /// Runs a command that a running process answers. The CPU time is the sum of both, and the memory is the
    /// peak of the command plus the amount by which it has raised the peak of that process.
    pub async fn measure_with(
        &mut self,
        server: &Process,
        name: &'static str,
        line: &str,
    ) -> Result<()> {
        let requests = self.requests().await?;
        let before = server.usage()?;
        let (_, mut usage) = self.execute(line).await?;
        let after = server.usage()?;
        usage.cpu_seconds += after.cpu_seconds - before.cpu_seconds;
        usage.peak_bytes += after.peak_bytes.saturating_sub(before.peak_bytes);
        self.record(name, usage, requests).await
    }

    /// Adds a step, with the requests since `before`.
    pub async fn record(
        &mut self,
        name: &'static str,
        usage: Usage,
        before: Requests,
    ) -> Result<()> {
        let after = self.requests().await?;
        let requests = Requests {
            target: after.target - before.target,
            materialize: after.materialize - before.materialize,
        };
        self.steps.push(Step {
            name,
            usage,
            requests,
        });
        Ok(())
    }

    /// The requests so far.
    pub async fn requests(&self) -> Result<Requests> {
        let statements = self.control.statements();
        let statements = statements.iter().filter(|sql| !sql.starts_with("FETCH"));
        Ok(Requests {
            target: self.target.requests().await?,
            materialize: statements.count() as u64,
        })
    }

    async fn execute(&self, line: &str) -> Result<(String, Usage)> {
        let cpu_before = reaped_cpu_seconds()?;
        let mut process = self.spawn(line, "command")?;
        let ended = tokio::time::timeout(TIMEOUT, process.ended()).await;
        let (status, mut usage) = ended.with_context(|| format!("`{line}` did not end"))??;
        usage.cpu_seconds = reaped_cpu_seconds()? - cpu_before;
        let has_delivered = line == "run --once" && status.code() == Some(OPEN_DEAD_LETTERS);
        ensure!(
            status.success() || has_delivered,
            "`{line}` ended with {status}\n{}",
            self.last_lines("command")?
        );
        let output = std::fs::read_to_string(self.folder.path().join("command.out"))?;
        Ok((output, usage))
    }

    /// The end of what a process has written to `OUTPUT.out` and `OUTPUT.err`.
    pub fn last_lines(&self, output: &str) -> Result<String> {
        let mut last = Vec::new();
        for extension in ["out", "err"] {
            let path = self.folder.path().join(output).with_extension(extension);
            let text = std::fs::read_to_string(path)?;
            let skipped = text.lines().count().saturating_sub(8);
            last.extend(text.lines().skip(skipped).map(str::to_owned));
        }
        Ok(last.join("\n"))
    }
}
