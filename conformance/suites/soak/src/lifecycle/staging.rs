//! A staging copy: the same flags or file on the same machine, with another Materialize and another
//! target. It may be refused, but **nothing that it does changes production's target or state**.

use anyhow::{Result, ensure};
use e2e::Random;

use super::scenario::{Scenario, tail};
use super::sink::Sink;
use super::source::Source;
use super::targets::Target;

impl<T: Target> Scenario<T> {
    /// Another environment, whose view has the same columns and other rows.
    pub async fn staging_source(&self, random: &mut Random) -> Result<Source> {
        let mut staging = Source::start(self.target.traits().is_keyed).await?;
        staging.control.set_environment_id("staging");
        staging.extra = self.source.extra;
        staging.has_numerics = self.source.has_numerics;
        staging.mutate(random);
        staging.put(99, false);
        staging.recreate().await?;
        Ok(staging)
    }

    pub async fn staging(
        &mut self,
        command: &str,
        shares_address: bool,
        random: &mut Random,
    ) -> Result<()> {
        // Production needs something to lose.
        self.settle_on_live_view().await?;
        self.write_bad_row(random).await?;
        self.settle().await?;
        self.stop().await?;
        let rows = self.target.rows(&self.sink).await?;
        let checkpoint = self.target.checkpoint(&self.sink).await?;
        let letters = self.sink.dead_letter_lines()?;
        let files = self.sink.default_dead_letter_files()?;

        let source = self.staging_source(random).await?;
        let mut target = (self.start_target)().await?;
        let played = if shares_address {
            self.target.gate().divert(target.gate());
            self.play_staging(&source, &self.target, command).await
        } else {
            self.play_staging(&source, &target, command).await
        };
        self.target.gate().open();
        target.close().await?;
        played?;

        let created = self.sink.default_dead_letter_files()?.into_iter();
        let created = created.filter(|file| !files.contains(file));
        self.sink.staging_files.extend(created);
        self.check_untouched(&rows, "staging").await?;
        ensure!(
            self.target.checkpoint(&self.sink).await? == checkpoint,
            "staging changed production's checkpoint"
        );
        ensure!(
            self.sink.dead_letter_lines()? == letters,
            "staging changed production's dead letters"
        );
        self.settle().await?;
        let log = self.worker.as_ref().map(e2e::Host::output);
        let log = log.unwrap_or_default();
        ensure!(
            !log.contains("a rebuild replaces it"),
            "staging changed production's ledger\n{}",
            tail(&log)
        );
        let listed = self.expect_success("dlq list --json", "after staging");
        ensure!(
            listed.await?.contains("\"category\"") != letters.is_empty(),
            "production does not find its dead letters after staging"
        );
        Ok(())
    }

    async fn play_staging(&self, source: &Source, target: &T, command: &str) -> Result<()> {
        let mut sink = self.sink.clone();
        sink.set_materialize_url(&source.url());
        if sink.is_served() {
            // A server has a directory of its own, which must not hold a displaced sink too.
            sink.label = format!("staging-{}", sink.label);
            let server = sink.spawn(target, "run")?;
            self.await_stop(source, &sink, server).await?;
        } else {
            self.run_in_staging(&sink, target, "run --once").await?;
        }
        self.run_in_staging(&sink, target, command).await
    }

    async fn run_in_staging(&self, sink: &Sink, target: &T, command: &str) -> Result<()> {
        let ended = sink.spawn(target, command)?;
        let ended = ended.end(self.options.timeout).await?;
        let code = ended.code;
        let error = ended.error();
        self.trace(format_args!("staging: `{command}` -> {code:?}: {error}"));
        ensure!(
            matches!(code, Some(0..=4)),
            "`{command}` crashed in staging\n{}",
            tail(&ended.output)
        );
        Ok(())
    }
}
