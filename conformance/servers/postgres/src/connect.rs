//! How clients reach a server.

use std::net::SocketAddr;

use anyhow::Context;
use tokio_postgres::{Client, NoTls};

/// The superuser of every cluster.
pub const SUPERUSER: &str = "postgres";

/// The password of every role that this crate creates, and of the superuser.
pub const PASSWORD: &str = "not-a-secret";

/// The URL for a role that has [`PASSWORD`], for example through a proxy at `address`.
#[must_use]
pub fn url(address: SocketAddr, role: &str, database: &str) -> String {
    format!("postgres://{role}:{PASSWORD}@{address}/{database}")
}

/// Connects without TLS. The connection works as long as the current tokio runtime.
///
/// # Errors
/// When there is no server, or it refuses the connection.
pub async fn connect(url: &str) -> anyhow::Result<Client> {
    let (client, connection) = (tokio_postgres::connect(url, NoTls).await)
        .context("connecting to the PostgreSQL server of this test")?;
    // Its errors come to the client, too.
    tokio::spawn(connection);
    Ok(client)
}
