//! Moves rows between destinations while workers are killed and replaced, the view is swapped, its history
//! is lost and caches are flushed. After each cycle, every destination must have exactly its rows.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::{API_KEY_VARIABLE, Host, PATIENCE, Random, World};
use queue_sim::Service;
use redis_server::Server;
use serde_json::{Value, json};

const VIEW: &str = "materialize.public.orders";
const KEYS: u64 = 40;
const TENANTS: u64 = 6;

/// Rows that never change: enough for several pieces, so that a kill can fall between them.
const STATIC_ROWS: u64 = 1200;

const QUEUE: &str = "orders.fifo";
const PREVIOUS_ROWS: &str = "sink.event_format = 'before-after'";

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// The cycles for each target.
    #[arg(long, default_value_t = 30)]
    cycles: u32,
    /// Run only the targets whose name contains this.
    #[arg(long, default_value = "")]
    only: String,
    /// Repeats the plan, but not the moments.
    #[arg(long)]
    seed: Option<u64>,
}

/// The value of each key, by the tenant whose destination has it.
type Rows = BTreeSet<(String, u64, u64)>;

enum Target {
    SortedSets(Vec<Server>),
    /// The settings select the format.
    Streams(Vec<Server>, &'static str),
    /// The server is the emulator, unless `OPENSEARCH_URL` names one.
    Search {
        _emulator: opensearch_sim::Server,
        url: String,
        index: String,
        setting: &'static str,
    },
    Queue(Service, queue_sim::Server),
}

const NAMES: [&str; 8] = [
    "zset",
    "zset-cluster",
    "streams",
    "streams-cluster",
    "opensearch-index",
    "opensearch-alias",
    "sqs",
    "pubsub",
];

/// Fails at the first difference.
pub async fn run(options: &Options) -> Result<()> {
    let mut random = options.seed.map_or_else(Random::new, Random::seeded);
    for name in NAMES
        .into_iter()
        .filter(|name| name.contains(&options.only))
    {
        let target = Target::start(name, &mut random).await?;
        let mut site = Site::start(target, random.fork()).await?;
        for cycle in 0..options.cycles {
            let cycled = site.cycle().await;
            cycled.with_context(|| format!("{name}, cycle {cycle}"))?;
        }
        site.succeed("retire --yes").await?;
        println!(
            "{name}: every destination was right after each of {} cycles",
            options.cycles
        );
    }
    Ok(())
}

struct Site {
    world: World,
    target: Target,
    random: Random,
    /// The table that the view reads.
    table: &'static str,
}

impl Site {
    async fn start(target: Target, random: Random) -> Result<Self> {
        let options = materialize_sim::Options {
            tick: Duration::from_millis(50),
            ..Default::default()
        };
        let world = World::ticking(options).await?;
        let config = format!(
            "sink_id = 'soak'\nmaterialize.url = '{}'\nsource = {{ object = 'orders', key = 'k' }}\n\
             commit.idle_interval = '100ms'\nretry = {{ min_backoff = '20ms', max_backoff = '300ms' }}\n{}",
            world.url(),
            target.settings()
        );
        std::fs::write(world.file("mz-wasm-sink.toml"), config)?;
        for table in ["blue", "green"] {
            let create = format!("CREATE TABLE {table} (k bigint, tenant text, v bigint)");
            let last = KEYS + STATIC_ROWS;
            let fill = format!(
                "INSERT INTO {table} SELECT g, 'static', g FROM generate_series({KEYS}, {last}) g"
            );
            world.sql(&[&create, &fill]).await?;
        }
        let site = Self {
            world,
            target,
            random,
            table: "blue",
        };
        site.create_view().await?;
        Ok(site)
    }

    async fn create_view(&self) -> Result<()> {
        let create = format!(
            "CREATE MATERIALIZED VIEW orders WITH (RETAIN HISTORY FOR '1h') AS SELECT k, tenant, v FROM {}",
            self.table
        );
        self.world.sql(&[&create]).await.map(drop)
    }

