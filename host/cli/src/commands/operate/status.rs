//! `mz-wasm-sink status`.

use std::time::Duration;

use mz_sink_admin::LastVerification;
use mz_sink_core::catalog::CatalogError;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::ledger::Gap;
use mz_sink_core::message::{Audience, Message, short_command};
use mz_sink_core::recovery::Recovery;
use mz_sink_core::release::resume_as_of;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::CLOSED;
use mz_sink_driver::Standing;
use mz_sink_runtime::deployment::DeployedSink;
use mz_sink_runtime::ledger::SinkLedger;
use mz_sink_runtime::{Deployment, Failure, check, checkpoint_ops, dead_letters};
use serde_json::{Value, json};

use super::locations::Locations;
use super::stale::{self, StaleCheck};
use super::{last_failure, table, time, verification};
use crate::commands::chosen::ChosenSink;
use crate::commands::remote;
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, choose_namesake};
use crate::format::{DurationStyle, duration};
use crate::output::{self, one_line};
use crate::reader;
use crate::telemetry::{self, LogFormat};

/// The time between two looks of `--watch`.
const PAUSE: Duration = Duration::from_secs(2);

/// Arguments of `status`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    sink: ChosenSink,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    /// Count the rows in the target. This reads every row.
    #[arg(long)]
    rows: bool,
    /// Show the last failure, with the target's response and the sink's trace. These can quote rows,
    /// and a response can echo the request's path, with any token in it.
    #[arg(long, conflicts_with_all = ["rows", "watch"])]
    failure: bool,
    /// Refresh every two seconds until interrupted.
    #[arg(long, short)]
    watch: bool,
    #[command(flatten)]
    server: remote::ProcessArguments,
}

/// Shows where the sink is.
///
/// # Errors
/// When the target or Materialize cannot be read.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let (server, intent) = (&arguments.server, Intent::query("status"));
    let on_server = |sink: remote::ServedSink| {
        intent.announce(&sink.describe());
        on_server(&sink, arguments)
    };
    if let Some(sink) = arguments.sink.on_server(server)? {
        return on_server(sink);
    }
    let (component, config) = arguments.sink.find()?;
    if let Some(sink) = choose_namesake(Some(&component), &config, server, intent)? {
        return on_server(sink);
    }
    if arguments.failure {
        let failure = mz_sink_runtime::last_failure::read(&config)?;
        return last_failure::print(failure, arguments.json, &reader::audience());
    }
    block_on(async {
        let deployment = Deployment::load(&component, config, None).await?;
        let mut stale_check = StaleCheck::default();
        loop {
            let (mut source, mut sink) = (deployment.source(), deployment.sink()?);
            let session = deployment.session();
            let standing = mz_sink_driver::standing(&mut source, &mut sink, &session).await;
            let worker = remote::running(&session.sink_id)
                .await
                .map(|report| report.status);
            // Nothing has recorded the views to open the sink with, but its worker can say what it waits for.
            let lacks_view = worker.is_some()
                && matches!(
                    standing,
                    Err(SessionError::Catalog(CatalogError::Unknown(_)))
                );
            let standing = match standing {
                Err(_) if lacks_view => Standing {
                    stored: None,
                    objects: Vec::new(),
                    frontiers: Vec::new(),
                },
                found => found.map_err(|error| checkpoint_ops::session_failure(&error))?,
            };
            let mut status = Status::new(&deployment, &sink, &standing)?;
            status.set_worker(worker);
            status.stale = stale_check.run(&deployment, &standing).await;
            let committed = status.found.as_ref().and_then(|found| found.frontier);
            if let Some(committed) = committed.filter(|committed| *committed != CLOSED) {
                let left = checkpoint_ops::history_left(&deployment, &standing, committed).await;
                status.history_left_ms =
                    left.map_err(|error| checkpoint_ops::session_failure(&error))?;
            }
            if let (Some(..0), Some(found), Some(stored)) =
                (status.history_left_ms, &status.found, &standing.stored)
            {
                let is_valid = deployment.spec().keeps_ledger()
                    && SinkLedger::locate(&deployment)?.matches(stored).await;
                let next = check::next_start(&deployment, found, is_valid).await;
                status.recovery = next.map_err(|error| checkpoint_ops::session_failure(&error))?;
            }
            if arguments.rows && !lacks_view {
                let (mut source, mut sink) = (deployment.source(), deployment.sink()?);
                let rows = mz_sink_driver::count_rows(&mut source, &mut sink, &session).await;
                status.rows = rows.map_err(mz_sink_runtime::verify::failure)?;
            }
            output::print(&match arguments.json {
                true => output::json(&format!("{}\n", status.json())),
                false => status.text(&reader::audience()),
            })?;
            if !arguments.watch {
                return Ok(());
            }
            output::print(if arguments.json { "" } else { "\n" })?;
            tokio::time::sleep(PAUSE).await;
        }
    })
}

