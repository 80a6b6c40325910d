//! Runs the built-in Redis sink with real servers.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use redis_server::Server;
use serde_json::Value;

use crate::{Ended, Host, PATIENCE, Table, Wait, World, proof};

const STATE_KEY: &str = "mz-wasm-sink:e2e";

/// Materialize, and the primaries of one Redis deployment.
pub struct Redis {
    /// Materialize, and a folder for the test's files.
    pub world: Arc<World>,
    /// One primary, or those of a cluster.
    pub nodes: Vec<Server>,
}

impl Redis {
    /// Starts Materialize and one primary.
    ///
    /// # Errors
    /// Returns an error if a server cannot be started.
    pub async fn start() -> Result<Self> {
        Self::with(vec![Server::start(&[]).await?]).await
    }

    /// Starts Materialize for these primaries.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub async fn with(nodes: Vec<Server>) -> Result<Self> {
        Ok(Self {
            world: Arc::new(World::start().await?),
            nodes,
        })
    }

    /// A configuration for tables whose first column is the key. It ends in the table `[sink]`.
    pub fn config(&self, tables: &[&Table]) -> String {
        let views = tables.iter().map(|table| {
            format!(
                "{{ object = '{}', key = '{}' }}",
                table.name, table.columns[0]
            )
        });
        format!(
            "sink_id = 'e2e'
component.file = 'builtin:redis'
materialize.url = '{}'
source.views = [{}]
commit.idle_interval = '100ms'
dead_letter.path = 'dead-letters.jsonl'
retry = {{ attempts = 300, min_backoff = '10ms', max_backoff = '200ms' }}
[capabilities.redis.main]
url = '{}'
[sink]
",
            self.world.url(),
            views.collect::<Vec<_>>().join(", "),
            self.nodes[0].url()
        )
    }

    /// Starts a command, such as `run` or `verify --repair`, with a configuration.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub fn spawn(&self, command: &str, config: &str) -> Result<Host> {
        let file = self.world.config_file(config)?;
        let mut arguments: Vec<_> = command.split(' ').map(AsRef::as_ref).collect();
        arguments.extend(["--config".as_ref(), file.as_os_str()]);
        Host::start_with(&arguments, &self.world.file(""))
    }

    /// Runs a command, which must end with `code`, and returns its output.
    ///
    /// # Errors
    /// Returns an error with the output otherwise.
    pub async fn ends(&self, command: &str, config: &str, code: i32) -> Result<String> {
        let Ended {
            code: found,
            output,
            ..
        } = self
            .spawn(command, config)?
            .end_unless_stalled(3 * PATIENCE)
            .await?;
        ensure!(
            found == Some(code),
            "`{command}` ended with {found:?}:\n{output}"
        );
        Ok(output)
    }

    /// The keys that match a pattern on all nodes, sorted.
    ///
    /// # Errors
    /// Returns an error if a node is down.
    pub async fn keys(&self, pattern: &str) -> Result<Vec<String>> {
        let mut keys = Vec::new();
        for node in &self.nodes {
            keys.extend(node.query::<Vec<String>>(&["KEYS", pattern]).await?);
        }
        keys.sort();
        Ok(keys)
    }

    /// The committed frontier; zero before the first commit.
    ///
    /// # Errors
    /// Returns an error if the checkpoint is damaged.
    pub async fn frontier(&self) -> Result<u64> {
        self.frontier_in(STATE_KEY).await
    }

    async fn frontier_in(&self, state: &str) -> Result<u64> {
        for node in &self.nodes {
            // Other nodes of a cluster redirect.
            if let Ok(Some(text)) = node
                .query::<Option<String>>(&["HGET", state, "checkpoint"])
                .await
            {
                return Ok(serde_json::from_str::<Value>(&text)?["frontier"]
                    .as_str()
                    .unwrap_or("0")
                    .parse()?);
            }
        }
        Ok(0)
    }

    /// Waits until everything written to a table so far is committed.
    ///
    /// # Errors
    /// Returns an error if that takes too long, or the program ends.
    pub async fn committed(&self, table: &Table, host: &mut Host) -> Result<()> {
        self.committed_in(STATE_KEY, table, host).await
    }

    /// [`Self::committed`] for the sink whose state has this key.
    ///
    /// # Errors
    /// Returns an error if that takes too long, or the program ends.
    pub async fn committed_in(&self, state: &str, table: &Table, host: &mut Host) -> Result<()> {
        self.passed(state, self.world.now(table).await?, host).await
    }

    /// Waits until the frontier in the key `state` is beyond `time`.
    ///
    /// # Errors
    /// Returns an error if that takes too long, or the program ends.
    pub async fn passed(&self, state: &str, time: u64, host: &mut Host) -> Result<()> {
        let mut wait = Wait::new(format!("a commit of {time}"));
        while let frontier = self.frontier_in(state).await?
            && frontier <= time
        {
            wait.pending_on(host, frontier).await?;
        }
        Ok(())
    }

    /// Waits for a table that no longer changes, and compares it with its keys in the default layout.
    ///
    /// # Errors
    /// Returns an error if they differ.
    pub async fn caught_up(&self, table: &Table, host: &mut Host) -> Result<()> {
        const VALUES: &str = "local values = {}
            for at, key in ipairs(redis.call('KEYS', ARGV[1])) do values[at] = redis.call('GET', key) end
            return values";
        self.committed(table, host).await?;
        let mut found = Vec::new();
        for node in &self.nodes {
            let script = format!("#!lua flags=allow-cross-slot-keys,no-writes\n{VALUES}");
            for value in node
                .query::<Vec<String>>(&["EVAL", &script, "0", &format!("{}:*", table.name)])
                .await?
            {
                found.push(serde_json::from_str(&value).context("a value is not JSON")?);
            }
        }
        let rows = self
            .world
            .sql(&[&format!("SELECT * FROM {}", table.name)])
            .await?;
        let mut differences = proof::differences(&table.columns, &rows, &found);
        differences.truncate(10);
        ensure!(
            differences.is_empty(),
            "{}\n{}",
            differences.join("\n"),
            host.output()
        );
        Ok(())
    }
}
