//! Interrupts workers at random moments, while rows change and the receiver of events fails.
//!
//! Unlike the other steps, these do not let a worker catch up first, and follow no advice: a worker
//! that ends by itself has failed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::Random;
use event_receiver::{Fault, Record, Server};
use serde_json::Value;

use super::gaps::STABLE_KEYS;
use super::plan::Edit;
use super::row::{KEY, Row, VALUE};
use super::scenario::{Scenario, tail};
use super::source::{BUSY_KEYS, Changes, Source};
use super::targets::Target;

/// The target is compared with the view after this many gaps.
const CHECK_EVERY: usize = 10;

impl<T: Target> Scenario<T> {
    /// Kills `count` workers of a new sink. Every change must arrive at least once, and every repeat
    /// must have the same key. The changes of a key must come in order, and nothing else may come.
    pub async fn crashes(&mut self, count: usize, random: &mut Random) -> Result<()> {
        self.sink.has_small_requests = true;
        // Odd seeds send several events in each request.
        if self.seed % 2 == 1 {
            self.sink = self.sink.toggled(Edit::Setting);
        }
        BUSY_KEYS.for_each(|key| self.source.put(key, false));
        self.source.recreate().await?;
        // Nothing changes before the first commit, so a snapshot that begins again has the same rows.
        let in_snapshot = count.div_ceil(4);
        for _ in 0..in_snapshot {
            self.disturb(random, |_, _| Ok(())).await?;
            self.kill()?;
        }
        self.catch_up().await?;
        self.kill()?;
        let last = self.received()?.0.pop_last();
        let ((snapshot, _), _) = last.context("the snapshot did not arrive")?;
        for _ in in_snapshot..count {
            self.disturb(random, Source::churn).await?;
            self.kill()?;
        }
        // Even the shortest run must cause a repeat.
        self.inject(Fault::LoseAnswer);
        self.write(random).await?;
        self.catch_up().await?;
        self.check_changes(snapshot).await
    }

    /// Replaces `count` workers while their requests hang for longer than any lease. Some are also frozen
    /// until their successor has caught up. No old event may follow a newer one.
    pub async fn handovers(&mut self, count: usize, random: &mut Random) -> Result<()> {
        const IN_FLIGHT: usize = 4;
        self.sink.has_small_requests = true;
        self.source.recreate().await?;
        self.worker = Some(self.sink.spawn(&self.target, "run")?);
        self.catch_up().await?;
        for _ in 0..count {
            let receiver = self.target.receiver().context("the sink is no webhook")?;
            let hang = Duration::from_secs(11 + random.below(5));
            let hanging = receiver.arrived() + IN_FLIGHT;
            receiver.order(vec![Fault::Delay(hang); IN_FLIGHT]);
            let mut old = self.worker.take().context("no worker")?;
            BUSY_KEYS.for_each(|key| self.source.put(key, false));
            self.source.update_input()?;
            old.until("hanging requests", async |_| receiver.arrived() >= hanging)
                .await;
            old.pause(random.below(2) == 0)?;
            BUSY_KEYS.for_each(|key| self.source.put(key, false));
            self.source.update_input()?;
            self.worker = Some(self.sink.spawn(&self.target, "run")?);
            self.catch_up().await?;
            if old.runs()? {
                old.pause(false)?;
            }
            let ended = old.end(e2e::PATIENCE).await?;
            ensure!(ended.code == Some(3), "not fenced\n{}", tail(&ended.output));
            self.catch_up().await?;
        }
        Ok(())
    }

    /// Loses history `count` times, by killing the worker or by restarting Materialize. A receiver
    /// must never hear again of keys that never change, and an index must keep its incarnation.
    pub async fn gaps(&mut self, count: usize, random: &mut Random) -> Result<()> {
        STABLE_KEYS
            .chain(BUSY_KEYS)
            .for_each(|key| self.source.put(key, false));
        self.source.recreate().await?;
        self.catch_up().await?;
        let incarnation = self.target.incarnation(&self.sink).await?;
        let sent = self.target.events(&self.sink).await?.len();
        for cycle in 1..=count {
            self.disturb(random, Source::churn).await?;
            self.interrupt_with_gap(random).await?;
            if cycle % CHECK_EVERY == 0 || cycle == count {
                self.catch_up().await?;
                let found = self.target.incarnation(&self.sink).await?;
                ensure!(
                    found == incarnation,
                    "the index was loaded again\n{found:?}"
                );
            }
        }
        if self.target.traits().sends_events {
            check_resyncs(&self.target.events(&self.sink).await?[sent..])?;
        }
        Ok(())
    }

