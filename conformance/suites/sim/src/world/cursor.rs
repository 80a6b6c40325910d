//! A running SUBSCRIBE: what it has sent, and what it sends next.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use mz_sink_protocol::server_error::ServerError;

use super::errors::server_error;
use super::predicates;
use super::row::{Bag, Row, Text, TextRow, Upsert, upserts, value_of};
use super::server::{Object, World};
use super::shard::add;
use super::statement::{BUCKET, Subscribe};
use crate::dice::Dice;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// AS OF is checked at the first FETCH.
    Declared,
    /// The first progress row was sent, but the snapshot was not.
    Started,
    /// Everything before this time was sent.
    Running(u64),
    /// Everything was sent, and nothing can follow.
    Ended,
}

/// A cursor over a SUBSCRIBE.
#[derive(Debug)]
pub(crate) struct Cursor {
    subscribe: Subscribe,
    pub(crate) object: Object,
    as_of: u64,
    state: State,
    pub(crate) names: Arc<Vec<String>>,
    pending: VecDeque<TextRow>,
}

impl Cursor {
    pub(crate) fn new(subscribe: Subscribe, object: Object) -> Self {
        let columns = object.layout.columns().iter().map(|(name, ..)| *name);
        let mut names = vec!["mz_timestamp".to_string(), "mz_progressed".into()];
        match &subscribe.key {
            None if subscribe.duplicates => {
                names.push("mz_diff".into());
                names.extend(object.layout.key().iter().map(ToString::to_string));
            }
            None => {
                names.push("mz_diff".into());
                names.extend(columns.map(String::from));
            }
            // The key columns come first, in the order of KEY.
            Some(key) => {
                names.push("mz_state".into());
                names.extend(key.iter().cloned());
                names.extend(
                    columns
                        .filter(|name| !key.iter().any(|key| key == name))
                        .map(String::from),
                );
            }
        }
        names.extend(subscribe.buckets.map(|_| BUCKET.into()));
        Self {
            subscribe,
            object,
            as_of: 0,
            state: State::Declared,
            names: Arc::new(names),
            pending: VecDeque::new(),
        }
    }

    /// Starts the cursor at the first FETCH, which checks AS OF.
    ///
    /// # Errors
    /// When the history at AS OF does not exist any more.
    pub(crate) fn start(&mut self, world: &mut World, dice: &mut Dice) -> Result<(), ServerError> {
        if self.state != State::Declared {
            return Ok(());
        }
        let since = world.since_of(&self.object);
        self.as_of = match self.subscribe.as_of {
            Some(as_of) => as_of,
            // A read is never earlier than a hold that was opened before it.
            None if world.holds.is_empty() && dice.chance(300) => {
                dice.within(since.min(world.clock)..=world.clock)
            }
            None => world.clock,
        };
        if self.as_of < since {
            return Err(server_error(
                "22000",
                if dice.chance(500) {
                    "could not find a valid timestamp for the query"
                } else {
                    "Timestamp (1) is not valid for all inputs: [Antichain { elements: [2] }]"
                },
            ));
        }
        self.pending.push_back(progress(self.as_of, &self.names));
        self.state = if self.subscribe.snapshot {
            world.snapshots.insert((self.object.shard, self.as_of));
            State::Started
        } else {
            State::Running(self.as_of + 1)
        };
        Ok(())
    }

    /// Returns rows that can be sent now, `most` at most.
    pub(crate) fn take(&mut self, most: usize) -> Vec<TextRow> {
        let some = most.min(self.pending.len());
        self.pending.drain(..some).collect()
    }

    /// Whether nothing can follow.
    pub(crate) fn is_ended(&self) -> bool {
        self.state == State::Ended && self.pending.is_empty()
    }

