//! Compares the SQS and Pub/Sub sinks with a loop of psycopg and the vendor's client.
//!
//! Both send the same snapshot. A run is measured from the first `FETCH` to the checkpoint, and counts
//! only if the queue then has every row exactly once.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use materialize_sim::BenchOptions;
use queue_sim::{GoogleEmulator, Service};
use serde_json::{Value, json};

use crate::contender::OBJECT;
use crate::process::Process;
use crate::{median_of, start};

/// Where things are, and how much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Events for each run.
    #[arg(long, default_value_t = 100_000)]
    events: u64,
    /// Rounds, in which both take turns; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Folder with the binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
    /// A Python with psycopg, boto3 and google-cloud-pubsub.
    #[arg(long, hide = true)]
    python: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Fake(Service),
    GoogleEmulator,
}

/// Each with the client that the loop uses for it.
const TARGETS: [(Target, &str, &str); 3] = [
    (Target::Fake(Service::Sqs), "SQS FIFO, fake", "boto3"),
    (
        Target::Fake(Service::PubSub),
        "Pub/Sub, fake",
        "Python, REST",
    ),
    (
        Target::GoogleEmulator,
        "Pub/Sub, Google's emulator",
        "Python, gRPC",
    ),
];

#[derive(Clone, Copy)]
struct Run {
    seconds: f64,
    cpu_seconds: f64,
}

/// Measures the sinks and the loops, and prints a table.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    println!(
        "{:<28} {:<14} {:>9} {:>10} {:>15} {:>15}",
        "", "", "events/s", "sink / it", "CPU µs / event", "sink's CPU / it"
    );
    for (target, name, client) in TARGETS {
        let google = match target {
            Target::Fake(_) => None,
            Target::GoogleEmulator => GoogleEmulator::start().await?,
        };
        if target == Target::GoogleEmulator && google.is_none() {
            println!("{name:<28} SKIPPED: gcloud's pubsub-emulator is not installed");
            continue;
        }
        let mut runs = [Vec::new(), Vec::new()];
        for round in 0..arguments.rounds.max(1) {
            for (is_sink, runs) in [true, false].into_iter().zip(&mut runs) {
                let queue = format!("bench-{round}-{is_sink}.fifo");
                runs.push(
                    arguments
                        .run(target, google.as_ref(), &queue, is_sink)
                        .await?,
                );
            }
        }
        let [sink, python] = runs.map(|runs| median_of(runs, |run| run.seconds));
        let events = arguments.events as f64;
        for (contender, run) in [("mz-wasm-sink", sink), (client, python)] {
            println!(
                "{name:<28} {contender:<14} {:>9.0} {:>10.2} {:>15.1} {:>15.2}",
                events / run.seconds,
                run.seconds / sink.seconds,
                run.cpu_seconds * 1e6 / events,
                sink.cpu_seconds / run.cpu_seconds,
            );
        }
    }
    Ok(())
}

impl Arguments {
    async fn run(
        &self,
        target: Target,
        google: Option<&GoogleEmulator>,
        queue: &str,
        is_sink: bool,
    ) -> Result<Run> {
        let (run, bodies) = if let Target::Fake(service) = target {
            let fake = queue_sim::Server::start(service).await?;
            fake.create(queue);
            let run = self.send(target, &fake.url(), queue, is_sink).await?;
            let messages = fake.messages(queue).into_iter();
            (run, messages.map(|message| message.body).collect())
        } else {
            let origin = google.context("the emulator does not run")?.url();
            let subscription = Subscription::create(&origin, queue).await?;
            let run = self.send(target, &origin, queue, is_sink).await?;
            (run, subscription.pull_all(self.events).await?)
        };
        let id = |body: &Vec<u8>| serde_json::from_slice::<Value>(body).ok()?["row"]["id"].as_u64();
        let mut ids: Vec<_> = bodies.iter().map(id).collect();
        ids.sort_unstable();
        ensure!(
            ids.into_iter().eq((0..self.events).map(Some)),
            "{queue} has {} messages, which are not the {} rows",
            bodies.len(),
            self.events
        );
        Ok(run)
    }

