//! Deployed sinks whose views, columns, settings or targets change.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod advice;
mod follow;
mod postgres;
mod rejected;

use std::ffi::OsStr;
use std::path::PathBuf;
use std::sync::Arc;

use e2e::{Committed, Ended, Host, PATIENCE, Postgres, Search, Table, Wait, World, edited};
use materialize_sim::Control;
use serde_json::Value;

const HISTORY: &str = "WITH (RETAIN HISTORY FOR '1h')";
const COLUMNS: &str = "k int, v text, n int";
const T: &str = "{ object = 'blue.t', key = ['k'] },";
const U: &str = "{ object = 'u', key = ['k'] },";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Postgres,
    Turbopuffer,
    OpenSearch,
    Released,
}

const BUILT_IN: [Kind; 3] = [Kind::Postgres, Kind::Turbopuffer, Kind::OpenSearch];

/// A sink of the view `blue.t`, which follows schema changes.
struct Deployed {
    world: Arc<World>,
    control: Control,
    postgres: Option<Postgres>,
    search: Option<Search>,
    component: PathBuf,
    config: String,
}

impl Deployed {
    /// Returns it after its first commit, with its worker.
    async fn start(kind: Kind) -> (Self, Host) {
        let world = World::simulated(materialize_sim::Options::default())
            .await
            .unwrap();
        let table = Table {
            name: "t".into(),
            columns: vec!["k".into()],
        };
        let mut postgres = None;
        let mut search = None;
        let (component, config, world) = match kind {
            Kind::Postgres => {
                let sink = postgres.insert(Postgres::start().await.unwrap());
                sink.world = Arc::new(world);
                let config = edited(&sink.config(&[]).unwrap(), "source.views = []\n", "");
                (e2e::guest("postgres"), config, sink.world.clone())
            }
            Kind::OpenSearch => {
                let sink = search.insert(Search::real(world).await.unwrap());
                (
                    e2e::guest("opensearch"),
                    sink.config(&table).unwrap(),
                    sink.world.clone(),
                )
            }
            Kind::Turbopuffer => (
                e2e::component(),
                world.config(&table).unwrap(),
                Arc::new(world),
            ),
            Kind::Released => (
                Ok(e2e::release::fixtures("74a59a7").join("turbopuffer.wasm")),
                world.config(&table).unwrap(),
                Arc::new(world),
            ),
        };
        let config = config.replace("[source]\nobject = \"t\"\nkey = [\"k\"]\n", "");
        let sink = Self {
            config: format!("source.on_schema_change = 'follow'\nsource.views = [{T}]\n{config}"),
            control: world.control().unwrap(),
            component: component.unwrap(),
            world,
            postgres,
            search,
        };
        sink.source("CREATE SCHEMA blue; CREATE SCHEMA green").await;
        for name in ["blue.t", "u"] {
            sink.create(name, COLUMNS, "(1, 'a', 7), (2, 'b', 7)").await;
        }
        let host = sink.running().await;
        (sink, host)
    }

    fn edit(&mut self, from: &str, to: &str) {
        self.config = edited(&self.config, from, to);
    }

    /// Runs statements in Materialize.
    async fn source(&self, sql: &str) {
        self.world
            .sql(&sql.split("; ").collect::<Vec<_>>())
            .await
            .unwrap();
    }

    async fn create(&self, name: &str, columns: &str, rows: &str) {
        self.source(&format!(
            "CREATE TABLE {name} ({columns}) {HISTORY}; INSERT INTO {name} VALUES {rows}"
        ))
        .await;
    }

    /// A blue/green deployment.
    async fn swap(&self, columns: &str, rows: &str) {
        self.create("green.t", columns, rows).await;
        self.control.swap_schemas("blue", "green").unwrap();
        self.control.drop_object("green.t").unwrap();
    }

    /// Runs statements in PostgreSQL, and returns the first value of each row.
    async fn sql(&self, sql: &str) -> Vec<String> {
        let client = self.postgres.as_ref().unwrap().connect().await.unwrap();
        let messages = client.simple_query(sql).await.unwrap();
        let first = |message| match message {
            tokio_postgres::SimpleQueryMessage::Row(row) => {
                Some(row.get(0).unwrap_or("NULL").to_owned())
            }
            _ => None,
        };
        messages.into_iter().filter_map(first).collect()
    }

    /// Sends a request to OpenSearch or turbopuffer. `None` if something does not exist.
    async fn http(&self, method: &str, path: &str, body: &str) -> Option<Value> {
        if let Some(search) = &self.search {
            let path = path.replace("ALIAS", &search.alias);
            let body = body.replace("ALIAS", &search.alias);
            return search
                .ask(method, &path, &body.parse().unwrap())
                .await
                .unwrap();
        }
        let url = format!("{}/v2/namespaces{path}", self.world.turbopuffer.url());
        let request = reqwest::Client::new()
            .request(method.parse().unwrap(), url)
            .bearer_auth(e2e::API_KEY);
        let response = request
            .json(&body.parse::<Value>().unwrap())
            .send()
            .await
            .unwrap();
        Some(response.error_for_status().unwrap().json().await.unwrap())
    }

    fn spawn(&self, command: &str) -> Host {
        let file = self.world.config_file(&self.config).unwrap();
        let mut arguments: Vec<&OsStr> = command.split(' ').map(AsRef::as_ref).collect();
        arguments.extend([
            self.component.as_os_str(),
            "--config".as_ref(),
            file.as_os_str(),
        ]);
        Host::start_with(&arguments, file.parent().unwrap()).unwrap()
    }

    async fn command(&self, command: &str) -> Ended {
        self.spawn(command).end(PATIENCE).await.unwrap()
    }

    async fn running(&self) -> Host {
        let mut host = self.spawn("run");
        self.caught_up(&mut host).await;
        host
    }

    /// `None` also while no view has a namespace or index.
    async fn committed(&self) -> Option<Committed> {
        match &self.search {
            Some(search) => search.committed().await.ok()?,
            None => self.world.target.committed().await.ok()?,
        }
    }

    async fn now(&self) -> u64 {
        self.world
            .now(&Table {
                name: "u".into(),
                columns: Vec::new(),
            })
            .await
            .unwrap()
    }

    /// Waits for two commits, because aliases move after the first.
    async fn caught_up(&self, host: &mut Host) {
        let mut wait = Wait::new("two commits");
        let mut time = self.now().await;
        let mut commits = 0;
        let reader = match &self.postgres {
            Some(postgres) => Some(postgres.connect().await.unwrap()),
            None => None,
        };
        while commits < 2 {
            wait.pending_on(host, commits).await.unwrap();
            let frontier = match &reader {
                Some(reader) => {
                    // The table does not exist before the first start.
                    let row = reader
                        .query_one("SELECT max(frontier)::text FROM mz_wasm_sink", &[])
                        .await;
                    row.ok()
                        .and_then(|row| row.get::<_, Option<&str>>(0)?.parse().ok())
                }
                None => self.committed().await.map(|committed| committed.frontier),
            };
            // A frontier in the far future is one that the worker has yet to move back.
            let later = time + 1..time + 3_600_000;
            if let Some(frontier) = frontier.filter(|frontier| later.contains(frontier)) {
                time = frontier;
                commits += 1;
            }
        }
    }

    async fn verified(&self, host: &mut Host) {
        self.caught_up(host).await;
        let report = self.command("verify").await.assert_clean();
        assert!(!report.contains("not compared"), "{report}");
    }
}

async fn stop(host: Host) -> String {
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean()
}
