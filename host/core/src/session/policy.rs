//! The released [`SourcePolicy`], as an adapter to and from [`SinkSpec`]. The host does not use it.

use std::time::Duration;

use super::config::{KeyCheck, OnHistoryLoss, OnViewError, SessionConfig};
use crate::budget::MemoryBudget;
use crate::catalog::{ObjectRef, ResolvedObject};
use crate::evolution::SchemaPolicy;
use crate::recovery::{Keyword, Settings, SinkSpec, Strategy};
use crate::types::Guarantee;

/// Source-side settings of a session. The default needs nothing from the driver beyond
/// [`SessionConfig::connections`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourcePolicy {
    /// Enables [holds](crate::hold) for objects with short retention, up to this age. The driver
    /// must execute [`Command::HoldHistory`](super::Command::HoldHistory).
    pub hold_limit: Option<Duration>,
    /// Whether a held object gets a new snapshot when its history is lost, whatever
    /// [`SessionConfig::on_history_loss`] says.
    pub resnapshots_held: bool,
    /// Whether an unavailable target is retried beyond the retry budget, up to the hold limit.
    pub retries_while_held: bool,
    /// Whether an earlier worker of this process has connected, so that a failure to do so is retried.
    pub has_connected: bool,
    /// What to do about unproved keys.
    pub key_check: KeyCheck,
    /// Whether the sink gets a key violation as a delete with count 2, in snapshots too, so that it
    /// can keep a row on which other data depends.
    pub marks_violations: bool,
    /// Whether the target can lose commits together with their checkpoint, as a cache does. The worker
    /// then continues from whatever the target holds instead of stopping.
    pub is_target_volatile: bool,
    /// What to do when a view computes an error.
    pub on_view_error: OnViewError,
    /// Whether the driver reads the catalog, for several sessions at once. It must execute
    /// [`Command::Catalog`](super::Command::Catalog).
    pub shares_catalog: bool,
    /// Snapshots of more bytes are written while they are read, as are those that come near the
    /// server's result limit or the spill limit. The driver must serve
    /// [`STREAMED`](crate::release::STREAMED) segments.
    pub stream_above: Option<u64>,
    /// What to do about changed columns, views and sink settings.
    pub schema: SchemaPolicy,
    /// Whether lost history leads to a resync, whatever [`SessionConfig::on_history_loss`] says.
    /// Without a valid ledger, keyed sinks take a snapshot and event sinks stop. Internal.
    #[doc(hidden)]
    pub resyncs: bool,
    /// Whether the driver keeps a [ledger](crate::ledger). Internal.
    #[doc(hidden)]
    pub keeps_ledger: bool,
    /// Whether the driver [pairs](crate::pairing) the rows of the diff envelope. Internal.
    #[doc(hidden)]
    pub pairs_rows: bool,
    /// Bounds the size of reads. The driver must execute
    /// [`Command::Reserve`](super::Command::Reserve). Internal.
    #[doc(hidden)]
    pub memory_budget: Option<MemoryBudget>,
    /// What it was converted from, for everything that has no field here.
    pub(super) origin: (Settings, Vec<Keyword>),
}

impl SourcePolicy {
    /// The number of connections of a session: [`SessionConfig::connections`], and after those two
    /// for each view whose key may be watched.
    pub fn connections(&self, config: &SessionConfig) -> usize {
        self.to_spec(config).connections(config)
    }

    /// [`Self::connections`], and after those one that is open only during a streamed snapshot.
    pub fn peak_connections(&self, config: &SessionConfig) -> usize {
        self.to_spec(config).peak_connections(config)
    }

    /// Whether holds retain this object's history, rather than its retention setting. A transaction
    /// cannot span timelines.
    pub fn holds(&self, found: &ResolvedObject, config: &SessionConfig) -> bool {
        self.to_spec(config).holds(found, config)
    }

    /// What to do when this object's history is lost.
    pub fn on_history_loss(&self, found: &ResolvedObject, config: &SessionConfig) -> OnHistoryLoss {
        let is_short = found.object.retention < config.commit_lag();
        if self.resnapshots_held && is_short && self.holds(found, config) {
            OnHistoryLoss::Resnapshot
        } else {
            config.on_history_loss
        }
    }

    /// The equivalent description. Internal.
    #[doc(hidden)]
    pub fn to_spec(&self, config: &SessionConfig) -> SinkSpec {
        let (settings, mut keywords) = self.origin.clone();
        keywords.retain(|it| *it == Keyword::StoresState);
        keywords.extend(self.marks_violations.then_some(Keyword::KeyViolations));
        keywords.extend(self.is_target_volatile.then_some(Keyword::Volatile));
        keywords.extend(self.pairs_rows.then_some(Keyword::PreviousRows));
        let objects = config.views.iter().map(|view| view.object.as_str());
        SinkSpec {
            settings: Settings {
                objects: objects.map(ObjectRef::from_released).collect(),
                on_history_loss: config.on_history_loss,
                on_view_error: self.on_view_error,
                schema: self.schema.clone(),
                retry_attempts: if self.retries_while_held { u32::MAX } else { 0 },
                key_check: self.key_check,
                stream_above: self.stream_above,
                memory_budget: self.memory_budget,
                ..settings
            },
            strategy: match (self.resyncs, self.keeps_ledger) {
                (true, true) => Strategy::Resync,
                (false, true) => Strategy::ResyncChanges,
                (true, false) if config.guarantee != Guarantee::AtLeastOnce => Strategy::Snapshot,
                _ if self.resnapshots_held => Strategy::SnapshotIfHeld,
                _ => Strategy::Configured,
            },
            guarantee: config.guarantee,
            hold_limit: self.hold_limit,
            keywords,
        }
    }
}

impl From<SinkSpec> for SourcePolicy {
    fn from(spec: SinkSpec) -> Self {
        let resyncs = matches!(spec.strategy, Strategy::Resync | Strategy::Snapshot);
        Self {
            hold_limit: spec.hold_limit,
            resnapshots_held: resyncs && !spec.sends_events(),
            retries_while_held: spec.retries_while_held(),
            key_check: spec.settings.key_check,
            marks_violations: spec.declares(Keyword::KeyViolations),
            is_target_volatile: spec.declares(Keyword::Volatile),
            on_view_error: spec.settings.on_view_error,
            stream_above: spec.settings.stream_above,
            schema: spec.settings.schema.clone(),
            resyncs,
            keeps_ledger: spec.keeps_ledger(),
            pairs_rows: spec.declares(Keyword::PreviousRows),
            memory_budget: spec.settings.memory_budget,
            origin: (spec.settings, spec.keywords),
            ..Self::default()
        }
    }
}
