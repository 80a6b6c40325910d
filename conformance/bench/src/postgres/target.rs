//! The PostgreSQL server that all contenders write to.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::{Bytes, BytesMut};
use futures::{SinkExt, TryStreamExt};
use postgres_server::{Cluster, Options};
use tokio_postgres::Client;

use crate::process::{self, Process};

/// The server must not do at some time during a run what it leaves out in others. So it writes no
/// checkpoint of its own and no new files for its log, and does not clean up.
const SETTINGS: [(&str, &str); 3] = [
    ("autovacuum", "off"),
    ("max_wal_size", "8GB"),
    ("min_wal_size", "2GB"),
];

/// How often the checkpoint is looked at. This is the error of a measurement.
const LOOK: Duration = Duration::from_millis(5);

/// The bytes that are sent in one message of a COPY.
const PIECE: usize = 64 << 10;

/// A server with its own data. It waits for the disk at each commit, as servers do by default.
pub struct Target {
    cluster: Cluster,
    database: String,
    owner: Client,
    admin: Client,
}

impl Target {
    /// Starts the server.
    pub async fn start() -> anyhow::Result<Self> {
        let options = Options {
            settings: SETTINGS.to_vec(),
            durable: true,
            ..Options::default()
        };
        let cluster = Cluster::start(options).await?;
        let database = cluster.database().await?;
        let owner = database.connect().await?;
        let database = database.name().to_owned();
        Ok(Self {
            admin: cluster.connect().await?,
            cluster,
            database,
            owner,
        })
    }

    /// The URL for the owner of the database.
    pub fn url(&self) -> String {
        self.cluster.url(&self.database, &self.database)
    }

    /// The URL for the owner through a proxy.
    pub fn url_at(&self, proxy: SocketAddr) -> String {
        postgres_server::url(proxy, &self.database, &self.database)
    }

    /// The address of the server.
    pub fn address(&self) -> SocketAddr {
        self.cluster.address()
    }

    /// Prepares psql for one command.
    pub fn psql(&self, command: &str) -> Command {
        let mut psql = Command::new(self.cluster.program("psql"));
        psql.args(["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1"]);
        psql.args(["--dbname", &self.url(), "--command", command]);
        psql
    }

    /// Empties the table that a sink has created, and forgets the sink's checkpoint.
    pub async fn empty(&self, table: &str) -> anyhow::Result<()> {
        self.run(&format!("TRUNCATE {table}, mz_wasm_sink")).await
    }

    /// Drops all tables, so that the next sink finds nothing of another build.
    pub async fn drop_tables(&self) -> anyhow::Result<()> {
        self.run("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
            .await
    }

    /// Gives a table exactly these rows, which are in the text format of COPY, and stores a checkpoint
    /// that other programs than the sink can change.
    pub async fn restore(&self, table: &str, rows: &Bytes) -> anyhow::Result<()> {
        self.empty(table).await?;
        self.copy_in(&format!("COPY {table} FROM STDIN"), rows)
            .await?;
        self.run("INSERT INTO mz_wasm_sink VALUES ('other', '')")
            .await?;
        self.settle().await
    }

    /// Runs statements as the owner of the database.
    pub async fn run(&self, sql: &str) -> anyhow::Result<()> {
        Ok(self.owner.batch_execute(sql).await?)
    }

    /// Does what the server would do later, so that no run has to do the work of the one before.
    pub async fn settle(&self) -> anyhow::Result<()> {
        self.run("ANALYZE").await?;
        Ok(self.admin.batch_execute("CHECKPOINT").await?)
    }

    /// Waits until the sink with the id `bench` has committed this frontier, in milliseconds since
    /// 1970.
    pub async fn committed(&self, sink: &mut Process, frontier: u64) -> anyhow::Result<()> {
        let exists = "SELECT to_regclass('mz_wasm_sink') IS NOT NULL";
        self.is_true(sink, exists).await?;
        let reached = format!(
            "SELECT EXISTS (SELECT FROM mz_wasm_sink WHERE sink_id = 'bench' AND frontier >= {frontier})"
        );
        self.is_true(sink, &reached).await
    }

    /// Returns the checkpoint of the sink with the id `bench`, if there is one.
    pub async fn checkpoint(&self) -> Option<String> {
        let sql = "SELECT checkpoint FROM mz_wasm_sink WHERE sink_id = 'bench'";
        Some(self.owner.query_one(sql, &[]).await.ok()?.get(0))
    }

    async fn is_true(&self, sink: &mut Process, sql: &str) -> anyhow::Result<()> {
        let statement = self.owner.prepare(sql).await?;
        while !self
            .owner
            .query_one(&statement, &[])
            .await?
            .get::<_, bool>(0)
        {
            sink.check_running()?;
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    /// Notes from now on what the sink commits; see [`frontiers`](Self::frontiers).
    pub async fn note_frontiers(&self) -> anyhow::Result<()> {
        self.run(
            "CREATE TABLE noted (frontier numeric(20));
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                'BEGIN INSERT INTO noted VALUES (NEW.frontier); RETURN NEW; END';
            CREATE TRIGGER note AFTER UPDATE ON mz_wasm_sink FOR EACH ROW EXECUTE FUNCTION note()",
        )
        .await
    }

    /// The frontiers of all commits after a given time, in milliseconds since 1970.
    pub async fn frontiers(&self, after: u64) -> anyhow::Result<Vec<u64>> {
        let sql =
            format!("SELECT frontier::text FROM noted WHERE frontier > {after} ORDER BY frontier");
        let rows = self.owner.query(&sql, &[]).await?;
        rows.iter()
            .map(|row| Ok(row.get::<_, &str>(0).parse()?))
            .collect()
    }

    /// A digest of all rows of a table.
    pub async fn digest(&self, table: &str) -> anyhow::Result<String> {
        let sql = format!("SELECT md5(string_agg(t::text, ',' ORDER BY id)) FROM {table} AS t");
        Ok(self.owner.query_one(&sql, &[]).await?.get(0))
    }

    /// Fails unless the table has this many rows.
    pub async fn check_count(&self, table: &str, rows: u64) -> anyhow::Result<()> {
        let sql = format!("SELECT count(*) FROM {table}");
        let found: i64 = self.owner.query_one(&sql, &[]).await?.get(0);
        ensure!(
            u64::try_from(found) == Ok(rows),
            "{table} has {found} rows instead of {rows}"
        );
        Ok(())
    }

    /// Runs a `COPY ... TO STDOUT`.
    pub async fn copy_out(&self, sql: &str) -> anyhow::Result<Bytes> {
        let rows = self.owner.copy_out(sql).await?;
        let add = async |mut all: BytesMut, row: Bytes| {
            all.extend_from_slice(&row);
            Ok(all)
        };
        let all = rows.try_fold(BytesMut::new(), add).await;
        Ok(all.context("copying a table out")?.freeze())
    }

    /// Runs a `COPY ... FROM STDIN`.
    pub async fn copy_in(&self, sql: &str, data: &Bytes) -> anyhow::Result<()> {
        let mut rows = std::pin::pin!(self.owner.copy_in(sql).await?);
        for piece in data.chunks(PIECE) {
            rows.feed(data.slice_ref(piece)).await?;
        }
        rows.finish().await.map(drop).context("copying a table in")
    }

    /// CPU time of all processes of the server.
    pub fn cpu_seconds(&self) -> anyhow::Result<f64> {
        let status = self.cluster.socket_folder().join("data/postmaster.pid");
        let status = std::fs::read_to_string(status)?;
        let id = status.lines().next().context("the server has ended")?;
        process::family_cpu_seconds(id.parse()?)
    }
}
