//! The program under test. It runs in its own process.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::{API_KEY, Process, Wait, programs};

/// The environment variable that divides the long timers of a debug build by its value.
pub const SPEEDUP: &str = "MZ_WASM_SINK_TEST_SPEEDUP";

/// A running `mz-wasm-sink run`. Dropping it kills the process.
pub struct Host {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
    /// Keeps the thread that started the process alive.
    _parent: Sender<()>,
}

/// How a process ended.
#[derive(Debug)]
pub struct Ended {
    /// Exit code; `None` after a signal.
    pub code: Option<i32>,
    /// Standard output, which has a command's result.
    pub stdout: String,
    /// Standard error, which has the log and the final error.
    pub stderr: String,
    /// The log, standard output and the final error, in this order. Parse a single stream instead.
    pub output: String,
}

impl Ended {
    /// The end of a process with this exit code and these streams.
    #[must_use]
    pub fn new(code: Option<i32>, stdout: String, stderr: String) -> Self {
        Self {
            code,
            output: merged(&stdout, &stderr),
            stdout,
            stderr,
        }
    }
}

impl Host {
    /// Starts the turbopuffer sink with this configuration file.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(config: &Path) -> anyhow::Result<Self> {
        Self::start_component(&programs::component()?, config)
    }

    /// Starts any file as the component, with this configuration file.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start_component(component: &Path, config: &Path) -> anyhow::Result<Self> {
        let component = component.as_os_str();
        let arguments = [
            "run".as_ref(),
            component,
            "--config".as_ref(),
            config.as_ref(),
        ];
        Self::start_with(&arguments, config.parent().context("no folder")?)
    }

    /// Starts the program with any arguments. Its output goes to files in `folder`.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start_with(arguments: &[&std::ffi::OsStr], folder: &Path) -> anyhow::Result<Self> {
        Self::start_logged(arguments, folder, None)
    }

    /// The same with a value for `RUST_LOG`.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start_logged(
        arguments: &[&std::ffi::OsStr],
        folder: &Path,
        log: Option<&str>,
    ) -> anyhow::Result<Self> {
        let variables: Vec<_> = log.map(|log| ("RUST_LOG", log)).into_iter().collect();
        Self::start_in(arguments, folder, &variables)
    }

    /// The same with more environment variables.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start_in(
        arguments: &[&std::ffi::OsStr],
        folder: &Path,
        variables: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        Self::start_program(&programs::program()?, arguments, folder, variables)
    }

    /// Starts another build of the program, such as a release.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub fn start_program(
        program: &Path,
        arguments: &[&std::ffi::OsStr],
        folder: &Path,
        variables: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        Self::spawn(Command::new(program), arguments, folder, variables)
    }

    /// [`Self::start_in`] with a working directory.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub fn start_from(
        directory: &Path,
        arguments: &[&std::ffi::OsStr],
        folder: &Path,
        variables: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let mut command = Command::new(programs::program()?);
        command.current_dir(directory);
        Self::spawn(command, arguments, folder, variables)
    }

    /// As [`Self::start_from`], for a command line that `sh` interprets.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub fn start_in_shell(
        directory: &Path,
        line: &str,
        folder: &Path,
        variables: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let arguments = line.strip_prefix("mz-wasm-sink ");
        let arguments =
            arguments.with_context(|| format!("not a command of the program: {line}"))?;
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec \"$0\" {arguments}")]);
        command.arg(programs::program()?).current_dir(directory);
        Self::spawn(command, &[], folder, variables)
    }

    fn spawn(
        mut command: Command,
        arguments: &[&std::ffi::OsStr],
        folder: &Path,
        variables: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let (stdout_file, stdout) = tempfile::NamedTempFile::new_in(folder)?.keep()?;
        let (stderr_file, stderr) = tempfile::NamedTempFile::new_in(folder)?.keep()?;
        #[cfg(target_os = "linux")]
        end_with_parent(&mut command);
        // A test must not use the developer's cloud account or emulator.
        for (name, _) in std::env::vars_os() {
            let is_cloud = |prefix: &&str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
            if ["AWS_", "GOOGLE_", "PUBSUB_"].iter().any(is_cloud) {
                command.env_remove(name);
            }
        }
        command
            .args(arguments)
            .env(crate::API_KEY_VARIABLE, API_KEY)
            // The cache of compiled components, unless the configuration names another directory.
            .env("XDG_CACHE_HOME", programs::user_cache()?)
            .envs(programs::baseline_compiler())
            // Each test sees only its own processes.
            .env("XDG_RUNTIME_DIR", folder)
            .env("XDG_STATE_HOME", folder.join("user-state"))
            .env_remove("MATERIALIZE_URL")
            .env_remove("RUST_LOG")
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(stdout_file)
            .stderr(stderr_file);
        let program = command.get_program().display().to_string();
        // `end_with_parent` also kills the process when its parent thread ends, as Tokio's threads can.
        let (parent, dropped) = mpsc::channel();
        let (spawned, child) = mpsc::channel();
        std::thread::spawn(move || {
            let _ = spawned.send(command.spawn());
            let _ = dropped.recv();
        });
        let child = child
            .recv()?
            .with_context(|| format!("cannot start {program}"))?;
        Ok(Self {
            child,
            stdout,
            stderr,
            _parent: parent,
        })
    }

    /// Kills the process at once, like a crash.
    ///
    /// # Errors
    /// When it cannot be killed.
    pub fn kill_9(mut self) -> anyhow::Result<Ended> {
        self.child.kill()?;
        self.ended()
    }

    /// Asks the program to end normally, with SIGTERM.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub fn terminate(&self) -> anyhow::Result<()> {
        Ok(kill(
            Pid::from_raw(self.child.id().try_into()?),
            Signal::SIGTERM,
        )?)
    }

    /// Pauses the process (SIGSTOP) or continues it. When this returns, a paused process has
    /// stopped, and not within a write to a ledger or checkpoint file, which would block its successor.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub fn pause(&self, pauses: bool) -> anyhow::Result<()> {
        let id = Pid::from_raw(self.child.id().try_into()?);
        if !pauses {
            return Ok(kill(id, Signal::SIGCONT)?);
        }
        for _ in 0..1000 {
            kill(id, Signal::SIGSTOP)?;
            // On a busy machine, its threads continue for a moment.
            let status = waitpid(id, Some(WaitPidFlag::WUNTRACED))?;
            if !matches!(status, WaitStatus::Stopped(..)) {
                bail!("it does not stop: {status:?}");
            }
            if !self.holds_write_lock() && !self.holds_checkpoint_lock() {
                return Ok(());
            }
            kill(id, Signal::SIGCONT)?;
            std::thread::sleep(Duration::from_millis(5));
        }
        anyhow::bail!("it always holds a write lock")
    }

    /// Whether the process holds a POSIX write lock, as SQLite does in a transaction. Only Linux
    /// shows this.
    fn holds_write_lock(&self) -> bool {
        let locks = std::fs::read_to_string("/proc/locks").unwrap_or_default();
        let id = self.id().to_string();
        locks.lines().any(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            matches!(fields[..], [_, "POSIX", _, "WRITE", holder, ..] if holder == id)
        })
    }

    /// Whether the process has the lock of a checkpoint file open, as it does only during a write.
    fn holds_checkpoint_lock(&self) -> bool {
        let files = std::fs::read_dir(format!("/proc/{}/fd", self.id()));
        (files.into_iter().flatten().flatten())
            .filter_map(|file| std::fs::read_link(file.path()).ok())
            .any(|path| path.to_string_lossy().ends_with("checkpoint.lock"))
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Whether the process still runs.
    ///
    /// # Errors
    /// When the system does not say.
    pub fn runs(&mut self) -> anyhow::Result<bool> {
        Ok(self.child.try_wait()?.is_none())
    }

    /// Both streams so far, as in [`Ended::output`].
    #[must_use]
    pub fn output(&self) -> String {
        merged(&read(&self.stdout), &read(&self.stderr))
    }

    /// Waits until `has_happened` returns true. Use [`Wait`] to report an observed value too.
    ///
    /// # Panics
    /// Panics with the report of [`Wait::pending_on`].
    pub async fn until(&mut self, event: &str, mut has_happened: impl AsyncFnMut(&Self) -> bool) {
        let mut wait = Wait::new(event);
        while !has_happened(self).await {
            if let Err(report) = wait.pending_on(self, ()).await {
                panic!("{report}");
            }
        }
    }

    /// Waits until the output contains `text`. That shows nothing about the step after the message.
    ///
    /// # Panics
    /// As [`Self::until`].
    pub async fn until_logged(&mut self, text: &str) {
        self.until_logged_times(text, 1).await;
    }

    /// Waits until the output contains `text` at least `times` times.
    ///
    /// # Panics
    /// As [`Self::until`].
    pub async fn until_logged_times(&mut self, text: &str, times: usize) {
        let mut wait = Wait::new(format!("{times} of the message {text:?}"));
        while let count = self.output().matches(text).count()
            && count < times
        {
            if let Err(report) = wait.pending_on(self, count).await {
                panic!("{report}");
            }
        }
    }

    /// Waits until the process ends by itself.
    ///
    /// # Errors
    /// When it does not end within `patience`.
    pub async fn end(mut self, patience: Duration) -> anyhow::Result<Ended> {
        let mut wait = Wait::new("the end of the process").within(patience);
        while self.runs()? {
            wait.pending_on(&mut self, ()).await?;
        }
        self.ended()
    }

    /// As [`Self::end`], for a command that prints its results one by one.
    ///
    /// # Errors
    /// Returns an error if the process neither ends nor prints a result within `patience`.
    pub async fn end_unless_stalled(mut self, patience: Duration) -> anyhow::Result<Ended> {
        let mut wait = Wait::new("a result or the end of the process").within(patience);
        while self.runs()? {
            wait.record_progress(self.stdout.metadata()?.len());
            wait.pending_on(&mut self, ()).await?;
        }
        self.ended()
    }

    fn ended(mut self) -> anyhow::Result<Ended> {
        let code = self.child.wait()?.code();
        Ok(Ended::new(code, read(&self.stdout), read(&self.stderr)))
    }
}

