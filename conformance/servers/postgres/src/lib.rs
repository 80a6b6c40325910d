//! Real PostgreSQL servers for tests, soaks and benchmarks.
//!
//! Most tests need an empty database of their own. [`database`] creates one in a cluster that all
//! tests of the process share:
//!
//! ```no_run
//! # async fn test() -> anyhow::Result<()> {
//! let database = postgres_server::database().await?;
//! let client = database.connect().await?;
//! client.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").await?;
//! println!("the sink under test connects to {}", database.url());
//! # Ok(())
//! # }
//! ```
//!
//! A test that changes settings, or stops the server, starts a [`Cluster`] for itself:
//!
//! ```no_run
//! # async fn test() -> anyhow::Result<()> {
//! use postgres_server::{Cluster, Options};
//!
//! let mut cluster = Cluster::start(Options {
//!     settings: vec![("synchronous_commit", "off")],
//!     ..Options::default()
//! })
//! .await?;
//! let url = cluster.database().await?.url();
//! cluster.crash().await?;
//! cluster.restart().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Each cluster has a temporary folder and a free port on 127.0.0.1. Its processes end and its
//! folder is removed when it is dropped, and also when the test's process fails or is killed. The
//! servers never run as root: root uses the user `postgres` or `nobody` for them.

mod cluster;
mod connect;
mod database;
mod options;
mod pgbouncer;
mod programs;
mod server;
mod template;
mod tls;

pub use cluster::Cluster;
pub use connect::{PASSWORD, SUPERUSER, connect, url};
pub use database::{Database, database};
pub use options::Options;
pub use pgbouncer::{PgBouncer, PoolMode};
