//! Measures sinks with embeddings at the services' real latency: 165 ms for a write to turbopuffer, 10 ms
//! for a query, and 200 ms for 256-dimensional embeddings. The sinks have their default settings.
//!
//! | workload | aim |
//! | --- | --- |
//! | `commit`: a new row in each of 200 tenants | 2.5 times the time without embeddings, and 10 requests for them |
//! | `tenants`: a snapshot with 10 rows for each tenant | 1.4 times what its writes alone need, in 400 MiB |
//! | `single`: a snapshot into one namespace | 0.9 of the throughput of `python/embedding_loader.py`, on a third of its CPU |
//! | `postgres`, `opensearch`: a snapshot with those sinks | several requests for embeddings in flight |

pub mod service;

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use materialize_sim::Column;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::contender::configuration;
use crate::process::{Process, Usage};
use crate::{Built, mib, postgres, start, target};
use service::{DIMENSIONS, Service};

const CHANGED_TENANTS: u64 = 200;
const ROWS_PER_TENANT: u64 = 10;

/// What two writes cost a tenant: 165 ms each, with 16 in flight.
const SECONDS_PER_TENANT: f64 = 2.0 * 0.165 / 16.0;

const POLL: Duration = Duration::from_millis(20);

/// What `--distant` measures.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Rows without embeddings, with network delay.
    Rows,
    /// A new row in each of 200 tenants.
    Commit,
    /// A snapshot into a namespace for each tenant.
    Tenants,
    /// A snapshot into one namespace.
    Single,
    /// A snapshot with the PostgreSQL sink.
    Postgres,
    /// A snapshot with the OpenSearch sink.
    Opensearch,
}

/// How much `--distant` measures.
#[derive(clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// With `--distant`: what to measure.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "rows,commit,tenants,single"
    )]
    pub workloads: Vec<Workload>,
    /// With `--distant`: the tenants of each snapshot.
    #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
    tenants: Vec<u64>,
    /// With `--distant`: rows that are embedded into one namespace, table or index.
    #[arg(long, default_value_t = 100_000)]
    embedded_rows: u64,
    /// With `--distant`: the least time between two log entries of a namespace, for each pass.
    #[arg(long, value_delimiter = ',', default_value = "0,1000")]
    log_interval_ms: Vec<u64>,
}

/// Measures the workloads with embeddings and prints them.
pub async fn measure(arguments: &Arguments, built: &Built, python: &Path) -> Result<()> {
    let has = |workload| arguments.workloads.contains(&workload);
    let mut bench = Bench {
        built,
        log_interval_ms: 0,
        service: Service::start().await?,
        client: reqwest::Client::new(),
    };
    if has(Workload::Postgres) {
        bench.postgres(arguments.embedded_rows).await?;
    }
    if has(Workload::Opensearch) {
        bench.opensearch(arguments.embedded_rows).await?;
    }
    for &interval in &arguments.log_interval_ms {
        bench.log_interval_ms = interval;
        println!("\nat least {interval} ms between two log entries of a namespace");
        if has(Workload::Commit) {
            bench.commits().await?;
        }
        if has(Workload::Tenants) {
            for &tenants in arguments.tenants.iter() {
                let run = bench.snapshot(tenants * ROWS_PER_TENANT, tenants).await?;
                let ratio = run.seconds / (tenants as f64 * SECONDS_PER_TENANT);
                println!("  {tenants} tenants: {run}; {ratio:.2} times its writes alone (aim 1.4)");
            }
        }
        if has(Workload::Single) {
            let sink = bench.snapshot(arguments.embedded_rows, 0).await?;
            let loader = bench.loader(python, arguments.embedded_rows).await?;
            println!(
                "  one namespace: {sink}\n  the loader: {loader}\n  \
                 {:.2} of its throughput (aim 0.9) on {:.2} of its CPU (aim 0.33)",
                loader.seconds / sink.seconds,
                sink.usage.cpu_seconds / loader.usage.cpu_seconds,
            );
        }
    }
    Ok(())
}

struct Bench<'a> {
    built: &'a Built,
    log_interval_ms: u64,
    service: Service,
    client: reqwest::Client,
}

struct Run {
    rows: u64,
    seconds: f64,
    usage: Usage,
    embedding_requests: u64,
}

impl std::fmt::Display for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{:.1} s, {:.0} rows/s, {} requests for embeddings, {:.1} s of CPU, {:.0} MiB",
            self.seconds,
            self.rows as f64 / self.seconds,
            self.embedding_requests,
            self.usage.cpu_seconds,
            mib(self.usage.peak_bytes),
        )
    }
}

