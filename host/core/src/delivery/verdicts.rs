//! Collects the verdicts on the rows of one batch.

use rangemap::RangeSet;

use super::{Cohorts, DeliveryMode, HELD, History, Pass, Verdict};
use crate::ledger::{State, Version};
use crate::types::{Op, Timestamp};

/// The verdicts on a batch's rows, by their positions in the unsorted batch.
#[derive(Default)]
pub struct Verdicts {
    pub(super) withheld: RangeSet<u64>,
    /// The puts of an interrupted batch that may replace another row, and so may free a unique value.
    pub(super) updates: RangeSet<u64>,
    /// The puts that an earlier worker has held.
    pub(super) held: RangeSet<u64>,
    /// The held puts since whose rejection the sink has delivered nothing.
    pub(super) stalled: RangeSet<u64>,
    /// The number of deletes for a shared target.
    pub(super) shared_deletes: u64,
    /// The rows whose keys have had a turn in this batch, in ascending order, with its time.
    last_turns: Vec<(u64, Timestamp)>,
    /// The number of withheld deletes whose keys are not in the ledger.
    pub unproved: u64,
}

impl Verdicts {
    /// [Judges](DeliveryMode::judge) the row at `position`, which must follow all earlier ones.
    pub fn judge(
        &mut self,
        (mode, pass): (DeliveryMode, Pass),
        (position, op): (u64, Op),
        (change, history): &(Version, History),
    ) -> Verdict {
        let (verdict, row) = (
            mode.judge(pass, op, *change, history),
            position..position + 1,
        );
        self.shared_deletes += u64::from(op == Op::Delete && mode.shares_target());
        let Verdict::Send { last_turn } = verdict else {
            self.unproved += u64::from(verdict == Verdict::Skip && history.entries.0.is_empty());
            self.withheld.insert(row);
            return verdict;
        };
        self.last_turns
            .extend(last_turn.map(|time| (position, time)));
        let is_interrupted = matches!(pass, Pass::Repeated { .. } | Pass::Continued { .. });
        if mode.is_leased() && is_interrupted && op == Op::Put {
            let is_other_row = |state| {
                matches!(state, State::Present(_) | State::InFlight) && state != change.state
            };
            let (entries, delivered) = (&history.entries.0, history.entries.last_delivery());
            if entries.iter().any(|(entry, _)| is_other_row(entry.state)) {
                self.updates.insert(row.clone());
            }
            let is_held = |last: &Version| last.state == HELD && Some(last.time) >= delivered;
            if let Some(hold) = history.rejection.filter(is_held) {
                self.held.insert(row.clone());
                self.stalled
                    .extend((history.last_progress < Some(hold.time)).then_some(row));
            }
        }
        verdict
    }

    /// Returns a function from a row's position to its [cohort](Cohorts). A held row follows the
    /// others of its cohort, which it may be waiting for.
    pub fn cohorts(&self) -> impl Fn(u64) -> u8 {
        let turns = &self.last_turns;
        let cohorts = Cohorts::new(turns.iter().map(|(_, time)| *time));
        move |position| {
            let index = turns.binary_search_by_key(&position, |(position, _)| *position);
            2 * cohorts.of(index.ok().map(|index| turns[index].1))
                + u8::from(self.held.contains(&position))
        }
    }
}
