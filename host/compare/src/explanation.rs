//! Decides why one row is in the target as it is.

use std::collections::HashMap;

use mz_sink_core::types::Timestamp;

use crate::Row;

/// How the row's last change relates to the sink's last commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitState {
    /// The view's snapshot is not committed.
    NotLoaded,
    /// The last commit covers every change of the row.
    Committed,
    /// The row has changed after the last commit, most recently at this time.
    ChangedAt(Timestamp),
    /// The history since the last commit is lost.
    Unknown,
}

/// What is known about the rows with one key.
#[derive(Clone, Debug)]
pub struct RowFacts {
    /// Whether the sink needs the key to be unique.
    pub has_key: bool,
    /// The view's current rows, with their counts.
    pub view: HashMap<Row, u64>,
    /// The target's rows, or `None` if the sink cannot read them back.
    pub target: Option<HashMap<Row, u64>>,
    /// Whether the sink has committed the view's rows.
    pub commit: CommitState,
}

/// The answer to why a row is in the target as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowVerdict {
    /// The target has the view's row.
    Equal,
    /// The sink has committed the row, and its target cannot be read.
    Committed,
    /// The row has changed at this time, which is after the last commit.
    Pending(Timestamp),
    /// The change at this time has an open dead letter.
    Rejected(Timestamp),
    /// Several rows of the view have the key.
    Duplicated,
    /// Neither the view nor, as far as is known, the target has the row.
    NotInView,
    /// The target lacks a committed row.
    Missing,
    /// The target's row differs from the committed one.
    Different,
    /// The target has a row that the view lacks.
    Extra,
    /// The view's snapshot is not committed.
    NotLoaded,
    /// The row may or may not have changed since the last commit.
    Undetermined,
}

impl RowVerdict {
    /// Returns a stable code for scripts.
    pub fn code(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::Committed => "committed",
            Self::Pending(_) => "pending",
            Self::Rejected(_) => "rejected",
            Self::Duplicated => "duplicated",
            Self::NotInView => "not-in-view",
            Self::Missing => "missing",
            Self::Different => "different",
            Self::Extra => "extra",
            Self::NotLoaded => "not-loaded",
            Self::Undetermined => "undetermined",
        }
    }
}

impl RowFacts {
    /// Returns the verdict. `rejected_at` is the time of the key's newest open dead letter.
    pub fn verdict(&self, rejected_at: Option<Timestamp>) -> RowVerdict {
        let is_in_view = !self.view.is_empty();
        if self.has_key && self.view.values().sum::<u64>() > 1 {
            return RowVerdict::Duplicated;
        }
        if self.target.as_ref() == Some(&self.view) {
            return if is_in_view {
                RowVerdict::Equal
            } else {
                RowVerdict::NotInView
            };
        }
        match (self.commit, rejected_at, &self.target) {
            (CommitState::ChangedAt(time), ..) if rejected_at < Some(time) => {
                RowVerdict::Pending(time)
            }
            (_, Some(time), _) => RowVerdict::Rejected(time),
            (_, _, None) if !is_in_view => RowVerdict::NotInView,
            (CommitState::NotLoaded, ..) => RowVerdict::NotLoaded,
            (CommitState::Unknown, ..) => RowVerdict::Undetermined,
            (_, _, None) => RowVerdict::Committed,
            _ if !is_in_view => RowVerdict::Extra,
            (_, _, Some(target)) if target.is_empty() => RowVerdict::Missing,
            _ => RowVerdict::Different,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CommitState::{ChangedAt, Committed, NotLoaded, Unknown};
    use super::*;

    /// Each letter is one copy of a row.
    fn rows(letters: &str) -> HashMap<Row, u64> {
        let mut rows = HashMap::new();
        for letter in letters.bytes() {
            let key = Vec::new();
            let rest = vec![letter];
            *rows.entry(Row { key, rest }).or_default() += 1;
        }
        rows
    }

    #[test]
    fn the_target_is_blamed_only_if_nothing_else_explains_a_difference() {
        let cases = [
            ("a", Some("a"), Unknown, Some(5), "equal"),
            ("", Some(""), ChangedAt(7), None, "not-in-view"),
            ("aa", Some("a"), Committed, Some(5), "duplicated"),
            ("b", Some("a"), ChangedAt(7), Some(5), "pending"),
            ("", None, ChangedAt(7), None, "pending"),
            ("b", Some("a"), ChangedAt(7), Some(7), "rejected"),
            ("", None, Committed, Some(5), "rejected"),
            ("", None, Unknown, None, "not-in-view"),
            ("a", Some(""), NotLoaded, None, "not-loaded"),
            ("a", Some("b"), Unknown, None, "undetermined"),
            ("a", None, Unknown, None, "undetermined"),
            ("a", None, Committed, None, "committed"),
            ("", Some("a"), Committed, None, "extra"),
            ("a", Some(""), Committed, None, "missing"),
            ("a", Some("aa"), Committed, None, "different"),
        ];
        for (view, target, commit, rejected_at, code) in cases {
            let facts = RowFacts {
                has_key: true,
                view: rows(view),
                target: target.map(rows),
                commit,
            };
            assert_eq!(facts.verdict(rejected_at).code(), code, "{facts:?}");
        }
    }
}
