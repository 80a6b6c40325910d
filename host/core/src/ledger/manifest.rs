//! The manifest: the one mutable record of a ledger, stored as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::entry::{State, Version};
use super::page::Corrupt;
use super::rows::Layout;
use crate::checkpoint::Checkpoint;
use crate::delivery::Allowance;
use crate::owner::Stamp;
use crate::types::Timestamp;

/// The format version of manifests and pages.
const FORMAT: u32 = 1;

/// The number of runs of a similar size that triggers a merge.
const FAN_IN: usize = 8;

/// The size below which a run belongs to the smallest merge tier. A table below this size is also
/// too small to be worth a full merge.
const SMALL_BYTES: u64 = 16 << 10;

/// A sorted run: consecutive pages whose entries are in key order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// The ids of the run's pages.
    pub pages: Range<u64>,
    /// The total size of the pages, in bytes.
    pub bytes: u64,
    /// The number of entries.
    pub entries: u64,
    /// Whether the batch that added the run is known to have committed.
    pub confirmed: bool,
}

/// The ledger's entries for one view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Table {
    /// The columns from which keys and digests are derived.
    pub layout: Layout,
    /// The runs that hold the entries, in no particular order.
    pub runs: Vec<Run>,
    /// The table's previous layouts, oldest first. Each has fewer columns than `layout`, and was in
    /// use when some of the rows were delivered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Layout>,
}

impl Table {
    /// Creates a table.
    pub fn new(layout: Layout, runs: Vec<Run>) -> Self {
        let earlier = Vec::new();
        Self {
            layout,
            runs,
            earlier,
        }
    }

    /// Returns all layouts in which the table's rows were delivered, newest first.
    pub fn layouts(&self) -> impl Iterator<Item = &Layout> {
        [&self.layout].into_iter().chain(self.earlier.iter().rev())
    }

    /// Returns the runs to merge next, if any. All runs are merged once the table is more than
    /// twice the size of its largest run, which bounds the table's size. Until then, runs of a
    /// similar size are merged, which bounds the number of runs.
    pub fn next_merge(&self) -> Option<Vec<Run>> {
        let total: u64 = self.runs.iter().map(|run| run.bytes).sum();
        let largest = self.runs.iter().map(|run| run.bytes).max()?;
        if total > SMALL_BYTES && total > 2 * largest {
            return Some(self.runs.clone());
        }
        let mut tiers = BTreeMap::<_, Vec<_>>::new();
        for run in &self.runs {
            let tier = (run.bytes / SMALL_BYTES).checked_ilog(FAN_IN as u64);
            tiers.entry(tier).or_default().push(run.clone());
        }
        tiers.into_values().find(|runs| runs.len() >= FAN_IN)
    }
}

/// A set of ledger keys, stored as their hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySet(BTreeSet<u64>);

impl KeySet {
    /// Returns whether the set contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.0.contains(&xxh3_64(key))
    }

    pub fn insert(&mut self, key: &[u8]) {
        self.0.insert(xxh3_64(key));
    }
}

/// A series of attempts at one snapshot. An attempt that [follows](Self::follows) the previous
/// one can send only the rows that differ from the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The id that the checkpoint carries until the snapshot commits. A worker whose ledger lacks
    /// the id replaces it before writing any rows, and an operator's command removes it. An equal id
    /// therefore proves that nothing has reached the target behind this ledger's back.
    pub id: String,
    /// A digest of the snapshot's views and of the settings that determine its rows and its target.
    pub digest: String,
    /// A digest of the component and its settings. Release 0.1.7 does not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<String>,
    /// Like `writer`, without the component. Release 0.1.8 does not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<String>,
}

impl Load {
    /// Returns whether `earlier` has sent the same views to the same target.
    pub fn follows(&self, earlier: &Self) -> bool {
        (&self.id, &self.digest) == (&earlier.id, &earlier.digest)
    }

    /// Returns whether the component or its settings have changed since `earlier`.
    pub fn has_new_writer(&self, earlier: &Self) -> bool {
        earlier.writer.is_some() && earlier.writer != self.writer
    }

    /// Returns whether the settings have changed since `earlier`.
    pub fn has_new_settings(&self, earlier: &Self) -> bool {
        earlier.settings.is_some() && earlier.settings != self.settings
    }
}

