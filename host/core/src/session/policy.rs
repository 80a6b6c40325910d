//! Converts [`SourcePolicy`] to and from [`SinkSpec`]. `SourcePolicy` exists for compatibility with
//! the released API; the host itself does not use it.

use std::time::Duration;

use super::config::{KeyCheck, OnHistoryLoss, OnViewError, SessionConfig};
use crate::catalog::{ObjectRef, ResolvedObject};
use crate::evolution::SchemaPolicy;
use crate::recovery::{Keyword, Settings, SinkSpec, Strategy};
use crate::types::Guarantee;

/// The source-side settings of a session. With the default, the driver only has to provide
/// [`SessionConfig::connections`] connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourcePolicy {
    /// The maximum age of the history that [holds](crate::hold) keep for objects with short
    /// retention, or `None` to disable holds. If set, the driver must execute
    /// [`Command::HoldHistory`](super::Command::HoldHistory).
    pub hold_limit: Option<Duration>,
    /// Whether an object under a hold gets a new snapshot when its history is lost, regardless of
    /// [`SessionConfig::on_history_loss`].
    pub resnapshots_held: bool,
    /// Whether an unavailable target is retried beyond the retry budget, up to the hold limit.
    pub retries_while_held: bool,
    /// Whether an earlier worker in this process has connected, in which case a failure of the
    /// first connection is retried.
    pub has_connected: bool,
    /// How to handle a key that Materialize has not proved unique.
    pub key_check: KeyCheck,
    /// Whether the sink receives a key violation as a delete with count 2, even in snapshots. The
    /// count distinguishes a violation from a real delete, so that the sink can keep a row that
    /// other data depends on.
    pub marks_violations: bool,
    /// Whether the target can lose commits together with their checkpoint, as a cache does. The
    /// worker then continues from whatever the target holds instead of stopping.
    pub is_target_volatile: bool,
    /// What to do when evaluating a view produces an error.
    pub on_view_error: OnViewError,
    /// Whether the driver reads the catalog on behalf of several sessions at once. If so, the
    /// driver must execute [`Command::Catalog`](super::Command::Catalog).
    pub shares_catalog: bool,
    /// The size in bytes above which a snapshot is streamed, that is, written while it is read. If
    /// set, snapshots near the server's result limit or the spill limit are streamed too. The
    /// driver must serve [`STREAMED`](crate::release::STREAMED) segments.
    pub stream_above: Option<u64>,
    /// What to do about changed columns, views and sink settings.
    pub schema: SchemaPolicy,
    /// Whether lost history leads to a resync, regardless of [`SessionConfig::on_history_loss`].
    /// Without a valid ledger, keyed sinks take a snapshot and event sinks stop. Internal.
    #[doc(hidden)]
    pub resyncs: bool,
    /// Whether the driver keeps a [ledger](crate::ledger). Internal.
    #[doc(hidden)]
    pub keeps_ledger: bool,
    /// The settings and keywords of the [`SinkSpec`] that this policy was converted from. They
    /// preserve the values that have no field in this struct.
    pub(super) origin: (Settings, Vec<Keyword>),
}

impl SourcePolicy {
    /// Returns the number of connections that a session uses: [`SessionConfig::connections`], plus
    /// two for each view whose key may be watched for duplicates.
    pub fn connections(&self, config: &SessionConfig) -> usize {
        self.to_spec(config).connections(config)
    }

    /// Returns [`Self::connections`] plus the connection that is open only during a streamed
    /// snapshot.
    pub fn peak_connections(&self, config: &SessionConfig) -> usize {
        self.to_spec(config).peak_connections(config)
    }

    /// Returns whether the object's history is kept by holds instead of by its retention setting.
    /// An object with its own timeline cannot be held, because a transaction cannot span timelines.
    pub fn holds(&self, found: &ResolvedObject, config: &SessionConfig) -> bool {
        self.to_spec(config).holds(found, config)
    }

    /// Returns the policy that applies when this object's history is lost.
    pub fn on_history_loss(&self, found: &ResolvedObject, config: &SessionConfig) -> OnHistoryLoss {
        let is_short = found.object.retention < config.commit_lag();
        if self.resnapshots_held && is_short && self.holds(found, config) {
            OnHistoryLoss::Resnapshot
        } else {
            config.on_history_loss
        }
    }

    /// Converts this policy and `config` into the equivalent [`SinkSpec`]. Internal.
    #[doc(hidden)]
    pub fn to_spec(&self, config: &SessionConfig) -> SinkSpec {
        let (settings, mut keywords) = self.origin.clone();
        keywords.retain(|keyword| !matches!(keyword, Keyword::KeyViolations | Keyword::Volatile));
        keywords.extend(self.marks_violations.then_some(Keyword::KeyViolations));
        keywords.extend(self.is_target_volatile.then_some(Keyword::Volatile));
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
            keeps_ledger: spec.resyncs(),
            origin: (spec.settings, spec.keywords),
            ..Self::default()
        }
    }
}
