//! Real servers for tests: `redis-server` from `PATH`, or the program that `REDIS_SERVER` names.
//!
//! Each has a temporary folder and a free port on 127.0.0.1, and persists nothing. It is killed when it is
//! dropped, and also when the test's process is killed.

mod proxy;

use std::fs;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use redis::{AsyncConnectionConfig, FromRedisValue};

pub use proxy::ShardingProxy;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a server until standard input ends.
const GUARD: &str = r#"("$@"; echo exited) & read -r _; kill -9 "$(cat pid)"; wait"#;

const CLUSTER_NODE: [&str; 2] = ["cluster-enabled yes", "cluster-port {port}"];

/// A running server.
pub struct Server {
    /// Its port for plain connections.
    pub port: u16,
    guard: Option<Child>,
    is_sentinel: bool,
    folder: tempfile::TempDir,
}

/// A port that is free now.
///
/// # Errors
/// Returns an error if there is none.
pub fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

impl Server {
    /// Starts a server with these further lines of configuration. Each `{port}` stands for a free port.
    ///
    /// # Errors
    /// Returns an error with the server's log if it does not start.
    pub async fn start(lines: &[&str]) -> Result<Self> {
        let mut attempts = 0;
        loop {
            let mut server = Self {
                port: free_port()?,
                guard: None,
                is_sentinel: lines.iter().any(|line| line.starts_with("sentinel ")),
                folder: tempfile::tempdir()?,
            };
            let mut lines = lines.join("\n");
            while lines.contains("{port}") {
                lines = lines.replacen("{port}", &free_port()?.to_string(), 1);
            }
            let config = format!(
                "bind 127.0.0.1\nport {}\npidfile pid\nsave \"\"\nrepl-diskless-sync-delay 0\n{lines}\n",
                server.port
            );
            fs::write(server.folder.path().join("redis.conf"), config)?;
            attempts += 1;
            match server.restart().await {
                // Another process may have taken a port meanwhile.
                Err(_) if attempts < 3 => {}
                started => return started.map(|()| server),
            }
        }
    }

    /// Starts a cluster of three primaries.
    ///
    /// # Errors
    /// Returns an error if it does not form.
    pub async fn cluster() -> Result<Vec<Self>> {
        Self::cluster_with(&[]).await
    }

    /// Starts a cluster of three primaries with these further lines of configuration.
    ///
    /// # Errors
    /// Returns an error if it does not form.
    pub async fn cluster_with(lines: &[&str]) -> Result<Vec<Self>> {
        let ranges = [["0", "5460"], ["5461", "10922"], ["10923", "16383"]];
        Self::cluster_of(ranges, lines).await
    }

    /// Starts a cluster whose three primaries have the slots from the first to the last of each range.
    ///
    /// # Errors
    /// Returns an error if it does not form.
    pub async fn cluster_of(ranges: [[&str; 2]; 3], lines: &[&str]) -> Result<Vec<Self>> {
        let mut nodes: Vec<Self> = Vec::new();
        for (epoch, [first, last]) in ["1", "2", "3"].into_iter().zip(ranges) {
            let node = Self::start(&[&CLUSTER_NODE, lines].concat()).await?;
            node.query::<()>(&["CLUSTER", "SET-CONFIG-EPOCH", epoch])
                .await?;
            node.query::<()>(&["CLUSTER", "ADDSLOTSRANGE", first, last])
                .await?;
            node.join(&nodes).await?;
            nodes.push(node);
        }
        for node in &nodes {
            node.wait_for(&["CLUSTER", "INFO"], "cluster_state:ok")
                .await?;
        }
        Ok(nodes)
    }

