//! The configuration of a session.

use std::time::Duration;

use serde::Deserialize;

use crate::catalog::{CatalogError, IdentityPolicy, ObjectName};
use crate::retry::RetryPolicy;
use crate::types::{CLOSED, Envelope, Frontier, Guarantee};

/// The time that is allowed for a restart: the supervisor's delay, connecting, the catalog lookup
/// and claiming an epoch.
const RESTART: Duration = Duration::from_secs(10);

/// The current time, as the duration since an arbitrary fixed start.
pub type Now = Duration;

/// The settings of a session, which are fixed while it runs.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// The id under which the sink's checkpoint is stored.
    pub sink_id: String,
    /// The digest of the sink's WebAssembly component, which is recorded in the checkpoint.
    pub component_digest: String,
    /// The objects to subscribe to; at least one. All views are committed at the same frontier.
    pub views: Vec<ViewConfig>,
    /// The form in which changes are requested from Materialize.
    pub envelope: Envelope,
    /// The delivery guarantee that the sink declares.
    pub guarantee: Guarantee,
    /// Whether the sink wants only the last change per key of a batch.
    pub netted: bool,
    /// The cluster to subscribe on; the role's default when absent.
    pub cluster: Option<String>,
    /// The exclusive frontier at which the session finishes. `None` reads indefinitely.
    pub up_to: Option<Frontier>,
    /// Whether to start even if the object retains too little history to cover all retries and a
    /// restart.
    pub allow_short_retention: bool,
    /// The changes to an object that the session accepts.
    pub identity: IdentityPolicy,
    /// What to do when several rows have the same key.
    pub on_key_violation: OnKeyViolation,
    /// What to do when all retries of a write have failed.
    pub on_failure: OnFailure,
    /// Minimum time between commits.
    pub commit_interval: Duration,
    /// Minimum time between commits that only move the frontier.
    pub idle_commit_interval: Duration,
    /// The in-memory size in bytes above which a batch is split between timestamps.
    pub max_commit_bytes: usize,
    /// The bytes of changes that are buffered in memory before further changes spill to disk.
    pub memory_bytes: usize,
    /// The bytes of changes that may spill to disk before reading pauses, divided equally between
    /// the views.
    pub spill_bytes: u64,
    /// Minimum time between calls of the sink's maintenance; `None` when it has none.
    pub maintenance_interval: Option<Duration>,
    /// The retry policy for both Materialize and the sink.
    pub retry: RetryPolicy,
    /// How long the session waits for the sink after a request to stop.
    pub stop_within: Duration,
    /// Makes this worker a standby, which takes over only after the active worker has committed
    /// nothing for this long. With `None`, it takes over immediately.
    pub take_over_after: Option<Duration>,
}

/// One object to subscribe to.
#[derive(Clone, Debug)]
pub struct ViewConfig {
    /// `object`, `schema.object` or `database.schema.object`.
    pub object: String,
    /// The name under which the sink sees the view. Defaults to the object's unqualified name.
    pub name: Option<String>,
    /// Key columns, in order.
    pub key: Vec<String>,
}

/// What to do about a key that Materialize has not proved unique.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum KeyCheck {
    /// Log a warning at startup.
    #[default]
    Warn,
    /// Detect duplicates with a second subscription, and restore a row whose key is unique again.
    Watch,
    /// Assume that the key is unique, without a warning or a check.
    Trust,
}

/// What to do when evaluating a view produces an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnViewError {
    /// Stop the session with an error.
    #[default]
    #[serde(rename = "stop")]
    Stall,
    /// Wait until the view is healthy, and then read it again.
    Wait,
}

/// What to do when the history since the last commit is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnHistoryLoss {
    /// Send only the difference from what was delivered.
    Resync,
    /// Stop, for an operator to decide.
    Stop,
    /// Take a new snapshot of the object and replace its rows in the target.
    Resnapshot,
    /// Continue from now. The changes in between never reach the target.
    SkipToNow,
}

/// What to do when several rows have the same key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnKeyViolation {
    /// Put the key into the dead-letter log and leave it out of the target.
    #[default]
    Reject,
    /// Stop the session with an error.
    #[serde(rename = "stop")]
    Stall,
}

/// What to do when all retries of a write have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnFailure {
    /// Stop, for an operator to decide.
    #[default]
    #[serde(rename = "stop")]
    Stall,
    /// Make dead letters of the batch's unacknowledged rows, and continue after it. A snapshot is
    /// never skipped.
    Skip,
}

impl SessionConfig {
    /// Creates a configuration with default values for all other settings.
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

    /// Returns the number of connections to Materialize: one for each view, plus one for history
    /// holds and catalog polls.
    pub fn connections(&self) -> usize {
        self.views.len() + 1
    }

    /// Parses the names of the configured objects.
    ///
    /// # Errors
    /// Returns [`CatalogError::BadName`] if a name is malformed.
    pub fn object_names(&self) -> Result<Vec<ObjectName>, CatalogError> {
        self.views
            .iter()
            .map(|view| ObjectName::parse(&view.object))
            .collect()
    }

    /// Returns the time between two commits while nothing changes.
    pub fn idle_interval(&self) -> Duration {
        self.commit_interval.max(self.idle_commit_interval)
    }

    /// Returns the worst-case age of the last commit: an idle interval, all retries and a restart.
    pub fn commit_lag(&self) -> Duration {
        let interval = self.idle_interval();
        interval
            .saturating_add(self.retry.budget())
            .saturating_add(RESTART)
    }

    /// Returns how long another worker's checkpoint must stay unchanged before this worker takes
    /// over. The minimum is three idle intervals, because a healthy idle worker commits once per
    /// interval.
    pub(super) fn takeover_timeout(&self) -> Option<Duration> {
        let interval = self.idle_interval();
        let least = interval.saturating_mul(3);
        self.take_over_after.map(|after| after.max(least))
    }

    /// Returns the frontier at which the session is complete.
    pub(super) fn end(&self) -> Frontier {
        self.up_to.unwrap_or(CLOSED)
    }

    /// Returns the number of bytes that one view may spill.
    pub(super) fn spill_quota(&self) -> u64 {
        self.spill_bytes / self.views.len().max(1) as u64
    }
}
