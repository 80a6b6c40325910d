//! `mz-wasm-sink tail`.

mod resumable;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytesize::ByteSize;
use clap::{Args, ValueEnum};
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::classify::ErrorClass;
use mz_sink_core::live::{Live, LiveConfig};
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::types::Envelope;
use mz_sink_driver::{LiveFailure, PresentRead, SpillFiles, look_up};
use mz_sink_message::Audience;
use mz_sink_runtime::deployment::connect_options;
use mz_sink_runtime::materialize::Materialize;
use mz_sink_runtime::scaffold::split_key;
use mz_sink_runtime::{Failure, live};

use crate::config::Config;
use crate::output;
use crate::signals;
use crate::telemetry::{self, LogFormat};

/// Arguments of `tail`.
#[derive(Args)]
pub struct Arguments {
    /// A query, such as "SELECT * FROM orders WHERE total > 100", or the names of tables, sources,
    /// views or materialized views, which are read at common timestamps. Without --resumable, all
    /// values from a query are strings in Materialize's text format.
    #[arg(value_name = "QUERY | OBJECT", required = true)]
    of: Vec<String>,
    /// Print a token with each batch, and reconnect, read large views and follow swaps as a sink does.
    /// Several objects, --resume, --retry-forever, --key-of and --format parts-v1 imply this.
    #[arg(long)]
    resumable: bool,
    /// Continue after the batch with this token, or with a new snapshot if its history has expired.
    #[arg(long, value_name = "TOKEN")]
    resume: Option<String>,
    /// Wait out any outage, even one before the first connection, instead of exiting after ten retries.
    #[arg(long)]
    retry_forever: bool,
    /// The output format. parts-v1 is binary, and is what the Python and npm packages read.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Exit when standard input is closed, so that the process does not outlive its parent.
    #[arg(long)]
    until_stdin_closes: bool,
    #[command(flatten)]
    connection: Connection,
    /// Columns that identify a row, separated by commas. Shows the new row or the delete for each
    /// key, instead of added and removed rows. Only --resumable detects every duplicated key.
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    key: Vec<String>,
    /// Like --key, for one column whose name may contain commas. Can be repeated.
    #[arg(long, value_name = "COLUMN", conflicts_with = "key")]
    key_column: Vec<String>,
    /// A key column of one object, which then ignores --key. Can be repeated.
    #[arg(long, num_args = 2, value_names = ["OBJECT", "COLUMN"], allow_hyphen_values = true)]
    key_of: Vec<String>,
    /// Skip the initial snapshot of existing rows.
    #[arg(long)]
    no_snapshot: bool,
    /// Start at this time, in milliseconds since the epoch.
    #[arg(long, value_name = "TIME")]
    as_of: Option<u64>,
    /// Stop before this time, in milliseconds since the epoch.
    #[arg(long, value_name = "TIME")]
    up_to: Option<u64>,
    /// How often to print the frontier while there are no changes.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = mz_sink_config::parse_duration)]
    idle_interval: Duration,
    /// Memory for buffering changes until standard output is read.
    #[arg(long, value_name = "BYTES", default_value = "64MiB")]
    memory: ByteSize,
    /// Disk space for changes that do not fit in memory.
    #[arg(long, value_name = "BYTES", default_value = "4GiB")]
    spill: ByteSize,
    /// The directory for spilled changes. Default: the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    spill_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Format {
    #[default]
    Rows,
    PartsV1,
}

impl Arguments {
    /// Otherwise one plain SUBSCRIBE is used, which also accepts queries that a session refuses.
    fn is_resumable(&self) -> bool {
        self.resumable
            || self.resume.is_some()
            || self.retry_forever
            || !self.key_of.is_empty()
            || self.of.len() > 1
            || self.format != Format::Rows
    }

    async fn key(&self) -> Vec<String> {
        let listed = self.connection.key(&self.of[0], &self.key).await;
        [listed, self.key_column.clone()].concat()
    }

    fn spill_dir(&self) -> PathBuf {
        self.spill_dir.clone().unwrap_or_else(std::env::temp_dir)
    }
}