/// Joins the streams in a fixed order, so that neither can split a line of the other.
fn merged(stdout: &str, stderr: &str) -> String {
    let (log, error) = split_at_error(stderr);
    [log, stdout, error].concat()
}

/// Splits before the last line that begins with `error`, or at the end.
pub(crate) fn split_at_error(output: &str) -> (&str, &str) {
    let mut starts = output.rmatch_indices("error").map(|(at, _)| at);
    let start = starts.find(|&at| at == 0 || output[..at].ends_with('\n'));
    output.split_at(start.unwrap_or(output.len()))
}

fn read(file: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()).into_owned()
}

impl Process for Host {
    fn runs(&mut self) -> anyhow::Result<bool> {
        self.runs()
    }

    fn output(&self) -> String {
        self.output()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // Both calls fail when the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Asks the system to kill the program when the test process ends for any reason. Otherwise a
/// paused worker (SIGSTOP) would stay forever.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "there is no other way to run something in the new process"
)]
fn end_with_parent(command: &mut Command) {
    use std::os::unix::process::CommandExt;
    let ask = || Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?);
    // SAFETY: between fork and exec, only functions that are safe in a signal handler may be
    // called. This is a single system call. It takes no lock and allocates no memory.
    unsafe { command.pre_exec(ask) };
}