    async fn interrupt_with_gap(&mut self, random: &mut Random) -> Result<()> {
        if random.below(3) == 0 {
            // A worker does not retry its very first connection.
            self.await_status("an epoch", |status| status["epoch"].is_u64())
                .await?;
            // A frozen worker cannot hold history again before it is gone.
            self.worker.as_ref().context("no worker")?.pause(true)?;
            self.source.control.kill_connections();
            self.target.receiver().map(Server::cancel_faults);
        } else {
            self.kill()?;
        }
        for _ in 0..random.below(8) {
            self.source.churn(random)?;
        }
        // A new value gives every resync something to send.
        self.source.put_any(random, false);
        self.source.update_input()?;
        self.source.await_compaction().await?;
        self.worker
            .iter()
            .try_for_each(|worker| worker.pause(false))
    }

    /// Runs a worker for a while, and calls `change` meanwhile. Slow and failed requests keep batches
    /// in flight.
    async fn disturb(
        &mut self,
        random: &mut Random,
        change: fn(&mut Source, &mut Random) -> Result<()>,
    ) -> Result<()> {
        if self.worker.is_none() {
            self.worker = Some(self.sink.spawn(&self.target, "run")?);
        }
        for _ in 0..random.below(56) {
            change(&mut self.source, random)?;
            match random.below(54) {
                0 => self.inject(Fault::Status(503)),
                1 => self.inject(Fault::Status(429)),
                2 => self.inject(Fault::Reset),
                3..=5 => self.inject(Fault::Delay(Duration::from_millis(random.below(250)))),
                6..=9 => self.inject(Fault::LoseAnswer),
                _ => {}
            }
            tokio::time::sleep(Duration::from_millis(random.below(40))).await;
        }
        Ok(())
    }

    fn inject(&self, fault: Fault) {
        if let Some(receiver) = self.target.receiver() {
            receiver.order([fault]);
        }
    }

    fn kill(&mut self) -> Result<()> {
        let ended = self.worker.take().context("no worker")?.kill_9()?;
        let log = tail(&ended.output);
        ensure!(ended.code.is_none(), "the worker ended by itself\n{log}");
        self.target.receiver().map(Server::cancel_faults);
        Ok(())
    }

    /// Waits for a worker to commit the present, and compares the target with the view.
    async fn catch_up(&mut self) -> Result<()> {
        let report = self.await_commit().await?;
        ensure!(report.is_none(), "the worker ended by itself\n{report:?}");
        let difference = self.compare().await?;
        ensure!(
            difference.is_right(),
            "the target differs from the view\n{difference:?}"
        );
        Ok(())
    }

    /// Compares the events with a subscription that begins at the time of the committed snapshot.
    async fn check_changes(&self, snapshot: u64) -> Result<()> {
        let expected = self.source.changes_since(snapshot).await?;
        let (received, repeats) = self.received()?;
        let mut lost = expected.clone();
        for ((time, key), value) in &received {
            // An interrupted snapshot is older and has the same rows. Its successor omits those that
            // were delivered.
            let change = (snapshot.max(*time), *key);
            lost.remove(&change);
            let known = expected.get(&change);
            ensure!(
                known == Some(value),
                "an event is no change of the view\n{value:?} for {key} at {time}, instead of {known:?}"
            );
        }
        ensure!(lost.is_empty(), "changes did not arrive\n{lost:?}");
        ensure!(repeats > 0, "nothing came again, so this proves nothing");
        self.trace(format_args!(
            "{} changes, {repeats} repeats",
            expected.len()
        ));
        Ok(())
    }

    /// Returns the distinct received events, and the number of repeats. Fails if a change has come
    /// with two keys, or after a later one of the same row.
    fn received(&self) -> Result<(Changes, usize)> {
        let receiver = self.target.receiver().context("the sink is no webhook")?;
        let record = Record::new(&receiver.received())?;
        let mut changes = Changes::new();
        for event in record.events {
            let time: jiff::Timestamp = event.timestamp.parse()?;
            let key = event.row[KEY].as_i64().context("an event has no key")?;
            let value = event.row[VALUE].as_str().map(str::to_owned);
            let change = (time.as_millisecond().try_into()?, key);
            let is_new = changes.insert(change, value).is_none();
            ensure!(is_new, "a change has two idempotency keys\n{change:?}");
        }
        Ok((changes, record.repeats))
    }
}

fn check_resyncs(events: &[Value]) -> Result<()> {
    for event in events {
        let is_stable = STABLE_KEYS.contains(&Row::from_json(&event["row"], VALUE)?.key);
        ensure!(!is_stable, "an unchanged key was sent\n{event}");
    }
    let has_resync = events.iter().any(|event| event["resync"] == true);
    ensure!(has_resync, "nothing was resynced, so this proves nothing");
    Ok(())
}
