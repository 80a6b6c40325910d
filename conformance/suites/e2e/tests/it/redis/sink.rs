//! One of several sinks in a database.

use e2e::{Host, PATIENCE, Redis, Table, edited};

use super::contains;

/// A sink of one table.
pub struct Sink<'a> {
    redis: &'a Redis,
    table: &'a Table,
    pub state: String,
    pub config: String,
}

impl<'a> Sink<'a> {
    pub fn cache(redis: &'a Redis, id: &str, table: &'a Table, key: &str) -> Self {
        let config = edited(&redis.config(&[table]), "'e2e'", &format!("'{id}'"));
        Self {
            redis,
            table,
            state: format!("mz-wasm-sink:{id}"),
            config: format!("{config}views.{}.key = '{key}'\n", table.name),
        }
    }

    pub fn stream(redis: &'a Redis, id: &str, table: &'a Table, key: &str) -> Self {
        let name = &table.name;
        Self::cache(redis, id, table, key)
            .edited("builtin:redis", "builtin:redis-streams")
            .edited(&format!("views.{name}.key"), &format!("streams.{name}"))
    }

    pub fn edited(mut self, from: &str, to: &str) -> Self {
        self.config = edited(&self.config, from, to);
        self
    }

    pub fn replacing(self) -> Self {
        self.with("existing_keys = 'replace'")
    }

    /// Adds lines to the table `[sink]`. `$t` stands for the view.
    pub fn with(mut self, settings: &str) -> Self {
        self.config += &format!("{}\n", settings.replace("$t", &self.table.name));
        self
    }

    /// Creates a user with these rules, and logs in as that user.
    pub async fn with_acl(self, rules: &str) -> Self {
        let user = self.state.replace(':', "-");
        let command = format!("ACL SETUSER {user} reset on >secret {rules}");
        for node in &self.redis.nodes {
            assert_eq!(
                node.cli(&Vec::from_iter(command.split(' '))).await.unwrap(),
                "OK"
            );
        }
        self.edited("redis://", &format!("redis://{user}:secret@"))
    }

    /// Logs in with the ACL that `check` prints.
    pub async fn with_printed_acl(self) -> Self {
        let report = self.succeeds("check").await;
        let rules = report.split_once(">PASSWORD ").expect(&report).1;
        self.with_acl(rules.lines().next().unwrap()).await
    }

    pub fn spawn(&self) -> Host {
        self.redis.spawn("run", &self.config).unwrap()
    }

    pub async fn start(&self) -> Host {
        let mut host = self.spawn();
        self.committed(&mut host).await;
        host
    }

    pub async fn committed(&self, host: &mut Host) {
        let committed = self.redis.committed_in(&self.state, self.table, host);
        committed.await.unwrap();
    }

    pub async fn succeeds(&self, command: &str) -> String {
        self.redis.ends(command, &self.config, 0).await.unwrap()
    }

    pub async fn fails(&self, command: &str, text: &str) {
        let output = self.redis.ends(command, &self.config, 1).await.unwrap();
        contains(&output, text);
    }

    /// Leaves only the fields that release fee698d stores.
    pub async fn downgrade(&self) {
        let command = ["HDEL", &self.state, "ownership", "takeovers"];
        assert_eq!(cli(self.redis, &command).await, "1");
    }
}

pub async fn cli(redis: &Redis, command: &[&str]) -> String {
    let command = [&["-c"], command].concat();
    redis.nodes[0].cli(&command).await.unwrap()
}

pub async fn stops(host: Host, text: &str) {
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(1), "{}", ended.output);
    contains(&ended.output, text);
}
