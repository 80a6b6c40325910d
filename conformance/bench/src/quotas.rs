//! Measures how much of a service's quota the built-in sinks use with their default settings. Each run is a
//! snapshot with `run --once`, in which every row has its own text.

mod gateway;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use materialize_sim::Column;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::process::Process;
use crate::{postgres, start, target};
use gateway::{Accepted, Backend, Gateway, Quota};

const SINKS: [&str; 3] = ["turbopuffer", "postgres", "opensearch"];
const LATENCY: Duration = Duration::from_millis(200);
const WEBHOOK_LATENCY: Duration = Duration::from_millis(50);
const WRITES_PER_SECOND: f64 = 50.0;

/// The defaults of `batch_texts` and `limits.http_in_flight`.
const BATCH_TEXTS: u64 = 128;
const IN_FLIGHT: u64 = 16;

#[derive(Clone, Copy, clap::ValueEnum)]
enum Workload {
    /// Embeddings limited to 500 texts/s.
    Texts,
    /// Embeddings limited to 4 requests/s.
    Requests,
    /// A webhook and turbopuffer, limited to 50 requests/s.
    Writes,
    /// An embeddings service that accepts at most 32 texts in a request.
    Batches,
    /// PostgreSQL and OpenSearch with a 200 ms embeddings service.
    Latency,
}

#[derive(clap::Args)]
pub struct Arguments {
    /// What to measure.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "texts,requests,writes,batches,latency"
    )]
    workloads: Vec<Workload>,
    /// The rows that are embedded in each run.
    #[arg(long, default_value_t = 20_000)]
    rows: u64,
    /// The size of a vector.
    #[arg(long, default_value_t = 256)]
    dimensions: u64,
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
}

/// How the embeddings service behaves.
#[derive(Clone, Copy)]
struct Service {
    quota: Quota,
    latency: Duration,
    max_texts: usize,
}

const UNLIMITED: Service = Service {
    quota: Quota::Unlimited,
    latency: LATENCY,
    max_texts: 2048,
};

struct Run {
    accepted: Accepted,
    /// From the first request to the end of the process.
    rows_per_second: f64,
}

/// Measures the workloads and prints them.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let rows = arguments.rows;
    for workload in &arguments.workloads {
        match workload {
            Workload::Texts => arguments.quota("texts", Quota::Texts, 500.0, rows).await?,
            Workload::Requests => {
                arguments
                    .quota("requests", Quota::Requests, 4.0, rows.div_ceil(BATCH_TEXTS))
                    .await?
            }
            Workload::Writes => arguments.writes().await?,
            Workload::Batches => arguments.batches().await?,
            Workload::Latency => arguments.latency().await?,
        }
    }
    Ok(())
}

impl Arguments {
    /// `needed` is the least that the rows cost, so that requests with few texts do not raise the share.
    async fn quota(
        &self,
        unit: &str,
        quota: fn(f64) -> Quota,
        per_second: f64,
        needed: u64,
    ) -> Result<()> {
        for sink in SINKS {
            let service = Service {
                quota: quota(per_second),
                ..UNLIMITED
            };
            let accepted = self.embed(sink, service, "").await?.accepted;
            println!(
                "{sink}, {per_second} {unit}/s: {:.2} of the quota (aim 0.9), {:.3} paid for each text (aim 1.05)",
                accepted.share(needed, per_second),
                accepted.texts as f64 / self.rows as f64,
            );
        }
        Ok(())
    }

    async fn batches(&self) -> Result<()> {
        let service = Service {
            max_texts: 32,
            ..UNLIMITED
        };
        for sink in SINKS {
            let learned = self.embed(sink, service, "").await?.rows_per_second;
            let configured = self
                .embed(sink, service, "batch_texts = 32")
                .await?
                .rows_per_second;
            println!(
                "{sink}, at most 32 texts: {learned:.0} rows/s, {:.2} of the speed with that size configured (aim 0.8)",
                learned / configured
            );
        }
        Ok(())
    }

    async fn latency(&self) -> Result<()> {
        let by_latency = (IN_FLIGHT * BATCH_TEXTS) as f64 / LATENCY.as_secs_f64();
        for sink in ["postgres", "opensearch"] {
            let instant = Service {
                latency: Duration::ZERO,
                ..UNLIMITED
            };
            let by_target = self.embed(sink, instant, "").await?.rows_per_second;
            let rate = self.embed(sink, UNLIMITED, "").await?.rows_per_second;
            println!(
                "{sink}, 200 ms: {rate:.0} rows/s, {:.2} (aim 0.8) of the lower of {by_target:.0} without latency and {by_latency:.0} by the latency alone",
                rate / by_target.min(by_latency),
            );
        }
        Ok(())
    }

