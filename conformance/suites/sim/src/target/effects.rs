//! A target for events. An effect cannot be undone, and only its idempotency key distinguishes a
//! duplicate from a new one.

use std::collections::BTreeMap;

use mz_sink_core::types::Op;

use super::change::Change;
use crate::world::{Row, Text};

/// The change that an effect reports, in one view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub(crate) view: usize,
    pub(crate) time: u64,
    pub(crate) row: Row,
    /// The change of the row's multiplicity, with its sign.
    pub(crate) diff: i64,
    /// Whether it reports a row of a snapshot, and not a change.
    pub(crate) of_snapshot: bool,
}

impl Subject {
    pub(crate) fn of(change: &Change, of_snapshot: bool) -> Self {
        let count = change.count as i64;
        Self {
            view: change.view,
            time: change.time,
            row: change.row.clone(),
            diff: if change.op == Op::Put { count } else { -count },
            of_snapshot,
        }
    }
}

/// One delivery.
#[derive(Clone, Debug)]
pub(crate) struct Effect {
    pub(crate) key: Text,
    pub(crate) subject: Subject,
    /// Whether it may be a net difference that never happened as one change.
    pub(crate) of_resync: bool,
}

/// All deliveries, by idempotency key and by subject.
#[derive(Clone, Debug, Default)]
pub(crate) struct Effects {
    pub(crate) by_key: BTreeMap<Text, Subject>,
    pub(crate) by_subject: BTreeMap<Subject, Text>,
}

impl Effects {
    /// Records a delivery.
    ///
    /// # Errors
    /// When two changes have the same key, or one change has two keys.
    pub(crate) fn deliver(&mut self, effect: &Effect) -> Result<(), String> {
        let Effect { key, subject, .. } = effect;
        if let Some(other) = self.by_key.get(key)
            && other != subject
        {
            return Err(format!(
                "the idempotency key {key} stands for {other:?} and for {subject:?}"
            ));
        }
        if let Some(other) = self.by_subject.get(subject)
            && other != key
        {
            return Err(format!(
                "{subject:?} was delivered with the idempotency keys {other} and {key}"
            ));
        }
        self.by_key.insert(key.clone(), subject.clone());
        self.by_subject.insert(subject.clone(), key.clone());
        Ok(())
    }
}
