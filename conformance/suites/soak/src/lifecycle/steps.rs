//! What each action does. Afterwards the caller waits for the sink and runs the checks.

use std::fs;

use anyhow::{Result, bail, ensure};
use e2e::Random;
use serde_json::Value;

use super::advice::Report;
use super::operator::report;
use super::plan::{Action, Edit, REPLAY, Step};
use super::scenario::{Scenario, tail};
use super::source::{Extra, PINNED_KEY, Shape, VIEW};
use super::targets::Target;

impl<T: Target> Scenario<T> {
    pub async fn apply(&mut self, step: &Step) -> Result<()> {
        let random = &mut Random::seeded(step.seed);
        if step.is_offline {
            self.worker = None;
            if self.source.is_live() {
                self.write(random).await?;
            }
        }
        match step.action {
            Action::Write => self.write(random).await?,
            Action::Clear => {
                self.source.clear();
                self.publish().await?;
            }
            Action::BadRow => self.write_bad_row(random).await?,
            Action::DuplicateKey => self.duplicate_key().await?,
            Action::RollBackColumn => self.roll_back_column(random).await?,
            Action::WithoutView(command) => self.without_view(command, random).await?,
            Action::SkipGap => self.skip_gap(random).await?,
            Action::Resync => self.resync(random).await?,
            Action::Swap(shape) => {
                self.prepare_replacement(shape, random);
                self.source.swap().await?;
            }
            Action::Recreate(shape) => {
                self.prepare_replacement(shape, random);
                self.source.recreate().await?;
            }
            Action::ChangeColumn(extra) => self.change_column(extra, random).await?,
            Action::RestartSource { loses_history } => {
                self.restart_source(loses_history, random)?
            }
            Action::WrongEnvironment(command) => self.wrong_environment(command, random).await?,
            Action::MoveEnvironment => self.move_environment(step, random).await?,

            Action::KillWorker => {
                self.write(random).await?;
                self.worker = None;
            }
            Action::Restart => self.command_if_running("restart").await?,
            Action::Pause => {
                self.pause().await?;
                self.write(random).await?;
                self.command_if_running("resume").await?;
            }
            Action::Command(command) => {
                self.may_stop = true;
                self.command(command).await?;
            }
            Action::Replay { fixes_cause } => self.replay(fixes_cause).await?,
            Action::ReplayOutdated(extra) => {
                self.write_bad_row(random).await?;
                self.settle().await?;
                self.source.retain(|row| !row.is_bad());
                self.change_column(extra, random).await?;
                self.settle().await?;
                self.replay(true).await?;
            }
            Action::Discard => self.discard().await?,
            Action::Save => {
                self.export().await?;
                self.back_up().await?;
            }
            Action::Import => self.import().await?,
            Action::Retire { keeps_data } => self.retire(keeps_data).await?,
            Action::ChangeSetting => {
                self.may_stop = true;
                self.sink = self.sink.toggled(Edit::Setting);
                self.worker = None;
            }
            Action::Edited(edit, command) => self.edit(edit, command, step, random).await?,
            Action::SecondSink => self.second_sink(step).await?,
            Action::Takeover => self.takeover(step).await?,

            Action::Once => self.once(random).await?,
            Action::OverlappingOnce => self.overlapping_once(random).await?,
            Action::OnceWithoutView => self.once_without_view(random).await?,
            Action::TryReceiver => self.try_receiver(random).await?,
            Action::SecondMachine { loses_history } => {
                self.second_machine(loses_history, step, random).await?
            }
            Action::Staging {
                command,
                shares_address,
            } => self.staging(command, shares_address, random).await?,
            Action::RemoveView => self.remove_view(random).await?,
            Action::ImportIntoEmpty => self.import_into_empty(random).await?,

            Action::Outage => self.outage(random).await?,
            Action::Restore => {
                self.may_stop = true;
                // A sink notices a restore at its next commit, and only a live view causes one.
                self.worker.take_if(|_| !self.source.is_live());
                self.target.restore().await?;
                self.creator.clone_from(&self.creator_in_backup);
                self.user_data = self.target.user_data().await?;
            }
            Action::UserData => {
                self.target.add_user_data(step.number).await?;
                self.user_data = self.target.user_data().await?;
            }
            Action::Tamper => self.tamper(random).await?,
            Action::Damage => self.damage(random).await?,
            Action::Undamaged(count) => self.undamaged(count, random).await?,
            Action::Crashes(count) => self.crashes(count, random).await?,
            Action::Handovers(count) => self.handovers(count, random).await?,
            Action::Gaps(count) => self.gaps(count, random).await?,
            Action::Plant(bug) => self.plant(bug, random).await?,
        }
        Ok(())
    }