    async fn send(&self, target: Target, origin: &str, queue: &str, is_sink: bool) -> Result<Run> {
        let (service, transport) = match target {
            Target::Fake(service) => (service, "rest"),
            Target::GoogleEmulator => (Service::PubSub, "grpc"),
        };
        let materialize = materialize_sim::Server::start(Default::default()).await?;
        let control = materialize.control();
        let options = BenchOptions {
            rows: self.events,
            ..BenchOptions::default()
        };
        control.create_bench("bench", options)?;
        control.set_proved_key("bench", &[0])?;
        let folder = tempfile::tempdir()?;
        let checkpoint = folder.path().join("checkpoint");
        let mut process = if is_sink {
            let config = folder.path().join("bench.toml");
            let text = format!(
                "version = 2\nsink_id = 'bench'\nmaterialize.url = '{}'\ncheckpoint.store = 'file:checkpoint'\n\
                 source = {{ object = '{OBJECT}', key = ['id'], key_check = 'trust' }}\n{}",
                materialize.url(),
                service.config(origin, queue, "API_KEY"),
            );
            std::fs::write(&config, text)?;
            let component = format!("builtin:{}", service.sink());
            start::program(&self.binaries, component.as_ref(), &config)?
        } else {
            Process::start(
                Command::new(&self.python)
                    .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/queues.py"))
                    .env_clear()
                    .env("AWS_EC2_METADATA_DISABLED", "true")
                    .env("MATERIALIZE_URL", materialize.url())
                    .env("SERVICE", service.sink())
                    .env("TRANSPORT", transport)
                    .env("ORIGIN", origin)
                    .env("QUEUE", service.path(queue))
                    .env("CHECKPOINT", &checkpoint),
            )?
        };
        let is_reading = || {
            control
                .statements()
                .iter()
                .any(|sql| sql.starts_with("FETCH"))
        };
        until(&mut process, is_reading).await?;
        let started = Instant::now();
        let before = process.usage()?;
        let is_committed = || {
            std::fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains(r#""frontier":""#))
        };
        until(&mut process, is_committed).await?;
        Ok(Run {
            seconds: started.elapsed().as_secs_f64(),
            cpu_seconds: process.usage()?.cpu_seconds - before.cpu_seconds,
        })
    }
}

async fn until(process: &mut Process, condition: impl Fn() -> bool) -> Result<()> {
    while !condition() {
        process.check_running()?;
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

/// A subscription to a new topic in Google's emulator.
struct Subscription {
    client: reqwest::Client,
    url: String,
}

impl Subscription {
    async fn create(origin: &str, name: &str) -> Result<Self> {
        let client = reqwest::Client::builder().no_proxy().build()?;
        let path = Service::PubSub.path(name);
        let topic = format!("{origin}{path}");
        let url = topic.replace("/topics/", "/subscriptions/");
        let settings =
            json!({ "topic": path.trim_start_matches("/v1/"), "ackDeadlineSeconds": 600 });
        for (url, body) in [(&topic, json!({})), (&url, settings)] {
            client
                .put(url)
                .json(&body)
                .send()
                .await?
                .error_for_status()?;
        }
        Ok(Self { client, url })
    }

    /// Returns the bodies of all messages, and deletes the subscription to free them.
    async fn pull_all(self, expected: u64) -> Result<Vec<Vec<u8>>> {
        let mut bodies = Vec::new();
        loop {
            let is_complete = bodies.len() as u64 >= expected;
            let pull = json!({ "maxMessages": 1000, "returnImmediately": is_complete });
            let request = self.client.post(format!("{}:pull", self.url)).json(&pull);
            let response: Value = request.send().await?.error_for_status()?.json().await?;
            let messages = response["receivedMessages"].as_array();
            let Some(messages) = messages.filter(|messages| !messages.is_empty()) else {
                self.client.delete(&self.url).send().await?;
                return Ok(bodies);
            };
            for received in messages {
                let data = received["message"]["data"].as_str().context("no data")?;
                bodies.push(STANDARD.decode(data)?);
            }
        }
    }
}
