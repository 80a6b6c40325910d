//! The immutable description of a sink, resolved from its settings and its component's
//! declarations.

use std::time::Duration;

use crate::budget::MemoryBudget;
use crate::catalog::{CatalogError, ObjectName, ObjectRef, ResolvedObject};
use crate::delivery::DeliveryMode;
use crate::evolution::SchemaPolicy;
use crate::retry::RetryPolicy;
use crate::session::config::{KeyCheck, OnHistoryLoss, OnViewError, SessionConfig, ViewConfig};
use crate::types::{Envelope, Guarantee};

const DEFAULT_HOLD_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Whether the operator asks for resyncs. `source.on_history_loss` maps to `Auto` if omitted,
/// `Always` if `"resync"`, and otherwise `Never`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Resync {
    Auto,
    Always,
    #[default]
    Never,
}

/// Whether the process [holds](crate::hold) the history of objects with short retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Holds {
    Auto,
    UpTo(Duration),
    #[default]
    Never,
}

/// Whether the sink runs on its own or under the supervisor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Runner {
    #[default]
    Standalone,
    /// The sink runs under the `serve` command. That command manages the sink's files, and does not
    /// restart a finished sink.
    Supervisor,
}

/// A property that a component can declare in its configuration schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keyword {
    KeyViolations,
    NeverDeletes,
    PreviousRows,
    /// The sink can restart a snapshot cheaply. Under the diff envelope, the host then skips
    /// counting the rows before a snapshot until it has seen a duplicated row.
    RestartsSnapshots,
    StoresState,
    /// The event sink remembers which rows of a batch it has delivered, and skips them in a retry.
    TracksProgress,
    Volatile,
}

/// The operator's settings that affect how a sink reads its views and recovers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The object name or query of each view.
    pub objects: Vec<ObjectRef>,
    /// Name patterns that restrict which objects a tenant's query may read.
    pub allowed_objects: Option<Vec<String>>,
    pub resync: Resync,
    /// The reaction to lost history when `resync` does not apply.
    pub on_history_loss: OnHistoryLoss,
    pub on_view_error: OnViewError,
    pub schema: SchemaPolicy,
    pub holds: Holds,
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
}

/// How a sink closes a gap in its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    /// Keeps a ledger of the target's rows, and sends only the difference between the view and the
    /// ledger.
    Resync,
    /// Like `Resync`, except that lost history is handled as [`Settings::on_history_loss`] says.
    ResyncChanges,
    Snapshot,
    /// Keeps no ledger, and handles lost history as [`Settings::on_history_loss`] says.
    Configured,
}

/// Everything about a sink that recovery depends on.
#[derive(Clone, Debug)]
pub struct SinkSpec {
    pub(crate) settings: Settings,
    pub(crate) guarantee: Guarantee,
    pub(crate) keywords: Vec<Keyword>,
    pub(crate) strategy: Strategy,
    pub(crate) hold_limit: Option<Duration>,
}

impl SinkSpec {
    /// Builds the spec, applying the defaults that depend on the kind of sink.
    pub fn resolve(settings: Settings, guarantee: Guarantee, mut keywords: Vec<Keyword>) -> Self {
        let sends_events = guarantee == Guarantee::AtLeastOnce;
        // Ignore `Volatile` for an event sink: events that were lost together with the checkpoint
        // may already have been consumed.
        keywords.retain(|keyword| *keyword != Keyword::Volatile || !sends_events);
        let strategy = match settings.resync {
            // Only the ledger knows which rows of a shared target the sink may delete.
            Resync::Never if settings.schema.shares_target() => Strategy::ResyncChanges,
            Resync::Auto if settings.schema.shares_target() => Strategy::Resync,
            // A transactional sink replaces its rows atomically, so a snapshot is as good as a
            // resync.
            Resync::Auto if guarantee == Guarantee::Transactional => Strategy::Snapshot,
            // A cache can lose rows at any time, which only a snapshot restores.
            Resync::Auto if keywords.contains(&Keyword::Volatile) => Strategy::Snapshot,
            Resync::Auto | Resync::Always => Strategy::Resync,
            Resync::Never if sends_events && settings.schema.follows() => Strategy::ResyncChanges,
            Resync::Never => Strategy::Configured,
        };
        Self {
            hold_limit: match settings.holds {
                Holds::UpTo(limit) => Some(limit),
                Holds::Auto if settings.resync != Resync::Never => Some(DEFAULT_HOLD_LIMIT),
                Holds::Auto | Holds::Never => None,
            },
            settings,
            guarantee,
            keywords,
            strategy,
        }
    }

