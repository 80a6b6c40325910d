//! Scheduled verification: it must notice every damage to a keyed target, and nothing else.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::{Random, Wait};
use serde_json::Value;

use super::advice::Report;
use super::scenario::{Scenario, tail};
use super::source::PINNED_KEY;
use super::targets::Target;

const POLL: Duration = Duration::from_millis(50);

/// No view has this key.
const FOREIGN_KEY: i64 = 500;

const MATCHES: &str = "verification: the target matches";

impl<T: Target> Scenario<T> {
    /// Whether the worker can compare this target now. Flags have no file for its settings.
    fn can_verify(&self) -> bool {
        let traits = self.target.traits();
        traits.is_keyed && !traits.sends_events && self.source.is_live() && !self.sink.is_derived
    }

    async fn set_verifies(&mut self, verifies: bool) -> Result<()> {
        self.stop().await?;
        self.sink.verifies = verifies;
        self.settle().await
    }

    /// The worker's last result; `Null` if there is none.
    async fn last_verification(&self) -> Value {
        match &self.worker {
            Some(worker) => self.sink.status(worker).await["last_verification"].take(),
            None => Value::Null,
        }
    }

    /// Waits for a result that is newer than the current one.
    pub async fn next_verification(&mut self) -> Result<Value> {
        let earlier = self.last_verification().await;
        let mut wait = Wait::new("a comparison").within(self.options.timeout);
        loop {
            self.settle().await?;
            let last = self.last_verification().await;
            if last["time"].as_u64() > earlier["time"].as_u64() {
                self.trace(format_args!("verification: {last}"));
                return Ok(last);
            }
            let worker = self.worker.as_ref();
            wait.pending((last, worker.map(|worker| tail(&worker.output()))))
                .await?;
        }
    }

    /// Damages the target, which must return to its view by itself or by the command that the worker names.
    pub async fn damage(&mut self, random: &mut Random) -> Result<()> {
        self.write(random).await?;
        if !self.can_verify() {
            return Ok(());
        }
        self.set_verifies(true).await?;
        // This also makes the worker forget the keys of earlier repairs.
        self.await_match(0).await?;
        let mut edits = 1;
        if self.target.traits().is_shared && random.below(3) == 0 {
            self.write_normalized_key().await?;
        } else if random.below(4) == 0 {
            self.restore_older(random).await?;
        } else {
            edits += random.below(2);
            for _ in 0..edits {
                self.damage_row(random).await?;
            }
        }
        self.await_match(edits).await?;
        self.set_verifies(false).await
    }

    /// Follows the worker's advice until it says that the target matches, and that is true. The
    /// target was damaged in `edits` separate steps.
    async fn await_match(&mut self, mut edits: u64) -> Result<()> {
        let started = Instant::now();
        loop {
            let last = self.next_verification().await?;
            let difference = self.compare().await?;
            if last["result"] == "matches" && difference.is_right() {
                return Ok(());
            }
            ensure!(
                started.elapsed() < self.options.timeout,
                "the worker neither repairs the target nor names a command that does\n{difference:?}\n{last}"
            );
            if last["result"] == "differs" && !difference.is_right() {
                let advice = last["text"].as_str().context("an alert has no text")?;
                // A comparison between two edits leaves the second one to the worker's next round.
                if edits > 1 && advice.contains("only since a repair") {
                    edits -= 1;
                    continue;
                }
                ensure!(
                    !advice.contains("did not correct"),
                    "the worker's repair has no effect\n{difference:?}"
                );
                self.may_stop = true;
                let report = Report {
                    code: "different".into(),
                    text: advice.into(),
                };
                self.follow(&report).await?;
            }
        }
    }

    async fn damage_row(&mut self, random: &mut Random) -> Result<()> {
        let mut rows = self.target.rows(&self.sink).await?;
        // A dead letter excuses a missing or stale row of its key.
        let view = self.source.rows();
        let is_valid = |key| view.iter().any(|row| row.key == key && !row.is_bad());
        rows.retain(|row| row.key != PINNED_KEY && is_valid(row.key));
        rows.sort();
        let Some(row) = rows.get(random.below(rows.len().max(1) as u64) as usize) else {
            return Ok(());
        };
        let target = &self.target;
        let sink = &self.sink;
        let kind = random.below(3);
        let name = ["changing", "deleting", "copying"][kind as usize];
        self.trace(format_args!("{name} row {} in the target", row.key));
        match kind {
            0 => target.tamper(sink, row.key).await,
            1 => target.delete_row(sink, row.key).await,
            _ => target.copy_row(sink, row.key, FOREIGN_KEY).await,
        }
    }

    /// A sink that keeps its checkpoint in the target notices this at its next commit.
    async fn restore_older(&mut self, random: &mut Random) -> Result<()> {
        self.trace(format_args!("restoring an older backup"));
        self.back_up().await?;
        self.write(random).await?;
        self.settle().await?;
        if self.target.traits().is_shared {
            // A comparison that saw part of the restore would rightly suspect another writer, and
            // refuse to repair the rest.
            self.stop().await?;
        }
        self.may_stop = true;
        self.target.restore_rows().await?;
        self.user_data = self.target.user_data().await?;
        Ok(())
    }

    /// Changes rows, swaps views and restarts the worker until it has made `count` comparisons. None may
    /// report a difference.
    pub async fn undamaged(&mut self, count: usize, random: &mut Random) -> Result<()> {
        if !self.can_verify() {
            return self.write(random).await;
        }
        self.set_verifies(true).await?;
        let mut earlier = 0;
        let mut last = (0, Instant::now());
        loop {
            let worker = self.worker.as_mut().context("no worker")?;
            let is_alive = worker.runs()?;
            let log = worker.output();
            ensure!(is_alive, "the worker has stopped\n{}", tail(&log));
            let report = log
                .lines()
                .find(|line| line.contains("differs from its view"));
            ensure!(report.is_none(), "an undamaged target differs\n{report:?}");
            let total = earlier + log.matches(MATCHES).count();
            if total >= count {
                return self.set_verifies(false).await;
            }
            if total > last.0 {
                last = (total, Instant::now());
            }
            ensure!(
                last.1.elapsed() < self.options.timeout,
                "the worker makes no comparison\n{}",
                tail(&log)
            );
            self.source.mutate(random);
            match random.below(100) {
                0 | 1 => self.source.swap().await?,
                restart @ (2 | 3) => {
                    // The successor of a killed leased sink would wait for ten seconds.
                    if restart == 2 || self.target.traits().is_leased {
                        self.stop().await?;
                    }
                    self.worker = None;
                    earlier = total;
                    self.source.publish().await?;
                    self.settle().await?;
                }
                _ => self.source.publish().await?,
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
