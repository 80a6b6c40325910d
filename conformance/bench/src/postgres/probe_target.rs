//! The servers that a [`Probe`](super::probe::Probe) can deliver to.

use anyhow::Result;
use postgres_server::{Cluster, Options};
use serde_json::json;
use tokio_postgres::Client;

/// The value that marks a damaged row.
const DAMAGED: &str = "damaged";

/// A running server, with the views `bench` and `probe` once a sink has written them.
pub enum ProbeTarget {
    /// A database with a table for each view.
    Postgres {
        client: Box<Client>,
        url: String,
        _cluster: Box<Cluster>,
    },
    /// A server with a JSON string for each row.
    Redis(Box<redis_server::Server>),
}

impl ProbeTarget {
    /// Starts the server for the built-in sink `postgres` or `redis`.
    pub async fn start(sink: &str) -> Result<Self> {
        if sink == "redis" {
            return Ok(Self::Redis(redis_server::Server::start(&[]).await?.into()));
        }
        let cluster = Cluster::start(Options::default()).await?;
        let database = cluster.database().await?;
        Ok(Self::Postgres {
            client: database.connect().await?.into(),
            url: database.url(),
            _cluster: cluster.into(),
        })
    }

    /// The line of a sink's configuration that names this server.
    pub fn setting(&self) -> String {
        match self {
            Self::Postgres { url, .. } => format!("postgres.main.url = {}", json!(url)),
            Self::Redis(server) => format!("capabilities.redis.main.url = {}", json!(server.url())),
        }
    }

    /// Whether the row `id` of the view `probe` has arrived.
    pub async fn has_probe(&self, id: i64) -> Result<bool> {
        match self {
            Self::Postgres { client, .. } => {
                let select = format!("SELECT FROM probe WHERE id = {id}");
                // The table does not exist before the first commit.
                Ok(matches!(client.query_typed(&select, &[]).await, Ok(rows) if !rows.is_empty()))
            }
            Self::Redis(server) => server.query(&["EXISTS", &format!("probe:{id}")]).await,
        }
    }

    /// Overwrites a value in the row `id` of the view `bench`.
    pub async fn damage(&self, id: u64) -> Result<()> {
        match self {
            Self::Postgres { client, .. } => {
                let update = format!("UPDATE bench SET note = '{DAMAGED}' WHERE id = {id}");
                Ok(client.batch_execute(&update).await?)
            }
            Self::Redis(server) => {
                let key = format!("bench:{id}");
                let row: String = server.query(&["GET", &key]).await?;
                let row = row.replace("of a table", DAMAGED);
                server.query(&["SET", &key, &row]).await
            }
        }
    }

    /// Whether the row `id` still has the value that [`Self::damage`] wrote.
    pub async fn is_damaged(&self, id: u64) -> Result<bool> {
        let text: String = match self {
            Self::Postgres { client, .. } => {
                let select = format!("SELECT note FROM bench WHERE id = {id}");
                client.query_one(&select, &[]).await?.get(0)
            }
            Self::Redis(server) => server.query(&["GET", &format!("bench:{id}")]).await?,
        };
        Ok(text.contains(DAMAGED))
    }
}
