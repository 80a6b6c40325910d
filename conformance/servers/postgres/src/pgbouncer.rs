//! PgBouncer in front of a cluster.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use crate::cluster::{Cluster, free_port};
use crate::programs::{self, Account};
use crate::server::Server;
use crate::{PASSWORD, SUPERUSER, url};

/// It starts in a few milliseconds.
const START_LIMIT: Duration = Duration::from_secs(20);

/// When a client gives its server connection back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolMode {
    /// When the client disconnects.
    Session,
    /// At the end of each transaction. Then nothing of a session can be relied on: settings,
    /// temporary tables, prepared statements, advisory locks.
    Transaction,
}

/// A running PgBouncer. Dropping this ends it.
pub struct PgBouncer {
    _server: Server,
    address: SocketAddr,
}

impl PgBouncer {
    /// Starts PgBouncer for all databases and roles of the cluster.
    ///
    /// # Errors
    /// When it is not installed, or does not start. The error has its messages.
    pub async fn start(cluster: &Cluster, mode: PoolMode) -> anyhow::Result<Self> {
        let program = programs::pgbouncer()?;
        let account = Account::choose()?;
        let mut server = Server::new(account)?;
        let port = free_port()?;
        let address = (Ipv4Addr::LOCALHOST, port).into();
        let mode = match mode {
            PoolMode::Session => "session",
            PoolMode::Transaction => "transaction",
        };
        let socket = cluster.socket_folder().display();
        let to = cluster.address().port();
        // It asks the server for the passwords of all roles but this one.
        let superuser = format!("\"{SUPERUSER}\" \"{PASSWORD}\"\n");
        let config = format!(
            "[databases]\n\
             * = host={socket} port={to} auth_user={SUPERUSER}\n\
             [pgbouncer]\n\
             listen_addr = 127.0.0.1\n\
             listen_port = {port}\n\
             unix_socket_dir =\n\
             auth_type = scram-sha-256\n\
             auth_file = roles\n\
             pool_mode = {mode}\n"
        );
        std::fs::write(server.folder().join("roles"), superuser)?;
        std::fs::write(server.folder().join("config"), config)?;
        let mut command = account.command(program, server.folder());
        command.arg("config");
        server.run(command)?;
        let is_ready = |_| TcpStream::connect(address).is_ok();
        server.ready(START_LIMIT, is_ready).await?;
        Ok(Self {
            _server: server,
            address,
        })
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL for a role with the password [`PASSWORD`].
    #[must_use]
    pub fn url(&self, role: &str, database: &str) -> String {
        url(self.address, role, database)
    }
}