/// Shows what the worker knows, because only the server can read the target.
fn on_server(sink: &remote::ServedSink, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.rows {
        let text = "--rows needs the sink's configuration";
        return Err(Failure::usage("arguments", text).advise("on a server, use `verify` instead"));
    }
    if arguments.failure {
        let audience = sink.selector.audience();
        return last_failure::print(sink.last_failure()?, arguments.json, &audience);
    }
    loop {
        let report = sink.report()?;
        let (worker, mut details) = (report.status, report.fields);
        let stale = details["stale"].take();
        let verified: Option<LastVerification> =
            serde_json::from_value(details["last_verification"].take()).unwrap_or_default();
        // A sink whose files are refused has a status, but its dead letters cannot be located.
        let letters = sink.dead_letters().map(|letters| letters.len());
        output::print(&if arguments.json {
            let status = json!({
                "sink_id": worker.sink_id,
                "frontier": worker.frontier.map(|frontier| frontier.to_string()),
                "lag_ms": worker.lag_ms,
                "history_left_ms": worker.history_left_ms,
                "epoch": worker.epoch,
                "dead_letters": letters.ok(),
                "stale": stale,
                "last_verification": verified,
                "worker": worker,
            });
            output::json(&format!("{status}\n"))
        } else {
            let span = |ms| duration(Duration::from_millis(ms), DurationStyle::Column);
            let mut rows = vec![("sink id", one_line(&worker.sink_id))];
            rows.extend(worker.frontier.map(|frontier| ("frontier", time(frontier))));
            rows.extend(worker.lag_ms.map(|ms| ("behind by", span(ms))));
            rows.extend(stale::row(&stale));
            rows.extend(verification::row(verified.as_ref()));
            rows.extend(worker.epoch.map(|epoch| ("epoch", epoch.to_string())));
            rows.extend(worker_rows(&worker, &sink.selector.audience()));
            let letters = letters.map_or_else(|it| format!("unknown: {it}"), |it| it.to_string());
            rows.push(("dead letters", one_line(&letters)));
            table(&rows)
        })?;
        if !arguments.watch {
            return Ok(());
        }
        output::print(if arguments.json { "" } else { "\n" })?;
        std::thread::sleep(PAUSE);
    }
}

struct Status {
    sink_id: String,
    /// `None` before the first start.
    found: Option<Checkpoint>,
    /// Whether a view is missing in Materialize.
    lacks_view: bool,
    state: Locations,
    is_same_component: bool,
    /// How far the objects are ahead of the target. `None` before the first commit.
    lag: Option<Duration>,
    /// Whether `lag` comes from the worker. The checkpoint of an idle sink overstates it.
    is_lag_exact: bool,
    /// Why the objects themselves are behind, or `null`.
    stale: Value,
    /// The last comparison of a worker on this machine.
    verified: Option<LastVerification>,
    /// How far the history reaches back before the last commit. Negative: it is lost.
    margin_ms: Option<i128>,
    /// How long the sink could be stopped and still resume, as in `sinks`.
    history_left_ms: Option<i128>,
    /// What the next start does if the history is lost.
    recovery: Recovery,
    /// `None` if no file is configured.
    letters: Option<Vec<Entry>>,
    /// The rows in the target by view, if they were counted.
    rows: Vec<(String, u64)>,
    /// What the process that runs the sink says, if it is on this machine.
    worker: Option<mz_sink_admin::Status>,
}