    async fn retain_history(&self, duration: &str) -> Result<()> {
        let alter = format!("ALTER MATERIALIZED VIEW orders SET (RETAIN HISTORY FOR '{duration}')");
        self.world.sql(&[&alter]).await.map(drop)
    }

    fn spawn(&self, command: &str) -> Result<Host> {
        let words = Vec::from_iter(command.split(' ').map(OsStr::new));
        let folder = self.world.file("");
        Host::start_from(&folder, &words, &folder, &[])
    }

    async fn succeed(&self, command: &str) -> Result<()> {
        let ended = self.spawn(command)?.end(PATIENCE).await?;
        ensure!(
            ended.code == Some(0),
            "`{command}` has failed: {}",
            ended.output
        );
        Ok(())
    }

    /// Inserts, moves, updates and deletes rows for up to a second.
    async fn change_rows(&mut self) -> Result<()> {
        for _ in 0..self.random.below(20) {
            let table = self.table;
            let key = self.random.below(KEYS);
            let tenant = format!("'t-{}'", self.random.below(TENANTS));
            let value = self.random.below(1000);
            let delete = format!("DELETE FROM {table} WHERE k = {key}");
            let statements = match self.random.below(8) {
                0 => vec![delete],
                1 => vec![format!("DELETE FROM {table} WHERE tenant = {tenant}")],
                2 | 3 => vec![format!(
                    "UPDATE {table} SET tenant = {tenant} WHERE k < {key}"
                )],
                4 => vec![format!(
                    "UPDATE {table} SET v = {value} WHERE tenant = {tenant}"
                )],
                _ => vec![
                    delete,
                    format!("INSERT INTO {table} VALUES ({key}, {tenant}, {value})"),
                ],
            };
            self.world
                .sql(&Vec::from_iter(statements.iter().map(String::as_str)))
                .await?;
            tokio::time::sleep(Duration::from_millis(self.random.below(50))).await;
        }
        Ok(())
    }

    async fn cycle(&mut self) -> Result<()> {
        let mut worker = self.spawn("run")?;
        if self.random.below(4) > 0 {
            worker.until_logged("caught up").await;
        }
        self.change_rows().await?;
        let mut successor = None;
        let event = self.random.below(8);
        match event {
            0 | 1 => {
                // The worker that claims last wins, so the successor must not overtake the start.
                worker.until_logged("claimed the sink").await;
                worker.pause(true)?;
                successor
                    .insert(self.spawn("run")?)
                    .until_logged("caught up")
                    .await;
                self.change_rows().await?;
                worker.pause(false)?;
            }
            2 => {
                self.table = if self.table == "blue" {
                    "green"
                } else {
                    "blue"
                };
                self.world.sql(&["DROP MATERIALIZED VIEW orders"]).await?;
                self.create_view().await?;
            }
            3 => self.target.flush(&mut self.random).await?,
            _ => {}
        }
        self.change_rows().await?;
        let is_replaced = successor.is_some();
        let ended = worker.kill_9()?;
        ensure!(
            ended.code.is_none() || is_replaced,
            "the worker has ended: {}",
            ended.output
        );
        if let Some(successor) = successor {
            let ended = successor.kill_9()?;
            ensure!(
                ended.code.is_none(),
                "the successor has ended: {}",
                ended.output
            );
        }
        self.change_rows().await?;
        match event {
            4 => {
                self.retain_history("1s").await?;
                self.world.lose_history(VIEW).await?;
                self.retain_history("1h").await?;
            }
            5 => self.succeed("resnapshot --yes").await?,
            _ => {}
        }
        self.succeed("run --once").await?;
        self.compare()
            .await
            .with_context(|| format!("after event {event}"))
    }