impl Bench<'_> {
    async fn commits(&self) -> Result<()> {
        let plain = self.commit(None).await?.seconds;
        println!("  a row in each of {CHANGED_TENANTS} tenants: {plain:.1} s without embeddings");
        for (name, endpoint) in [("external", &*self.service.url), ("native", "turbopuffer")] {
            let run = self.commit(Some(endpoint)).await?;
            println!(
                "    {name}: {:.1} s, {:.2} times that (aim 2.5), {} requests for embeddings (aim 10)",
                run.seconds,
                run.seconds / plain,
                run.embedding_requests,
            );
        }
        Ok(())
    }

    async fn commit(&self, endpoint: Option<&str>) -> Result<Run> {
        let materialize = materialize_sim::Server::start(Default::default()).await?;
        let control = materialize.control();
        let columns = [("id", "bigint"), ("a", "integer"), ("note", "text")];
        let columns = columns.into_iter().map(|(name, ty)| Column::new(name, ty));
        control.create_table("bench", columns.collect::<Result<_, _>>()?, Some(3_600_000))?;
        let insert = |id: u64| {
            let row = |a: u64| [id.to_string(), a.to_string(), format!("row {id} of {a}")];
            let rows = (0..CHANGED_TENANTS).map(|a| (row(a).map(Some).into(), 1));
            control.apply("bench", rows.collect())
        };
        let time = insert(0)?;
        let (_turbopuffer, url) = self.turbopuffer()?;
        let config = self.config(&materialize.url(), &url, true, endpoint);
        let (mut sink, _folder) = self.sink(&self.built.component, &config)?;
        while self.frontier(&url).await? <= time {
            sink.check_running()?;
            tokio::time::sleep(POLL).await;
        }
        // Maintenance follows the first commit, and the log entries of the snapshot must have passed.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let started = Instant::now();
        let requests = self.service.requests();
        let time = insert(1)?;
        let is_done = async || Ok(self.frontier(&url).await? > time);
        let run = self.wait(&mut sink, CHANGED_TENANTS, (started, requests), is_done);
        let run = run.await?;
        target::check_count(&self.client, &url, 2 * CHANGED_TENANTS, CHANGED_TENANTS).await?;
        Ok(run)
    }

    /// Without `tenants`, all rows go to one namespace.
    async fn snapshot(&self, rows: u64, tenants: u64) -> Result<Run> {
        let (_materialize, source) = self.materialize(rows, tenants)?;
        let (_turbopuffer, url) = self.turbopuffer()?;
        let config = self.config(&source, &url, tenants > 0, Some(&self.service.url));
        let before = (Instant::now(), self.service.requests());
        let (mut sink, _folder) = self.sink(&self.built.component, &config)?;
        let is_done = async || target::is_committed(&self.client, &url).await;
        let run = self.wait(&mut sink, rows, before, is_done).await?;
        target::check_count(&self.client, &url, rows, tenants.max(1)).await?;
        Ok(run)
    }

    async fn loader(&self, python: &Path, rows: u64) -> Result<Run> {
        let (_materialize, source) = self.materialize(rows, 0)?;
        let (_turbopuffer, url) = self.turbopuffer()?;
        let started = Instant::now();
        let requests = self.service.requests();
        let mut loader = Process::start(
            Command::new(python)
                .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/embedding_loader.py"))
                .env("MATERIALIZE_URL", source)
                .env("TURBOPUFFER_BASE_URL", &url)
                .env("EMBEDDINGS_URL", &self.service.url)
                .env("ROWS", rows.to_string())
                .stdout(Stdio::null()),
        )?;
        let run = Run {
            rows,
            usage: loader.finished().await?,
            seconds: started.elapsed().as_secs_f64(),
            embedding_requests: self.service.requests() - requests,
        };
        target::check_count(&self.client, &url, rows, 1).await?;
        Ok(run)
    }

    async fn postgres(&self, rows: u64) -> Result<()> {
        let target = postgres::target::Target::start().await?;
        let settings = format!(
            "postgres.main.url = '{}'\nsink.tables.bench.types.meaning = 'real[]'\n",
            target.url()
        );
        let (_materialize, source) = self.materialize(rows, 0)?;
        let config = self.other_config(&source, &[], &settings);
        let before = (Instant::now(), self.service.requests());
        let (mut sink, _folder) = self.sink("postgres".as_ref(), &config)?;
        target.committed(&mut sink, 1).await?;
        let run = self
            .wait(&mut sink, rows, before, async || Ok(true))
            .await?;
        println!("PostgreSQL: {run}");
        target.check_count("bench", rows).await
    }

    async fn opensearch(&self, rows: u64) -> Result<()> {
        let mut command = Command::new(self.built.binaries.join("opensearch-sim"));
        let (_server, url) = Process::server(&mut command)?;
        let (_materialize, source) = self.materialize(rows, 0)?;
        let settings = format!("sink.url = '{url}'\nsink.index = 'bench'\n");
        let config = self.other_config(&source, &[&url], &settings);
        let before = (Instant::now(), self.service.requests());
        let (mut sink, _folder) = self.sink("opensearch".as_ref(), &config)?;
        // Readers get their alias right after the first commit.
        let count = async || -> Result<Option<u64>> {
            let response = self
                .client
                .get(format!("{url}/bench/_count"))
                .send()
                .await?;
            Ok(response.json::<Value>().await?["count"].as_u64())
        };
        let is_done = async || Ok(count().await?.is_some());
        let run = self.wait(&mut sink, rows, before, is_done).await?;
        println!("OpenSearch: {run}");
        ensure!(count().await? == Some(rows), "the index lacks documents");
        Ok(())
    }

    /// `before` has the start, and the service's number of requests by then.
    async fn wait(
        &self,
        sink: &mut Process,
        rows: u64,
        before: (Instant, u64),
        is_done: impl AsyncFn() -> Result<bool>,
    ) -> Result<Run> {
        while !is_done().await? {
            sink.check_running()?;
            tokio::time::sleep(POLL).await;
        }
        Ok(Run {
            rows,
            seconds: before.0.elapsed().as_secs_f64(),
            usage: sink.usage()?,
            embedding_requests: self.service.requests() - before.1,
        })
    }

    async fn frontier(&self, url: &str) -> Result<u64> {
        let query =
            json!({ "filters": ["id", "Eq", "bench"], "limit": 1, "include_attributes": true });
        let request = (self.client).post(format!("{url}/v2/namespaces/bench-control/query"));
        let found: Value = request.json(&query).send().await?.json().await?;
        Ok(found["rows"][0]["frontier"].as_u64().unwrap_or(0))
    }

    fn materialize(&self, rows: u64, tenants: u64) -> Result<(Process, String)> {
        let mut command = Command::new(self.built.binaries.join("materialize-sim"));
        command.args(["--bench", &rows.to_string()]);
        if tenants > 0 {
            command.args(["--bench-tenants", &tenants.to_string()]);
        }
        Process::server(&mut command)
    }

    fn turbopuffer(&self) -> Result<(Process, String)> {
        let mut command = Command::new(self.built.binaries.join("turbopuffer-sim"));
        let interval = self.log_interval_ms.to_string();
        Process::server(command.args(["--latency", "--log-interval-ms", &interval]))
    }

    /// Starts a sink. The folder has its configuration and state.
    fn sink(&self, component: &Path, config: &str) -> Result<(Process, TempDir)> {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("bench.toml");
        std::fs::write(&file, config)?;
        let mut command = start::command(&self.built.binaries, component, &file);
        command.env("XDG_STATE_HOME", folder.path());
        let sink = Process::start(command.env("RUST_LOG", "error"))?;
        Ok((sink, folder))
    }

    fn config(&self, source: &str, url: &str, is_routed: bool, endpoint: Option<&str>) -> String {
        let grants = format!("http = ['{}', ", self.service.url);
        let mut text = e2e::edited(&configuration(source, url), "http = [", &grants);
        if is_routed {
            text = e2e::edited(&text, "key = [\"id\"]", "key = ['id', 'a']");
            text = e2e::edited(&text, "namespace = \"bench\"", "namespace = 'bench-{a}'");
        }
        text + &endpoint.map(transform).unwrap_or_default()
    }

    fn other_config(&self, source: &str, grants: &[&str], settings: &str) -> String {
        let grants = json!([grants, &[&*self.service.url]].concat());
        format!(
            "sink_id = 'bench'\nmaterialize.url = '{source}'\nsource = {{ object = 'bench', key = 'id', key_check = 'trust' }}\n\
             grants.http = {grants}\n{settings}{}",
            transform(&self.service.url)
        )
    }
}

fn transform(endpoint: &str) -> String {
    format!(
        "[[sink.transforms]]\nattribute = 'meaning'\nsources = ['note']\nendpoint = '{endpoint}'\n\
         model = 'text-embedding-3-small'\ndimensions = {DIMENSIONS}\n"
    )
}
