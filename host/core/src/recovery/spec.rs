//! The immutable description of a sink, resolved from its settings and its component's
//! declarations.

use std::time::Duration;

use crate::budget::MemoryBudget;
use crate::catalog::{CatalogError, ObjectName, ObjectRef, ResolvedObject};
use crate::delivery::DeliveryMode;
use crate::evolution::SchemaPolicy;
use crate::retry::RetryPolicy;
use crate::session::config::{KeyCheck, OnHistoryLoss, OnViewError, SessionConfig, ViewConfig};
use crate::types::Envelope;

/// How long the process [holds](crate::hold) history, unless the operator sets another limit.
pub const DEFAULT_HOLD_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Whether the sink runs on its own or under the supervisor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Runner {
    #[default]
    Standalone,
    /// The sink runs under the `serve` command. That command manages the sink's files, and does not
    /// restart a finished sink.
    Supervisor,
}

/// The kind of a sink, and how it reads its views and recovers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkSpec {
    pub mode: DeliveryMode,
    /// The object name or query of each view.
    pub objects: Vec<ObjectRef>,
    /// Name patterns that restrict which objects a tenant's query may read.
    pub allowed_objects: Option<Vec<String>>,
    /// The operator's choice. Without one, the kind of sink selects a resync or a snapshot.
    pub on_history_loss: Option<OnHistoryLoss>,
    pub on_view_error: OnViewError,
    pub schema: SchemaPolicy,
    /// How long the process holds the history of objects with short retention, if it does.
    pub hold_limit: Option<Duration>,
    pub retry_attempts: u32,
    pub key_check: KeyCheck,
    /// Whether a key that is found to be duplicated stays in the target. If so, its dead letter is
    /// cleared once the key is unique again. Otherwise the key is deleted, and its dead letter stays.
    pub keeps_duplicated_keys: bool,
    /// The size in bytes above which a snapshot is streamed to the sink instead of being buffered
    /// first.
    pub stream_above: Option<u64>,
    pub memory_budget: Option<MemoryBudget>,
    pub runner: Runner,
    /// Whether the sink gets a duplicated key as a delete with count 2.
    pub marks_key_violations: bool,
    /// Whether the sink only puts rows.
    pub never_deletes: bool,
    /// Whether the sink gets each change with its previous row.
    pub pairs_rows: bool,
    /// Whether the sink can restart a snapshot cheaply. Under the diff envelope, the host then skips
    /// counting the rows before a snapshot until it has seen a duplicated row.
    pub restarts_snapshots: bool,
    /// Whether the receiver of an event sink keeps the latest row of each key.
    pub stores_state: bool,
    /// Whether the event sink sends nothing for the first snapshot of a view.
    pub omits_first_snapshots: bool,
    /// Whether the target can lose its rows together with the checkpoint, as a cache can. This is
    /// never set for an event sink, whose lost events may already have been consumed.
    pub is_volatile: bool,
}

impl SinkSpec {
    /// Returns the spec of a sink without objects that declares nothing, holds no history, and
    /// stops at every gap.
    pub fn new(mode: DeliveryMode) -> Self {
        Self {
            mode,
            objects: Vec::new(),
            allowed_objects: None,
            on_history_loss: Some(OnHistoryLoss::Stop),
            on_view_error: OnViewError::default(),
            schema: SchemaPolicy::default(),
            hold_limit: None,
            retry_attempts: 0,
            key_check: KeyCheck::default(),
            keeps_duplicated_keys: false,
            stream_above: None,
            memory_budget: None,
            runner: Runner::Standalone,
            marks_key_violations: false,
            never_deletes: false,
            pairs_rows: false,
            restarts_snapshots: false,
            stores_state: false,
            omits_first_snapshots: false,
            is_volatile: false,
        }
    }

    /// Like [`Self::new`], with the guarantee and the objects of `config`.
    pub fn of(config: &SessionConfig) -> Self {
        let names = config.views.iter().map(|view| view.object.clone());
        Self {
            objects: names.map(ObjectRef::Named).collect(),
            ..Self::new(DeliveryMode::of(config.guarantee))
        }
    }

    /// Returns whether the sink always keeps a ledger, either for resyncs or to know its own rows.
    pub fn keeps_ledger(&self) -> bool {
        self.resyncs() || self.schema.spares_other_rows()
    }

    /// Returns whether the sink keeps a ledger, at least once it has reported a shared table.
    pub fn may_keep_ledger(&self) -> bool {
        self.keeps_ledger() || self.mode == DeliveryMode::Transactional
    }

    /// Returns whether the sink can close a gap by sending only the difference from its ledger.
    pub fn resyncs(&self) -> bool {
        match self.on_history_loss {
            // Only the ledger knows which rows of a shared target the sink may delete.
            _ if self.schema.shares_target() => true,
            None => !self.snapshots_by_default(),
            Some(OnHistoryLoss::Resync) => true,
            // An event sink still needs the difference to follow a swapped view.
            Some(_) => self.sends_events() && self.schema.follows(),
        }
    }

