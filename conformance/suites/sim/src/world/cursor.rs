//! Feeds a cursor from a shard, with random frontiers and the differences between server versions.

use materialize_model::cursor::{Block, Cursor};
use materialize_model::errors::{history_lost, server_error};
use materialize_model::statement::Subscribe;
use mz_sink_core::server_error::ServerError;

use super::predicates::{BUCKET, Selection};
use super::row::{Bag, Row, value_of};
use super::server::{Object, World};
use super::shard::add;
use crate::dice::Dice;

/// A running SUBSCRIBE.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) object: Object,
    cursor: Cursor,
    selection: Selection,
    /// The selected columns of the object.
    columns: Vec<&'static str>,
    /// Whether no batch can follow.
    is_ended: bool,
}

impl Subscription {
    pub(crate) fn new(subscribe: Subscribe, object: Object) -> Self {
        let selection = Selection::parse(subscribe.query.as_deref().unwrap_or_default());
        let columns: Vec<_> = if selection.duplicates {
            object.layout.key().into()
        } else {
            object
                .layout
                .columns()
                .iter()
                .map(|(name, ..)| *name)
                .collect()
        };
        let mut names = columns.clone();
        names.extend(selection.buckets.map(|_| BUCKET));
        Self {
            object,
            cursor: Cursor::new(subscribe, &names),
            selection,
            columns,
            is_ended: false,
        }
    }

    /// Starts the cursor at the first FETCH, which checks AS OF.
    ///
    /// # Errors
    /// When the history at AS OF does not exist any more.
    pub(crate) fn start(&mut self, world: &mut World, dice: &mut Dice) -> Result<(), ServerError> {
        if self.cursor.frontier().is_some() {
            return Ok(());
        }
        let since = world.since_of(&self.object);
        let as_of = match self.cursor.subscribe.as_of {
            Some(as_of) => as_of,
            // A read is never earlier than a hold that was opened before it.
            None if world.holds.is_empty() && dice.chance(world.past_read_rate) => {
                let since = since.min(world.clock);
                let time = dice.within(since..=world.clock);
                // Bugs are most likely when a snapshot has the same time as a change.
                let mut earlier = world.shards[self.object.shard].history.range(since..=time);
                match earlier.next_back() {
                    Some((changed, _)) if dice.chance(700) => *changed,
                    _ => time,
                }
            }
            None => world.clock,
        };
        if as_of < since {
            if dice.chance(500) {
                return Err(history_lost());
            }
            let text = "Timestamp (1) is not valid for all inputs: [Antichain { elements: [2] }]";
            return Err(server_error("22000", text));
        }
        self.cursor.start(as_of);
        if self.cursor.subscribe.has_snapshot {
            world.snapshots.insert((self.object.shard, as_of));
        }
        Ok(())
    }

    /// Returns up to `max` rows that can be sent now, or `None` if the stream has ended.
    pub(crate) fn fetch(
        &mut self,
        max: usize,
        world: &World,
        dice: &mut Dice,
    ) -> Result<Option<Block>, ServerError> {
        let mut block = self.cursor.take(max);
        if block.rows.is_empty() && !self.is_ended {
            let changes = self.next_batch(world, dice)? as u64;
            let is_too_large = world.result_limit.is_some_and(|limit| changes > limit);
            if is_too_large && !self.selection.duplicates {
                self.cursor.take(usize::MAX);
                return Err(server_error("XX000", "result exceeds max size of 1.0 MiB"));
            }
            block = self.cursor.take(max);
        }
        Ok((!block.rows.is_empty() || !self.is_ended).then_some(block))
    }

    /// Adds more rows to send if the object's frontier has advanced. Returns the number of changes.
    fn next_batch(&mut self, world: &World, dice: &mut Dice) -> Result<usize, ServerError> {
        let end = world.clock + 1;
        let shard = &world.shards[self.object.shard];
        let Some(from) = self.cursor.frontier().filter(|from| *from <= end) else {
            return Ok(0);
        };
        let mut count = 0;
        let snapshot_time = self.cursor.take_snapshot_time();
        if let Some(time) = snapshot_time {
            shard.check_healthy(time..time + 1)?;
            let snapshot = if self.selection.duplicates {
                shard.duplicates_at(time)
            } else {
                shard.at(time)
            };
            count += self.push(time, &snapshot);
        }
        if shard.constant {
            // There is no last progress row.
            self.is_ended = true;
            return Ok(count);
        }
        // The frontiers of different objects do not advance together.
        let upper = if from < end && dice.chance(world.lag_rate) {
            dice.within(from..=end)
        } else {
            end
        };
        if upper == from && snapshot_time.is_none() {
            return Ok(0);
        }
        let times = self.cursor.advance(upper);
        shard.check_healthy(times.clone())?;
        for (time, changes) in shard.history.range(times) {
            if self.selection.duplicates {
                let mut changes = shard.duplicates_at(*time);
                for key in shard.duplicates_at(time - 1).keys() {
                    add(&mut changes, key, -1);
                }
                count += self.push(*time, &changes);
            } else {
                count += self.push(*time, changes);
            }
        }
        self.is_ended = self.cursor.is_at_bound();
        // Only some versions report the frontier that passes UP TO.
        if !self.is_ended || dice.chance(500) {
            self.cursor.push_progress(upper);
        }
        Ok(count)
    }

    fn push(&mut self, time: u64, changes: &Bag) -> usize {
        let in_text_form = |(row, diff): (&Row, &i64)| {
            let values = self.columns.iter().map(|name| value_of(name, row));
            (values.chain([self.selection.bucket(row)]).collect(), *diff)
        };
        let selected = changes.iter().filter(|(row, _)| self.selection.has(row));
        let changes: Vec<_> = selected.map(in_text_form).collect();
        self.cursor.push(time, &changes)
    }
}
