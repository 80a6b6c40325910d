//! The immutable description of a sink, resolved from its settings and its component's declarations.

use std::time::Duration;

use crate::budget::MemoryBudget;
use crate::catalog::{CatalogError, ObjectName, ObjectRef, ResolvedObject};
use crate::evolution::SchemaPolicy;
use crate::retry::RetryPolicy;
use crate::session::config::{KeyCheck, OnHistoryLoss, OnViewError, SessionConfig, ViewConfig};
use crate::types::{Envelope, Guarantee};

const DEFAULT_HOLD_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Whether `source.on_history_loss` is omitted, `"resync"`, or another value.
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

/// What runs the sink.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Runner {
    #[default]
    Standalone,
    /// `serve`, which manages its files and would not restart it once it has finished.
    Supervisor,
}

/// What a component can declare in its configuration schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keyword {
    KeyViolations,
    PreviousRows,
    /// Cancelling a snapshot costs it little, so one is counted first only after a duplicated row.
    RestartsSnapshots,
    StoresState,
    Volatile,
}

/// The operator's choices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// One for each view.
    pub objects: Vec<ObjectRef>,
    /// The patterns of the objects that a tenant's query may read.
    pub allowed_objects: Option<Vec<String>>,
    pub resync: Resync,
    /// Applies where `resync` does not.
    pub on_history_loss: OnHistoryLoss,
    pub on_view_error: OnViewError,
    pub schema: SchemaPolicy,
    pub holds: Holds,
    pub retry_attempts: u32,
    pub key_check: KeyCheck,
    /// Whether a watched key stays in the target while it is duplicated, and its dead letter is cleared
    /// afterwards. Version 1 of the configuration deletes the key, and keeps the dead letter.
    pub keeps_duplicated_keys: bool,
    /// Snapshots of more bytes are written while they are read.
    pub stream_above: Option<u64>,
    pub memory_budget: Option<MemoryBudget>,
    pub runner: Runner,
}

/// How a sink closes gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    /// With a ledger.
    Resync,
    /// With a ledger, except that lost history follows [`Settings::on_history_loss`].
    ResyncChanges,
    Snapshot,
    /// `Snapshot` for held objects, and `Configured` for others. Only a `SourcePolicy` selects it.
    SnapshotIfHeld,
    /// Without a ledger, as [`Settings::on_history_loss`] says.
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
    /// Applies the defaults that depend on the kind of sink.
    pub fn resolve(settings: Settings, guarantee: Guarantee, mut keywords: Vec<Keyword>) -> Self {
        let sends_events = guarantee == Guarantee::AtLeastOnce;
        // Events that were lost with a checkpoint may have been consumed already.
        keywords.retain(|it| *it != Keyword::Volatile || !sends_events);
        let strategy = match settings.resync {
            // Only the ledger knows which rows of a shared target the sink may delete.
            Resync::Never if settings.schema.shares_target() => Strategy::ResyncChanges,
            Resync::Auto if settings.schema.shares_target() => Strategy::Resync,
            // Its rows are replaced atomically, so a snapshot is as good as a resync.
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

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn declares(&self, keyword: Keyword) -> bool {
        self.keywords.contains(&keyword)
    }

    pub fn keeps_ledger(&self) -> bool {
        matches!(self.strategy, Strategy::Resync | Strategy::ResyncChanges)
    }

    pub fn hold_limit(&self) -> Option<Duration> {
        self.hold_limit
    }

    /// Whether a replaced worker's rows can reach the target although its commit fails.
    #[doc(hidden)]
    pub fn writes_before_commit(&self) -> bool {
        self.guarantee != Guarantee::Transactional
    }

    /// Whether the target keeps the current rows of a view.
    pub(crate) fn stores_rows(&self) -> bool {
        !self.sends_events() || self.declares(Keyword::StoresState)
    }

    pub(crate) fn sends_events(&self) -> bool {
        self.guarantee == Guarantee::AtLeastOnce
    }

    /// An operator who lowers the retry budget wants to hear of an outage before the holds expire.
    pub(crate) fn retries_while_held(&self) -> bool {
        self.settings.retry_attempts >= RetryPolicy::default().attempts
    }

    /// How long a sink with holds retries an unavailable target beyond the retry budget.
    pub(crate) fn outage_limit(&self) -> Duration {
        if self.retries_while_held() {
            self.hold_limit.unwrap_or(DEFAULT_HOLD_LIMIT)
        } else {
            Duration::ZERO
        }
    }

    /// Whether another object may take a view's name.
    pub(crate) fn follows(&self, config: &SessionConfig) -> bool {
        self.settings.schema.follows() || config.identity.refollow
    }

    /// What to look up, or the first malformed name or query.
    pub fn object_names(&self) -> Result<Vec<ObjectName>, CatalogError> {
        let schema = &self.settings.schema;
        let needs_elements = schema.value_form().is_typed() || schema.columns.is_some();
        let parse = |object: &ObjectRef| {
            let mut name = object.parse()?.with_element_types(needs_elements);
            name.declaration.clone_from(&schema.columns);
            Ok(name)
        };
        self.settings.objects.iter().map(parse).collect()
    }

    /// [`SessionConfig::connections`], and after those two for each view whose key may be watched.
    pub fn connections(&self, config: &SessionConfig) -> usize {
        config.connections() + usize::from(self.watches_keys(config)) * 2 * config.views.len()
    }

    /// [`Self::connections`], and after those one that is open only during a streamed snapshot.
    pub fn peak_connections(&self, config: &SessionConfig) -> usize {
        self.connections(config) + usize::from(self.settings.stream_above.is_some())
    }

    /// Those of [`Self::connections`] that count towards a quota. The watch of version 2 does not: it is
    /// a default, and only a lookup shows whether it is needed.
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

    /// Whether a key that the sink [relies on](Self::relies_on_key) is watched.
    pub(crate) fn watches_key(&self, found: &ResolvedObject, key: &[String]) -> bool {
        let can_watch = if self.settings.keeps_duplicated_keys {
            // Both subscriptions start at a held time, and a default must not fail for lack of one.
            !found.object.has_own_timeline
        } else {
            !self.declares(Keyword::PreviousRows)
        };
        self.settings.key_check == KeyCheck::Watch && can_watch && !found.proves(key)
    }

    /// Whether a duplicated key of this view could make the target wrong.
    pub fn relies_on_key(&self, config: &SessionConfig, view: &ViewConfig) -> bool {
        let is_paired = self.declares(Keyword::PreviousRows) && !view.key.is_empty();
        config.envelope == Envelope::Upsert || is_paired
    }

    /// Whether holds retain this object's history. A transaction cannot span timelines.
    pub fn holds(&self, found: &ResolvedObject, config: &SessionConfig) -> bool {
        self.hold_limit.is_some()
            && !found.object.has_own_timeline
            && found.resumable_for() < config.commit_lag()
    }
}
