//! Keeps the sink running as an operator would: by doing what its errors say, and nothing else.
//!
//! Every wait ends on a frontier or an exit. The timeout only catches a sink that hangs.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use e2e::{Ended, Host, Wait};
use serde_json::Value;

use super::advice::{Advice, Report};
use super::plan::REPAIR;
use super::row::Row;
use super::scenario::{Scenario, tail};
use super::serve::is_remote;
use super::sink::Sink;
use super::source::{Shape, Source};
use super::targets::Target;

const POLL: Duration = Duration::from_millis(80);

/// Advice that has not helped after this many attempts goes in circles.
const ATTEMPTS: usize = 8;

/// The error of a repair whose rows the target has refused.
pub const UNREPAIRED: &str = "some rows could not be repaired";

impl<T: Target> Scenario<T> {
    /// Runs a worker until it has committed the present state of the view.
    pub async fn settle(&mut self) -> Result<()> {
        let mut reports = Vec::new();
        while reports.len() < ATTEMPTS {
            let Some(report) = self.await_commit().await? else {
                return Ok(());
            };
            self.follow(&report).await?;
            self.end_server();
            reports.push(report);
        }
        bail!(
            "the sink's advice does not repair it\n{:?}",
            reports.last_chunk::<2>()
        )
    }

    /// Ends `serve`, which keeps a failed sink stopped and applies edits at a time of its own.
    pub fn end_server(&mut self) {
        self.worker.take_if(|_| self.sink.is_served());
    }

    /// Stops the worker cleanly, so that the next one need not wait for its lease.
    pub async fn stop(&mut self) -> Result<()> {
        if let Some(mut worker) = self.worker.take()
            && worker.runs()?
        {
            worker.terminate()?;
            worker.end(self.options.timeout).await?;
        }
        Ok(())
    }

