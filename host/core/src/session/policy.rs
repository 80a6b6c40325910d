//! How a session deals with short history, unproved keys and views that compute errors.

use std::time::Duration;

use serde::Deserialize;

use super::{OnHistoryLoss, SessionConfig};
use crate::budget::MemoryBudget;
use crate::catalog::{CatalogError, Change, Object, Reconciled, ResolvedObject};
use crate::checkpoint::Checkpoint;
use crate::evolution::{Annotations, SchemaPolicy};
use crate::types::{Envelope, Guarantee, View};

/// What to do about a key that Materialize has not proved unique.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum KeyCheck {
    /// Report it at the start.
    #[default]
    Warn,
    /// Detect duplicates with a second subscription, and restore a row whose key is unique again.
    Watch,
    /// Nothing.
    Trust,
}

/// What to do when a view computes an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnViewError {
    /// Stop.
    #[default]
    #[serde(rename = "stop", alias = "stall")]
    Stall,
    /// Wait until the view is healthy, and read it again.
    Wait,
}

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
    /// Whether the driver executes [`Command::WatchNames`](super::Command::WatchNames). Internal.
    #[doc(hidden)]
    pub watches_names: bool,
    /// Whether the sink has read these objects before, so that a missing one is not a typo. Internal.
    #[doc(hidden)]
    pub has_read_objects: bool,
    /// Whether the session keeps watching the names after its objects have ended, even if it would not
    /// follow another object. Internal.
    #[doc(hidden)]
    pub outlives_objects: bool,
    /// Whether a missing checkpoint at the start means that the sink was retired. Internal.
    #[doc(hidden)]
    pub expects_checkpoint: bool,
    /// Whether the driver [pairs](crate::pairing) the rows of the diff envelope. Internal.
    #[doc(hidden)]
    pub pairs_rows: bool,
    /// Bounds the size of reads. The driver must execute
    /// [`Command::Reserve`](super::Command::Reserve). Internal.
    #[doc(hidden)]
    pub memory_budget: Option<MemoryBudget>,
}

impl SourcePolicy {
    /// The number of connections of a session: [`SessionConfig::connections`], and after those two
    /// for each view whose key may be watched.
    pub fn connections(&self, config: &SessionConfig) -> usize {
        let watches = self.key_check == KeyCheck::Watch && config.envelope == Envelope::Upsert;
        config.connections() + usize::from(watches) * 2 * config.views.len()
    }

    /// [`Self::connections`], and after those one that is open only during a streamed snapshot.
    pub fn peak_connections(&self, config: &SessionConfig) -> usize {
        self.connections(config) + usize::from(self.stream_above.is_some())
    }

    /// Whether a duplicated key of this view could make the target wrong. Internal.
    #[doc(hidden)]
    pub fn relies_on_key(&self, config: &SessionConfig, view: &super::ViewConfig) -> bool {
        config.envelope == Envelope::Upsert || (self.pairs_rows && !view.key.is_empty())
    }

    /// Whether holds retain this object's history, rather than its retention setting. A transaction
    /// cannot span timelines.
    pub fn holds(&self, found: &ResolvedObject, config: &SessionConfig) -> bool {
        self.hold_limit.is_some()
            && !found.object.has_own_timeline
            && found.resumable_for() < config.commit_lag()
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

    /// Whether the session waits for other objects to take the names once its own can never change.
    pub(crate) fn awaits_replacement(&self, config: &SessionConfig) -> bool {
        let is_wanted = self.outlives_objects || self.schema.follows() || config.identity.refollow;
        is_wanted && self.watches_names && config.up_to.is_none()
    }

    /// What a sink that [resyncs](Self::resyncs) does after a gap, for messages.
    pub(crate) fn recovery(&self) -> &'static str {
        if self.keeps_ledger {
            "sends only the difference"
        } else {
            "takes a new snapshot"
        }
    }

    /// Compares one view with `stored`. With a ledger, a swap needs no snapshot unless a keyed target
    /// has to change its shape.
    pub(crate) fn reconcile(
        &self,
        stored: &Checkpoint,
        object: &Object,
        view: View,
        config: &SessionConfig,
    ) -> Result<Reconciled, CatalogError> {
        let mut now = self.schema.reconcile(stored, object, view, config)?;
        let then = stored.views.iter().find(|then| then.name == now.view.name);
        let resyncs = then.is_some_and(|then| {
            let keeps_shape = then.columns == now.identity.columns
                && Annotations::of(stored)
                    .changed_settings(&self.schema.settings, then)
                    .is_empty();
            then.shard != now.identity.shard
                && (keeps_shape || config.guarantee == Guarantee::AtLeastOnce)
        });
        if resyncs && self.keeps_ledger && stored.frontier.is_some() && !config.identity.refollow {
            for change in &mut now.changes {
                if let Change::Followed { difference, .. } = change {
                    let difference = std::mem::take(difference);
                    *change = Change::Swapped { difference };
                }
            }
        }
        Ok(now)
    }

    /// Refuses an object that a session could not resume.
    pub(super) fn admit(
        &self,
        found: &ResolvedObject,
        config: &SessionConfig,
    ) -> Result<(), CatalogError> {
        // A hold covers the object's indexes, too.
        if self.holds(found, config) {
            return Ok(());
        }
        found.object.check_index()?;
        found.object.check_timeline(config.views.len())?;
        if config.allow_short_retention {
            return Ok(());
        }
        found
            .object
            .check_retention(&found.kind, config.commit_lag())
    }
}