/// The puts of a leased sink that were sent between the refusal of a delete and a later attempt at it.
/// A target may have merged one of them into the deleted record, so they are in doubt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overtaken {
    /// The times of their entries.
    pub times: Range<Timestamp>,
    /// Whether the uncommitted batch lacks some of them, so that only a resync can send them again.
    pub needs_resync: bool,
}

/// The root record of a ledger. It lists the ledger's pages, and the tags of the checkpoints that
/// the ledger matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    format: u32,
    /// Identifies the sink that owns the ledger. Older releases ignore this field, and drop it when
    /// they rewrite the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
    /// The seed of digests and checksums, which prevents crafting rows whose digests collide.
    pub seed: u64,
    /// The tags of the last committed batch and of the batch in flight. The ledger matches a
    /// checkpoint that has either tag.
    pub tags: Vec<String>,
    /// An upper bound on the timestamps of the recorded rows.
    pub latest: Timestamp,
    /// The id to assign to the next page.
    pub next_page: u64,
    /// The table of each view, by view name.
    pub tables: BTreeMap<String, Table>,
    /// The names of the views that an event sink no longer reads. Their tables are kept in case the
    /// views are added again, but may be dropped to free space.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<String>,
    /// For a leased sink, maps each view name to the id of the target that received the view's
    /// recorded keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub targets: BTreeMap<String, String>,
    /// Whether other writers have rows in the target. Storing this here lets it survive the loss of
    /// the checkpoint.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
    /// Whether the sink has written keys that no table has, because an earlier ledger was lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_lack_keys: bool,
    /// Written only by release 0.1.6: for each view of a shared target, the keys that have entries
    /// although every put for them was rejected. The next write removes those entries.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub never_put: BTreeMap<String, KeySet>,
    /// Whether every recorded key is known to come from one of the sink's views. Older ledgers may
    /// have other keys: up to release 0.1.5, a repair also recorded the keys that it deleted from
    /// the target.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_only_own_keys: bool,
    /// The unfinished load whose delivered rows the tables describe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
    /// How many rows of the uncommitted batch are delivered, and how many it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<(u64, u64)>,
    /// For a leased sink, the time of the newest entry. Such a sink's entries are ordered by when
    /// they were written rather than by timestamp, because its target keeps the last write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// The value of `sequence` at the first attempt at the uncommitted batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch_start: Option<u64>,
    /// The value of `sequence` when a leased sink began its current round of retries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_start: Option<u64>,
    /// The changes since `batch_start` that are owed another attempt after a conflict, each with the
    /// time of its last one. See [`Self::conflict_key`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub conflict_times: BTreeMap<u64, Timestamp>,
    /// The refused deletes since `batch_start` that are neither delivered nor dead letters, each with the
    /// time of its first attempt. See [`Self::conflict_key`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub queued_deletes: BTreeMap<u64, Timestamp>,
    /// The puts that must be sent again. They are recorded before the delete that overtakes them is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overtaken: Option<Overtaken>,
    /// What the target's quota allowed before it last stopped the sink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowance: Option<Allowance>,
}

impl Manifest {
    /// Creates the manifest of an empty ledger.
    pub fn new(seed: u64) -> Self {
        Self {
            format: FORMAT,
            stamp: None,
            seed,
            tags: Vec::new(),
            latest: 0,
            next_page: 0,
            tables: BTreeMap::new(),
            removed: BTreeSet::new(),
            targets: BTreeMap::new(),
            has_only_own_keys: false,
            is_shared: false,
            may_lack_keys: false,
            never_put: BTreeMap::new(),
            load: None,
            progress: None,
            sequence: None,
            batch_start: None,
            round_start: None,
            conflict_times: BTreeMap::new(),
            queued_deletes: BTreeMap::new(),
            overtaken: None,
            allowance: None,
        }
    }

    /// Parses a stored manifest.
    ///
    /// # Errors
    /// Returns an error if the manifest is corrupt or has a different format version. The ledger is
    /// then rebuilt.
    pub fn parse(json: &str) -> Result<Self, Corrupt> {
        let manifest = serde_json::from_str::<Self>(json).ok();
        manifest
            .filter(|parsed| parsed.format == FORMAT)
            .ok_or(Corrupt)
    }

