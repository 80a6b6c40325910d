//! Google's own Pub/Sub emulator, a component of the Google Cloud CLI.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// The start script, from the folder of `gcloud`. Running it directly skips gcloud's search for
/// credentials and updates.
const SCRIPT: &str = "../platform/pubsub-emulator/bin/cloud-pubsub-emulator";

const START_ATTEMPTS: usize = 3;
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A running emulator, which serves REST and gRPC on one port. Dropping it kills it.
pub struct GoogleEmulator {
    address: SocketAddr,
    _process: Child,
}

impl GoogleEmulator {
    /// Starts the emulator on a free port of 127.0.0.1. Returns `None` if no `gcloud` on `PATH` has
    /// the component `pubsub-emulator`.
    ///
    /// # Errors
    /// Returns an error if it is installed but does not start.
    pub async fn start() -> Result<Option<Self>> {
        let Some(script) = script() else {
            return Ok(None);
        };
        // Another process can take the port before the emulator binds it.
        for _ in 0..START_ATTEMPTS {
            let started = tokio::time::timeout(START_TIMEOUT, Self::try_start(&script)).await;
            if let Some(emulator) =
                started.context("the Pub/Sub emulator is too slow to start")??
            {
                return Ok(Some(emulator));
            }
        }
        bail!(
            "{} did not start; it needs Java, and running it shows its error",
            script.display()
        )
    }

    /// Returns `None` if the process exits instead of listening.
    async fn try_start(script: &Path) -> Result<Option<Self>> {
        // With port 0, the emulator does not report the port that it gets.
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let mut process = Command::new(script)
            .arg(format!("--host={}", address.ip()))
            .arg(format!("--port={}", address.port()))
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", script.display()))?;
        let mut log = BufReader::new(process.stderr.take().context("no pipe")?).lines();
        while let Some(line) = log.next_line().await? {
            if line.contains("Server started") {
                // A full pipe would block the emulator.
                tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
                return Ok(Some(Self {
                    address,
                    _process: process,
                }));
            }
        }
        Ok(None)
    }

    /// The base URL for REST clients.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

fn script() -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).find_map(|folder| {
        let gcloud = folder.join("gcloud").canonicalize().ok()?;
        gcloud.parent()?.join(SCRIPT).canonicalize().ok()
    })
}
