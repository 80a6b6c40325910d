//! Compares the webhook sink with programs that only send requests. All send one event in each
//! request to the same server, which only counts them.
//!
//! | beside | aim | aim with a Liquid body |
//! | --- | --- | --- |
//! | a loop in Rust | 0.75 of it | 0.6 of it |
//! | `aiohttp` and `orjson` in Python | as fast | as fast |
//!
//! The sink also reads the rows from the simulated Materialize in the measured time, and computes the
//! keys of each change.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;

use crate::Built;
use crate::blind_store::BlindStore;
use crate::contender::OBJECT;
use crate::process::Process;
use crate::program::{Entrant, Lineup};
use crate::spread::Spread;

/// A template with variables, columns, a filter, a condition and the whole row. Its output is about as long
/// as the default event.
const LIQUID_BODY: &str = r#"{"view":{{ view }},"op":{{ op }},"timestamp":{{ timestamp }},"idempotency_key":{{ idempotency_key }},"text":"Item {{ row.id }} is {{ row.name | upcase }}","id":{{ row.id }},"price":{{ row.price }},"flag":{% if row.flag %}"yes"{% else %}"no"{% endif %},"row":{{ row }}}"#;

/// Where things are, and how much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Events for each run.
    #[arg(long, default_value_t = 20_000)]
    events: u64,
    /// Requests at the same time.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64])]
    in_flight: Vec<usize>,
    /// How long the server takes for each answer, in milliseconds.
    #[arg(long, default_value_t = 0)]
    answer_ms: u64,
    #[command(flatten)]
    lineup: Lineup,
    #[command(flatten)]
    built: Built,
    /// A Python with aiohttp.
    #[arg(long, hide = true)]
    python: PathBuf,
}

/// What the loop in Rust sends.
#[derive(clap::Args)]
pub struct Requests {
    url: String,
    events: u64,
    in_flight: usize,
}

enum Baseline {
    Rust,
    Python,
}

const BASELINES: [(Baseline, &str); 2] = [
    (Baseline::Rust, "a loop in Rust"),
    (Baseline::Python, "aiohttp and orjson in Python"),
];

/// A program, and the body template that it renders if it is a sink.
struct Case<'a> {
    entrant: Entrant<'a, Baseline>,
    body: Option<&'static str>,
}

impl Case<'_> {
    fn name(&self) -> String {
        let suffix = self.body.map_or("", |_| ", Liquid body");
        format!("{}{suffix}", self.entrant.name())
    }
}

#[derive(Clone, Copy)]
struct Run {
    seconds: f64,
    /// CPU time of the contender for each event, in microseconds.
    cpu: f64,
}

/// Measures all contenders and prints a table.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let programs = arguments
        .lineup
        .programs(arguments.built.program(), "webhook");
    let case = |body| move |entrant| Case { entrant, body };
    let with_body = Entrant::all(&programs, []).into_iter();
    let mut cases: Vec<_> = Entrant::all(&programs, BASELINES)
        .into_iter()
        .map(case(None))
        .collect();
    cases.extend(with_body.map(case(Some(LIQUID_BODY))));
    for &in_flight in &arguments.in_flight {
        let run = async |case: &Case<'_>| arguments.run(case, in_flight).await;
        let runs = arguments.lineup.take_turns(&cases, run).await?;
        println!(
            "{:<40} {:>22} {:>32} {:>17}",
            format!("{in_flight} in flight"),
            "requests/s",
            "of the Rust loop (aim 0.75; 0.6)",
            "CPU µs / event"
        );
        let rate = |run: &Run| arguments.events as f64 / run.seconds;
        for (case, own) in cases.iter().zip(&runs) {
            println!(
                "{:<40} {:22} {:32.2} {:17}",
                case.name(),
                Spread::of(own, rate),
                Spread::of_ratio(own, &runs[programs.len()], rate),
                Spread::of(own, |run| run.cpu),
            );
        }
    }
    Ok(())
}

