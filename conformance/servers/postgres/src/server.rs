//! A server process with its temporary folder, which both go away with the process that uses them.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::programs::Account;

/// A socket's path may have 103 bytes on some systems, and its name takes up to 19 of them.
const LONGEST_FOLDER: usize = 84;

/// How often a process is looked at that starts or ends.
const POLL: Duration = Duration::from_millis(5);

/// A process that was told to end must end within this time.
const END_LIMIT: Duration = Duration::from_secs(30);

/// This shell script outlives a killed test. Its input are the process ids of the server, one a
/// line. The input ends when the test ends, however that happens. Then the script ends the server
/// and removes the folder. A dead server can stay in the list of processes when nobody waits for
/// it, so the script does not wait for ever.
const GUARD: &str = r#"
while read -r line; do server=$line; done
if [ -n "$server" ] && kill -QUIT "$server"; then
    tries=0
    while kill -0 "$server" && [ "$tries" -lt 100 ]; do
        sleep 0.05
        tries=$((tries + 1))
    done
    kill -KILL "$server"
fi
rm -rf -- "$1"
"#;

/// A server program. Dropping this ends it and removes its folder.
pub(crate) struct Server {
    folder: PathBuf,
    guard: Child,
    /// `None` only while this is dropped.
    to_guard: Option<ChildStdin>,
    running: Option<Child>,
}

impl Server {
    /// Creates the folder, which belongs to the user who runs the server.
    pub fn new(account: Account) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("mz-pg-")
            .tempdir()
            .context("cannot make a temporary folder; TMPDIR says where")?;
        ensure!(
            folder.path().as_os_str().len() <= LONGEST_FOLDER,
            "{} is too long for a socket: set TMPDIR to a folder with a shorter path",
            folder.path().display()
        );
        account.own(folder.path())?;
        let mut guard = Command::new("sh")
            .args(["-c", GUARD, "sh"])
            .arg(folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Ctrl-C in a terminal must not end it before its work is done.
            .process_group(0)
            .spawn()
            .context("starting `sh`")?;
        let to_guard = guard.stdin.take();
        Ok(Self {
            folder: folder.keep(),
            guard,
            to_guard,
            running: None,
        })
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The file with everything that the server printed.
    pub fn log(&self) -> PathBuf {
        self.folder.join("log")
    }

    /// Starts the program. The one before must have ended.
    pub fn run(&mut self, mut command: Command) -> anyhow::Result<()> {
        ensure!(self.running.is_none(), "the server is already running");
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.log())
            .context("opening the log of the server")?;
        let program = command.get_program().to_string_lossy().into_owned();
        let server = command
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("starting {program}"))?;
        let id = server.id();
        self.running = Some(server);
        self.tell_guard(&id.to_string())
    }

    /// Waits until `is_ready`, which gets the process id. An error has the end of the log.
    pub async fn ready(
        &mut self,
        limit: Duration,
        is_ready: impl Fn(u32) -> bool,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        loop {
            let id = self.running.as_ref().context("the server is stopped")?.id();
            if is_ready(id) {
                return Ok(());
            }
            if let Some(status) = self.reap()? {
                bail!("the server ended at its start ({status}): {}", self.told());
            }
            if start.elapsed() > limit {
                self.end(Signal::QUIT).await?;
                bail!("the server did not start in {limit:?}: {}", self.told());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// The process id, while the server runs.
    pub fn id(&self) -> Option<Pid> {
        self.running.as_ref().map(Pid::from_child)
    }

    /// Sends the signal and waits for the end. Does nothing if the server does not run.
    pub async fn end(&mut self, signal: Signal) -> anyhow::Result<()> {
        let start = self.signal(signal);
        while !self.has_ended(start)? {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    fn signal(&self, signal: Signal) -> Instant {
        if let Some(id) = self.id() {
            // This fails only if the server has ended by itself, which is as good.
            let _ = kill_process(id, signal);
        }
        Instant::now()
    }

    fn has_ended(&mut self, since: Instant) -> anyhow::Result<bool> {
        if since.elapsed() > END_LIMIT {
            self.signal(Signal::KILL);
        }
        Ok(self.running.is_none() || self.reap()?.is_some())
    }

    fn reap(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let Some(server) = &mut self.running else {
            return Ok(None);
        };
        let ended = server.try_wait().context("waiting for the server")?;
        if ended.is_some() {
            // Another process may get its id from now on.
            self.running = None;
            self.tell_guard("")?;
        }
        Ok(ended)
    }

    fn tell_guard(&self, server: &str) -> anyhow::Result<()> {
        let mut to_guard = self.to_guard.as_ref().context("the server is dropped")?;
        writeln!(to_guard, "{server}").context("telling the guard of the server")
    }

    /// The end of the log.
    fn told(&self) -> String {
        let log = std::fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let start = self.signal(Signal::QUIT);
        while matches!(self.has_ended(start), Ok(false)) {
            std::thread::sleep(POLL);
        }
        // The guard removes the folder when its input ends.
        self.to_guard = None;
        let _ = self.guard.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::{Account, Server};

    #[test]
    fn the_server_and_its_folder_go_away_when_the_test_is_killed() {
        let account = Account::choose().expect("a user");
        let mut server = Server::new(account).expect("a folder");
        let folder = server.folder().to_owned();
        let mut sleeping = account.command("/bin/sleep", &folder);
        sleeping.arg("1000");
        server.run(sleeping).expect("sleep");
        // The operating system closes this for a process that was killed.
        server.to_guard = None;
        let mut sleeping = server.running.take().expect("it runs");
        let status = sleeping.wait().expect("its end");
        assert!(!status.success(), "{status}");
        server.guard.wait().expect("the end of the guard");
        assert!(!folder.exists());
    }
}