    /// Starts a worker if there is none. Returns its report if it does not catch up.
    pub async fn await_commit(&mut self) -> Result<Option<Report>> {
        let present = self.source.frontier()?;
        let started = Instant::now();
        // Only a served sink, or one that follows the name, outlives a finished view.
        let is_finite =
            self.source.shape == Shape::Constants && !self.sink.follows && !self.sink.is_served();
        loop {
            let mut worker = match self.worker.take() {
                Some(worker) => worker,
                None => self.sink.spawn(&self.target, "run")?,
            };
            let is_running = worker.runs()?;
            self.remove_reported_leftovers(&worker.output()).await?;
            if !is_running {
                let ended = worker.end(self.options.timeout).await?;
                let is_done = is_finite && ended.code == Some(0);
                return (!is_done).then(|| report(&ended)).transpose();
            }
            let status = self.sink.status(&worker).await;
            let worker = self.worker.insert(worker);
            if let Some(report) = Report::of_stopped(&status)
                && self.sink.is_served()
            {
                return Ok(Some(report));
            }
            if started.elapsed() > self.options.timeout {
                let log = tail(&worker.output());
                let checkpoint = self.target.checkpoint(&self.sink).await?;
                let difference = self.compare().await?;
                bail!(
                    "the sink neither catches up nor stops\n{difference:?}\n{status}\n{}\n{log}",
                    checkpoint.unwrap_or_default()
                );
            }
            let is_busy = self.source.is_live() && is_rebuilding_ledger(&worker.output());
            if !is_finite && !is_busy && self.is_caught_up(&status, present).await? {
                let log = self.worker.as_ref().map(Host::output).unwrap_or_default();
                self.remove_reported_leftovers(&log).await?;
                return Ok(None);
            }
            let error = &status["last_error"];
            if error["code"] == "stands-still" && !self.source.is_live() {
                return Ok(Some(Report {
                    code: "stands-still".into(),
                    text: error["text"].as_str().unwrap_or_default().into(),
                }));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn is_caught_up(&self, status: &Value, present: u64) -> Result<bool> {
        let is_live = self.source.is_live();
        if status["is_ready"] != true || (is_live && status["frontier"].as_u64() <= Some(present)) {
            return Ok(false);
        }
        let Some(checkpoint) = self.target.checkpoint(&self.sink).await? else {
            return Ok(false);
        };
        // A worker that has not noticed a swap still commits the frontiers of the old object.
        let checkpoint: Value = serde_json::from_str(&checkpoint)?;
        let views = &checkpoint["views"];
        let needs_snapshot = (0..2).any(|at| views[at]["needs_snapshot"] == true);
        if views[0]["id"] != self.source.id.as_str() || needs_snapshot {
            return Ok(false);
        }
        let frontier: u64 = checkpoint["frontier"].as_str().unwrap_or("0").parse()?;
        if is_live {
            // The worker confirms a commit only once readers can see it.
            let is_confirmed = status["frontier"].as_u64() >= Some(frontier);
            return Ok(is_confirmed && frontier > present && frontier <= self.source.frontier()?);
        }
        // No later commit will come, so only the rows show that the last one is complete.
        Ok(frontier >= present && (self.may_differ || self.compare().await?.is_right()))
    }

    /// Waits until a worker of a live view stops. Kills it and returns `None` if it commits instead.
    pub async fn await_stop(
        &self,
        source: &Source,
        sink: &Sink,
        mut process: Host,
    ) -> Result<Option<Report>> {
        let present = source.control.frontier(sink.view)?;
        let present = present.context("the view is finished")?;
        let mut wait = Wait::new("a worker to commit or stop").within(self.options.timeout);
        while process.runs()? {
            let status = sink.status(&process).await;
            if let Some(report) = Report::of_stopped(&status) {
                return Ok(Some(report));
            }
            // Before its claim, a worker shows the frontier of a checkpoint that it has only read.
            if status["epoch"].is_u64() && status["frontier"].as_u64() > Some(present) {
                return Ok(None);
            }
            wait.pending_on(&mut process, status).await?;
        }
        let report = report(&process.end(self.options.timeout).await?)?;
        self.trace(format_args!("{} stopped: {report:?}", sink.label));
        Ok(Some(report))
    }

    /// Waits until the worker, if there is one, reports `what` or has stopped.
    pub async fn await_status(
        &mut self,
        what: &str,
        is_reported: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        let mut wait = Wait::new(format!("a report of {what}")).within(self.options.timeout);
        while let Some(worker) = &mut self.worker
            && worker.runs()?
            && let status = self.sink.status(worker).await
            && !is_reported(&status)
            && Report::of_stopped(&status).is_none()
        {
            wait.pending_on(worker, status).await?;
        }
        Ok(())
    }

    /// Runs a command once: remotely, if the sink's server is up and offers it.
    pub async fn attempt(&self, sink: &Sink, command: &str) -> Result<Ended> {
        let is_offered = sink.is_served() && sink.label == self.sink.label && is_remote(command);
        let process = match &self.worker {
            Some(server) if is_offered => sink.spawn_remote(server, command)?,
            _ => sink.spawn(&self.target, command)?,
        };
        let ended = process.end(self.options.timeout);
        let mut ended = ended.await.with_context(|| format!("`{command}` hangs"))?;
        if let Some(bug) = self.bug {
            bug.distort(&mut ended);
        }
        let id = &sink.label;
        let code = ended.code;
        let last = match ended.error() {
            "" => ended.output.lines().last().unwrap_or_default(),
            error => error,
        };
        self.trace(format_args!("{id}: `{command}` -> {code:?}: {last}"));
        Ok(ended)
    }

    /// Runs a command until it succeeds, and follows the advice of its errors.
    pub async fn command(&mut self, command: &'static str) -> Result<()> {
        let mut pending = vec![command];
        let mut reports = Vec::new();
        while let Some(&command) = pending.last() {
            ensure!(
                reports.len() < ATTEMPTS,
                "the advice of `{command}` does not help\n{:?}",
                reports.last_chunk::<2>()
            );
            let ended = self.attempt(&self.sink, command).await?;
            if has_finished(&ended) || (command == REPAIR && self.has_rejected_bad_row(&ended)) {
                pending.pop();
                continue;
            }
            let report = report(&ended)?;
            let advised = self.prepare(&report).await;
            pending.extend(advised.with_context(|| format!("`{command}` failed"))?);
            reports.push(report);
        }
        Ok(())
    }

    /// Whether a repair has failed only because it turned a bad row, whose dead letter was discarded,
    /// into a dead letter again. The comparison after each step accepts that for no other row.
    fn has_rejected_bad_row(&self, ended: &Ended) -> bool {
        let is_unrepaired =
            |report: Report| report.code == "different" && report.text.starts_with(UNREPAIRED);
        ended.code == Some(1)
            && Report::of(ended).is_some_and(is_unrepaired)
            && self.sink.rejects_bad_rows
            && self.source.rows().iter().any(Row::is_bad)
    }

    /// Does what a report advises.
    pub async fn follow(&mut self, report: &Report) -> Result<()> {
        match self.prepare(report).await? {
            Some(command) => self.command(command).await,
            None => Ok(()),
        }
    }

    /// Does what a report advises, except for running a command, which it returns.
    async fn prepare(&mut self, report: &Report) -> Result<Option<&'static str>> {
        let Report { code, text } = report;
        let advice = report.advice();
        self.trace(format_args!("error[{code}]: {text} -> {advice:?}"));
        ensure!(
            self.may_stop || report.is_transient(),
            "the sink stopped with `{code}` after a harmless step\n{text}"
        );
        let Some(advice) = advice else {
            bail!("`{code}` advises nothing, or only `retire`\n{text}");
        };
        match advice {
            Advice::Execute(statement) => self.target.execute(&statement).await?,
            Advice::Replace => {
                self.sink.replaces = true;
                self.end_server();
            }
            Advice::Run(command) => {
                if report.warns_of_missed_deletes() {
                    self.target.reset_consumer().await?;
                }
                return Ok(Some(command));
            }
            Advice::AwaitSource => {
                let has_schedule = self.source.shape == Shape::Refresh;
                ensure!(has_schedule, "the sink waits for no refresh\n{text}");
                // The next refresh is a day away, so the operator removes the schedule.
                self.source.shape = Shape::Live;
                self.source.recreate().await?;
            }
            Advice::StartAgain => {}
        }
        Ok(None)
    }
}

/// The manual tells operators to wait for the rebuild, because a gap before it can lose deletes.
fn is_rebuilding_ledger(log: &str) -> bool {
    let since_warning = log.rsplit_once("a rebuild replaces it");
    since_warning.is_some_and(|(_, log)| {
        !log.contains("ledger is rebuilt") && !log.contains("with a snapshot")
    })
}

/// Whether a command has done its work. `run --once` then exits with 4 if a dead letter is open.
pub fn has_finished(ended: &Ended) -> bool {
    matches!(ended.code, Some(0 | 4))
}

/// The error of a process that should not have ended without one.
pub fn report(ended: &Ended) -> Result<Report> {
    let found = if matches!(ended.code, Some(1..=3)) {
        Report::of(ended)
    } else {
        None
    };
    found.with_context(|| {
        let code = ended.code;
        let log = tail(&ended.output);
        format!("a process ended with {code:?} and reported no error\n{log}")
    })
}
