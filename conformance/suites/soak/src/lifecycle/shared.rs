//! The steps for a target in which other users have rows. None of those may ever change.

use anyhow::{Result, ensure};

use super::plan::Step;
use super::row::Row;
use super::scenario::Scenario;
use super::sink::Sink;
use super::source::SECOND_VIEW;
use super::targets::Target;

/// The first key of the other users' records. The view has such a key only before they do.
pub const FIRST_FOREIGN_KEY: i64 = 1_000_000;

/// The first of the keys that pass from the view to another user.
const FIRST_REUSED_KEY: i64 = 2 * FIRST_FOREIGN_KEY;

/// The target stores this key without its sign.
const SIGNED_KEY: i64 = -700;

/// The comparisons after which a worker must have reported a normalised key.
const COMPARISONS: usize = 10;

impl<T: Target> Scenario<T> {
    pub async fn add_foreign_row(&mut self, number: usize) -> Result<()> {
        if self.target.traits().is_shared {
            self.give_away(FIRST_FOREIGN_KEY + number as i64).await?;
        }
        Ok(())
    }

    async fn give_away(&mut self, key: i64) -> Result<()> {
        self.check_user_data().await?;
        self.target.add_foreign_row(&self.sink, key).await?;
        self.user_data = self.target.user_data().await?;
        Ok(())
    }

    /// Lets another user create a record with a key that has left the view. The sink has put and
    /// deleted that key, or has never seen it, or its target has rejected it.
    pub async fn reuse_key(&mut self, step: &Step) -> Result<()> {
        if !self.target.traits().is_shared {
            return Ok(());
        }
        let key = FIRST_REUSED_KEY + step.number as i64;
        let is_unseen = step.seed % 3 == 1;
        let is_rejected = step.seed % 3 == 2;
        self.settle_on_live_view().await?;
        self.target.enforce_size_limit(&self.sink).await?;
        if is_unseen {
            self.stop().await?;
        }
        for is_in_view in [true, false] {
            self.source.put(key, is_rejected);
            self.source.retain(|row| is_in_view || row.key != key);
            self.source.update_input()?;
            if !is_unseen {
                self.settle().await?;
            }
        }
        // Until the delete's timestamp is complete, a worker finds the key in the view and owns it.
        self.source.await_closed().await?;
        self.give_away(key).await?;
        self.settle().await?;
        if is_rejected {
            self.replay(false).await?;
            self.settle().await?;
        }
        self.check_user_data().await
    }

    /// Removes leftovers as the log asks, but only after a step that gives a reason for them.
    pub async fn remove_reported_leftovers(&self, log: &str) -> Result<()> {
        if !self.may_stop || !log.contains("possible leftovers") {
            return Ok(());
        }
        let second = Sink {
            view: SECOND_VIEW,
            ..self.sink.clone()
        };
        for (sink, view) in [
            (&self.sink, &self.source.rows()[..]),
            (&second, self.source.note.as_slice()),
        ] {
            for stored in self.target.rows(sink).await? {
                let is_rejected = |row: &Row| sink.rejects_bad_rows && row.is_bad();
                if (view.iter()).all(|row| row.key != stored.key || is_rejected(row)) {
                    self.target.delete_row(sink, stored.key).await?;
                }
            }
        }
        Ok(())
    }

    /// Lets a repairing worker meet a row whose key the target normalises to that of a user's record.
    pub async fn write_normalized_key(&mut self) -> Result<()> {
        let earlier = self.user_data.clone();
        self.target.add_foreign_row(&self.sink, -SIGNED_KEY).await?;
        self.user_data = self.target.user_data().await?;
        self.source.put(SIGNED_KEY, false);
        self.source.update_input()?;
        for attempt in 1.. {
            let last = self.next_verification().await?.to_string();
            self.check_user_data().await?;
            if last.contains("normalises keys") {
                break;
            }
            ensure!(
                attempt < COMPARISONS,
                "a normalised key is not reported\n{last}"
            );
        }
        // The sink has put this record, so it deletes it with its row.
        self.user_data = earlier;
        self.source.retain(|row| row.key != SIGNED_KEY);
        self.source.update_input()
    }
}
