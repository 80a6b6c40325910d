//! Decides whether a worker repairs confirmed differences, or leaves them to an operator.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Verification;

/// The maximum number of differences per view that a worker repairs.
pub const MAX_REPAIRS: usize = 100_000;

/// The reason why a worker has left differences in the target unrepaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unrepaired {
    /// `verify.repair` is off.
    Disabled,
    /// A differing view has no key by which its rows could be rewritten.
    NoKey,
    /// A view has more than [`MAX_REPAIRS`] differences.
    TooManyRows,
    /// The repair would delete more rows than a worker may.
    TooManyDeletes,
    /// The repair would delete rows that other data may depend on.
    Referenced,
    /// Another sink may write the same target.
    OtherSink,
    /// Keys that an earlier repair has rewritten differ again.
    Recurring,
    /// The view's history could expire while the worker is paused for the repair.
    ShortHistory,
    /// The target has accepted the repaired rows, and they still differ.
    Ineffective,
    /// The extra rows may be those of another writer.
    OtherRows,
    /// The extra rows may be those of another view of this sink.
    OtherView,
    /// A shared target lists rows of the view more than once.
    Duplicates,
    /// A repair wrote the missing rows, but the target still does not list them.
    NotListed,
    /// The repaired rows are now correct, but other rows have started to differ since the repair.
    NewDifferences,
    /// The repair must wait for the next refresh of a scheduled view.
    AwaitsRefresh,
    /// The repair must wait for the sink's next commit. The differing keys changed at the last
    /// committed timestamp, and a repair cannot overwrite rows with that timestamp.
    AwaitsCommit,
    /// Repaired rows still differ, and the target has triggers that can change or skip them.
    Triggers,
}

/// The facts from which a worker decides whether it may repair confirmed differences.
#[derive(Clone, Debug, Default)]
pub struct RepairPlan {
    /// The setting `verify.repair`.
    pub is_enabled: bool,
    /// Whether a differing view has no key.
    pub lacks_key: bool,
    /// Whether a view has more than [`MAX_REPAIRS`] differences.
    pub is_truncated: bool,
    /// The number of rows that the repair would delete.
    pub deletes: u64,
    /// The number of rows that a worker may delete in one repair.
    pub max_deletes: u64,
    /// Whether the repair would delete rows that other data may depend on, according to the sink.
    pub deletes_referenced: bool,
    /// Whether another sink may write the same target.
    pub has_other_sink: bool,
    /// The reason why extra rows must not be deleted, if any. Such rows are excluded from `deletes`
    /// and `keys`.
    pub withheld_deletes: Option<Unrepaired>,
    /// Whether the view's history could expire while the worker is paused for the repair.
    pub has_short_history: bool,
    /// Digests of the keys that the repair would write.
    pub keys: BTreeSet<u64>,
}

impl RepairPlan {
    /// Returns why the worker must leave the differences to an operator, or `None` if it may repair
    /// them. `last` is the result of the previous comparison.
    pub fn refusal(&self, last: &Verification) -> Option<Unrepaired> {
        use Unrepaired::*;
        let recurs = !self.keys.is_disjoint(&last.repaired_keys);
        let was_ineffective = last.unrepaired == Some(Ineffective);
        // A key that the target never lists must not permanently block the repair of other rows.
        let was_unlisted = last.unrepaired == Some(NotListed);
        let has_new_keys = self.keys.len() as u64 > last.missing.saturating_add(self.deletes);
        // In each of these three cases, report `withheld_deletes` as the reason if it is set. The
        // usual reason would advise a command that deletes the extra rows.
        let writes_nothing = self.is_truncated || !self.is_enabled || self.keys.is_empty();
        let reasons = [
            (self.lacks_key, NoKey),
            (self.has_other_sink, OtherSink),
            (
                writes_nothing && self.withheld_deletes.is_some(),
                self.withheld_deletes.unwrap_or(OtherRows),
            ),
            (self.is_truncated, TooManyRows),
            (!self.is_enabled, Disabled),
            (
                self.keys.is_empty() || (recurs && was_ineffective),
                Ineffective,
            ),
            (recurs && was_unlisted && !has_new_keys, NotListed),
            (recurs && !was_unlisted, Recurring),
            (self.deletes_referenced, Referenced),
            (self.deletes > self.max_deletes, TooManyDeletes),
            (self.has_short_history, ShortHistory),
        ];
        let mut reasons = reasons.into_iter();
        reasons.find_map(|(applies, reason)| applies.then_some(reason))
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_message::Message;

    use super::*;

    #[test]
    fn a_repair_that_could_do_harm_is_left_to_a_command() {
        use Unrepaired::*;
        let mut last = Verification::default();
        last.remember([7]);
        let refusal = |last: &Verification, edit: fn(&mut RepairPlan)| {
            let mut plan = RepairPlan {
                is_enabled: true,
                deletes: 3,
                max_deletes: 3,
                keys: [1, 2].into(),
                ..RepairPlan::default()
            };
            edit(&mut plan);
            plan.refusal(last)
        };
        assert_eq!(refusal(&last, |_| {}), None);
        let check = |reason: Unrepaired, edit: fn(&mut RepairPlan)| {
            assert_eq!(refusal(&last, edit), Some(reason));
            let advice = reason.advise(Message::new("it differs")).to_string();
            assert!(advice.contains("run `mz-wasm-sink "), "{advice}");
        };
        check(Disabled, |plan| plan.is_enabled = false);
        check(NoKey, |plan| plan.lacks_key = true);
        check(TooManyRows, |plan| plan.is_truncated = true);
        check(TooManyDeletes, |plan| plan.deletes = 4);
        check(Referenced, |plan| plan.deletes_referenced = true);
        check(OtherSink, |plan| plan.has_other_sink = true);
        check(Recurring, |plan| plan.keys.extend([7]));
        check(ShortHistory, |plan| plan.has_short_history = true);
        check(Ineffective, |plan| plan.keys.clear());
        last.unrepaired = Some(Ineffective);
        assert_eq!(
            refusal(&last, |plan| plan.keys.extend([7])),
            Some(Ineffective)
        );
    }
}
