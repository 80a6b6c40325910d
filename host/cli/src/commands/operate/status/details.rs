//! The facts that `status` reads from the target and from Materialize.

use std::time::Duration;

use mz_sink_admin::LastVerification;
use mz_sink_admin::Status;
use mz_sink_core::catalog::CatalogError;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::ledger::Gap;
use mz_sink_core::recovery::Recovery;
use mz_sink_core::release::resume_as_of;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::CLOSED;
use mz_sink_driver::Standing;
use mz_sink_message::plural::counted;
use mz_sink_message::{Audience, Message, short_command};
use mz_sink_runtime::deployment::DeployedSink;
use mz_sink_runtime::ledger::SinkLedger;
use mz_sink_runtime::state::pause_file;
use mz_sink_runtime::{Deployment, Failure, check, checkpoint_ops, dead_letters};
use serde_json::Value;

use super::headline::Position;
use super::json::{StatusJson, UnfinishedBatch, ViewJson};
use super::{verified_row, worker_rows};
use crate::commands::operate::locations::Locations;
use crate::commands::operate::stale::{self, StaleCheck};
use crate::commands::operate::{table, time};
use crate::format::duration;
use crate::output::{self, one_line};
use crate::reader;

pub(super) struct Details<'a> {
    sink_id: String,
    /// `None` before the first start.
    found: Option<Checkpoint>,
    /// Whether a view is missing in Materialize.
    lacks_view: bool,
    /// The facts that the headline depends on.
    pub(super) position: Position,
    state: Locations,
    is_same_component: bool,
    /// Whether the lag comes from the worker. The checkpoint of an idle sink overstates it.
    is_lag_exact: bool,
    /// Why the objects themselves are behind, or `null`.
    stale: Value,
    /// How far the history reaches back before the last commit. Negative: it is lost.
    margin_ms: Option<i128>,
    /// How long the sink could be stopped and still resume, as in `sinks`.
    history_left_ms: Option<i128>,
    /// The next start's action if the history is lost.
    recovery: Recovery,
    /// `None` if no file is configured.
    letters: Option<dead_letters::Summary>,
    /// The rows in the target by view, if they were counted.
    rows: Vec<(String, u64)>,
    /// How many rows of an unfinished batch are delivered, and how many it has.
    delivered: Option<(u64, u64)>,
    /// The report of the process that runs the sink, if it is on this machine.
    worker: Option<&'a Status>,
}

fn missing_view(error: &CatalogError) -> Message {
    let CatalogError::Unknown(name) = error else {
        return error.message();
    };
    let name = mz_sink_message::names::quoted_if_bare(name);
    let problem = format!("{name} was dropped or renamed in Materialize, or never existed");
    Message::new(problem).advise("create it, or correct the name that the sink reads")
}