impl Arguments {
    /// Measures from the first event to the last one.
    async fn run(&self, case: &Case<'_>, in_flight: usize) -> anyhow::Result<Run> {
        let endpoint = BlindStore::slow(Duration::from_millis(self.answer_ms)).await?;
        let url = endpoint.url();
        let events = self.events;
        let folder = tempfile::tempdir()?;
        let mut materialize = None;
        let mut process = match &case.entrant {
            Entrant::Sink(program) => {
                let mut server = Command::new(self.built.binaries.join("materialize-sim"));
                let server = Process::server(server.args(["--bench", &events.to_string()]))?;
                let (_, source) = materialize.insert(server);
                let config = folder.path().join("bench.toml");
                let mut text = configuration(source, url, in_flight);
                text.extend(case.body.map(|body| format!("body = {}\n", json!(body))));
                std::fs::write(&config, text)?;
                Process::start(&mut program.run(&config))?
            }
            Entrant::Baseline(Baseline::Rust, _) => Process::start(
                Command::new(self.built.binaries.join("bench"))
                    .args(["requests", url])
                    .args([events.to_string(), in_flight.to_string()]),
            )?,
            Entrant::Baseline(Baseline::Python, _) => {
                let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/webhook.py");
                Process::start(
                    Command::new(&self.python)
                        .arg(script)
                        .env("URL", url)
                        .env("EVENTS", events.to_string())
                        .env("IN_FLIGHT", in_flight.to_string()),
                )?
            }
        };
        let mut first = None;
        let mut usage = process.usage()?;
        loop {
            // The usage of a process that has ended cannot be read, so keep the last one.
            usage = process.usage().unwrap_or(usage);
            let has_ended = process.has_succeeded()?;
            let arrived = endpoint.events();
            if arrived > 0 {
                first.get_or_insert((Instant::now(), usage.cpu_seconds));
            }
            if let Some((started, cpu)) = first
                && arrived >= events
            {
                return Ok(Run {
                    seconds: started.elapsed().as_secs_f64(),
                    cpu: (usage.cpu_seconds - cpu) * 1e6 / events as f64,
                });
            }
            ensure!(!has_ended, "it ended after {arrived} of {events} events");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// The configuration of a run, which ends with the table `[sink]`.
pub fn configuration(materialize_url: &str, url: &str, in_flight: usize) -> String {
    format!(
        "version = 2\nsink_id = \"bench\"\n[materialize]\nurl = {source}\n[source]\nobject = \"{OBJECT}\"\nkey = [\"id\"]\n\
         [checkpoint]\nstore = \"file:checkpoint\"\n[grants]\nhttp = [{url}]\n[limits]\n\
         http_in_flight = {in_flight}\n[sink]\nurl = {url}\nin_flight = {in_flight}\n",
        source = json!(materialize_url),
        url = json!(url),
    )
}

/// Sends events, so many at the same time.
pub async fn send(requests: Requests) -> anyhow::Result<()> {
    let Requests {
        url,
        events,
        in_flight,
    } = requests;
    let client = reqwest::Client::new();
    let next = Arc::new(AtomicU64::new(0));
    let key = "0".repeat(64);
    let senders = (0..in_flight).map(|_| {
        let client = client.clone();
        let next = next.clone();
        let url = url.clone();
        let key = key.clone();
        tokio::spawn(async move {
            loop {
                let id = next.fetch_add(1, Ordering::Relaxed);
                if id >= events {
                    return anyhow::Ok(());
                }
                let event = format!(
                    r#"{{"view":"bench","op":"put","timestamp":"2026-01-01T00:00:00.000Z","count":1,"idempotency_key":"{key}","correlation_key":"{key}","row":{{"id":{id},"a":1,"b":2,"price":"3.45","name":"item-{id}","note":"row {id} of a generated table, v0","flag":true,"at":"2026-01-01 00:00:00+00"}}}}"#
                );
                let request = client
                    .post(&url)
                    .header("content-type", "application/json")
                    .header("idempotency-key", &key)
                    .header("webhook-id", &key)
                    .body(event);
                request.send().await?.error_for_status()?.bytes().await?;
            }
        })
    });
    for sender in senders.collect::<Vec<_>>() {
        sender.await??;
    }
    Ok(())
}