    /// Adds a replica of `primary` to a cluster.
    ///
    /// # Errors
    /// Returns an error if it does not synchronize.
    pub async fn cluster_replica(nodes: &[Self], primary: &Self) -> Result<Self> {
        let replica = Self::start(&CLUSTER_NODE).await?;
        replica.join(nodes).await?;
        replica
            .wait_for(&["CLUSTER", "INFO"], "cluster_state:ok")
            .await?;
        let id: String = primary.query(&["CLUSTER", "MYID"]).await?;
        replica
            .wait_for(&["CLUSTER", "REPLICATE", &id], "OK")
            .await?;
        replica
            .wait_for(&["INFO", "replication"], "master_link_status:up")
            .await?;
        Ok(replica)
    }

    async fn join(&self, nodes: &[Self]) -> Result<()> {
        let port = self.port.to_string();
        let bus = self.setting("cluster-port").await?;
        for other in nodes {
            other
                .query::<()>(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus])
                .await?;
        }
        Ok(())
    }

    /// Kills the server if it runs, and starts it again on the same port, without its data.
    ///
    /// # Errors
    /// Returns an error with the server's log if it does not start.
    pub async fn restart(&mut self) -> Result<()> {
        anyhow::ensure!(
            std::env::var_os("MZ_TEST_NO_SERVERS").is_none(),
            r#"this test lacks #[ignore = "needs Redis"]"#
        );
        self.kill();
        let log = self.folder.path().join("log");
        let file = fs::File::create(&log)?;
        let program = std::env::var_os("REDIS_SERVER").unwrap_or_else(|| "redis-server".into());
        let mut command = Command::new("sh");
        command
            .args(["-c", GUARD, "sh"])
            .arg(program)
            .arg("./redis.conf")
            .args(self.is_sentinel.then_some("--sentinel"));
        command
            .current_dir(self.folder.path())
            .stdin(Stdio::piped())
            .stdout(file.try_clone()?)
            .stderr(file);
        self.guard = Some(command.spawn().context("starting `sh`")?);
        let started = Instant::now();
        loop {
            let text = fs::read_to_string(&log)?;
            if text.contains("Ready to accept") || text.contains("+monitor") {
                return Ok(());
            }
            ensure!(
                !text.contains("exited") && started.elapsed() < TIMEOUT,
                "Redis did not start (`cargo xtask setup` installs it):\n{text}"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Kills the server, like a crash.
    pub fn kill(&mut self) {
        if let Some(mut guard) = self.guard.take() {
            // This closes its input first. An error means that it has ended already.
            let _ = guard.wait();
        }
    }

    /// Its URL.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Runs a command as the default user.
    ///
    /// # Errors
    /// Returns an error if the server refuses it, or the reply is not a `T`.
    pub async fn query<T: FromRedisValue>(&self, words: &[impl AsRef<[u8]>]) -> Result<T> {
        let options = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(TIMEOUT))
            .set_response_timeout(Some(TIMEOUT));
        let mut connection = redis::Client::open(self.url())?
            .get_multiplexed_async_connection_with_config(&options)
            .await?;
        let mut command = redis::Cmd::new();
        for word in words {
            command.arg(word.as_ref());
        }
        Ok(command.query_async(&mut connection).await?)
    }

    /// The value of a setting.
    ///
    /// # Errors
    /// Returns an error if there is no such setting.
    pub async fn setting(&self, name: &str) -> Result<String> {
        Ok(self
            .query::<(String, String)>(&["CONFIG", "GET", name])
            .await?
            .1)
    }

    /// Runs `redis-cli`, and returns its trimmed output.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub async fn cli(&self, arguments: &[&str]) -> Result<String> {
        let output = tokio::process::Command::new("redis-cli")
            .args(["-p", &self.port.to_string()])
            .args(arguments)
            .output()
            .await?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().into())
    }

    /// Repeats a command until the output of `redis-cli` contains `text`.
    ///
    /// # Errors
    /// Returns an error with the last output if that takes too long.
    pub async fn wait_for(&self, words: &[&str], text: &str) -> Result<()> {
        let started = Instant::now();
        loop {
            let output = self.cli(words).await?;
            if output.contains(text) {
                return Ok(());
            }
            if started.elapsed() > TIMEOUT {
                bail!("{words:?} does not show {text:?}:\n{output}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