impl<'a> Details<'a> {
    pub(super) async fn read(
        deployment: &Deployment,
        worker: Option<&'a Status>,
        stale_check: &mut StaleCheck,
        counts_rows: bool,
    ) -> Result<Self, Failure> {
        // Looking at a sink must not replace the failure that has stopped it.
        let mut source = deployment.source();
        let mut sink = deployment.unrecorded_sink()?;
        let session = deployment.session();
        let standing = mz_sink_driver::standing(&mut source, &mut sink, &session).await;
        let lacks_view = standing.is_err();
        let standing = match standing {
            // Nothing has recorded the views to open the sink with, but it has a worker.
            Err(SessionError::Catalog(error @ CatalogError::Unknown(_))) if worker.is_some() => {
                Standing {
                    stored: None,
                    objects: Vec::new(),
                    frontiers: Vec::new(),
                    missing: Some(error),
                }
            }
            found => found.map_err(|error| checkpoint_ops::session_failure(&error))?,
        };
        let mut status = Self::new(deployment, &sink, &standing)?;
        status.position.missing = standing.missing.as_ref().map(missing_view);
        status.set_worker(worker);
        let (stale, skew_ms) = stale_check.run(deployment, &standing).await;
        status.position.stale = stale["text"].as_str().map(String::from);
        status.stale = stale;
        status.position.clock_skew_ms = skew_ms;
        let committed = status.found.as_ref().and_then(|found| found.frontier);
        if let Some(committed) = committed.filter(|committed| *committed != CLOSED) {
            status.position.frontier = Some(committed.saturating_add_signed(skew_ms));
            let left = checkpoint_ops::history_left(deployment, &standing, committed).await;
            status.history_left_ms =
                left.map_err(|error| checkpoint_ops::session_failure(&error))?;
        }
        if let (Some(..0), Some(found), Some(stored)) =
            (status.history_left_ms, &status.found, &standing.stored)
        {
            let is_valid = deployment.spec().keeps_ledger()
                && SinkLedger::locate(deployment)?.matches(stored).await;
            let next = check::next_start(deployment, found, is_valid).await;
            status.recovery = next.map_err(|error| checkpoint_ops::session_failure(&error))?;
        }
        if let Some(stored) = standing.stored.as_ref()
            && sink.uses_store()
        {
            status.delivered = SinkLedger::locate(deployment)?.progress(stored).await;
        }
        if counts_rows && !lacks_view {
            let mut source = deployment.source();
            let mut sink = deployment.sink()?;
            let rows = mz_sink_driver::count_rows(&mut source, &mut sink, &session).await;
            status.rows = rows.map_err(mz_sink_runtime::verify::failure)?;
        }
        Ok(status)
    }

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
        let found = found.map_err(|e| Failure::failed("checkpoint-unusable", e.message()))?;
        let committed = found.as_ref().and_then(|found| found.frontier);
        let written = standing.frontiers.iter().map(|found| found.write);
        let written = written.filter(|write| *write != CLOSED).max();
        // The frontier of a view with a refresh schedule lies in the future.
        let now = std::time::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_millis() as u64;
        let written = written.map(|written| written.min(now));
        let lag = if standing.objects.is_empty() {
            None
        } else {
            committed.map(|committed| {
                let behind = written.map_or(0, |written| written.saturating_sub(committed));
                Duration::from_millis(behind)
            })
        };
        let readable = standing.frontiers.iter().map(|found| found.read).max();
        let margin = committed.zip(readable).map(|(committed, readable)| {
            i128::from(resume_as_of(committed)) - i128::from(readable)
        });
        let config = deployment.state()?.config();
        let letters = dead_letters::summarize(&config)?;
        Ok(Self {
            sink_id: sink_id.clone(),
            is_same_component: found
                .as_ref()
                .is_none_or(|found| found.component == deployment.inspection.digest),
            margin_ms: if committed == Some(CLOSED) {
                None
            } else {
                margin
            },
            lacks_view: standing.objects.is_empty(),
            state: Locations::of(deployment, sink, standing)?,
            position: Position {
                epoch: found.as_ref().map(|found| found.epoch),
                frontier: committed,
                lag,
                idle_interval: deployment.session().idle_commit_interval,
                may_run_once: !config.is_served(),
                dead_letters: (letters.as_ref()).map(|all| all.undelivered),
                verification: deployment.state()?.verification(),
                pause: (found.as_ref().and_then(|found| found.pause()))
                    .filter(|pause| {
                        pause.lasts(pause_file::clock(&pause_file::path(&deployment.config)))
                    })
                    .map(|pause| pause.clone().into()),
                ..Position::default()
            },
            found,
            is_lag_exact: false,
            stale: Value::Null,
            history_left_ms: None,
            recovery: Recovery::Resume,
            letters,
            rows: Vec::new(),
            delivered: None,
            worker: None,
        })
    }

    fn set_worker(&mut self, worker: Option<&'a Status>) {
        let writer = worker.filter(|worker| worker.is_ready && worker.epoch == self.position.epoch);
        if let Some(lag_ms) = writer.and_then(|writer| writer.lag_ms) {
            self.position.lag = self.position.lag.min(Some(Duration::from_millis(lag_ms)));
            self.is_lag_exact = true;
        }
        self.worker = worker;
    }

    pub(super) fn text(&self, audience: &Audience) -> String {
        let worker = self
            .worker
            .iter()
            .flat_map(|worker| worker_rows(worker, audience));
        let mut rows = Vec::new();
        let sink_id = ("sink id", one_line(&self.sink_id));
        let Some(found) = &self.found else {
            if self.lacks_view {
                rows.push(("frontier", "unknown while a view is missing".into()));
                rows.extend(worker);
            } else {
                rows.push(("frontier", "the sink was never started".into()));
            }
            rows.extend(stale::row(&self.stale));
            rows.push(sink_id);
            rows.extend(self.state.rows());
            return table(&rows);
        };
        if let Some(lag) = self.position.lag {
            let bound = if self.is_lag_exact { "" } else { "at most " };
            rows.push(("behind by", format!("{bound}{}", duration(lag))));
        }
        rows.extend(stale::row(&self.stale));
        rows.push(("history", self.margin(audience)));
        if let Some(gap) = Gap::last(found) {
            let length = Duration::from_millis(gap.upper.saturating_sub(gap.lower));
            let text = format!(
                "{} until {} ({}); a {} wrote {}",
                duration(length),
                time(gap.upper),
                gap.cause,
                if gap.resync { "resync" } else { "snapshot" },
                counted(gap.rows, "row", "rows"),
            );
            rows.push(("last gap", one_line(&text)));
        }
        rows.extend(self.last_verification().as_ref().map(verified_row));
        rows.extend(worker);
        let waiting = found.views.iter().filter(|view| view.needs_snapshot);
        let waiting: Vec<_> = waiting.map(|view| view.name.as_str()).collect();
        if !waiting.is_empty() {
            rows.push(("new snapshot", one_line(&waiting.join(", "))));
        }
        if let Some((done, total)) = self.delivered {
            let text = format!("{done} of {total} rows of an unfinished batch");
            rows.push(("delivered", text));
        }
        for (view, count) in &self.rows {
            rows.push(("rows", one_line(&format!("{count} in {view}"))));
        }
        let letters = match self.letters.as_ref().map(|all| (all, &all.latest)) {
            None => Message::new("not stored: dead_letter.path is not set"),
            Some((all, Some(last))) => Message::new(&last.message).after(format!(
                "{}, of which {} superseded; the latest was rejected at {} ({}): ",
                all.stored,
                all.stored - all.undelivered,
                output::time(last.change.time),
                last.category
            )),
            Some((_, None)) => Message::new("none"),
        };
        rows.push(("dead letters", reader::line(&letters, audience)));
        rows.push(sink_id);
        let frontier = found.frontier.map_or("nothing is committed".into(), time);
        rows.push(("frontier", frontier));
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
        rows.extend(self.state.rows());
        table(&rows)
    }

    fn last_verification(&self) -> Option<LastVerification> {
        let last = self.position.verification.as_ref()?;
        Some(LastVerification::new(last, &reader::audience()))
    }

    /// The consequences of a stop, given the retained history.
    fn margin(&self, audience: &Audience) -> String {
        let lost = |effect: &str| {
            let message = Message::new(format!("LOST: {effect}"))
                .advise_with("run {}", [short_command("resnapshot")]);
            reader::line(&message, audience)
        };
        let stuck = self.worker.and_then(|report| report.stuck.as_ref());
        if stuck.is_some_and(|stuck| stuck.code == "history-lost") {
            return lost("the sink cannot resume");
        }
        let held = (self.worker).filter(|report| report.pause.is_some() && report.is_history_held);
        if let Some(report) = held {
            return super::paused_history(report);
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
                format!("{} left to resume from the last commit", duration(margin))
            }
        }
    }

    pub(super) fn json(&self) -> StatusJson<'_> {
        let found = self.found.as_ref();
        let views = found.map(|found| {
            let views = found.views.iter().map(|view| ViewJson {
                name: &view.name,
                object: &view.object,
                needs_snapshot: view.needs_snapshot,
            });
            views.collect()
        });
        let clamped = |ms: i128| ms.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
        StatusJson {
            sink_id: &self.sink_id,
            frontier: found.and_then(|found| Some(found.frontier?.to_string())),
            lag_ms: self.position.lag.map(|lag| lag.as_millis() as u64),
            history_margin_ms: self.margin_ms.map(clamped),
            history_left_ms: self.history_left_ms.and_then(|ms| i64::try_from(ms).ok()),
            unfinished_batch: (self.delivered)
                .map(|(delivered, rows)| UnfinishedBatch { delivered, rows }),
            last_gap: serde_json::json!(found.and_then(Gap::last)),
            epoch: found.map(|found| found.epoch),
            generation: found.map(|found| found.generation),
            component: found.map(|found| &*found.component),
            is_given_component: Some(self.is_same_component),
            held_by_command: Some(found.is_some_and(Checkpoint::is_held)),
            views,
            rows: (!self.rows.is_empty()).then(|| self.rows.iter().cloned().collect()),
            dead_letters: self.letters.as_ref().map(|all| all.stored),
            is_view_missing: Some(self.lacks_view),
            stale: self.stale.clone(),
            last_verification: self.last_verification(),
            state: Some(&self.state),
            worker: self.worker.map(Status::counters),
            ..StatusJson::default()
        }
    }
}