impl Status {
    fn new(
        deployment: &Deployment,
        sink: &DeployedSink,
        standing: &Standing,
    ) -> Result<Self, Failure> {
        let sink_id = &deployment.config.sink_id;
        let found = standing.stored.as_ref();
        let found = found
            .map(|text| Checkpoint::parse(text, sink_id))
            .transpose();
        let found = found.map_err(|e| Failure::failed_with("checkpoint-unusable", e.message()))?;
        let committed = found.as_ref().and_then(|found| found.frontier);
        let written = standing.frontiers.iter().map(|found| found.write);
        let written = written.filter(|write| *write != CLOSED).max();
        // The frontier of a view with a refresh schedule lies in the future.
        let now = std::time::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_millis() as u64;
        let written = written.map(|written| written.min(now));
        let lag = committed
            .filter(|_| !standing.objects.is_empty())
            .map(|committed| {
                let behind = written.map_or(0, |written| written.saturating_sub(committed));
                Duration::from_millis(behind)
            });
        let readable = standing.frontiers.iter().map(|found| found.read).max();
        let margin = committed.zip(readable).map(|(committed, readable)| {
            i128::from(resume_as_of(committed)) - i128::from(readable)
        });
        Ok(Self {
            sink_id: sink_id.clone(),
            is_same_component: found
                .as_ref()
                .is_none_or(|found| found.component == deployment.inspection.digest),
            margin_ms: margin.filter(|_| committed != Some(CLOSED)),
            found,
            lacks_view: standing.objects.is_empty(),
            state: Locations::of(deployment, sink, standing)?,
            lag,
            is_lag_exact: false,
            stale: Value::Null,
            verified: (deployment.state()?.verification().as_ref())
                .map(|it| LastVerification::new(it, &Default::default())),
            history_left_ms: None,
            recovery: Recovery::Resume,
            letters: dead_letters::list(&deployment.state()?.config())?,
            rows: Vec::new(),
            worker: None,
        })
    }

    fn set_worker(&mut self, worker: Option<mz_sink_admin::Status>) {
        let epoch = self.found.as_ref().map(|found| found.epoch);
        let writer = worker
            .as_ref()
            .filter(|worker| worker.is_ready && worker.epoch == epoch);
        if let Some(lag_ms) = writer.and_then(|writer| writer.lag_ms) {
            self.lag = self.lag.min(Some(Duration::from_millis(lag_ms)));
            self.is_lag_exact = true;
        }
        self.worker = worker;
    }

    #[allow(clippy::disallowed_methods, reason = "a guest's text")]
    fn text(&self, audience: &Audience) -> String {
        let worker = self.worker.iter().flat_map(|it| worker_rows(it, audience));
        let mut rows = vec![("sink id", one_line(&self.sink_id))];
        let Some(found) = &self.found else {
            if self.lacks_view {
                rows.push(("frontier", "unknown while a view is missing".into()));
                rows.extend(worker);
            } else {
                rows.push(("frontier", "the sink was never started".into()));
            }
            rows.extend(stale::row(&self.stale));
            rows.extend(self.state.rows());
            return table(&rows);
        };
        let frontier = found.frontier.map_or("nothing is committed".into(), time);
        rows.push(("frontier", frontier));
        if let Some(lag) = self.lag {
            let bound = if self.is_lag_exact { "" } else { "at most " };
            rows.push((
                "behind by",
                format!("{bound}{}", duration(lag, DurationStyle::Column)),
            ));
        }
        rows.extend(stale::row(&self.stale));
        rows.push(("history", self.margin(audience)));
        if let Some(gap) = Gap::last(found) {
            let length = Duration::from_millis(gap.upper.saturating_sub(gap.lower));
            let text = format!(
                "{} until {} ({}); a {} wrote {} {}",
                duration(length, DurationStyle::Column),
                time(gap.upper),
                gap.cause,
                if gap.resync { "resync" } else { "snapshot" },
                gap.rows,
                if gap.rows == 1 { "row" } else { "rows" },
            );
            rows.push(("last gap", one_line(&text)));
        }
        rows.extend(verification::row(self.verified.as_ref()));
        rows.push(("epoch", found.epoch.to_string()));
        rows.push(("generation", found.generation.to_string()));
        rows.push((
            "component",
            match self.is_same_component {
                true => one_line(&found.component),
                false => format!(
                    "{} (differs from the configured one)",
                    one_line(&found.component)
                ),
            },
        ));
        rows.extend(worker);
        let waiting = found.views.iter().filter(|view| view.needs_snapshot);
        let waiting: Vec<_> = waiting.map(|view| view.name.as_str()).collect();
        if !waiting.is_empty() {
            rows.push(("new snapshot", one_line(&waiting.join(", "))));
        }
        for (view, count) in &self.rows {
            rows.push(("rows", one_line(&format!("{count} in {view}"))));
        }
        let letters = match self.letters.as_deref() {
            None => Message::new("not stored: dead_letter.path is not set"),
            Some(all @ [.., last]) => Message::from_guest(&last.message).after(format!(
                "{}, most recently because of {}: ",
                all.len(),
                last.category
            )),
            Some([]) => Message::new("none"),
        };
        rows.push(("dead letters", reader::line(&letters, audience)));
        rows.extend(self.state.rows());
        table(&rows)
    }