    pub async fn write(&mut self, random: &mut Random) -> Result<()> {
        self.source.mutate(random);
        self.publish().await
    }

    pub async fn write_bad_row(&mut self, random: &mut Random) -> Result<()> {
        self.target.enforce_size_limit(&self.sink).await?;
        self.source.put_any(random, true);
        self.publish().await
    }

    async fn change_column(&mut self, extra: Extra, random: &mut Random) -> Result<()> {
        self.may_stop = true;
        self.source.extra = extra;
        self.source.mutate(random);
        self.source.swap().await
    }

    async fn without_view(&mut self, command: &str, random: &mut Random) -> Result<()> {
        self.stop().await?;
        self.source.control.drop_object(VIEW)?;
        self.prepare_replacement(self.source.shape, random);
        if command.starts_with("retire") {
            self.retire(false).await?;
        } else if command != "run" {
            self.expect_success(command, "without the view").await?;
        } else if self.sink.follows {
            self.worker = Some(self.sink.spawn(&self.target, command)?);
            let has_error = |status: &Value| !status["last_error"].is_null();
            self.await_status("the missing view", has_error).await?;
        }
        self.source.recreate().await
    }

    async fn publish(&mut self) -> Result<()> {
        self.may_stop |= !self.source.is_live() && self.may_stop_at_replacement();
        self.source.publish().await
    }

    /// An event sink can have to wait for a refresh, or lack the ledger for a resync.
    pub fn may_stop_at_replacement(&self) -> bool {
        !self.sink.follows || self.target.traits().needs_ledger()
    }

    fn prepare_replacement(&mut self, shape: Shape, random: &mut Random) {
        self.may_stop = self.may_stop_at_replacement();
        self.source.shape = shape;
        self.source.mutate(random);
    }

    async fn command_if_running(&mut self, command: &'static str) -> Result<()> {
        if self.worker.is_some() {
            self.command(command).await?;
        }
        Ok(())
    }

    /// `pause` returns before the write in flight has ended.
    async fn pause(&mut self) -> Result<()> {
        self.command_if_running("pause").await?;
        let is_paused = |status: &Value| status["state"] == "paused";
        self.await_status("a pause", is_paused).await
    }

    /// A worker locks its dead letters, and only `serve` stops it by itself.
    pub async fn unlock_dead_letters(&mut self) -> Result<()> {
        if self.sink.is_served() {
            return Ok(());
        }
        self.pause().await
    }

    pub async fn resume_after_unlock(&mut self) -> Result<()> {
        if self.sink.is_served() {
            return Ok(());
        }
        if self.worker.is_some() {
            return self.command("resume").await;
        }
        // A pause outlasts its worker. The command fails for a sink that has never run.
        self.attempt(&self.sink, "resume").await.map(drop)
    }

    fn restart_source(&mut self, loses_history: bool, random: &mut Random) -> Result<()> {
        self.may_stop = loses_history && self.target.traits().needs_ledger();
        self.source.control.stop();
        if self.source.is_live() {
            self.source.mutate(random);
            self.source.update_input()?;
            if loses_history {
                self.source.control.compact(VIEW, u64::MAX)?;
            }
        }
        self.source.control.start();
        Ok(())
    }

