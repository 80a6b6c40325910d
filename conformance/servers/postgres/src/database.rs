//! A database for each test, in a cluster that they share.

use std::sync::atomic::Ordering;

use tokio::sync::OnceCell;
use tokio_postgres::Client;

use crate::cluster::Cluster;
use crate::options::Options;
use crate::{SUPERUSER, connect};

/// An empty database and a role of the same name, which owns it and has no other rights.
pub struct Database<'c> {
    cluster: &'c Cluster,
    name: String,
}

/// Creates a database in the one cluster that all tests of this process share. The first call
/// starts it, with the default [`Options`] and room for the connections of many tests at a time.
///
/// # Errors
/// When the cluster does not start or work.
pub async fn database() -> anyhow::Result<Database<'static>> {
    static SHARED: OnceCell<Cluster> = OnceCell::const_new();
    let options = || Options {
        settings: vec![("max_connections", "500")],
        ..Options::default()
    };
    let started = SHARED.get_or_try_init(|| Cluster::start(options()));
    started.await?.database().await
}

impl Cluster {
    /// Creates a database and its owner.
    ///
    /// # Errors
    /// When the server does not run.
    pub async fn database(&self) -> anyhow::Result<Database<'_>> {
        let number = self.databases.fetch_add(1, Ordering::Relaxed);
        let name = format!("test_{number}");
        self.create_role(&name).await?;
        let admin = self.connect().await?;
        admin
            .batch_execute(&format!("CREATE DATABASE {name} OWNER {name}"))
            .await?;
        Ok(Database {
            cluster: self,
            name,
        })
    }

    /// Creates a role that can log in with [`PASSWORD`](crate::PASSWORD) and has no rights.
    ///
    /// # Errors
    /// When the role exists or the server does not run.
    pub async fn create_role(&self, name: &str) -> anyhow::Result<()> {
        let create = format!(
            "CREATE ROLE \"{name}\" LOGIN PASSWORD '{}'",
            crate::PASSWORD
        );
        Ok(self.connect().await?.batch_execute(&create).await?)
    }
}

impl Database<'_> {
    /// The name of the database and of its owner.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The cluster that has the database.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        self.cluster
    }

    /// The URL for the owner.
    #[must_use]
    pub fn url(&self) -> String {
        self.cluster.url(&self.name, &self.name)
    }

    /// Connects as the owner.
    ///
    /// # Errors
    /// When the server refuses the connection.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        connect(&self.url()).await
    }

    /// Connects as the superuser.
    ///
    /// # Errors
    /// When the server refuses the connection.
    pub async fn connect_as_superuser(&self) -> anyhow::Result<Client> {
        connect(&self.cluster.url(SUPERUSER, &self.name)).await
    }
}