    async fn compare(&self) -> Result<()> {
        let mut expected = Rows::new();
        for row in self.world.sql(&["SELECT tenant, k, v FROM orders"]).await? {
            let text = |at: usize| row[at].clone().unwrap_or_default();
            expected.insert((text(0), text(1).parse()?, text(2).parse()?));
        }
        let found = self.target.rows().await?;
        let missing = Vec::from_iter(expected.difference(&found).take(10));
        let unexpected = Vec::from_iter(found.difference(&expected).take(10));
        ensure!(
            found == expected,
            "missing: {missing:?}, unexpected: {unexpected:?}"
        );
        if matches!(self.target, Target::SortedSets(_) | Target::Search { .. }) {
            self.succeed("verify").await?;
        }
        Ok(())
    }
}

impl Target {
    async fn start(name: &str, random: &mut Random) -> Result<Self> {
        let primary = async || anyhow::Ok(vec![Server::start(&[]).await?]);
        let queue = async |service| {
            let server = queue_sim::Server::start(service).await?;
            server.create(QUEUE);
            anyhow::Ok(Self::Queue(service, server))
        };
        Ok(match name {
            "zset" => Self::SortedSets(primary().await?),
            "zset-cluster" => Self::SortedSets(Server::cluster().await?),
            "streams" => Self::Streams(primary().await?, PREVIOUS_ROWS),
            "streams-cluster" => Self::Streams(Server::cluster().await?, ""),
            "sqs" => queue(Service::Sqs).await?,
            "pubsub" => queue(Service::PubSub).await?,
            _ => {
                let emulator = opensearch_sim::Server::start(Default::default()).await?;
                Self::Search {
                    url: std::env::var("OPENSEARCH_URL").unwrap_or_else(|_| emulator.url()),
                    _emulator: emulator,
                    index: format!("soak{}", random.below(1 << 40)),
                    setting: if name.ends_with("index") {
                        "index"
                    } else {
                        "alias"
                    },
                }
            }
        })
    }

    fn settings(&self) -> String {
        let redis = |component: &str, nodes: &[Server]| {
            let url = nodes[0].url();
            format!(
                "component.file = 'builtin:{component}'\ncapabilities.redis.main.url = '{url}'\n"
            )
        };
        match self {
            Self::SortedSets(nodes) => {
                redis("redis", nodes)
                    + "sink.views.orders = { format = 'zset', key = 'of:{tenant}', member = 'k', score = 'v' }"
            }
            Self::Streams(nodes, format) => {
                redis("redis-streams", nodes) + "sink.streams.orders = 'of:{tenant}'\n" + format
            }
            Self::Search {
                url,
                index,
                setting,
                ..
            } => {
                let mut names = BTreeMap::from([("index", index.clone())]);
                names.insert(setting, format!("{index}-{{tenant}}"));
                let names = names
                    .iter()
                    .map(|(name, value)| format!("sink.{name} = '{value}'\n"));
                format!(
                    "component.file = 'builtin:opensearch'\ngrants.http = ['{url}']\nsink.url = '{url}'\n\
                     sink.retired_grace = '1s'\n{}",
                    String::from_iter(names)
                )
            }
            Self::Queue(service, server) => {
                let group = match service {
                    Service::Sqs => "message_group",
                    Service::PubSub => "ordering_key",
                };
                format!(
                    "component.file = 'builtin:{}'\ncheckpoint.store = 'file:checkpoint'\n{PREVIOUS_ROWS}\n\
                     sink.{group} = '{{tenant}}'\nsink.attributes.tenant = '{{tenant}}'\n{}",
                    service.sink(),
                    service.config(&server.url(), QUEUE, API_KEY_VARIABLE)
                )
            }
        }
    }

    /// Empties one primary of a cache.
    async fn flush(&self, random: &mut Random) -> Result<()> {
        if let Self::SortedSets(nodes) = self {
            let node = &nodes[random.below(nodes.len() as u64) as usize];
            node.cli(&["FLUSHALL"]).await?;
        }
        Ok(())
    }

