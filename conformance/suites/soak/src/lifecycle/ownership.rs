//! The steps in which another environment or another sink id reaches for the sink's place.

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use e2e::{Host, Random};

use super::advice::Report;
use super::plan::Step;
use super::scenario::Scenario;
use super::serve::TENANT;
use super::sink::{Mode, Sink};
use super::source::{OTHER_VIEW, Shape};
use super::targets::Target;

const ENVIRONMENT_CHANGED: &str = "environment-changed";

impl<T: Target> Scenario<T> {
    pub async fn wrong_environment(&mut self, command: &str, random: &mut Random) -> Result<()> {
        let traits = self.target.traits();
        let staging = self.staging_source(random).await?;
        let mut sink = self.sink.clone();
        sink.materialize_url = staging.url();
        // It has its own copy of the dead letters, so that no file lock stops it first.
        sink.label = "staging".into();
        if sink.is_served() {
            fs::create_dir_all(sink.served_state())?;
            if self.sink.checkpoint_file().exists() {
                fs::copy(self.sink.checkpoint_file(), sink.checkpoint_file())?;
            }
        } else {
            sink.mode = Mode::RunWithPaths;
        }
        let letters = self.sink.dead_letter_lines()?;
        let lines: Vec<_> = letters.iter().map(|letter| format!("{letter}\n")).collect();
        fs::write(sink.dead_letter_file().context("no path")?, lines.concat())?;
        if command.starts_with("checkpoint import") {
            self.export().await?;
        }
        let before = self.target.rows(&self.sink).await?;
        let refusal = if command == "run" {
            let worker = sink.spawn(&self.target, command)?;
            self.await_stop(&staging, &sink, worker).await?
        } else {
            Report::of(&self.attempt(&sink, command).await?)
        };
        self.check_untouched(&before, "another environment").await?;
        let has_no_work = (command.starts_with("dlq") && letters.is_empty())
            || (command.starts_with("verify") && traits.sends_events);
        ensure!(
            has_no_work
                || refusal
                    .as_ref()
                    .is_some_and(|refusal| refusal.code == ENVIRONMENT_CHANGED),
            "`{command}` does not refuse another environment\n{refusal:?}"
        );
        Ok(())
    }

    pub async fn move_environment(&mut self, step: &Step, random: &mut Random) -> Result<()> {
        let before = self.target.rows(&self.sink).await?;
        self.source.shape = Shape::Live;
        self.source.mutate(random);
        let id = format!("environment-{}", step.number);
        self.source.become_environment(id).await?;
        self.may_stop = true;
        loop {
            let Some(report) = self.await_commit().await? else {
                bail!("a worker commits from another environment");
            };
            if report.code == ENVIRONMENT_CHANGED {
                return self.check_untouched(&before, "another environment").await;
            }
            ensure!(
                report.is_transient(),
                "the sink does not name the other environment\n{report:?}"
            );
            self.end_server();
        }
    }

    pub async fn retire(&mut self, keeps_data: bool) -> Result<()> {
        let traits = self.target.traits();
        let before = self.target.rows(&self.sink).await?;
        let has_marked_rows = self.target.has_marked_rows().await?;
        self.may_stop = true;
        let command = if keeps_data {
            "retire --keep-data --yes"
        } else {
            "retire --yes"
        };
        self.command(command).await?;
        if let Some(worker) = self.worker.take() {
            self.expect_stop(&self.sink, worker, "a retired").await?;
        }
        let is_inherited = self.creator.as_ref() != Some(&self.sink.id);
        let is_foreign = traits.shares_rows
            || traits.is_shared
            || has_marked_rows
            || (traits.keeps_inherited_place && is_inherited);
        if !keeps_data && !is_foreign && !traits.sends_events {
            let left = self.target.rows(&self.sink).await?;
            ensure!(left.is_empty(), "`retire` left rows\n{left:?}");
            self.creator = None;
        } else if !traits.separates_sink_ids || traits.is_shared {
            // With separate places, readers find the rows through the checkpoint, which is gone.
            self.check_untouched(&before, "`retire`").await?;
        }
        self.check_user_data().await?;
        // The sink has forgotten what it sent, so its consumer starts afresh too.
        self.target.reset_consumer().await
    }

    /// A worker learns that it has lost its place at its next commit, which only a live view causes.
    async fn expect_stop(&self, sink: &Sink, worker: Host, which: &str) -> Result<()> {
        if self.source.is_live() {
            let report = self.await_stop(&self.source, sink, worker).await?;
            ensure!(report.is_some(), "{which} sink keeps committing");
        }
        Ok(())
    }

    pub async fn second_sink(&mut self, step: &Step) -> Result<()> {
        self.source.create_other_view().await?;
        let mut second = self.sink.named("other", &format!("second{}", step.number));
        second.view = OTHER_VIEW;
        let is_separate = self.target.traits().separates_sink_ids;
        // As in a copied configuration. Sinks that share a place are refused for that already.
        let shares_ledger = is_separate && second.mode == Mode::RunWithPaths;
        if shares_ledger {
            second.ledger.clone_from(&self.sink.ledger);
        }
        let before = self.target.rows(&self.sink).await?;
        let process = second.spawn(&self.target, "run")?;
        let refusal = self.await_stop(&self.source, &second, process).await?;
        ensure!(
            !shares_ledger
                || refusal
                    .as_ref()
                    .is_some_and(|refusal| refusal.code == "foreign-state"),
            "a second sink is not refused the ledger of the first\n{refusal:?}"
        );
        ensure!(
            refusal.is_some() || is_separate,
            "a second sink commits to the same place"
        );
        self.check_untouched(&before, "a second sink").await?;
        // Refusing is as good as removing nothing.
        self.attempt(&second, "retire --yes").await?;
        self.check_untouched(&before, "retiring a second sink")
            .await
    }

    pub async fn takeover(&mut self, step: &Step) -> Result<()> {
        let traits = self.target.traits();
        if traits.replace_setting.is_none() && !traits.separates_sink_ids {
            self.retire(false).await?;
            // An earlier backup would give the place back to the old id, which only `retire` undoes.
            self.back_up().await?;
        }
        let mut successor = self
            .sink
            .named(TENANT, &format!("successor{}", step.number));
        successor.replaces = true;
        let old = std::mem::replace(&mut self.sink, successor);
        let old_worker = self.worker.take();
        // A new sink id knows of no earlier events.
        self.target.reset_consumer().await?;
        self.settle().await?;
        if !traits.separates_sink_ids
            && let Some(worker) = old_worker
        {
            self.expect_stop(&old, worker, "a displaced").await?;
        }
        self.sink.replaces = false;
        let before = self.target.rows(&self.sink).await?;
        self.attempt(&old, "retire --yes").await?;
        self.end_server();
        self.check_untouched(&before, "retiring a displaced sink")
            .await
    }
}
