//! The steps that can make the ledger differ from what was delivered, and the resync that exposes it.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use e2e::{Random, Wait};
use serde_json::Value;

use super::row::{Row, VALUE, subtract};
use super::scenario::Scenario;
use super::source::{Extra, Shape, Source};
use super::targets::Target;

/// Enough rows that most buckets are equal, whatever happens to the others.
pub const STABLE_KEYS: Range<i64> = 100..116;

impl<T: Target> Scenario<T> {
    /// Leaves a worker that has caught up with a live view.
    pub async fn settle_on_live_view(&mut self) -> Result<()> {
        if !self.source.is_live() {
            self.may_stop = self.may_stop_at_replacement();
            self.source.shape = Shape::Live;
            self.source.swap().await?;
        } else if self.worker.is_some() {
            return Ok(());
        }
        self.settle().await?;
        self.may_stop = false;
        Ok(())
    }

    pub async fn duplicate_key(&mut self) -> Result<()> {
        // With previous rows, duplicates are inserts and deletes that a consumer would have to count.
        if self.target.traits().has_previous_rows {
            return Ok(());
        }
        self.settle_on_live_view().await?;
        let duplicate = self.source.duplicate_key();
        self.source.update_input()?;
        self.settle().await?;
        let is_violated = self.sink.violated_keys()?.contains(&duplicate.key);
        ensure!(
            is_violated == self.target.traits().is_keyed,
            "a duplicate must have a dead letter if and only if the sink has a key"
        );
        self.source.retain(|row| *row != duplicate);
        self.source.update_input()?;
        self.settle().await?;
        if !self.sink.watches_key {
            // The fix looks like a delete of the key, so only the replay writes the remaining row.
            return self.replay(false).await;
        }
        let traits = self.target.traits();
        if traits.is_keyed && traits.sends_events && !traits.sends_current_rows {
            let is_kept = self
                .sink
                .dead_letters()?
                .contains(&duplicate.without_extra());
            ensure!(is_kept, "a row that was never sent has no dead letter");
            self.unlock_dead_letters().await?;
            self.command("dlq discard --category key-violation --yes")
                .await?;
            return self.resume_after_unlock().await;
        }
        let mut wait = Wait::new("the end of a key violation").within(self.options.timeout);
        while self.sink.violated_keys()?.contains(&duplicate.key) {
            wait.pending(()).await?;
        }
        Ok(())
    }

    pub async fn roll_back_column(&mut self, random: &mut Random) -> Result<()> {
        self.may_stop = true;
        // Only new rows are certain to be sent with an added column.
        self.source.clear();
        self.source.mutate(random);
        for extra in [Extra::Integer, Extra::Absent, Extra::Integer] {
            self.source.extra = extra;
            self.source.swap().await?;
            self.settle().await?;
        }
        if self.target.traits().sends_current_rows {
            let missing = subtract(&self.source.rows(), &self.target.rows(&self.sink).await?);
            ensure!(
                missing.is_empty(),
                "the receiver did not get a column back\n{missing:?}"
            );
        }
        Ok(())
    }

    pub async fn skip_gap(&mut self, random: &mut Random) -> Result<()> {
        // Only event sinks can skip, and the second view would miss a change for good.
        if !self.target.traits().sends_events || self.sink.has_second_view {
            return self.write(random).await;
        }
        let deleted = 1;
        let updated = 2;
        self.settle_on_live_view().await?;
        self.stop().await?;
        self.source.put(deleted, false);
        self.source.put(updated, false);
        self.source.publish_without_history().await?;
        self.sink.skips_gaps = true;
        self.settle().await?;
        // These supersede the skipped changes, so the consumer must be right again.
        self.source.retain(|row| row.key != deleted);
        self.source.put(updated, false);
        self.source.update_input()?;
        self.settle().await?;
        self.stop().await?;
        self.sink.skips_gaps = false;
        self.may_stop = true;
        self.source.swap().await
    }

    /// Closes a gap as for a large view, and then one as for a small view.
    pub async fn resync(&mut self, random: &mut Random) -> Result<()> {
        if self.target.traits().has_ledger {
            self.resync_from_buckets(random).await?;
        }
        self.close_gap(|source| {
            // Most rows leave, because a row that the ledger lacks shows only as a missed delete.
            source.retain(|_| random.below(4) == 0);
            source.mutate(random);
        })
        .await
    }

    async fn resync_from_buckets(&mut self, random: &mut Random) -> Result<()> {
        self.settle_on_live_view().await?;
        STABLE_KEYS.for_each(|key| self.source.put(key, false));
        self.source.update_input()?;
        self.settle().await?;
        self.source.control.overstate_sizes(32 << 20);
        self.close_gap(|source| {
            source.retain(|row| STABLE_KEYS.contains(&row.key) || random.below(4) == 0);
            source.mutate(random);
        })
        .await?;
        self.source.control.overstate_sizes(0);
        let statements = self.source.control.statements();
        ensure!(
            statements.iter().any(|sql| sql.contains("get_bit")),
            "the resync read the whole view"
        );
        self.check().await
    }

    async fn close_gap(&mut self, change: impl FnOnce(&mut Source)) -> Result<()> {
        self.settle_on_live_view().await?;
        self.stop().await?;
        let before = self.source.rows();
        let sent = self.target.events(&self.sink).await?.len();
        change(&mut self.source);
        self.source.publish_without_history().await?;
        self.settle().await?;

        let traits = self.target.traits();
        let status = self
            .sink
            .status(self.worker.as_ref().context("no worker")?)
            .await;
        ensure!(
            status["last_gap"]["resync"] == traits.has_ledger,
            "the gap was not closed in the documented way\n{}",
            status["last_gap"]
        );
        if traits.has_previous_rows {
            let events = self.target.events(&self.sink).await?;
            check_transitions(&events[sent..], before, self.source.rows())?;
        }
        Ok(())
    }
}

/// The events of a resync must retract and add exactly the rows that differ.
fn check_transitions(events: &[Value], before: Vec<Row>, after: Vec<Row>) -> Result<()> {
    let [before, after] = [before, after].map(|rows| {
        rows.into_iter()
            .map(Row::without_extra)
            .collect::<BTreeSet<_>>()
    });
    for (side, expected) in [("before", &before - &after), ("after", &after - &before)] {
        let rows = events
            .iter()
            .map(|event| &event[side])
            .filter(|row| !row.is_null());
        let rows = rows.map(|row| Ok(Row::from_json(row, VALUE)?.without_extra()));
        let found = rows.collect::<Result<BTreeSet<_>>>()?;
        ensure!(
            found == expected,
            "a resync invents or omits transitions\n`{side}` is {found:?} instead of {expected:?}"
        );
    }
    Ok(())
}