    /// Builds the spec of a sink that declares nothing, and whose objects `config` names.
    pub fn of(config: &SessionConfig, settings: Settings) -> Self {
        let names = config.views.iter().map(|view| view.object.clone());
        let settings = Settings {
            objects: names.map(ObjectRef::Named).collect(),
            on_history_loss: config.on_history_loss,
            ..settings
        };
        Self::resolve(settings, config.guarantee, Vec::new())
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn declares(&self, keyword: Keyword) -> bool {
        self.keywords.contains(&keyword)
    }

    /// Returns whether the sink always keeps a ledger, either for resyncs or to know its own rows.
    pub fn keeps_ledger(&self) -> bool {
        self.resyncs() || self.settings.schema.spares_other_rows()
    }

    /// Returns whether the sink keeps a ledger, at least once it has reported a shared table.
    pub fn may_keep_ledger(&self) -> bool {
        self.keeps_ledger() || self.guarantee == Guarantee::Transactional
    }

    /// Returns whether the sink can close a gap by sending only the difference from its ledger.
    pub fn resyncs(&self) -> bool {
        matches!(self.strategy, Strategy::Resync | Strategy::ResyncChanges)
    }

    pub fn hold_limit(&self) -> Option<Duration> {
        self.hold_limit
    }

    pub fn mode(&self) -> DeliveryMode {
        let policy = &self.settings.schema;
        let shares_target = policy.shares_target();
        match self.guarantee {
            Guarantee::Transactional => DeliveryMode::Transactional,
            Guarantee::Convergent if shares_target || policy.leased_target().is_some() => {
                DeliveryMode::Leased { shares_target }
            }
            Guarantee::Convergent => DeliveryMode::Convergent,
            Guarantee::AtLeastOnce => DeliveryMode::Events {
                tracks_progress: self.declares(Keyword::TracksProgress),
            },
        }
    }

    /// Returns whether the sink ends a write by itself once it is replaced, as convergent sinks do to
    /// stop paying for embeddings.
    pub fn watches_own_checkpoint(&self) -> bool {
        self.settings.schema.computes_embeddings && self.mode() == DeliveryMode::Convergent
    }

    /// Returns whether the target stores a view's current rows, as opposed to only receiving
    /// events.
    pub(crate) fn stores_rows(&self) -> bool {
        !self.sends_events() || self.declares(Keyword::StoresState)
    }

    pub(crate) fn sends_events(&self) -> bool {
        self.guarantee == Guarantee::AtLeastOnce
    }

    /// Returns whether the sink may keep retrying for as long as the host holds the objects'
    /// history. Returns false if the operator has lowered the number of retries, which signals that
    /// an outage should be reported sooner.
    pub(crate) fn retries_while_held(&self) -> bool {
        self.settings.retry_attempts >= RetryPolicy::default().attempts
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
        self.settings.schema.follows() || config.identity.refollow
    }

    /// Parses the configured objects for a catalog lookup. Fails on the first malformed name or
    /// query.
    pub fn object_names(&self) -> Result<Vec<ObjectName>, CatalogError> {
        let schema = &self.settings.schema;
        let needs_elements = schema.value_form().is_typed() || schema.columns.is_some();
        let parse = |object: &ObjectRef| {
            let mut name = object.parse()?.with_element_types(needs_elements);
            name.declaration.clone_from(&schema.columns);
            name.takes_constant_key = schema.takes_constant_key();
            Ok(name)
        };
        self.settings.objects.iter().map(parse).collect()
    }

    /// Returns the number of long-lived connections: [`SessionConfig::connections`], plus two for
    /// each view whose key may be watched for duplicates.
    pub fn connections(&self, config: &SessionConfig) -> usize {
        config.connections() + usize::from(self.watches_keys(config)) * 2 * config.views.len()
    }

    /// Returns [`Self::connections`], plus one if the sink may stream a snapshot, which needs a
    /// temporary connection.
    pub fn peak_connections(&self, config: &SessionConfig) -> usize {
        self.connections(config) + usize::from(self.settings.stream_above.is_some())
    }

    /// Returns how many of [`Self::connections`] count towards a quota. Connections that watch
    /// for duplicate keys are not counted, because watching is the default, and
    /// only a catalog lookup shows whether the connections are needed.
    pub fn charged_connections(&self, config: &SessionConfig) -> usize {
        if self.keeps_duplicated_keys() {
            config.connections()
        } else {
            self.connections(config)
        }
    }

    pub(crate) fn keeps_duplicated_keys(&self) -> bool {
        self.settings.key_check == KeyCheck::Watch && self.settings.keeps_duplicated_keys
    }

    fn watches_keys(&self, config: &SessionConfig) -> bool {
        if self.declares(Keyword::PreviousRows) {
            return self.keeps_duplicated_keys();
        }
        self.settings.key_check == KeyCheck::Watch && config.envelope == Envelope::Upsert
    }

    /// Returns whether the host watches `key` for duplicates, given that the sink [relies
    /// on](Self::relies_on_key) the key.
    pub fn watches_key(&self, found: &ResolvedObject, key: &[String]) -> bool {
        let can_watch = if self.settings.keeps_duplicated_keys {
            // The subscription that watches for duplicates must start at the same timestamp as the
            // main subscription, which requires a history hold. An object on its own timeline
            // cannot be held. Watching is only a default here, so skip it instead of failing.
            !found.object.has_own_timeline
        } else {
            !self.declares(Keyword::PreviousRows)
        };
        self.settings.key_check == KeyCheck::Watch && can_watch && !found.proves(key)
    }

    /// Returns whether a duplicated key of this view could make the target wrong.
    pub fn relies_on_key(&self, config: &SessionConfig, view: &ViewConfig) -> bool {
        let is_paired = self.declares(Keyword::PreviousRows) && !view.key.is_empty();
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
