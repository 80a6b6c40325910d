//! `mz-wasm-sink status`.

mod details;
mod headline;
mod json;
mod process;

use std::time::Duration;

use mz_sink_admin::LastVerification;
use mz_sink_admin::Status;
use mz_sink_health::verdict::Process;
use mz_sink_message::Audience;
use mz_sink_runtime::last_run::LastRun;
use mz_sink_runtime::route::Route;
use mz_sink_runtime::state::pause_file;
use mz_sink_runtime::{ComponentPlace, Config, Deployment, Failure};
use mz_sink_supervisor::pause;
use serde_json::json;

use super::stale::{self, StaleCheck};
use super::{last_failure, table, time};
use crate::commands::chosen::ChosenSink;
use crate::commands::component;
use crate::commands::remote;
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, choose_namesake};
use crate::format::span;
use crate::output::{self, one_line};
use crate::reader;
use crate::telemetry::{self, LogFormat};
use details::Details;
use headline::{Headline, Sources};
use json::{ReadError, StatusJson};

/// If the target or Materialize takes longer than this, the local facts are printed first.
const SLOW_READ: Duration = Duration::from_secs(3);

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
    /// Make the exit code a health check: 0 if the target is up to date within --max-lag and has no known damage, and otherwise 1.
    #[arg(long, conflicts_with_all = ["failure", "watch"])]
    check: bool,
    /// With --check, also exit with 1 for a warning, such as dead letters or a refused change.
    #[arg(long, requires = "check")]
    strict: bool,
    /// The lag above which a sink is behind.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = mz_sink_config::parse_duration)]
    max_lag: Duration,
    /// Refresh every two seconds until interrupted.
    #[arg(long, short)]
    watch: bool,
    #[command(flatten)]
    server: remote::ProcessArguments,
}

impl Arguments {
    /// The result of the command, which depends on the sink's health only with `--check`.
    fn exit(&self, headline: &Headline) -> Result<(), Failure> {
        if !self.check {
            return Ok(());
        }
        headline.check(self.strict)
    }
}

/// Shows the sink's state, and then its details.
///
/// # Errors
/// Returns an error if the target or Materialize cannot be read, or if `--check` fails.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    match show(arguments) {
        Err(error) if arguments.check && error.exit_status() != 1 => {
            Err(Failure::failed(error.code(), error.message().clone()))
        }
        result => result,
    }
}

fn show(arguments: &Arguments) -> Result<(), Failure> {
    let server = &arguments.server;
    let intent = Intent::query("status");
    let on_server = |sink: remote::ServedSink| {
        intent.announce(&sink.describe());
        on_server(&sink, arguments)
    };
    if let Some(sink) = arguments.sink.on_server(server)? {
        return on_server(sink);
    }
    let running = || remote::ServedSink::running(arguments.sink.served_name()?).ok();
    let (component, config) = match arguments.sink.find() {
        Ok(found) => found,
        // A process keeps running a sink whose files it has refused.
        Err(error) if error.code() == "config" => {
            return running().map_or_else(|| without_configuration(error, arguments), on_server);
        }
        Err(error) => return without_configuration(error, arguments),
    };
    if let Some(sink) = choose_namesake(Some(&component), &config, server, intent)? {
        return on_server(sink);
    }
    if arguments.failure {
        let failure = mz_sink_runtime::last_failure::read(&config)?;
        return last_failure::print(failure, arguments.json, &reader::audience());
    }
    let alive = LastRun::of(&config).filter(|run| run.process() == Process::Unknown);
    if !arguments.rows
        && let Some(run) = alive
    {
        // The files do not describe a sink that runs a previous version.
        if mz_sink_supervisor::published(&run).facts.is_change_refused
            && let Some(sink) = running()
        {
            return on_server(sink);
        }
        // Opening the sink would log in, which can revoke the worker's token.
        let socket = config.admin.socket.clone();
        if arguments.check && !arguments.json {
            let observed =
                process::observe(&run.sink_id, &run.route.target, socket, Some(run.clone()));
            if let (Some(worker), _) = block_on(async { Ok(observed.await) })? {
                let audience = reader::audience();
                let headline =
                    Sources::new(Some(&worker), None, arguments.max_lag).headline(&audience);
                let rows = table(&worker_rows(&worker, &audience));
                output::print(&(headline.text(&run.route, &audience) + &rows))?;
                return arguments.exit(&headline);
            }
        }
    }
    block_on(on_this_machine(&component, config, arguments))
}