    /// Adds more rows to send, if the object's frontier has advanced.
    pub(crate) fn advance(&mut self, world: &World, dice: &mut Dice) -> Result<(), ServerError> {
        if !self.pending.is_empty() || world.clock < self.as_of {
            return Ok(());
        }
        self.next_batch(world, dice)?;
        let changes = self.pending.iter().filter(|row| row[2].is_some()).count() as u64;
        if !self.subscribe.duplicates && world.result_limit.is_some_and(|limit| changes > limit) {
            self.pending.clear();
            return Err(server_error("XX000", "result exceeds max size of 1.0 MiB"));
        }
        Ok(())
    }

    fn next_batch(&mut self, world: &World, dice: &mut Dice) -> Result<(), ServerError> {
        let end = world.clock + 1;
        let shard = &world.shards[self.object.shard];
        let from = match self.state {
            State::Declared | State::Ended => return Ok(()),
            State::Started => {
                shard.check_healthy(self.as_of..self.as_of + 1)?;
                let snapshot = if self.subscribe.duplicates {
                    shard.duplicates_at(self.as_of)
                } else {
                    shard.at(self.as_of)
                };
                self.push(self.as_of, &snapshot);
                self.as_of + 1
            }
            State::Running(from) => from,
        };
        if shard.constant {
            // There is no last progress row.
            self.state = State::Ended;
            return Ok(());
        }
        // The frontiers of different objects do not advance together.
        let upper = if from < end && dice.chance(350) {
            dice.within(from..=end)
        } else {
            end
        };
        let up_to = self.subscribe.up_to.unwrap_or(u64::MAX);
        if upper <= from && self.state != State::Started {
            return Ok(());
        }
        let upper = upper.max(from);
        let below = upper.min(up_to).max(from);
        shard.check_healthy(from..below)?;
        for (time, changes) in shard.history.range(from..below) {
            if self.subscribe.duplicates {
                let mut changes = shard.duplicates_at(*time);
                for key in shard.duplicates_at(time - 1).keys() {
                    add(&mut changes, key, -1);
                }
                self.push(*time, &changes);
            } else {
                self.push(*time, changes);
            }
        }
        // Only some versions report the frontier that passes UP TO.
        if upper < up_to || dice.chance(500) {
            self.pending.push_back(progress(upper, &self.names));
        }
        self.state = if upper < up_to {
            State::Running(upper)
        } else {
            State::Ended
        };
        Ok(())
    }

    fn push(&mut self, time: u64, changes: &Bag) {
        let time = Some(Text::from(time.to_string()));
        let mut send = |change: &str, row: &Row, key_only: bool| {
            let value = row.value.as_ref().filter(|_| self.subscribe.hashes_value);
            let hash = || {
                BuildHasherDefault::<DefaultHasher>::new().hash_one((
                    row.key.id,
                    &row.key.tag,
                    value,
                ))
            };
            if self
                .subscribe
                .slice
                .is_some_and(|(index, modulus)| hash() % modulus != index)
                || self
                    .subscribe
                    .filter
                    .as_ref()
                    .is_some_and(|it| !predicates::matches(it, row))
            {
                return;
            }
            let mut values = vec![time.clone(), Some("f".into()), Some(change.into())];
            let data = self.names[3..].iter();
            values.extend(data.map(|name| match self.subscribe.buckets {
                Some(buckets) if name == BUCKET => Some((hash() % buckets).to_string().into()),
                _ => value_of(name, row, key_only),
            }));
            self.pending.push_back(values);
        };
        if self.subscribe.key.is_none() {
            for (row, diff) in changes {
                send(&diff.to_string(), row, false);
            }
            return;
        }
        for (key, upsert) in upserts(changes.iter().map(|(row, diff)| (row, *diff))) {
            let (change, value) = match upsert {
                Upsert::Put(value) => ("upsert", value),
                Upsert::Delete => ("delete", None),
                Upsert::Violation => ("key_violation", None),
            };
            send(change, &Row { key, value }, change != "upsert");
        }
    }
}

fn progress(time: u64, names: &[String]) -> TextRow {
    let mut row = vec![None; names.len()];
    row[0] = Some(time.to_string().into());
    row[1] = Some("t".into());
    row
}
