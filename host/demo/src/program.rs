//! Runs `mz-wasm-sink` as a child process, in a temporary folder.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use tokio::process::{Child, Command};

/// The API key that the emulator requires.
pub const API_KEY: &str = "demo-key";

const LOG: &str = "worker.log";

/// The program and its environment.
pub struct Program<'a> {
    pub path: &'a Path,
    pub folder: &'a Path,
    pub materialize_url: String,
}

impl Program<'_> {
    /// Writes the configuration that its commands read.
    pub fn configure(&self, object: &str, key: &str, target: &str) -> Result<()> {
        let object = json!(object);
        let key = json!([key]);
        let target = json!(target);
        // The recording has unique keys, and its simulator cannot run the query of a key watch.
        let text = format!(
            "sink_id = 'demo'\n\
             component.file = 'turbopuffer'\n\
             source = {{ object = {object}, key = {key}, key_check = 'trust' }}\n\
             commit.idle_interval = '200ms'\n\
             grants.http = [{target}]\n\
             secrets.turbopuffer_api_key = {{ env = 'TURBOPUFFER_API_KEY', hosts = [{target}] }}\n\
             sink = {{ base_url = {target}, namespace = 'demo' }}\n"
        );
        Ok(fs::write(self.folder.join("mz-wasm-sink.toml"), text)?)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.path);
        command
            .args(arguments)
            .current_dir(self.folder)
            // The user's credentials and trace collector are not for the demo.
            .env_clear()
            .envs(
                [
                    "XDG_CACHE_HOME",
                    "XDG_RUNTIME_DIR",
                    "XDG_STATE_HOME",
                    "TMPDIR",
                ]
                .map(|name| (name, self.folder)),
            )
            .env("MATERIALIZE_URL", &self.materialize_url)
            .env("TURBOPUFFER_API_KEY", API_KEY)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub async fn output(&self, arguments: &[&str]) -> Result<String> {
        let output = self
            .command(arguments)
            .output()
            .await
            .context("cannot start mz-wasm-sink")?;
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(
            output.status.success(),
            "`{}` failed: {stdout}{stderr}",
            arguments.join(" ")
        );
        Ok(stdout.into_owned())
    }

    /// Starts a worker. Dropping it kills it.
    pub fn spawn(&self, arguments: &[&str]) -> Result<Child> {
        let log = File::create(self.folder.join(LOG))?;
        self.command(arguments)
            .stderr(log)
            .spawn()
            .context("cannot start mz-wasm-sink")
    }

    /// The log of the latest worker.
    pub fn log(&self) -> Result<String> {
        Ok(fs::read_to_string(self.folder.join(LOG))?)
    }

    /// Fails with the worker's log if it has exited.
    pub fn ensure_running(&self, worker: &mut Child) -> Result<()> {
        if let Some(status) = worker.try_wait()? {
            bail!("the worker exited with {status}: {}", self.log()?);
        }
        Ok(())
    }
}
