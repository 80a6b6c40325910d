//! Tests the interface for scripts and alerts: JSON, routes, metrics, labels, exit codes and progress.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod alerts;
mod exit_codes;
mod long_write;
mod outputs;
mod record;
mod released;
mod status;

use std::collections::BTreeSet;
use std::path::Path;

use e2e::{Ended, Host, PATIENCE, Wait, World};
use serde_json::Value;

use crate::admin::{TOKEN, address};

const COMMANDS: &str = include_str!("../../../../../../host/docs/commands.md");

/// The commands without subcommands whose help contains `text`.
fn commands_with(text: &str) -> BTreeSet<&'static str> {
    let sections = COMMANDS.split("\n## ");
    sections
        .filter(|section| section.contains(text) && !section.contains("Commands:\n"))
        .filter_map(|section| section.lines().next()?.strip_prefix("mz-wasm-sink "))
        .collect()
}

/// A directory for `serve`, whose sink `acme/s` writes the table `t` to turbopuffer. It rejects a row
/// whose `v` is [`Self::TOO_LARGE`].
struct Site {
    world: World,
    /// The admin address, once `serve` has started.
    server: String,
}

impl Site {
    const TOO_LARGE: &str = "repeat('x', 70000)";

    async fn new() -> Self {
        let (world, _) = World::controlled().await.unwrap();
        let create = "CREATE TABLE t (k int NOT NULL, v text) WITH (RETAIN HISTORY FOR '1h')";
        let insert = "INSERT INTO t VALUES (1, 'one'), (2, 'two')";
        world.sql(&[create, insert]).await.unwrap();
        let site = Self {
            world,
            server: String::new(),
        };
        let source = site.world.url();
        let url = site.world.turbopuffer.url();
        let cache = crate::serve::shared_cache("turbopuffer");
        let admin = "admin = { listen = '127.0.0.1:0', tokens.ops.env = 'MZ_WASM_SINK_TOKEN' }";
        let grants = format!(
            "materialize.url = '{source}'\ngrants.http = ['{url}']\n\
             secrets.turbopuffer_api_key = {{ env = 'TURBOPUFFER_API_KEY', hosts = ['{url}'] }}\n"
        );
        site.write("d/serve.toml", &format!("{cache}{admin}"));
        site.write(
            "d/tenants/acme.toml",
            &format!("objects = ['materialize.public.*']\n{grants}"),
        );
        site.write("d/sinks/acme/s.toml", &site.sink("s"));
        site.write("x.toml", &site.sink("x"));
        let single = format!("sink_id = 'r'\ncomponent.{cache}{grants}{}", site.sink("r"));
        site.write("mz-wasm-sink.toml", &single);
        site
    }

    /// The file of a tenant's sink that writes to `namespace`. Its unwatched key gives `check` a
    /// finding with a remedy.
    fn sink(&self, namespace: &str) -> String {
        format!(
            "component.file = 'builtin:turbopuffer'\ncommit.idle_interval = '100ms'\n\
             source = {{ object = 'materialize.public.t', key = ['k'], key_check = 'warn' }}\n\
             retry = {{ attempts = 1, min_backoff = '10ms', max_backoff = '10ms' }}\n\
             [sink]\nbase_url = '{}'\nnamespace = '{namespace}'\nmax_request_bytes = 65536\n",
            self.world.turbopuffer.url()
        )
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.world.file(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    async fn sql(&self, statement: &str) {
        self.world.sql(&[statement]).await.unwrap();
    }

    /// Starts a line of `sh`, in which `$MZ` is the program.
    fn spawn(&self, line: &str) -> Host {
        let folder = self.world.file("");
        let program = e2e::program().unwrap();
        let variables = [
            ("MZ", program.to_str().unwrap()),
            ("SERVER", &self.server),
            ("SOURCE", self.world.url()),
            ("MZ_WASM_SINK_TOKEN", TOKEN),
        ];
        let line = format!("cd {folder:?} && {}", line.replace("$MZ ", "\"$MZ\" "));
        let arguments = ["-c".as_ref(), line.as_ref()];
        Host::start_program(Path::new("sh"), &arguments, &folder, &variables).unwrap()
    }

    async fn shell(&self, line: &str) -> Ended {
        self.spawn(line).end(PATIENCE).await.unwrap()
    }

    async fn run(&self, arguments: &str) -> Ended {
        self.shell(&format!("exec $MZ {arguments}")).await
    }

    async fn serve(&mut self) -> Host {
        let mut host = self.spawn("exec $MZ serve --config-dir d");
        self.server = address(&host).await;
        host.until_logged("caught up").await;
        host
    }

    async fn get(&self, path: &str) -> String {
        let request = crate::admin::client().get(format!("{}{path}", self.server));
        let response = request.bearer_auth(TOKEN).send().await.unwrap();
        response.text().await.unwrap()
    }

    /// Waits until the admin API's status of `acme/s` passes a test.
    async fn until(&self, event: &str, has_happened: impl Fn(&Value) -> bool) {
        let mut wait = Wait::new(event);
        loop {
            let status = self.get("/api/v1/sinks/acme/s").await;
            if has_happened(&status.parse().unwrap()) {
                return;
            }
            wait.pending(status).await.unwrap();
        }
    }

    /// Writes to the active namespace of the sink `name` behind its back.
    async fn tamper(&self, name: &str, body: Value) {
        let query = serde_json::json!({ "rank_by": ["id", "asc"], "limit": 10, "include_attributes": true });
        let ask = crate::turbopuffer_targets::asked;
        let control = ask(
            &self.world,
            "POST",
            &format!("{name}-control/query"),
            &query,
        )
        .await;
        let mut documents = control["rows"].as_array().unwrap().iter();
        let active = documents.find_map(|document| document["active"].as_str());
        ask(&self.world, "POST", active.unwrap(), &body).await;
    }
}
