//! Google's own Pub/Sub emulator, a component of the Google Cloud CLI.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// The start script, from the folder of `gcloud`. Running it directly skips gcloud's search for
/// credentials and updates.
const SCRIPT: &str = "../platform/pubsub-emulator/bin/cloud-pubsub-emulator";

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
        // With port 0, the emulator does not report the port that it gets.
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let mut process = Command::new(&script)
            .arg(format!("--host={}", address.ip()))
            .arg(format!("--port={}", address.port()))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", script.display()))?;
        let started = Instant::now();
        while TcpStream::connect(address).await.is_err() {
            ensure!(
                process.try_wait()?.is_none() && started.elapsed() < START_TIMEOUT,
                "{} did not start; it needs Java, and running it shows its error",
                script.display()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(Some(Self {
            address,
            _process: process,
        }))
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
