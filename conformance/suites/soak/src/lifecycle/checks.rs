//! The checks after each step. They read the target directly, and take the view from the model.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::operator::report;
use super::row::{KEY, Row, VALUE, key_sql, subtract};
use super::scenario::{Scenario, tail};
use super::sink::Sink;
use super::source::{Extra, SECOND_VIEW};
use super::targets::Target;

const REPLAY_VIOLATIONS: &str = "dlq replay --category key-violation --yes";

/// How a target differs from its view.
#[derive(Debug)]
pub struct Difference {
    missing: Vec<Row>,
    unexpected: Vec<Row>,
    /// Missing rows that a dead letter explains.
    rejected: Vec<Row>,
}

impl Difference {
    pub fn is_right(&self) -> bool {
        self.missing.is_empty() && self.unexpected.is_empty()
    }
}

impl<T: Target> Scenario<T> {
    pub async fn check(&mut self) -> Result<()> {
        self.check_user_data().await?;
        let mut difference = self.compare().await?;
        // An older checkpoint repeats the history of a duplicated key, which ends in a delete unless
        // the key is watched. Replaying any other dead letter could hide a lost row.
        let violated = self.sink.violated_keys()?;
        let is_violated = |row: &Row| violated.contains(&row.key);
        if !self.sink.watches_key && difference.missing.iter().any(is_violated) {
            self.unlock_dead_letters().await?;
            self.command(REPLAY_VIOLATIONS).await?;
            self.resume_after_unlock().await?;
            self.settle().await?;
            difference = self.compare().await?;
        }
        if self.may_differ && !difference.is_right() {
            let report = report(&self.check_verify(&difference).await?)?;
            self.may_stop = true;
            self.follow(&report).await?;
            self.may_differ = false;
            self.settle().await?;
            self.check_user_data().await?;
            difference = self.compare().await?;
        }
        ensure!(
            difference.is_right(),
            "the target differs from the view, and the sink reports nothing\n{difference:?}"
        );
        if self.sink.has_second_view {
            let second = Sink {
                view: SECOND_VIEW,
                ..self.sink.clone()
            };
            let found = self.target.rows(&second).await?;
            let note = &self.source.note;
            ensure!(
                found == note.as_slice(),
                "the target differs from the second view\n{found:?} instead of {note:?}"
            );
        }
        if !self.target.traits().sends_events {
            self.check_verify(&difference).await?;
        }
        Ok(())
    }

    /// A dead letter is the only copy of its event, whatever has happened to the view since.
    pub async fn check_replayed(&self, letters: &[Row]) -> Result<()> {
        let traits = self.target.traits();
        if traits.sends_events && !traits.sends_current_rows {
            let mut lost: Vec<_> = letters.iter().filter(|row| row.is_bad()).collect();
            for event in self.target.events(&self.sink).await? {
                let sent = Row::from_json(&event["row"], VALUE)?.without_extra();
                lost.retain(|row| **row != sent);
            }
            ensure!(
                lost.is_empty(),
                "a replay did not send the original events\n{lost:?}"
            );
        }
        Ok(())
    }

    /// Runs a command that must work at once, and returns its output.
    pub async fn expect_success(&self, command: &str, when: &str) -> Result<String> {
        let ended = self.attempt(&self.sink, command).await?;
        ensure!(
            ended.code == Some(0),
            "`{command}` fails {when}\n{}",
            tail(&ended.output)
        );
        Ok(ended.output)
    }

    pub async fn compare(&self) -> Result<Difference> {
        let traits = self.target.traits();
        let mut view = self.source.rows();
        let mut target = self.target.rows(&self.sink).await?;
        // An added column alone causes no event.
        let is_kept = traits.keeps_removed_columns && self.source.extra == Extra::Absent;
        if traits.sends_events || is_kept {
            let rows = view.iter_mut().chain(&mut target);
            rows.for_each(|row| row.extra = None);
        }
        let mut letters = self.sink.dead_letters()?;
        letters.extend(self.discarded.iter().cloned());
        // An old dead letter of the same key explains nothing, and neither does one of a valid row.
        let is_rejected = |row: &Row| {
            let is_its = |letter: &Row| letter.key == row.key && letter.value == row.value;
            row.is_bad() && letters.iter().any(is_its)
        };
        let missing = subtract(&view, &target).into_iter();
        let (rejected, missing): (Vec<_>, _) = missing.partition(is_rejected);
        let mut unexpected = subtract(&target, &view);
        if traits.sends_events || traits.shares_rows || traits.is_shared {
            // These keep the previous row of a rejected key.
            unexpected.retain(|stale| rejected.iter().all(|row| row.key != stale.key));
        }
        Ok(Difference {
            missing,
            unexpected,
            rejected,
        })
    }

    async fn check_verify(&self, difference: &Difference) -> Result<e2e::Ended> {
        let ended = self.attempt(&self.sink, "verify --json").await?;
        let output = tail(&ended.output);
        let json = ended.output.find("{\"").or(ended.output.find("{\n"));
        let json = json.with_context(|| format!("`verify` gives no verdict\n{output}"))?;
        let mut values = serde_json::Deserializer::from_str(&ended.output[json..]).into_iter();
        let verdict: Value = values.next().context("no verdict")??;
        let view = &verdict["views"][0];
        let keys = view["differences"].as_array().into_iter().flatten();
        let keys: BTreeSet<_> = keys
            .filter_map(|event| Some(event["key"].get(KEY)?.as_str().unwrap_or("NULL")))
            .collect();
        let wrong = difference.missing.iter().chain(&difference.unexpected);
        let wrong: BTreeSet<_> = wrong.map(|row| key_sql(row.key)).collect();
        let agrees = verdict["is_right"] == difference.is_right()
            && (ended.code == Some(0)) == difference.is_right()
            && (view["rejected"] == 0) == difference.rejected.is_empty()
            && (!self.target.traits().is_keyed || wrong.iter().eq(keys));
        ensure!(
            agrees,
            "`verify` disagrees with the comparison\n{difference:?}\n{verdict}"
        );
        Ok(ended)
    }

    pub async fn check_user_data(&self) -> Result<()> {
        let found = self.target.user_data().await?;
        for (name, value) in &self.user_data {
            ensure!(
                found.get(name) == Some(value),
                "the user's data has changed\n{name} was {value:?}, and is {:?}",
                found.get(name)
            );
        }
        Ok(())
    }

    /// Fails unless the target still has exactly these rows.
    pub async fn check_untouched(&self, before: &[Row], culprit: &str) -> Result<()> {
        let after = self.target.rows(&self.sink).await?;
        let lost = subtract(before, &after);
        let gained = subtract(&after, before);
        ensure!(
            lost.is_empty() && gained.is_empty(),
            "{culprit} changed rows that it must leave alone\nlost {lost:?}, gained {gained:?}"
        );
        Ok(())
    }
}