    /// Encodes the manifest as JSON for storage.
    pub fn encode(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Returns whether the ledger matches a checkpoint that has `tag`.
    pub fn belongs_to(&self, tag: Option<&str>) -> bool {
        self.tags.iter().any(|own| Some(own.as_str()) == tag)
    }

    /// Returns [`Self::progress`] if it describes a batch that follows `checkpoint`.
    pub fn progress_after(&self, checkpoint: &str) -> Option<(u64, u64)> {
        let stored = Checkpoint::annotations_in(checkpoint);
        let is_next = match &self.load {
            Some(load) => stored.load.as_ref() == Some(&load.id),
            None => self.tags.len() > 1 && self.tags.first() == stored.ledger.as_ref(),
        };
        if is_next { self.progress } else { None }
    }

    /// Returns a time for a leased sink's next entries, which is later than that of all others.
    pub fn next_sequence(&mut self) -> Timestamp {
        let last = self.sequence.unwrap_or(self.latest);
        *self.sequence.insert(last.saturating_add(1))
    }

    /// Identifies a put or a delete of `key` in [`Self::conflict_times`].
    pub fn conflict_key(view: u32, key: &[u8], state: State) -> u64 {
        xxh3_64_with_seed(
            key,
            u64::from(view) << 1 | u64::from(state == State::Deleted),
        )
    }

    /// Adds the puts at `times` to the [overtaken](Overtaken) ones. `is_in_batch` says whether a worker
    /// sends the delete.
    pub fn overtake(&mut self, mut times: Range<Timestamp>, is_in_batch: bool) {
        let mut needs_resync = !is_in_batch || Some(times.start) < self.batch_start;
        if let Some(earlier) = &self.overtaken {
            times = times.start.min(earlier.times.start)..times.end.max(earlier.times.end);
            needs_resync |= earlier.needs_resync;
        }
        self.overtaken = Some(Overtaken {
            times,
            needs_resync,
        });
    }

    /// Whether `entry` records an [overtaken](Overtaken) put.
    pub fn is_overtaken(&self, entry: Version) -> bool {
        let overtaken = self.overtaken.as_ref();
        matches!(entry.state, State::Present(_) | State::InFlight)
            && overtaken.is_some_and(|overtaken| overtaken.times.contains(&entry.time))
    }

    /// Returns all runs.
    pub fn runs(&self) -> impl Iterator<Item = &Run> {
        self.tables.values().flat_map(|table| &table.runs)
    }

    /// Returns the ranges of page ids that no run uses.
    pub fn unused_pages(&self) -> Vec<Range<u64>> {
        let mut used: Vec<_> = self.runs().map(|run| run.pages.clone()).collect();
        used.sort_unstable_by_key(|pages| pages.start);
        let starts = [0].into_iter().chain(used.iter().map(|pages| pages.end));
        // End the last range at `i64::MAX`, because stores keep page ids as signed integers.
        let ends = used.iter().map(|pages| pages.start).chain([u64::MAX >> 1]);
        let gaps = starts.zip(ends).map(|(start, end)| start..end);
        gaps.filter(|gap| !gap.is_empty()).collect()
    }
}

impl Stamp {
    /// Returns whether the sink that this stamp identifies may continue or replace `ledger`. `tag`
    /// is the ledger tag in the sink's checkpoint.
    pub fn may_use(&self, ledger: &Manifest, tag: Option<&str>) -> bool {
        ledger.stamp.as_ref().is_none_or(|other| {
            let is_replaceable = other.owner == self.owner || ledger.tables.is_empty();
            self.is_same_sink(other) && (is_replaceable || ledger.belongs_to(tag))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::owner::{Hex, Owner};

    #[test]
    fn a_ledger_is_replaced_only_by_its_sink_at_its_address() {
        let stamp = |sink_id: &str, identity, address| Stamp {
            sink_id: sink_id.into(),
            owner: Owner {
                identity: Hex([identity; 16]),
                address: Hex([address; 8]),
            },
            target: Hex([0; 8]),
            environment: None,
            component: None,
        };
        let mut ledger = Manifest::new(0);
        ledger.tags.push("current".into());
        ledger.tables.insert("view".into(), Default::default());
        ledger.stamp = Some(stamp("s", 1, 1));
        for (case, sink, tag, expected) in [
            ("flushed", stamp("s", 1, 1), None, true),
            ("moved", stamp("s", 1, 2), Some("current"), true),
            ("cloned", stamp("s", 1, 2), Some("older"), false),
            ("copied", stamp("s", 2, 2), None, false),
            ("forged", stamp("other", 1, 1), Some("current"), false),
        ] {
            assert_eq!(sink.may_use(&ledger, tag), expected, "{case}");
        }
    }
}
