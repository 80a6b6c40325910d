//! The built-in sinks, each with a server to write to.

use anyhow::{Context, Result};
use pg_proxy::Proxy;
use postgres_server::Database;
use queue_sim::Service;

use crate::postgres::TABLE;

/// A built-in sink.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sink {
    Postgres,
    Redis,
    Turbopuffer,
    OpenSearch,
    Webhook,
    RedisStreams,
    Queue(Service),
}

impl Sink {
    /// The sinks that store rows, and can read them back.
    pub const STORES: &[Self] = Self::ALL.split_at(4).0;

    pub const ALL: &[Self] = &[
        Self::Postgres,
        Self::Redis,
        Self::Turbopuffer,
        Self::OpenSearch,
        Self::Webhook,
        Self::RedisStreams,
        Self::Queue(Service::Sqs),
        Self::Queue(Service::PubSub),
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Redis => "redis",
            Self::Turbopuffer => "turbopuffer",
            Self::OpenSearch => "opensearch",
            Self::Webhook => "webhook",
            Self::RedisStreams => "redis-streams",
            Self::Queue(service) => service.sink(),
        }
    }

    pub fn stores_rows(self) -> bool {
        Self::STORES.contains(&self)
    }

    /// The size of a value that [`Target::refuse_large_rows`] makes a dead letter.
    pub fn refused_bytes(self) -> usize {
        match self {
            // The lowest limit of these sinks is 64 KiB.
            Self::Turbopuffer | Self::OpenSearch => 1 << 16,
            _ => 800,
        }
    }
}

/// A running server.
pub enum Target {
    Postgres(Database<'static>, Proxy),
    Redis(redis_server::Server),
    Turbopuffer(turbopuffer_sim::Server),
    OpenSearch(opensearch_sim::Server),
    Webhook(event_receiver::Server),
    Queue(Service, queue_sim::Server),
}

const QUEUE: &str = "bench.fifo";
const CHECKPOINT: &str = "checkpoint.store = 'file:checkpoint'";

/// The memory of a search sink follows its requests in flight, so these are small like the buffer.
const SMALL_REQUESTS: &str = "sink.max_request_bytes = 524288";

impl Target {
    pub async fn start(sink: Sink) -> Result<Self> {
        Ok(match sink {
            Sink::Postgres => {
                let database = postgres_server::database().await?;
                let proxy = Proxy::start(database.cluster().address()).await?;
                Self::Postgres(database, proxy)
            }
            Sink::Redis | Sink::RedisStreams => {
                Self::Redis(redis_server::Server::start(&[]).await?)
            }
            Sink::Turbopuffer => {
                Self::Turbopuffer(turbopuffer_sim::Server::start(Default::default()).await?)
            }
            Sink::OpenSearch => {
                Self::OpenSearch(opensearch_sim::Server::start(Default::default()).await?)
            }
            Sink::Webhook => Self::Webhook(event_receiver::Server::start().await?),
            Sink::Queue(service) => {
                let server = queue_sim::Server::start(service).await?;
                server.create(QUEUE);
                Self::Queue(service, server)
            }
        })
    }

    pub fn url(&self) -> String {
        match self {
            Self::Postgres(database, proxy) => {
                postgres_server::url(proxy.address(), database.name(), database.name())
            }
            Self::Redis(server) => server.url(),
            Self::Turbopuffer(server) => server.url(),
            Self::OpenSearch(server) => server.url(),
            Self::Webhook(server) => server.url(),
            Self::Queue(_, server) => server.url(),
        }
    }

    /// The settings that connect the sink to this server, as dotted keys.
    pub fn settings(&self) -> String {
        let url = self.url();
        let grant = format!("grants.http = ['{url}']");
        match self {
            Self::Postgres(..) => {
                format!("postgres.main.url = '{url}'\nsink.on_violation = 'reject'")
            }
            Self::Redis(_) => format!("capabilities.redis.main.url = '{url}'"),
            Self::Turbopuffer(_) => format!(
                "{grant}\nsink.base_url = '{url}'\nsink.namespace = 'bench'\n{SMALL_REQUESTS}\n\
                 secrets.turbopuffer_api_key = {{ env = 'API_KEY', hosts = ['{url}'] }}"
            ),
            Self::OpenSearch(_) => {
                format!("{grant}\nsink.url = '{url}'\nsink.index = 'bench'\n{SMALL_REQUESTS}")
            }
            Self::Webhook(_) => format!("{grant}\n{CHECKPOINT}\nsink.url = '{url}/events'"),
            Self::Queue(service, _) => service.config(&url, QUEUE, "API_KEY") + CHECKPOINT,
        }
    }

    /// Makes rows with a value of [`Sink::refused_bytes`] dead letters, or accepts them again. Returns
    /// the settings that this needs.
    pub async fn refuse_large_rows(&self, refuses: bool) -> Result<&'static str> {
        let setting = match self {
            Self::Postgres(database, _) => {
                let change = if refuses {
                    "ADD CONSTRAINT small CHECK (length(note) < 700)"
                } else {
                    "DROP CONSTRAINT small"
                };
                let statement = format!("ALTER TABLE {TABLE} {change}");
                database.connect().await?.batch_execute(&statement).await?;
                ""
            }
            Self::Redis(_) => "sink.max_row_bytes = 700",
            Self::Turbopuffer(_) | Self::OpenSearch(_) => "sink.max_request_bytes = 65536",
            Self::Webhook(_) | Self::Queue(..) => "sink.max_bytes = 700",
        };
        Ok(if refuses { setting } else { "" })
    }

    /// The number of requests so far: round trips for PostgreSQL, and commands for Redis, including
    /// those within scripts.
    pub async fn requests(&self) -> Result<u64> {
        let total = |server: &emulator::Server| {
            let counts = server.request_counts();
            counts.iter().map(|route| route.count).sum()
        };
        Ok(match self {
            Self::Postgres(_, proxy) => proxy.round_trips() as u64,
            Self::Redis(server) => {
                let info: String = server.query(&["INFO", "stats"]).await?;
                let mut lines = info.lines();
                let count = lines.find_map(|line| line.strip_prefix("total_commands_processed:"));
                count.context("no count of commands")?.parse()?
            }
            Self::Turbopuffer(server) => total(server),
            Self::OpenSearch(server) => total(server),
            Self::Webhook(server) => server.arrived() as u64,
            Self::Queue(_, server) => total(server),
        })
    }
}
