//! The starts, restarts and upgrades that the manual describes log no warning with the default settings.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use e2e::{Ended, Host, PATIENCE, Search, Table, World};
use materialize_sim::Options;

/// How far the last commit must be behind for a restart to read a backlog, in milliseconds.
const BACKLOG: u64 = 3000;

/// Three tables of one row, and a sink for them.
struct Deployment {
    world: World,
    config: String,
}

impl Deployment {
    async fn new(world: World, retention: &str, sink: &str) -> Self {
        for name in ["a", "b", "c"] {
            let create = format!("CREATE TABLE {name} (k int NOT NULL, v text) {retention}");
            let insert = format!("INSERT INTO {name} VALUES (1, 'a')");
            world.sql(&[&create, &insert]).await.unwrap();
        }
        let views = ["a", "b", "c"].map(|name| format!("{{ object = '{name}', key = 'k' }}"));
        let config = format!(
            "sink_id = 's'\nmaterialize.url = '{}'\nsource.views = [{}]\n{sink}",
            world.url(),
            views.join(", ")
        );
        Self { world, config }
    }

    fn start(&self, command: &str) -> Host {
        let file = self.world.config_file(&self.config).unwrap();
        let mut words: Vec<_> = command.split(' ').map(AsRef::as_ref).collect();
        words.extend(["--config".as_ref(), file.as_os_str()]);
        Host::start_with(&words, &self.world.file("")).unwrap()
    }

    async fn running(&self) -> Host {
        let mut host = self.start("run");
        host.until_logged("caught up").await;
        host
    }

    async fn now(&self) -> u64 {
        let table = Table {
            name: "a".into(),
            columns: Vec::new(),
        };
        self.world.now(&table).await.unwrap()
    }
}

async fn ends_quietly(host: Host, code: i32) {
    let Ended {
        code: found,
        output,
        ..
    } = host.end(PATIENCE).await.unwrap();
    assert_eq!(found, Some(code), "{output}");
    // An event sink cannot tell its first start from one after it has lost all of its state.
    let is_expected =
        |line: &str| line.contains("starting from scratch") && output.contains("epoch=1");
    let mut warnings = output.lines().filter(|line| line.contains("WARN"));
    assert!(warnings.all(is_expected), "{output}");
}

async fn stops_quietly(host: Host) {
    host.terminate().unwrap();
    ends_quietly(host, 0).await;
}

/// `sink` returns the settings for a new target.
async fn starts_quietly(sink: impl AsyncFn(&World) -> String) {
    // Without RETAIN HISTORY, only an overlap keeps the history, as in an upgrade.
    let stock = Options {
        stock: true,
        ..Options::default()
    };
    let world = World::simulated(stock).await.unwrap();
    let settings = sink(&world).await;
    let deployment = Deployment::new(world, "", &settings).await;
    let mut old = deployment.running().await;
    let committed = deployment.now().await;
    let has_backlog = async |_: &Host| deployment.now().await > committed + BACKLOG;
    old.until("a backlog", has_backlog).await;
    let new = deployment.running().await;
    ends_quietly(old, 3).await;
    stops_quietly(new).await;

    let world = World::simulated(Options::default()).await.unwrap();
    let settings = sink(&world).await;
    let deployment = Deployment::new(world, "WITH (RETAIN HISTORY FOR '1h')", &settings).await;
    ends_quietly(deployment.start("run --once"), 0).await;
    stops_quietly(deployment.running().await).await;
    ends_quietly(deployment.start("run --once"), 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn turbopuffer_starts_quietly() {
    starts_quietly(async |world| {
        let url = world.turbopuffer.url();
        format!(
            "component.file = 'builtin:turbopuffer'\ngrants.http = ['{url}']\n\
             secrets.turbopuffer_api_key = {{ env = 'TURBOPUFFER_API_KEY', hosts = ['{url}'] }}\n\
             sink = {{ base_url = '{url}', namespace = 'n' }}"
        )
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_webhook_starts_quietly() {
    let receiver = event_receiver::Server::start().await.unwrap();
    let url = receiver.url();
    starts_quietly(async |_| {
        format!(
            "component.file = 'builtin:webhook'\ncheckpoint.store = 'file:s.checkpoint'\n\
             grants.http = ['{url}']\nsink.url = '{url}/hook'"
        )
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_starts_quietly() {
    starts_quietly(async |_| {
        let url = postgres_server::database().await.unwrap().url();
        format!("component.file = 'builtin:postgres'\npostgres.main.url = '{url}'")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn opensearch_starts_quietly() {
    let servers = [Search::emulated().await, Search::emulated().await].map(Result::unwrap);
    let used = AtomicUsize::new(0);
    starts_quietly(async |_| {
        let url = servers[used.fetch_add(1, Relaxed)].server.url();
        format!(
            "component.file = 'builtin:opensearch'\ngrants.http = ['{url}']\n\
             secrets.key = {{ env = 'TURBOPUFFER_API_KEY', hosts = ['{url}'] }}\n\
             sink = {{ url = '{url}', index = 'n', headers.authorization = 'Bearer {{{{secret:key}}}}' }}"
        )
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn redis_and_redis_streams_start_quietly() {
    let durable = ["appendonly yes"];
    let server = redis_server::Server::start(&durable).await.unwrap();
    for sink in ["redis", "redis-streams"] {
        starts_quietly(async |_| {
            server.query::<()>(&["FLUSHALL"]).await.unwrap();
            let url = server.url();
            format!("component.file = 'builtin:{sink}'\ncapabilities.redis.main.url = '{url}'")
        })
        .await;
    }
}
