//! Runs one contender with new servers.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::delay::DelayProxy;
use crate::process::Process;
use crate::program::Program;
use crate::target;

/// The object whose rows are moved.
pub const OBJECT: &str = "materialize.public.bench";

/// The columns of the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// Eight columns.
    Plain,
    /// An id, two texts, and a vector of [`DIMENSIONS`].
    Vectors,
    /// Eight columns, of which the second is one of `count` interleaved tenants.
    Tenants { count: u64, is_routed: bool },
}

/// The dimensions of a vector.
const DIMENSIONS: usize = 768;

const ROUND_TRIP: Duration = Duration::from_millis(20);
const WRITE_DELAY_MS: u64 = 200;

/// A program that moves rows.
pub struct Contender {
    /// Its name in the printed table.
    pub name: &'static str,
    program: PathBuf,
    arguments: Vec<PathBuf>,
    ends_by_itself: bool,
    /// Whether the sink gets typed values.
    pub is_typed: bool,
    /// Whether both servers are [`ROUND_TRIP`] away, and writes take [`WRITE_DELAY_MS`].
    pub is_distant: bool,
}

/// The measurements of one run.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// Rows moved.
    pub rows: u64,
    /// The time from the start to the commit, in seconds.
    pub seconds: f64,
    /// CPU time of the contender.
    pub cpu_seconds: f64,
    /// Peak memory of the contender.
    pub peak_bytes: u64,
    /// CPU time of the simulated Materialize.
    pub materialize_cpu: f64,
    /// CPU time of the emulator.
    pub turbopuffer_cpu: f64,
    /// Requests that wrote something, and the bytes of their bodies.
    pub written: target::Written,
}

impl Run {
    /// Throughput.
    pub fn rows_per_second(&self) -> f64 {
        self.rows as f64 / self.seconds
    }
}

impl Contender {
    /// The sink in the sandbox.
    pub fn wasm(program: &Program) -> Self {
        Self {
            name: "wasm",
            program: program.path.clone(),
            arguments: ["run", "--progress", "none"]
                .map(PathBuf::from)
                .into_iter()
                .chain([program.component.clone(), "--config".into()])
                .collect(),
            ends_by_itself: false,
            is_typed: false,
            is_distant: false,
        }
    }

    /// The sink as native code.
    pub fn native(binaries: &Path) -> Self {
        Self {
            name: "native",
            program: binaries.join("bench"),
            arguments: vec!["native".into(), "--config".into()],
            ends_by_itself: false,
            is_typed: false,
            is_distant: false,
        }
    }

    /// The simplest loop that a user would write first.
    pub fn python(python: &Path) -> Self {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/loop.py");
        Self {
            name: "python",
            program: python.into(),
            arguments: vec![script],
            ends_by_itself: true,
            is_typed: false,
            is_distant: false,
        }
    }

    /// The fastest loader that fits into one Python process.
    pub fn loader(python: &Path) -> Self {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/loader.py");
        Self {
            arguments: vec![script],
            ..Self::python(python)
        }
    }

    /// Moves `rows` rows of eight columns.
    pub async fn run(&self, binaries: &Path, rows: u64) -> anyhow::Result<Run> {
        self.run_table(binaries, rows, Table::Plain).await
    }

    /// Moves `rows` rows.
    pub async fn run_table(&self, binaries: &Path, rows: u64, table: Table) -> anyhow::Result<Run> {
        let mut server = Command::new(binaries.join("materialize-sim"));
        server.args(["--bench", &rows.to_string()]);
        if table == Table::Vectors {
            server.args(["--bench-dimensions", &DIMENSIONS.to_string()]);
        }
        if let Table::Tenants { count, .. } = table {
            server.args(["--bench-tenants", &count.to_string()]);
        }
        let (materialize, mut materialize_url) = Process::server(&mut server)?;
        let (turbopuffer, turbopuffer_url) =
            Process::server(&mut Command::new(binaries.join("turbopuffer-sim")))?;
        let client = reqwest::Client::new();
        let mut target_url = turbopuffer_url.clone();
        let mut proxies = Vec::new();
        if self.is_distant {
            target::delay_writes(&client, &turbopuffer_url, WRITE_DELAY_MS).await?;
            for url in [&mut materialize_url, &mut target_url] {
                let proxy = DelayProxy::start(url, ROUND_TRIP).await?;
                *url = proxy.url();
                proxies.push(proxy);
            }
        }
        let folder = tempfile::tempdir()?;
        let config = folder.path().join("bench.toml");
        let mut text = configuration(&materialize_url, &target_url);
        if self.is_typed {
            text = e2e::edited(&text, "[source]", "[source]\ntyped_values = true");
        }
        if table == Table::Vectors {
            text += &format!("vectors = {{ embedding = {{ dimensions = {DIMENSIONS} }} }}\n");
        }
        let mut namespaces = 1;
        if let Table::Tenants { count, is_routed } = table {
            text = e2e::edited(&text, "key = [\"id\"]", "key = ['id', 'a']");
            if is_routed {
                text = e2e::edited(&text, "namespace = \"bench\"", "namespace = 'bench-{a}'");
                namespaces = count.min(rows);
            }
        }
        std::fs::write(&config, text)?;

        let started = Instant::now();
        let mut command = Command::new(&self.program);
        command
            .args(&self.arguments)
            .arg(&config)
            .env("API_KEY", "bench-key")
            .env("RUST_LOG", "warn")
            .env("XDG_STATE_HOME", folder.path())
            .stdout(Stdio::null());
        if self.ends_by_itself {
            command
                .env("MATERIALIZE_URL", &materialize_url)
                .env("TURBOPUFFER_BASE_URL", &target_url)
                .env("ROWS", rows.to_string())
                .env(
                    "TABLE",
                    if table == Table::Vectors {
                        "vectors"
                    } else {
                        "plain"
                    },
                );
        } else {
            command.stderr(Stdio::inherit());
        }
        let mut process = Process::start(&mut command)?;
        let mut usage = process.usage()?;
        loop {
            // The usage of a process that has ended cannot be read, so keep the last one.
            usage = process.usage().unwrap_or(usage);
            let done = if self.ends_by_itself {
                process.has_succeeded()?
            } else {
                process.check_running()?;
                target::is_committed(&client, &turbopuffer_url).await?
            };
            if done {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let seconds = started.elapsed().as_secs_f64();
        usage = process.usage().unwrap_or(usage);
        let materialize_cpu = materialize.usage()?.cpu_seconds;
        let turbopuffer_cpu = turbopuffer.usage()?.cpu_seconds;
        let written = target::written(&client, &turbopuffer_url).await?;
        target::check_count(&client, &turbopuffer_url, rows, namespaces).await?;
        Ok(Run {
            rows,
            seconds,
            cpu_seconds: usage.cpu_seconds,
            peak_bytes: usage.peak_bytes,
            materialize_cpu,
            turbopuffer_cpu,
            written,
        })
    }
}

/// The configuration of a run.
pub fn configuration(materialize_url: &str, turbopuffer_url: &str) -> String {
    format!(
        "version = 2\nsink_id = \"bench\"\n[materialize]\nurl = {url}\n[source]\nobject = \"{OBJECT}\"\nkey = [\"id\"]\n\
         [grants]\nhttp = [{target}]\n[secrets.turbopuffer_api_key]\nenv = \"API_KEY\"\nhosts = [{target}]\n\
         [sink]\nbase_url = {target}\nnamespace = \"bench\"\n",
        url = json!(materialize_url),
        target = json!(turbopuffer_url),
    )
}