    async fn writes(&self) -> Result<()> {
        let quota = Quota::Requests(WRITES_PER_SECOND);
        let requests = 4000;
        let webhook = Gateway::start(Backend::Webhook, quota, WEBHOOK_LATENCY).await?;
        let url = &webhook.url;
        let settings = format!("checkpoint.store = 'file:checkpoint'\nsink.url = '{url}'");
        self.run("webhook", requests, &[url], &settings).await?;

        // Each tenant takes one write to create its namespace, and one for its row.
        let tenants = requests / 2;
        let (_server, url) = self.server("turbopuffer-sim", &["--latency"])?;
        let turbopuffer =
            Gateway::start(Backend::Proxy(url.clone()), quota, Duration::ZERO).await?;
        let settings = turbopuffer_settings(&turbopuffer.url, "bench-{id}");
        self.run("turbopuffer", tenants, &[&turbopuffer.url], &settings)
            .await?;
        target::check_count(&reqwest::Client::new(), &url, tenants, tenants).await?;

        for (sink, gateway) in [("webhook", webhook), ("turbopuffer", turbopuffer)] {
            let accepted = gateway.accepted().await;
            println!(
                "{sink}, 50 requests/s: {:.2} of the quota (aim 0.9), in {} requests for {requests} writes",
                accepted.share(accepted.requests, WRITES_PER_SECOND),
                accepted.requests,
            );
        }
        Ok(())
    }

    /// Loads a new target, and checks its number of rows. `extra` has further settings of the transform.
    async fn embed(&self, sink: &str, service: Service, extra: &str) -> Result<Run> {
        let backend = Backend::Embeddings {
            max_texts: service.max_texts,
        };
        let gateway = Gateway::start(backend, service.quota, service.latency).await?;
        let rows = self.rows;
        let client = reqwest::Client::new();
        let run = async |grant: &str, settings: String| {
            let settings = format!(
                "{settings}\n[[sink.transforms]]\nattribute = 'meaning'\nsources = ['note']\nendpoint = '{}'\n\
                 model = 'text-embedding-3-small'\ndimensions = {}\n{extra}",
                gateway.url, self.dimensions
            );
            self.run(sink, rows, &[&gateway.url, grant], &settings)
                .await
        };
        let ended;
        if sink == "postgres" {
            let target = postgres::target::Target::start().await?;
            let settings = format!(
                "postgres.main.url = '{}'\nsink.tables.bench.types.meaning = 'real[]'",
                target.url()
            );
            ended = run(&gateway.url, settings).await?;
            target.check_count("bench", rows).await?;
        } else if sink == "opensearch" {
            let (_server, url) = self.server("opensearch-sim", &[])?;
            ended = run(&url, format!("sink.url = '{url}'\nsink.index = 'bench'")).await?;
            let count: Value = client
                .get(format!("{url}/bench/_count"))
                .send()
                .await?
                .json()
                .await?;
            ensure!(count["count"] == rows, "the index lacks documents");
        } else {
            let (_server, url) = self.server("turbopuffer-sim", &["--latency"])?;
            ended = run(&url, turbopuffer_settings(&url, "bench")).await?;
            target::check_count(&client, &url, rows, 1).await?;
        }
        let accepted = gateway.accepted().await;
        let (started, _) = accepted.span.context("nothing was embedded")?;
        Ok(Run {
            accepted,
            rows_per_second: rows as f64 / (ended - started).as_secs_f64(),
        })
    }

    /// Runs a sink until it has caught up, and returns when it ended. Fails if the host repeats a write.
    async fn run(&self, sink: &str, rows: u64, grants: &[&str], settings: &str) -> Result<Instant> {
        let materialize = materialize_sim::Server::start(Default::default()).await?;
        let columns = vec![Column::new("id", "bigint")?, Column::new("note", "text")?];
        materialize
            .control()
            .create_table("bench", columns, Some(3_600_000))?;
        let row = |id: u64| {
            (
                vec![Some(id.to_string()), Some(format!("the text of row {id}"))],
                1,
            )
        };
        materialize
            .control()
            .apply("bench", (0..rows).map(row).collect())?;
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("bench.toml");
        let log = folder.path().join("log");
        let config = format!(
            "sink_id = 'bench'\nmaterialize.url = '{}'\nsource = {{ object = 'bench', key = 'id', key_check = 'trust' }}\ngrants.http = {}\n{settings}",
            materialize.url(),
            json!(grants),
        );
        std::fs::write(&file, config)?;
        let mut command = start::command(&self.binaries, sink.as_ref(), &file);
        command.arg("--once").env("XDG_STATE_HOME", folder.path());
        let outcome = Process::start(command.stderr(std::fs::File::create(&log)?))?
            .finished()
            .await;
        let ended = Instant::now();
        let log = std::fs::read_to_string(log)?;
        ensure!(
            outcome.is_ok() && !log.contains("retr"),
            "{sink} has failed or retried:\n{log}"
        );
        Ok(ended)
    }

    fn server(&self, program: &str, arguments: &[&str]) -> Result<(Process, String)> {
        Process::server(Command::new(self.binaries.join(program)).args(arguments))
    }
}

fn turbopuffer_settings(url: &str, namespace: &str) -> String {
    format!(
        "secrets.turbopuffer_api_key = {{ env = 'API_KEY', hosts = ['{url}'] }}\n\
         sink.base_url = '{url}'\nsink.namespace = '{namespace}'"
    )
}