/// Where Materialize is.
#[derive(Args)]
pub struct Connection {
    /// The URL of Materialize: postgres://user@host:6875/database.
    #[arg(long, env = "MATERIALIZE_URL", hide_env_values = true)]
    url: Option<String>,
    /// Use the connection settings from a sink's configuration file.
    #[arg(long, short)]
    config: Option<PathBuf>,
    /// The environment variable that holds the password.
    #[arg(long, value_name = "NAME", conflicts_with = "config")]
    password_env: Option<String>,
    /// The cluster that runs the subscription. Default: the user's default cluster.
    #[arg(long)]
    cluster: Option<String>,
}

/// How long a request to stop waits for a reader.
const STOP_WITHIN: Duration = Duration::from_secs(20);

/// Shows changes until the stream ends or somebody stops it.
///
/// # Errors
/// With the exit code that fits.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    crate::allocator::share_arena();
    telemetry::start(LogFormat::Text);
    if arguments.until_stdin_closes {
        // There is nothing to clean up: spill files are unlinked, and the server ends the sessions.
        std::thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0);
        });
    }
    let runtime =
        tokio::runtime::Runtime::new().map_err(|e| Failure::failed("runtime", e.to_string()))?;
    let outcome = runtime.block_on(tail(arguments));
    // An output that is never read must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome
}

async fn tail(arguments: &Arguments) -> Result<(), Failure> {
    let mut shutdown = signals::watch(STOP_WITHIN)?;
    if arguments.is_resumable() {
        return resumable::tail(arguments, shutdown).await;
    }
    let (mut source, cluster) = arguments.connection.open()?;
    let cluster = look_up::connect(&mut source, cluster.as_deref())
        .await
        .map_err(failure)?;
    let found = live::find(&mut source, &arguments.of[0], &cluster).await;
    let found = found.map_err(failure)?;
    let (of, columns) = live::relation(&arguments.of[0], found.as_ref());
    // Scripts keep their released output.
    let key = arguments.key().await;
    if !key.is_empty() && io::IsTerminal::is_terminal(&io::stderr()) {
        tracing::warn!(
            "a duplicated key can appear as an update or a delete; add --resumable to detect it"
        );
    }
    // Materialize refuses an unknown key column without naming the others.
    let names = Vec::from_iter(columns.iter().flatten().map(|column| column.name.clone()));
    let has_unknown_key = !names.is_empty() && key.iter().any(|column| !names.contains(column));
    let spill =
        SpillFiles::open(arguments.spill_dir()).map_err(|e| live_failure(LiveFailure::Spill(e)))?;
    let planned = tokio::select! {
        planned = plan(arguments, &mut source, found, &key, cluster) => planned,
        Ok(_) = shutdown.wait_for(|is_requested| *is_requested) => return Ok(()),
    };
    let live = Live::new(LiveConfig {
        of,
        columns,
        key,
        with_snapshot: !arguments.no_snapshot,
        as_of: arguments.as_of,
        up_to: arguments.up_to,
        idle_interval: arguments.idle_interval,
        memory_bytes: arguments.memory.as_u64() as usize,
        spill_bytes: arguments.spill.as_u64(),
    });
    let shown = mz_sink_driver::tail(source, planned, live, Arc::new(spill), show, shutdown).await;
    shown.map_err(|error| match live_failure(error) {
        failure if has_unknown_key => {
            let names = mz_sink_message::names::quoted(&names);
            failure.advise(format!("choose the key from {names}"))
        }
        failure => failure,
    })
}

/// Plans a snapshot within the memory budget. Returns `None` unless a transaction can keep its
/// timestamp readable for several slices, which takes a stored object and the current time.
async fn plan(
    arguments: &Arguments,
    source: &mut Materialize,
    found: Option<ResolvedObject>,
    key: &[String],
    cluster: String,
) -> Option<PresentRead<Materialize>> {
    let found = found.filter(|found| found.object.shard.is_some() && found.follows_clock())?;
    // The time of `--up-to` could pass while the object is measured.
    if arguments.no_snapshot || arguments.as_of.is_some() || arguments.up_to.is_some() {
        return None;
    }
    let envelope = match key {
        [] => Envelope::Diff,
        _ => Envelope::Upsert,
    };
    // The subscription reports a wrong key.
    let view = found.view(None, key, envelope).ok()?;
    let mut config = SessionConfig::new(String::new(), String::new(), Vec::new(), envelope);
    config.cluster = Some(cluster);
    source.memory_budget.get_or_insert_default();
    let side = source.unconnected();
    let planned = PresentRead::plan(source, side, &found, &view, &config).await;
    if let Err(error) = &planned {
        let cause = error.cause_message().without_remedy();
        tracing::warn!("the snapshot cannot be sliced, and is read in one piece: {cause}");
    }
    planned.ok()
}

