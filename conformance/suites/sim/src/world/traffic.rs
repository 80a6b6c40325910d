//! Random transactions on the objects.

use super::row::{Key, REFUSED, Row, Text};
use super::server::{EPOCH, World};
use crate::dice::Dice;
use crate::profile::{Fault, Profile};

/// What transactions may do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Traffic {
    /// The number of different ids.
    pub(crate) keys: u64,
    /// Whether keys stay unique.
    pub(crate) unique: bool,
    /// Whether some rows have values that sinks reject.
    pub(crate) refused: bool,
    /// Whether there are only two values.
    pub(crate) reverts: bool,
    /// Whether all keys are sometimes duplicated or made unique at once.
    pub(crate) reloads: bool,
}

impl Traffic {
    pub(crate) fn of(profile: &Profile) -> Self {
        Self {
            keys: profile.keys,
            unique: !profile.faults.has(Fault::KeyViolation),
            refused: profile.faults.has(Fault::Rejects),
            reverts: profile.reverts,
            reloads: profile.reloads && profile.faults.has(Fault::KeyViolation),
        }
    }
}

impl World {
    /// A server whose objects have some rows.
    pub(crate) fn new(profile: &Profile, dice: &mut Dice) -> Self {
        let mut world = Self::empty(profile);
        world.advance(1_000);
        world.transact(EPOCH, Traffic::of(profile), dice);
        for shard in &mut world.shards[..profile.constant] {
            shard.constant = true;
            shard.since = world.clock;
        }
        world
    }

    /// Commits a few transactions between `after` and the current time. Each changes one or several
    /// objects.
    pub(crate) fn transact(&mut self, after: u64, traffic: Traffic, dice: &mut Dice) {
        if self.objects.is_empty() {
            return;
        }
        let count = dice.below(4);
        let count = if after < self.clock { count } else { 0 };
        let mut times: Vec<_> = (0..count)
            // Bugs are most likely at the last time before a frontier and at the first time after
            // it.
            .map(|_| match dice.below(4) {
                0 => self.clock,
                1 => after + 1,
                _ => dice.within(after + 1..=self.clock),
            })
            .collect();
        times.sort_unstable();
        times.dedup();
        for time in times {
            let first = dice.index(self.objects.len());
            let several = dice.chance(600);
            for index in 0..self.objects.len() {
                if index != first && !(several && dice.chance(700)) {
                    continue;
                }
                if traffic.reloads && dice.chance(60) {
                    self.reload(index, time, traffic, dice);
                }
                // If values are large, some timestamps have several segments.
                let changes = match self.fat_value > 0 && dice.chance(100) {
                    true => 30,
                    false => dice.within(1..=3),
                };
                for _ in 0..changes {
                    self.change(index, time, traffic, dice);
                }
            }
        }
    }

    /// Takes one step of a reload: adds a row for each id, or leaves only one row of each key.
    fn reload(&mut self, index: usize, time: u64, traffic: Traffic, dice: &mut Dice) {
        let layout = self.objects[index].layout;
        let shard = self.objects[index].shard;
        if self.shards[shard].constant {
            return;
        }
        let rows: Vec<_> = self.shards[shard].now.clone().into_iter().collect();
        let keys: Vec<_> = rows.chunk_by(|a, b| a.0.key == b.0.key).collect();
        if 2 * (rows.len() - keys.len()) as u64 >= traffic.keys {
            for of_key in keys {
                let kept = dice.index(of_key.len());
                for (at, (row, count)) in of_key.iter().enumerate() {
                    self.shards[shard].change(time, row, i64::from(at == kept) - count);
                }
            }
            return;
        }
        for id in 0..traffic.keys as i64 {
            let tag = layout.has_tag().then(|| Text::from("a"));
            let key = Key { id, tag };
            let value = self.value(traffic, dice);
            self.shards[shard].change(time, &Row { key, value }, 1);
        }
    }

    fn change(&mut self, index: usize, time: u64, traffic: Traffic, dice: &mut Dice) {
        let layout = self.objects[index].layout;
        let shard = self.objects[index].shard;
        let key = Key {
            id: dice.below(traffic.keys) as i64,
            tag: layout
                .has_tag()
                .then(|| Text::from(if dice.chance(500) { "a" } else { "b" })),
        };
        let value = self.value(traffic, dice);
        let shard = &mut self.shards[shard];
        if shard.constant {
            return;
        }
        let there: Vec<(Row, i64)> = shard
            .now
            .iter()
            .filter(|(row, _)| row.key == key)
            .map(|(row, count)| (row.clone(), *count))
            .collect();
        let row = Row { key, value };
        if !traffic.unique && dice.chance(150) {
            shard.change(time, &row, 1);
            return;
        }
        match there.first() {
            None => shard.change(time, &row, 1),
            // Deletes all rows of a key, or one of several.
            Some((old, count)) => match dice.below(4) {
                0 => there
                    .iter()
                    .for_each(|(old, count)| shard.change(time, old, -count)),
                1 if *count > 1 || there.len() > 1 => shard.change(time, old, -1),
                _ => {
                    shard.change(time, old, -1);
                    shard.change(time, &row, 1);
                }
            },
        }
    }

    /// Unless rows revert, no other row has the value, so that the checks cannot confuse two rows.
    fn value(&mut self, traffic: Traffic, dice: &mut Dice) -> Option<Text> {
        if traffic.reverts {
            return Some(dice.below(2).to_string().into());
        }
        self.next_value += 1;
        let number = self.next_value;
        match dice.below(20) {
            0 => None,
            1 | 2 if traffic.refused => Some(format!("{REFUSED} {number}").into()),
            3..=9 if self.fat_value > 0 => {
                Some(format!("{number} {}", "x".repeat(self.fat_value)).into())
            }
            _ => Some(number.to_string().into()),
        }
    }
}
