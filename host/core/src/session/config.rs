//! What does not change while a session runs.

use std::time::Duration;

use serde::Deserialize;

use crate::catalog::{CatalogError, IdentityPolicy, ObjectName};
use crate::retry::RetryPolicy;
use crate::types::{CLOSED, Envelope, Frontier, Guarantee};

/// The time that a restart takes: a supervisor's delay, the connections, the look-up, the epoch.
const RESTART: Duration = Duration::from_secs(10);

/// Time since some fixed start.
pub type Now = Duration;

/// What does not change while a session runs.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// Identity of the deployment.
    pub sink_id: String,
    /// Digest of the component.
    pub component_digest: String,
    /// What to subscribe to; at least one. Several are read at one time.
    pub views: Vec<ViewConfig>,
    /// How changes are asked for.
    pub envelope: Envelope,
    /// What the sink promises about its target.
    pub guarantee: Guarantee,
    /// Whether the sink wants only the last change per key of a batch.
    pub netted: bool,
    /// The cluster to subscribe on; the role's default when absent.
    pub cluster: Option<String>,
    /// Read up to here and end; exclusive.
    pub up_to: Option<Frontier>,
    /// Start even if a failure may last longer than the object's history.
    pub allow_short_retention: bool,
    /// What may change about an object.
    pub identity: IdentityPolicy,
    /// What to do when the history since the last commit is gone.
    pub on_history_loss: OnHistoryLoss,
    /// What to do when several rows have the same key.
    pub on_key_violation: OnKeyViolation,
    /// What to do when all retries of a write have failed.
    pub on_failure: OnFailure,
    /// Minimum time between commits.
    pub commit_interval: Duration,
    /// Minimum time between commits that only move the frontier.
    pub idle_commit_interval: Duration,
    /// A batch is split at timestamps when it is larger, in bytes of memory.
    pub max_commit_bytes: usize,
    /// Changes held in memory, in bytes, before they are spilled.
    pub memory_bytes: usize,
    /// Changes held on disk, in bytes, before reading pauses; each view has an equal part.
    pub spill_bytes: u64,
    /// Minimum time between calls of the sink's maintenance; `None` when it has none.
    pub maintenance_interval: Option<Duration>,
    /// For all retries.
    pub retry: RetryPolicy,
    /// How long the session waits for the sink after a request to stop.
    pub stop_within: Duration,
    /// While another worker writes to the target, wait until it has committed nothing for this long.
    /// `None` takes over at once.
    pub take_over_after: Option<Duration>,
}

/// One object to subscribe to.
#[derive(Clone, Debug)]
pub struct ViewConfig {
    /// `object`, `schema.object` or `database.schema.object`.
    pub object: String,
    /// The view's name for the sink; the object's last part when absent.
    pub name: Option<String>,
    /// Key columns, in order.
    pub key: Vec<String>,
}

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

/// What to do when the history since the last commit is gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnHistoryLoss {
    /// Stop, for an operator to decide.
    #[default]
    Stall,
    /// Take a new snapshot of the object and replace its rows in the target.
    Resnapshot,
    /// Continue from now. The changes in between never reach the target.
    SkipToNow,
}

/// What to do when several rows have the same key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnKeyViolation {
    /// Put the key into the dead-letter log and leave it out of the target.
    #[default]
    Reject,
    /// Stop.
    Stall,
}

/// What to do when all retries of a write have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFailure {
    /// Stop, for an operator to decide.
    #[default]
    Stall,
    /// Make dead letters of the batch's unacknowledged rows, and continue after it. A snapshot is
    /// never skipped.
    Skip,
}

impl SessionConfig {
    /// A configuration with the default of everything that has one.
    pub fn new(
        sink_id: String,
        component_digest: String,
        views: Vec<ViewConfig>,
        envelope: Envelope,
    ) -> Self {
        Self {
            sink_id,
            component_digest,
            views,
            envelope,
            guarantee: Guarantee::Convergent,
            netted: false,
            cluster: None,
            up_to: None,
            allow_short_retention: false,
            identity: IdentityPolicy::default(),
            on_history_loss: OnHistoryLoss::default(),
            on_key_violation: OnKeyViolation::default(),
            on_failure: OnFailure::default(),
            commit_interval: Duration::ZERO,
            idle_commit_interval: Duration::from_secs(10),
            max_commit_bytes: 64 << 20,
            memory_bytes: 64 << 20,
            spill_bytes: 4 << 30,
            maintenance_interval: None,
            retry: RetryPolicy::default(),
            stop_within: Duration::from_secs(20),
            take_over_after: None,
        }
    }

    /// The number of connections to Materialize: one for each view, and after those the side
    /// connection.
    pub fn connections(&self) -> usize {
        self.views.len() + 1
    }

    /// The names of the configured objects.
    ///
    /// # Errors
    /// [`CatalogError::BadName`].
    pub fn object_names(&self) -> Result<Vec<ObjectName>, CatalogError> {
        self.views
            .iter()
            .map(|view| ObjectName::parse(&view.object))
            .collect()
    }

    /// The time between two commits while nothing changes.
    pub fn idle_interval(&self) -> Duration {
        self.commit_interval.max(self.idle_commit_interval)
    }

    /// How old the last commit can be when all retries were needed and the process was started
    /// again.
    pub fn commit_lag(&self) -> Duration {
        let interval = self.idle_interval();
        interval
            .saturating_add(self.retry.budget())
            .saturating_add(RESTART)
    }

    /// How long the checkpoint of another worker must stay the same before this one takes over. A
    /// worker that has nothing to write still commits now and then.
    pub(super) fn patience(&self) -> Option<Duration> {
        let interval = self.idle_interval();
        let least = interval.saturating_mul(3);
        self.take_over_after.map(|after| after.max(least))
    }

    /// Where everything ends.
    pub(super) fn end(&self) -> Frontier {
        self.up_to.unwrap_or(CLOSED)
    }

    /// Bytes that one view may spill.
    pub(super) fn spill_quota(&self) -> u64 {
        self.spill_bytes / self.views.len().max(1) as u64
    }
}