async fn on_this_machine(
    component: &ComponentPlace,
    config: Config,
    arguments: &Arguments,
) -> Result<(), Failure> {
    let sink_id = &config.sink_id;
    let audience = reader::audience();
    let deployment = match Deployment::load(component, config.clone(), None).await {
        Ok(deployment) => deployment,
        Err(error) => {
            let route = Route::of(&config, &component::name(component));
            print_local_facts(sink_id, &route, LastRun::of(&config), &error, arguments).await?;
            return Err(error);
        }
    };
    let configured = Route::of(&config, &deployment.inspection.name);
    let mut stale_check = StaleCheck::default();
    loop {
        let last_run = LastRun::of(&config);
        // A process keeps the settings that it was started with.
        let alive = last_run
            .as_ref()
            .filter(|run| run.is_alive && run.epoch.is_some());
        let route = alive.map_or(&configured, |run| &run.route).clone();
        let socket = config.admin.socket.clone();
        let (worker, last_run) = process::observe(sink_id, &route.target, socket, last_run).await;
        let worker = worker.as_ref();
        let mut facts = Sources::new(worker, last_run, arguments.max_lag);
        if worker.is_none() {
            facts.pause = pause::read(&pause_file::path(&config));
        }
        let mut reading = Box::pin(Details::read(
            &deployment,
            worker,
            &mut stale_check,
            arguments.rows,
        ));
        let mut printed = None;
        let details = match tokio::time::timeout(SLOW_READ, &mut reading).await {
            Ok(details) => details,
            Err(_) => {
                if !arguments.json && (worker.is_some() || facts.last_run.is_some()) {
                    output::print(
                        &printed
                            .insert(facts.headline(&audience))
                            .text(&route, &audience),
                    )?;
                }
                reading.await
            }
        };
        facts.position = details.as_ref().ok().map(|read| read.position.clone());
        if worker.is_none() && facts.pause.is_none() {
            facts.pause = (facts.position.as_ref()).and_then(|position| position.pause.clone());
        }
        // An outage also affects the worker, but other errors may concern only this command.
        let is_outage = |error: &Failure| error.is_transient() && error.code() != "dead-letter";
        let error = details.as_ref().err();
        let error = error.filter(|error| worker.is_none() || is_outage(error));
        let is_judged = arguments.check && error.is_none();
        facts.unreadable = error.map(|error| error.message().clone());
        let headline = facts.headline(&audience);
        let route = facts.route_of_last_writer().unwrap_or(&route);
        let (fields, rows) = match &details {
            Ok(details) => (details.json(), details.text(&audience)),
            Err(error) => local_details(sink_id, worker, error),
        };
        if printed.is_some_and(|printed| printed.health.state == headline.health.state) {
            output::print(&rows)?;
        } else {
            print(&headline, route, (fields, rows), &audience, arguments)?;
        }
        if !is_judged {
            details?;
        }
        if !arguments.watch {
            return arguments.exit(&headline);
        }
        output::print(if arguments.json { "" } else { "\n" })?;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Shows what the last run has left, for flags that need Materialize or the id of a stopped sink.
fn without_configuration(error: Failure, arguments: &Arguments) -> Result<(), Failure> {
    let Some(run) = arguments.sink.last_run() else {
        return Err(error);
    };
    reader::set_sink_id(&run.sink_id);
    if arguments.failure {
        return last_failure::print(run.last_failure()?, arguments.json, &reader::audience());
    }
    let headline = block_on(print_local_facts(
        &run.sink_id,
        &run.route,
        Some(run.clone()),
        &error,
        arguments,
    ))?;
    // Without `--check`, the id of a stopped sink keeps its released exit code.
    if arguments.check && error.code() == "unknown-sink" {
        return arguments.exit(&headline);
    }
    Err(error)
}

async fn print_local_facts(
    sink_id: &str,
    route: &Route,
    last_run: Option<LastRun>,
    error: &Failure,
    arguments: &Arguments,
) -> Result<Headline, Failure> {
    let (worker, last_run) = process::observe(sink_id, &route.target, None, last_run).await;
    let mut facts = Sources::new(worker.as_ref(), last_run, arguments.max_lag);
    facts.unreadable = (error.code() != "unknown-sink").then(|| error.message().clone());
    let headline = facts.headline(&reader::audience());
    let details = local_details(sink_id, worker.as_ref(), error);
    print(&headline, route, details, &reader::audience(), arguments)?;
    Ok(headline)
}

/// The JSON fields and the table if `error` has kept the checkpoint from being read.
fn local_details<'a>(
    sink_id: &'a str,
    worker: Option<&'a Status>,
    error: &Failure,
) -> (StatusJson<'a>, String) {
    let fields = StatusJson {
        sink_id,
        worker: worker.map(Status::counters),
        error: Some(ReadError {
            code: error.code().into(),
            text: error.text().into(),
        }),
        ..StatusJson::default()
    };
    let mut rows = worker.map_or_else(Vec::new, |report| worker_rows(report, &reader::audience()));
    rows.push(("sink id", one_line(sink_id)));
    (fields, table(&rows))
}

fn print(
    headline: &Headline,
    route: &Route,
    (fields, rows): (StatusJson<'_>, String),
    audience: &Audience,
    arguments: &Arguments,
) -> Result<(), Failure> {
    if !arguments.json {
        return output::print(&(headline.text(route, audience) + &rows));
    }
    let fields = json!(StatusJson {
        summary: headline.json(route),
        health: Some(&headline.health),
        pause: headline.pause.as_ref(),
        ..fields
    });
    output::print(&output::json(&format!("{fields}\n")))
}

/// Shows what the worker knows, because only the server can read the target.
fn on_server(sink: &remote::ServedSink, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.rows {
        let text = "--rows needs the sink's configuration";
        return Err(Failure::usage("arguments", text).advise("on a server, use `verify` instead"));
    }
    let audience = sink.selector.audience();
    if arguments.failure {
        return last_failure::print(sink.last_failure()?, arguments.json, &audience);
    }
    loop {
        let report = sink.status()?;
        let worker = &report;
        let stale = &json!(report.stale);
        let verified = report.last_verification_for(&audience);
        // A sink whose files are refused has a status, but its dead letters cannot be located.
        let letters = sink.dead_letters().map(|letters| letters.len());
        let fields = StatusJson {
            sink_id: &worker.sink_id,
            frontier: worker.frontier.map(|frontier| frontier.to_string()),
            lag_ms: worker.lag_ms,
            history_left_ms: worker.history_left_ms,
            last_gap: json!(report.last_gap),
            epoch: worker.epoch,
            dead_letters: letters.as_ref().ok().copied(),
            is_view_missing: Some(report.parts.evidence.facts.lacks_view),
            stale: stale.clone(),
            last_verification: verified.clone(),
            worker: Some(worker.counters()),
            ..StatusJson::default()
        };
        let mut rows = Vec::from_iter(worker.lag_ms.map(|ms| ("behind by", span(ms))));
        rows.extend(stale::row(stale));
        if report.pause.is_some() {
            rows.push(("history", paused_history(&report)));
        }
        rows.extend(verified.as_ref().map(verified_row));
        rows.extend(worker_rows(&report, &audience));
        let facts = Sources::new(Some(&report), None, arguments.max_lag);
        let letters = letters.map_or_else(
            |error| format!("unknown: {error}"),
            |count| count.to_string(),
        );
        rows.push(("dead letters", one_line(&letters)));
        rows.push(("sink id", one_line(&worker.sink_id)));
        rows.extend(worker.frontier.map(|frontier| ("frontier", time(frontier))));
        rows.extend(worker.epoch.map(|epoch| ("epoch", epoch.to_string())));
        let source = Some(worker.objects.join(", ")).filter(|objects| !objects.is_empty());
        let route = Route {
            source: source.unwrap_or("its views".into()),
            target: report
                .target
                .as_deref()
                .unwrap_or("a target that the server has not reported")
                .into(),
        };
        let headline = facts.headline(&audience);
        print(
            &headline,
            &route,
            (fields, table(&rows)),
            &audience,
            arguments,
        )?;
        if !arguments.watch {
            return arguments.exit(&headline);
        }
        output::print(if arguments.json { "" } else { "\n" })?;
        std::thread::sleep(PAUSE);
    }
}

/// Says how long a paused sink can still resume without a gap, as far as its process knows.
fn paused_history(report: &Status) -> String {
    let retained = report.history_left_ms.unwrap_or_default();
    match report.hold_left_ms {
        Some(held) if report.is_history_held && retained <= held as i64 => {
            format!("held for another {}", span(held))
        }
        _ if retained > 0 => {
            let left = span(retained.unsigned_abs());
            format!("{left} left to resume from the last commit")
        }
        _ if report.history_left_ms.is_some() => "lost: the sink resumes after a gap".into(),
        _ => "not held; `status` on the sink's machine shows what Materialize retains".into(),
    }
}

fn verified_row(last: &LastVerification) -> (&'static str, String) {
    let time = output::time(last.time);
    ("verified", format!("{time}: {}", one_line(&last.text)))
}

fn worker_rows(report: &Status, audience: &Audience) -> Vec<(&'static str, String)> {
    let worker = report;
    let mut text = format!("in the process {}", report.process);
    text.extend(report.standby_note().map(|note| format!(", which {note}")));
    text.extend(
        worker
            .last_commit_ago_ms
            .map(|ago| format!(", last commit {} ago", span(ago))),
    );
    let mut rows = vec![("worker", one_line(&text))];
    if let (Some(error), Some(message)) = (&worker.last_error, report.parts.last_error.clone()) {
        // The headline has the remedy of an error that is not over.
        let message = message
            .without_remedy()
            .after(format!("{} ago: ", span(error.ago_ms)))
            .append(format!(" ({})", error.code));
        rows.push(("last error", reader::line(&message, audience)));
    }
    rows
}