    /// Reads the rows in each tenant's destination.
    async fn rows(&self) -> Result<Rows> {
        let mut rows = Rows::new();
        match self {
            Self::SortedSets(nodes) => {
                for (node, key) in keys(nodes).await? {
                    let command = ["ZRANGE", &key, "0", "-1", "WITHSCORES"];
                    let entries: Vec<(u64, u64)> = node.query(&command).await?;
                    rows.extend(
                        entries
                            .into_iter()
                            .map(|(k, v)| (key[3..].to_owned(), k, v)),
                    );
                }
            }
            Self::Streams(nodes, _) => {
                for (node, key) in keys(nodes).await? {
                    let entries: Vec<(String, BTreeMap<String, String>)> =
                        node.query(&["XRANGE", &key, "-", "+"]).await?;
                    let mut events = Vec::new();
                    for (_, fields) in entries {
                        let row: Value = serde_json::from_str(&fields["row"])?;
                        let timestamp: u64 = fields["timestamp"].parse()?;
                        events.push(
                            json!({ "op": fields["op"], "timestamp": timestamp, "row": row }),
                        );
                    }
                    // The last event of a row that has left can be its update.
                    rows.extend(consume(events)?.into_iter().filter(|row| row.0 == key[3..]));
                }
            }
            Self::Search { url, index, .. } => {
                let tenants = (0..TENANTS).map(|tenant| format!("t-{tenant}"));
                for tenant in tenants.chain(["static".into()]) {
                    for (_, k, v) in search(&format!("{url}/{index}-{tenant}")).await? {
                        rows.insert((tenant.clone(), k, v));
                    }
                }
                let covered = search(&format!("{url}/{index}")).await?;
                ensure!(
                    covered == rows,
                    "the alias of all rows differs from those of the tenants"
                );
            }
            Self::Queue(_, server) => {
                let mut events = Vec::new();
                for message in server.messages(QUEUE) {
                    let event: Value = serde_json::from_slice(&message.body)?;
                    let tenant = &event["row"]["tenant"];
                    let is_routed =
                        *tenant == message.group && *tenant == message.attributes["tenant"];
                    ensure!(
                        is_routed,
                        "a message has another tenant's metadata: {event}"
                    );
                    events.push(event);
                }
                rows = consume(events)?;
            }
        }
        Ok(rows)
    }
}

async fn keys(nodes: &[Server]) -> Result<Vec<(&Server, String)>> {
    let mut all = Vec::new();
    for node in nodes {
        let keys: Vec<String> = node.query(&["KEYS", "of:*"]).await?;
        all.extend(keys.into_iter().map(|key| (node, key)));
    }
    Ok(all)
}

fn parse_row(row: &Value) -> Result<(String, u64, u64)> {
    let parsed = || {
        Some((
            row["tenant"].as_str()?.into(),
            row["k"].as_u64()?,
            row["v"].as_u64()?,
        ))
    };
    parsed().with_context(|| format!("not a row: {row}"))
}

/// The rows of a consumer that ignores late events.
fn consume(mut events: Vec<Value>) -> Result<Rows> {
    events.sort_by_key(|event| event["timestamp"].as_u64());
    let last = BTreeMap::from_iter(
        events
            .iter()
            .map(|event| (event["row"]["k"].as_u64(), event)),
    );
    let puts = last.values().filter(|event| event["op"] == "put");
    puts.map(|event| parse_row(&event["row"])).collect()
}

/// The rows under the alias at `url`, which need not exist.
async fn search(url: &str) -> Result<Rows> {
    let response = reqwest::get(format!("{url}/_search?size=10000")).await?;
    if response.status() == 404 {
        return Ok(Rows::new());
    }
    let found: Value = response.error_for_status()?.json().await?;
    let hits = found["hits"]["hits"].as_array().context("no hits")?;
    hits.iter().map(|hit| parse_row(&hit["_source"])).collect()
}
