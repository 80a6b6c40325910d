//! The steps that run the sink in another way: from cron, on a second machine, with fewer views, or
//! into an empty target.

use anyhow::{Result, ensure};
use e2e::Random;

use super::advice::Report;
use super::operator::has_finished;
use super::plan::{Edit, Step};
use super::row::Row;
use super::scenario::{Scenario, tail};
use super::source::VIEW;
use super::targets::Target;

const ONCE: &str = "run --once";

impl<T: Target> Scenario<T> {
    /// Leaves no worker, and a live view with nothing to deliver.
    async fn stop_on_live_view(&mut self) -> Result<()> {
        self.settle_on_live_view().await?;
        self.stop().await
    }

    async fn check_caught_up(&self) -> Result<()> {
        let difference = self.compare().await?;
        ensure!(
            difference.is_right(),
            "`{ONCE}` succeeded before the target had caught up\n{difference:?}"
        );
        Ok(())
    }

    pub async fn once(&mut self, random: &mut Random) -> Result<()> {
        self.stop_on_live_view().await?;
        self.write(random).await?;
        self.command(ONCE).await?;
        self.check_caught_up().await
    }

    pub async fn overlapping_once(&mut self, random: &mut Random) -> Result<()> {
        self.stop_on_live_view().await?;
        self.write(random).await?;
        let run = || self.attempt(&self.sink, ONCE);
        for ended in <[_; 2]>::from(futures::try_join!(run(), run())?) {
            ensure!(
                has_finished(&ended),
                "overlapping runs disturb each other\n{}",
                tail(&ended.output)
            );
        }
        self.check_caught_up().await
    }

    pub async fn once_without_view(&mut self, random: &mut Random) -> Result<()> {
        self.stop_on_live_view().await?;
        self.source.leave_one_namesake().await?;
        self.source.control.drop_object(VIEW)?;
        let before = self.target.rows(&self.sink).await?;
        let ended = self.attempt(&self.sink, ONCE).await?;
        ensure!(
            !has_finished(&ended),
            "`{ONCE}` succeeds without its view\n{}",
            tail(&ended.output)
        );
        self.check_untouched(&before, "a run without its view")
            .await?;
        self.may_stop = self.may_stop_at_replacement();
        self.source.mutate(random);
        self.source.recreate().await
    }

    /// Whether the trial is refused or not, the real receiver must still get its changes.
    pub async fn try_receiver(&mut self, random: &mut Random) -> Result<()> {
        let setting = self.target.other_receiver(&self.sink);
        if self.sink.is_derived {
            return self.once(random).await;
        }
        let Some(setting) = setting else {
            return self.once(random).await;
        };
        self.stop_on_live_view().await?;
        self.write(random).await?;
        let trial = format!("{ONCE} --set {setting}");
        self.attempt(&self.sink, &trial).await.map(drop)
    }

    pub async fn second_machine(
        &mut self,
        loses_history: bool,
        step: &Step,
        random: &mut Random,
    ) -> Result<()> {
        let traits = self.target.traits();
        self.stop_on_live_view().await?;
        // The checks would not find the dead letters of the second machine.
        let has_bad_rows = self.source.rows().iter().any(Row::is_bad);
        if !has_bad_rows {
            self.source.mutate(random);
        }
        self.source.put(50 + step.number as i64, false);
        if loses_history && !has_bad_rows && !traits.needs_ledger() {
            self.source.publish_without_history().await?;
        } else {
            self.source.update_input()?;
        }
        self.sink.is_on_second_machine = true;
        if traits.has_template {
            let edited = self.sink.toggled(Edit::Template);
            let refusal = Report::of(&self.attempt(&edited, ONCE).await?);
            ensure!(
                (refusal.as_ref()).is_some_and(|refusal| refusal.code == "settings-changed"),
                "another template is not refused with settings-changed\n{refusal:?}"
            );
        }
        self.command(ONCE).await?;
        self.sink.is_on_second_machine = false;
        self.check_caught_up().await
    }

    pub async fn remove_view(&mut self, random: &mut Random) -> Result<()> {
        if !self.target.traits().sends_events {
            return self.write(random).await;
        }
        self.stop_on_live_view().await?;
        self.may_stop = true;
        self.sink.has_second_view = false;
        // The row of the second view gets another key, so the first one needs a delete.
        let key = |this: &Self| this.source.note.as_ref().map(|row| row.key);
        let delivered = key(self);
        while key(self) == delivered {
            self.source.put_any(random, false);
            self.source.update_input()?;
        }
        self.settle().await?;
        self.stop().await?;
        self.sink.has_second_view = true;
        Ok(())
    }

    pub async fn import_into_empty(&mut self, random: &mut Random) -> Result<()> {
        self.stop_on_live_view().await?;
        self.export().await?;
        if !self.target.flush().await? {
            return self.write(random).await;
        }
        self.user_data = self.target.user_data().await?;
        self.command("checkpoint import --yes").await
    }
}