    /// Returns whether lost history leads to a snapshot although the operator has not asked for one.
    /// A transactional sink replaces its rows atomically, so a snapshot is as good as a resync. A
    /// cache can lose rows at any time, which only a snapshot restores.
    pub fn snapshots_by_default(&self) -> bool {
        let prefers_snapshot = self.mode == DeliveryMode::Transactional || self.is_volatile;
        self.on_history_loss.is_none() && prefers_snapshot && !self.schema.shares_target()
    }

    /// Returns whether the sink ends a write by itself once it is replaced, as convergent sinks do to
    /// stop paying for embeddings.
    pub fn watches_own_checkpoint(&self) -> bool {
        self.schema.computes_embeddings && self.mode == DeliveryMode::Convergent
    }

    /// Returns whether the target stores a view's current rows, as opposed to only receiving
    /// events.
    pub(crate) fn stores_rows(&self) -> bool {
        !self.sends_events() || self.stores_state
    }

    pub(crate) fn sends_events(&self) -> bool {
        self.mode.sends_events()
    }

    /// Returns whether the sink may keep retrying for as long as the host holds the objects'
    /// history. Returns false if the operator has lowered the number of retries, which signals that
    /// an outage should be reported sooner.
    pub(crate) fn retries_while_held(&self) -> bool {
        self.retry_attempts >= RetryPolicy::default().attempts
    }

    /// Returns how long a sink that holds history keeps retrying an unavailable target after its
    /// retry budget is spent.
    pub(crate) fn outage_limit(&self) -> Duration {
        if self.retries_while_held() {
            self.hold_limit.unwrap_or(DEFAULT_HOLD_LIMIT)
        } else {
            Duration::ZERO
        }
    }

    /// Returns whether the sink continues when a different object takes a view's name.
    pub(crate) fn follows(&self, config: &SessionConfig) -> bool {
        self.schema.follows() || config.identity.refollow
    }

    /// Parses the configured objects for a catalog lookup. Fails on the first malformed name or
    /// query.
    pub fn object_names(&self) -> Result<Vec<ObjectName>, CatalogError> {
        let schema = &self.schema;
        let needs_elements = schema.value_form().is_typed() || schema.columns.is_some();
        let parse = |object: &ObjectRef| {
            let mut name = object.parse()?.with_element_types(needs_elements);
            name.declaration.clone_from(&schema.columns);
            name.takes_constant_key = schema.takes_constant_key();
            name.routing.clone_from(&schema.routing);
            name.histories.clone_from(&schema.histories);
            Ok(name)
        };
        self.objects.iter().map(parse).collect()
    }

    /// Returns the number of long-lived connections: [`SessionConfig::connections`], plus two for
    /// each view whose key may be watched for duplicates.
    pub fn connections(&self, config: &SessionConfig) -> usize {
        config.connections() + usize::from(self.watches_keys(config)) * 2 * config.views.len()
    }

    /// Returns [`Self::connections`], plus one if the sink may stream a snapshot, which needs a
    /// temporary connection.
    pub fn peak_connections(&self, config: &SessionConfig) -> usize {
        self.connections(config) + usize::from(self.stream_above.is_some())
    }

    /// Returns how many of [`Self::connections`] count towards a quota. Connections that watch
    /// for duplicate keys are not counted, because watching is the default, and
    /// only a catalog lookup shows whether the connections are needed.
    pub fn charged_connections(&self, config: &SessionConfig) -> usize {
        if self.watches_and_keeps_keys() {
            config.connections()
        } else {
            self.connections(config)
        }
    }

    pub(crate) fn watches_and_keeps_keys(&self) -> bool {
        self.key_check == KeyCheck::Watch && self.keeps_duplicated_keys
    }

    fn watches_keys(&self, config: &SessionConfig) -> bool {
        if self.pairs_rows {
            return self.watches_and_keeps_keys();
        }
        self.key_check == KeyCheck::Watch && config.envelope == Envelope::Upsert
    }

    /// Returns whether the host watches `key` for duplicates, given that the sink [relies
    /// on](Self::relies_on_key) the key.
    pub fn watches_key(&self, found: &ResolvedObject, key: &[String]) -> bool {
        let can_watch = if self.keeps_duplicated_keys {
            // The subscription that watches for duplicates must start at the same timestamp as the
            // main subscription, which requires a history hold. An object on its own timeline
            // cannot be held. Watching is only a default here, so skip it instead of failing.
            !found.object.has_own_timeline
        } else {
            !self.pairs_rows
        };
        self.key_check == KeyCheck::Watch && can_watch && !found.proves(key)
    }

    /// Returns whether a duplicated key of this view could make the target wrong.
    pub fn relies_on_key(&self, config: &SessionConfig, view: &ViewConfig) -> bool {
        let is_paired = self.pairs_rows && !view.key.is_empty();
        config.envelope == Envelope::Upsert || is_paired
    }

    /// Returns whether the host keeps this object's history with open read transactions. An object
    /// on its own timeline is never held, because a transaction cannot span timelines.
    pub fn holds(&self, found: &ResolvedObject, config: &SessionConfig) -> bool {
        self.hold_limit.is_some()
            && !found.object.has_own_timeline
            && found.resumable_for() < config.commit_lag()
    }
}
