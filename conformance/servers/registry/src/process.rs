//! The registry's process. It listens on a socket in a temporary folder, so that it needs no port.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tempfile::TempDir;
use tokio::net::UnixStream;

/// How long the start may take on a busy machine.
const START: Duration = Duration::from_secs(60);

/// The input ends when the test ends, however that happens. Then the script ends the registry and
/// removes the folder.
const GUARD: &str = r#"
docker-registry serve "$1" & server=$!
read -r _
kill "$server"
rm -rf -- "$2"
"#;

/// A running registry. Dropping it ends it.
pub(crate) struct Process {
    guard: Child,
    folder: TempDir,
}

impl Process {
    /// Starts it, and waits until it answers.
    pub async fn start() -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("mz-oci-").tempdir()?;
        let config = folder_file(&folder, "config.yml");
        let socket = folder_file(&folder, "socket");
        let text = format!(
            "version: 0.1\nlog: {{ level: error, accesslog: {{ disabled: true }} }}\n\
             storage: {{ inmemory: {{}} }}\nhttp: {{ net: unix, addr: {} }}\n",
            socket.display()
        );
        std::fs::write(&config, text)?;
        let log = std::fs::File::create(folder_file(&folder, "log"))?;
        let guard = Command::new("sh")
            .args(["-c", GUARD, "sh"])
            .arg(config)
            .arg(folder.path())
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("starting `sh`")?;
        let process = Self { guard, folder };
        let started = Instant::now();
        while UnixStream::connect(&socket).await.is_err() {
            let log = std::fs::read_to_string(folder_file(&process.folder, "log"))?;
            ensure!(
                started.elapsed() < START && log.is_empty(),
                "docker-registry does not start (`cargo xtask setup` installs it): {log}"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(process)
    }

    /// Where it listens.
    pub fn socket(&self) -> PathBuf {
        folder_file(&self.folder, "socket")
    }

    /// A folder for the files of the test.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

fn folder_file(folder: &TempDir, name: &str) -> PathBuf {
    folder.path().join(name)
}

impl Drop for Process {
    fn drop(&mut self) {
        // The guard ends with its input.
        self.guard.stdin = None;
        let _ = self.guard.wait();
    }
}