fn live_failure(error: LiveFailure) -> Failure {
    let code = match error {
        LiveFailure::Server(error) => return failure(error),
        LiveFailure::Output(error) => return output_failure(&error),
        LiveFailure::Live(_) => "live",
        _ => "spill",
    };
    Failure::failed(code, error.message())
}

impl Connection {
    /// The columns of `--key`, which clap has split at commas.
    pub async fn key(&self, object: &str, names: &[String]) -> Vec<String> {
        let list = names.join(",");
        if !list.contains([' ', '"']) {
            return names.to_vec();
        }
        // A name may be exact. Errors are reported by the subscription, which may also wait them out.
        let columns = async {
            let (mut source, cluster) = self.open().ok()?;
            let cluster = look_up::connect(&mut source, cluster.as_deref())
                .await
                .ok()?;
            live::resolve(&mut source, object, &cluster).await.ok()?.1
        };
        let columns = columns.await.unwrap_or_default();
        split_key(
            &list,
            &Vec::from_iter(columns.iter().map(|column| column.name.as_str())),
        )
    }

    /// A connection that is not open yet, and the cluster.
    ///
    /// # Errors
    /// When the URL or the password cannot be used.
    pub fn open(&self) -> Result<(Materialize, Option<String>), Failure> {
        if let Some(path) = &self.config {
            // clap would take the variable for a conflict too.
            if self.url != std::env::var("MATERIALIZE_URL").ok() {
                let conflict = "--config cannot be used with --url";
                return Err(Failure::usage("arguments", conflict).advise("remove one of them"));
            }
            let config = Config::load(path, |name| std::env::var(name).ok())?;
            let cluster = self.cluster.clone().or(config.materialize.cluster.clone());
            let password_file = config.materialize.password_file.clone();
            let mut source = Materialize::new(connect_options(&config)?, password_file);
            source.memory_budget = Some(config.memory_budget());
            return Ok((source, cluster));
        }
        let url = self.url.as_deref().ok_or_else(|| {
            Failure::usage("arguments", "no Materialize URL was given")
                .advise("pass --url or --config, or set MATERIALIZE_URL")
        })?;
        let password = self.password_env.as_ref().map(|name| {
            std::env::var(name).map_err(|_| {
                Failure::usage(
                    "arguments",
                    format!("the environment variable {name} is not set"),
                )
            })
        });
        let names = Names {
            url: "the URL".into(),
            password: "--password-env".into(),
        };
        let options = ConnectOptions::parse(names, url, password.transpose()?)
            .map_err(|error| Failure::usage("arguments", error.message()))?;
        Ok((Materialize::new(options, None), self.cluster.clone()))
    }
}

fn show(line: &[u8]) -> io::Result<()> {
    // Rows may contain characters that control a terminal.
    let text = String::from_utf8_lossy(line);
    let mut out = io::stdout().lock();
    out.write_all(output::json(&text).as_bytes())?;
    out.flush()
}

fn output_failure(error: &io::Error) -> Failure {
    Failure::failed(
        "output",
        format!("cannot write to standard output: {error}"),
    )
}

/// A plain `tail` cannot resume, so its advice differs from that for a sink.
fn failure(error: SessionError) -> Failure {
    let message = error.cause_message();
    let message = match &error {
        SessionError::Server { class, .. } => match class {
            ErrorClass::HistoryLost => message.advise(
                "use a later --as-of, or remove it. RETAIN HISTORY on the object keeps more history",
            ),
            ErrorClass::Transient | ErrorClass::FellBehind => {
                message.advise("run the command again: `tail` cannot resume without --resumable")
            }
            ErrorClass::ResultTooLarge => {
                message.advise("narrow the query, or raise max_result_size in Materialize")
            }
            ErrorClass::StreamPoisoned => message.append(
                "; the query or object produces an error, which repeats until the data or the query \
                 changes",
            ),
            _ => message,
        },
        _ => message,
    };
    Failure::failed(error.code(), message).for_audience(&Audience::library())
}