    /// What the history means for a stop.
    fn margin(&self, audience: &Audience) -> String {
        let lost = |effect: &str| {
            let message = Message::new(format!("LOST: {effect}"))
                .advise_with("run {}", [short_command("resnapshot")]);
            reader::line(&message, audience)
        };
        let stuck = self.worker.as_ref().and_then(|it| it.stuck.as_ref());
        if stuck.is_some_and(|it| it.code == "history-lost") {
            return lost("the sink cannot resume");
        }
        match self.history_left_ms {
            None if self.lacks_view => "unknown while a view is missing".into(),
            None if self.margin_ms.is_some() => "held only while a worker runs".into(),
            None => "not needed".into(),
            Some(..0) => String::from(match self.recovery {
                Recovery::Resume => "readable again: the next start resumes",
                Recovery::Resync => "lost: the next start resyncs",
                Recovery::Snapshot => "LOST: the next start takes a new snapshot",
                Recovery::Skip => "LOST: the next start skips the changes in between",
                Recovery::Stop => return lost("the next start stops"),
            }),
            Some(margin) => {
                let margin = Duration::from_secs(u64::try_from(margin / 1000).unwrap_or(u64::MAX));
                format!(
                    "{} left to resume from the last commit",
                    duration(margin, DurationStyle::Column)
                )
            }
        }
    }

    fn json(&self) -> Value {
        let found = self.found.as_ref();
        json!({
            "sink_id": self.sink_id,
            "frontier": found.and_then(|f| f.frontier).map(|frontier| frontier.to_string()),
            "lag_ms": self.lag.map(|lag| lag.as_millis() as u64),
            "history_margin_ms": self.margin_ms.map(|ms| ms.clamp(i64::MIN.into(), i64::MAX.into()) as i64),
            "history_left_ms": self.history_left_ms.and_then(|ms| i64::try_from(ms).ok()),
            "last_gap": found.and_then(Gap::last),
            "epoch": found.map(|f| f.epoch),
            "generation": found.map(|f| f.generation),
            "component": found.map(|f| &f.component),
            "is_given_component": self.is_same_component,
            "held_by_command": found.is_some_and(Checkpoint::is_held),
            "views": found.map(|f| f.views.iter().map(|view| json!({
                "name": view.name,
                "object": view.object,
                "needs_snapshot": view.needs_snapshot,
            })).collect::<Vec<_>>()),
            "rows": (!self.rows.is_empty()).then(|| self.rows.iter().cloned().collect::<std::collections::BTreeMap<_, _>>()),
            "dead_letters": self.letters.as_ref().map(Vec::len),
            "is_view_missing": self.lacks_view,
            "stale": self.stale,
            "last_verification": self.verified,
            "state": self.state,
            "worker": self.worker,
        })
    }
}

#[allow(clippy::disallowed_methods, reason = "an older server")]
fn worker_rows(worker: &mz_sink_admin::Status, audience: &Audience) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    let commit = worker.last_commit_ago_ms.map(|ago| {
        let ago = duration(Duration::from_millis(ago), DurationStyle::Column);
        format!(", last commit {ago} ago")
    });
    let stuck = worker.stuck.as_ref().filter(|it| it.code != worker.state);
    let stuck = stuck
        .map(|it| format!(" ({})", it.code))
        .unwrap_or_default();
    let text = format!("{}{stuck}{}", worker.state, commit.unwrap_or_default());
    rows.push(("worker", one_line(&text)));
    if let Some(error) = &worker.last_error {
        let ago = humantime::format_duration(Duration::from_secs(error.ago_ms / 1000));
        let message = Message::from_server("", &error.text)
            .after(format!("{ago} ago: "))
            .append(format!(" ({})", error.code));
        rows.push(("last error", reader::line(&message, audience)));
    }
    rows
}
