//! What a sink may have stored under each of its patterns, by which it tells its keys from an application's.

use serde::{Deserialize, Serialize};

use crate::ownership::Owner;
use crate::pattern::Pattern;

/// A pattern, and one format of its values. It is recorded before the first such value is written, and until
/// a snapshot has replaced the last.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLayout {
    /// The keys.
    pub pattern: Pattern,
    /// Their values.
    pub format: ValueFormat,
}

/// The values that a layout can write.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ValueFormat {
    /// A JSON object that has the key columns, which are listed in the order of the pattern's fields.
    Json(Vec<KeyColumn>),
    /// A hash that has the key columns, which are listed in the same order.
    Hash(Vec<KeyColumn>),
    /// Any string.
    String,
    /// Any set.
    Set,
    /// Any sorted set. The sink takes the scores from the column with this name.
    SortedSet(String),
    /// A JSON object or a hash that has the key's values under any names. This stands in for a record that
    /// was lost, or that is missing from the state of release 0.1.9 or older.
    Unrecorded,
    /// A value of any type, which the sink was told to replace.
    Any,
}

/// A key column, as a member or field of a value.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyColumn {
    /// The column's name.
    pub name: String,
    /// Whether the value spells the column as the key does.
    pub is_verbatim: bool,
}

impl Owner {
    /// Whether the sink has recorded that it may write in this layout.
    pub fn has_recorded(&self, layout: &StoredLayout) -> bool {
        self.record.layouts.contains(layout)
    }

    /// Whether the sink has recorded the pattern of `layout`, but only with other formats.
    pub fn contradicts(&self, layout: &StoredLayout) -> bool {
        let mut recorded = self.record.layouts.iter();
        recorded.any(|other| other.pattern == layout.pattern) && !self.has_recorded(layout)
    }

    /// The layouts in which the sink may have written. A pattern without a record may have the format that
    /// its view has in `current`, or that of any whole row.
    pub fn layouts(&self, current: &[StoredLayout]) -> Vec<StoredLayout> {
        let mut layouts = Vec::new();
        for pattern in &self.owned {
            let recorded = self.record.layouts.iter();
            let mut recorded = recorded
                .filter(|layout| layout.pattern == *pattern)
                .peekable();
            if recorded.peek().is_some() {
                layouts.extend(recorded.cloned());
                continue;
            }
            let of_view = current
                .iter()
                .find(|layout| layout.pattern.view == pattern.view);
            let formats = of_view.map(|layout| layout.format.clone());
            for format in formats.into_iter().chain([ValueFormat::Unrecorded]) {
                let pattern = pattern.clone();
                layouts.push(StoredLayout { pattern, format });
            }
        }
        layouts
    }

    pub(crate) fn record_layout(&mut self, layout: StoredLayout) {
        if !self.has_recorded(&layout) {
            self.record.layouts.push(layout);
        }
    }

    /// Forgets the layouts of the patterns that `is_replaced` accepts, except those in `current`. A pattern
    /// that is left without a layout is no longer owned.
    pub fn forget_replaced(
        &mut self,
        is_replaced: impl Fn(&Pattern) -> bool,
        current: &[StoredLayout],
    ) {
        let is_current =
            |pattern: &Pattern| current.iter().any(|layout| layout.pattern == *pattern);
        self.owned
            .retain(|pattern| !is_replaced(pattern) || is_current(pattern));
        self.record
            .layouts
            .retain(|layout| !is_replaced(&layout.pattern) || current.contains(layout));
    }
}