    pub async fn replay(&mut self, fixes_cause: bool) -> Result<()> {
        if fixes_cause {
            self.sink.rejects_bad_rows = false;
            if self.sink.is_served() && self.worker.is_some() {
                // A remote command has the settings of the running version.
                self.stop().await?;
                self.settle().await?;
            }
        }
        self.target.enforce_size_limit(&self.sink).await?;
        self.unlock_dead_letters().await?;
        if self.sink.rejects_bad_rows {
            let ended = self.attempt(&self.sink, REPLAY).await?;
            let is_rejected = Report::of(&ended).is_some_and(|report| report.code == "dead-letter");
            if ended.code != Some(0) && !is_rejected {
                self.may_stop = true;
                self.follow(&report(&ended)?).await?;
            }
        } else {
            self.may_stop = true;
            if self.target.traits().keeps_deleted_rows {
                self.discard_only_copies().await?;
            }
            let letters = self.sink.dead_letters()?;
            self.command(REPLAY).await?;
            self.check_replayed(&letters).await?;
            let left = self.sink.dead_letters()?;
            ensure!(left.is_empty(), "a replay left dead letters\n{left:?}");
        }
        if fixes_cause && !self.sink.is_served() {
            // The worker still has the old limit.
            self.worker = None;
        }
        self.resume_after_unlock().await
    }

    /// Replays into an archive, and discards the dead letters that stay because their rows have left.
    async fn discard_only_copies(&mut self) -> Result<()> {
        let ended = self.attempt(&self.sink, REPLAY).await?;
        if ended.output.contains("may be the only copy") {
            let view = self.source.rows();
            let mut left = self.sink.dead_letters()?;
            left.retain(|letter| view.iter().any(|row| row.key == letter.key));
            ensure!(left.is_empty(), "a replay left rows of the view\n{left:?}");
            self.command("dlq discard --all --yes").await?;
        }
        Ok(())
    }

    pub async fn discard(&mut self) -> Result<()> {
        if self.target.traits().sends_events {
            self.discarded.extend(self.sink.dead_letters()?);
        } else {
            self.may_differ = true;
        }
        self.unlock_dead_letters().await?;
        self.command("dlq discard --all --yes").await?;
        self.resume_after_unlock().await
    }

    pub async fn back_up(&mut self) -> Result<()> {
        self.creator_in_backup.clone_from(&self.creator);
        self.target.back_up().await
    }

    pub async fn export(&mut self) -> Result<()> {
        let ended = self.attempt(&self.sink, "checkpoint export").await?;
        let Some(text) = ended.output.lines().find(|line| line.starts_with('{')) else {
            bail!("no checkpoint was exported\n{}", tail(&ended.output));
        };
        Ok(fs::write(self.sink.folder.join("exported"), text)?)
    }

    async fn import(&mut self) -> Result<()> {
        if !self.sink.folder.join("exported").exists() {
            self.export().await?;
        }
        self.may_stop = true;
        let ended = self.attempt(&self.sink, "checkpoint import --yes").await?;
        // Refusing a checkpoint that no longer fits is safe.
        if ended.code != Some(0) {
            report(&ended)?;
        }
        Ok(())
    }

    async fn outage(&mut self, random: &mut Random) -> Result<()> {
        let retries = match &self.worker {
            Some(worker) => self.sink.status(worker).await["retries"].as_u64(),
            None => None,
        };
        self.target.gate().close();
        self.write(random).await?;
        if self.worker.is_none() {
            self.worker = Some(self.sink.spawn(&self.target, "run")?);
        }
        let has_retried = |status: &Value| status["retries"].as_u64() > retries.or(Some(0));
        self.await_status("an outage", has_retried).await?;
        self.target.gate().open();
        Ok(())
    }

    pub async fn tamper(&mut self, random: &mut Random) -> Result<()> {
        let mut rows = self.target.rows(&self.sink).await?;
        // A stale row of a rejected key has no right value that `verify` could miss.
        let view = self.source.rows();
        let is_rejected = |key| view.iter().any(|row| row.key == key && row.is_bad());
        rows.retain(|row| row.key != PINNED_KEY && !is_rejected(row.key));
        rows.sort();
        if !rows.is_empty() && !self.target.traits().sends_events {
            let key = rows[random.below(rows.len() as u64) as usize].key;
            self.target.tamper(&self.sink, key).await?;
            self.may_differ = true;
        }
        Ok(())
    }
}
