//! Collects the verdicts on the rows of one batch.

use rangemap::RangeSet;

use super::{Stage, Verdict};
use crate::types::Timestamp;

/// The number of groups into which rows are divided by the time of their last attempt. There are few,
/// because each one costs a pass over a batch that may be on disk.
const COHORTS: u64 = 16;

/// The verdicts on a batch's rows, by their positions in the unsorted batch.
#[derive(Default)]
pub struct Verdicts {
    pub(super) withheld: RangeSet<u64>,
    /// The number of rows that are not in [`Stage::First`].
    pub(super) late: u64,
    /// The number of rows in [`Stage::DeadLetter`].
    pub(super) optional: u64,
    /// The number of deletes that go before all puts.
    pub leading_deletes: u64,
    /// The stage, the time of the last attempt and the position of each row that has had one.
    attempts: Vec<(Stage, Timestamp, u64)>,
}

impl Verdicts {
    /// Adds the verdict on the row at `position`. `seed` must differ between batches.
    pub fn push(&mut self, position: u64, verdict: Verdict, seed: u64) {
        match verdict {
            Verdict::Send(Stage::First, None) => {}
            Verdict::Send(stage, time) => {
                self.late += u64::from(stage != Stage::First);
                self.optional += u64::from(stage == Stage::DeadLetter);
                // The ledger forgets when it tried a key of another writer, so those keys rotate.
                let time = time.unwrap_or(position.wrapping_add(seed) % COHORTS);
                self.attempts.push((stage, time, position));
            }
            _ => self.withheld.insert(position..position + 1),
        }
    }

    /// Whether the batch has rows in [`Stage::Conflict`], and the target has refused each of them again
    /// in the round that began at `round_start`.
    pub fn is_stalled(&self, round_start: Option<Timestamp>) -> bool {
        let conflicts = self.attempts.iter().filter(|row| row.0 == Stage::Conflict);
        conflicts.map(|(_, time, _)| *time).min() > round_start
    }

    /// Returns a function from a row's position to its stage and its cohort. Cohort 0 has the keys
    /// without an attempt, and the others follow by age, so that a scarce quota goes to the keys that
    /// have waited longest.
    pub fn places(&mut self) -> impl Fn(u64) -> (Stage, u8) + use<> {
        self.attempts.sort_unstable();
        let mut places = Vec::new();
        for rows in self.attempts.chunk_by(|a, b| a.0 == b.0) {
            let cohort = |index: u64| 1 + (index * COHORTS / rows.len() as u64) as u8;
            let rows = rows.iter().zip(0..);
            places.extend(rows.map(|(row, index)| (row.2, (row.0, cohort(index)))));
        }
        places.sort_unstable();
        move |position| {
            let index = places.binary_search_by_key(&position, |(position, _)| *position);
            index.map_or((Stage::First, 0), |index| places[index].1)
        }
    }
}
