//! The errors of catalog lookups, and of comparing their results with the checkpoint.

use std::time::Duration;

use mz_sink_message::Message;

use crate::server_error::ServerError;

/// Why an object cannot be subscribed to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
#[non_exhaustive]
pub enum CatalogError {
    /// The name is malformed: it is not an SQL name of one to three parts.
    BadName(String),
    /// No object has this name.
    Unknown(String),
    /// The object existed earlier, but was dropped or renamed.
    Dropped(String),
    /// The object was dropped or renamed, and the sink waits for another object to take its name.
    Awaited(String),
    /// A partially qualified name matches several objects.
    Ambiguous {
        /// The configured name.
        name: String,
        /// The full names of the matching objects, separated by commas.
        found: String,
    },
    /// The configured query cannot be used as a source, for the given reason.
    BadQuery(Message),
    /// The server rejected the configured query.
    QueryRefused(ServerError),
    /// The configured query refers to an object or schema that does not exist.
    UnknownInput(String),
    /// An input of the query was dropped during the lookup, or the catalog is lagging.
    QueryUnsettled,
    /// The `pg_typeof` query for the element types of an object's columns failed.
    ElementTypes {
        /// The object's name.
        object: String,
        /// The server's error.
        message: String,
    },
    /// A plain view or query cannot be resumed. It has no history of its own, and no read
    /// transaction keeps the history of its inputs from being compacted.
    NotHeld(String),
    /// The catalog item is of a kind that cannot be subscribed to, such as an index.
    NotDurable {
        /// The full name of the item.
        name: String,
        /// The item's type, as the catalog spells it.
        kind: String,
        /// Advice for the operator.
        remedy: String,
    },
    /// A configured key column does not exist in the object.
    NoKeyColumn {
        /// The full name of the object.
        object: String,
        /// The configured key column.
        column: String,
        /// The object's column names, separated by commas.
        columns: String,
    },
    /// The upsert envelope needs a key, but none is configured.
    NoKey {
        /// The full name of the object.
        object: String,
        /// The object's column names, separated by commas.
        columns: String,
    },
    /// The object has an index. SUBSCRIBE would read from the index, which keeps only one second of
    /// history.
    Indexed {
        /// The full name of the object.
        object: String,
        /// The name of the index.
        index: String,
    },
    /// The object's history retention is shorter than the total time that the sink may spend on
    /// retries.
    ShortRetention {
        /// The full name of the object, quoted for SQL.
        object: String,
        /// The object's kind as SQL spells it, such as `MATERIALIZED VIEW`.
        kind: String,
        /// The history that the object retains.
        kept: Duration,
        /// The history that the sink needs.
        needed: Duration,
        /// The retention to recommend, in whole hours and at least 1.
        advice: u64,
    },
    /// The response to a catalog query has an unexpected format. Carries a short description of
    /// what was queried, such as `mz_columns`.
    Shape(&'static str),
    /// The object's columns differ from the columns in the checkpoint.
    SchemaMismatch {
        /// The full name of the object.
        object: String,
        /// A description of the columns that differ.
        difference: String,
    },
    /// The object does not have the columns that the sink declares.
    DeclaredColumns {
        /// The object's name.
        object: String,
        /// How its columns differ from the declared ones.
        difference: String,
    },
    /// A column's new type does not hold all values of its old one.
    Narrowed {
        /// The name of the view.
        view: String,
        /// The columns that differ.
        difference: String,
    },
    /// The object's columns have changed, and the sink cannot apply the change because it does not
    /// declare `mz:schema-changes`.
    CannotFollow {
        /// The full name of the object.
        object: String,
        /// The columns that differ.
        difference: String,
    },
    /// The object's key has changed, and the sink may not clear its target without an operator.
    KeyOutdatesRecords {
        /// The full name of the object.
        object: String,
        /// The columns that differ.
        difference: String,
    },
    /// The target's rows were written with different sink settings.
    SettingsChanged {
        /// The name of the view.
        view: String,
        /// The names of the changed settings, separated by commas.
        settings: String,
    },
    /// Like [`Self::SettingsChanged`], for several views at once.
    SettingsChangedInViews {
        /// The names of the views.
        views: Vec<String>,
        /// Whether `views` lists all views of the sink.
        is_every_view: bool,
        /// The names of the changed settings, separated by commas.
        settings: String,
    },
    /// Changed settings that may select another target, in which the snapshot would refuse any rows.
    TargetMayDiffer(Box<CatalogError>),
    /// The target's rows were written by a component with a different name or guarantee.
    OtherComponent {
        /// The component that the checkpoint records.
        then: String,
        /// The configured component.
        now: String,
        /// Whether only the name differs.
        may_be_rename: bool,
    },
    /// An operator command cannot run because a requested snapshot has not been written yet.
    /// Carries the name of the view.
    SnapshotPending(String),
    /// The object's columns have changed. An operator command cannot run until a worker has applied
    /// the change to the target.
    SchemaChangePending {
        /// The full name of the object.
        object: String,
        /// A description of the columns that differ.
        difference: String,
    },
    /// The configured name now refers to a different object with a different storage shard.
    Replaced {
        /// The full name of the object.
        object: String,
        /// The shard that the checkpoint records.
        from: String,
        /// The shard of the current object.
        to: String,
    },
    /// A source setting has changed in a way that invalidates the rows in the target.
    ConfigurationChanged {
        /// The name of the setting, such as `source.key`.
        setting: &'static str,
        /// The configured value.
        now: String,
        /// The value that the checkpoint records.
        then: String,
    },
    /// Other columns choose the destination of a view's rows than when the checkpoint was written.
    RoutingChanged {
        /// The name of the view.
        view: String,
        /// A column that has begun to choose the destination.
        added: Option<String>,
    },
    /// A setting routes rows by a column that the view has lost.
    RoutingColumnLost {
        /// The name of the view.
        view: String,
        /// The name of the column.
        column: String,
    },
    /// The object has its own timeline, so its timestamps cannot be compared with those of the
    /// other views.
    OwnTimeline(String),
    /// Two configured views have the same name.
    SameName(String),
    /// The checkpoint was written for a different set of views.
    OtherViews {
        /// Views in the checkpoint.
        then: String,
        /// Views in the configuration.
        now: String,
    },
    /// The configured `up_to` is already in the past when the first snapshot would be taken.
    Over {
        /// The full name of the object.
        object: String,
        /// The configured end of the stream.
        up_to: u64,
        /// The object's write frontier.
        write: u64,
    },
    /// The session's cluster does not exist.
    NoCluster {
        /// The name of the session's cluster.
        name: String,
        /// The names of the usable clusters, separated by commas.
        known: String,
    },
    /// The checkpoint's frontier is ahead of the object's write frontier.
    CheckpointAhead {
        /// The full name of the object.
        object: String,
        /// The committed frontier in the checkpoint.
        frontier: u64,
        /// The object's write frontier.
        write: u64,
    },
    /// The object's frontier is not advancing, so the events of a new snapshot could not be
    /// distinguished from earlier events.
    StandsStill {
        /// The full name of the object.
        object: String,
        /// The frontier from which the object must advance before the snapshot can be taken.
        frontier: u64,
    },
    /// The object takes the place of a removed view in a sink that omits first snapshots, and lacks the
    /// history since the last commit.
    ReplacementLacksHistory(String),
    /// A view is removed before the sink has committed up to the omitted snapshot of an added view.
    RemovedBeforeStart {
        /// The name of the removed view.
        removed: String,
        /// The name of the added view.
        added: String,
    },
    /// The omitted snapshot of an added view was interrupted, and cannot be read at the same timestamp again.
    OmissionInterrupted {
        /// The full name of the object.
        object: String,
        /// The error that the view has at or after that timestamp, if that is the cause.
        view_error: Option<Box<ServerError>>,
        /// Whether `serve` or Kubernetes runs the sink, where a run without the view does not forget it.
        is_supervised: bool,
    },
    /// The catalog lists no shard for the object. This is normal for a moment after its creation.
    NoStorage(String),
    /// The checkpoint says that the object can never change again, but the catalog reports that it
    /// still can.
    GoesOn(String),
    /// The query's text is unchanged, but its names resolve to different objects. Carries the full
    /// names of those objects.
    OtherInputs(String),
    /// The checkpoint marks the target as shared with other writers, but the configuration does
    /// not.
    SharedTarget,
    /// The checkpoint was written from another Materialize environment.
    OtherEnvironment {
        /// The environment id that the checkpoint records.
        then: String,
        /// The environment id of the connected server.
        now: String,
    },
}

impl CatalogError {
    /// Returns whether retrying the lookup shortly may succeed.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::NoStorage(_) | Self::QueryUnsettled | Self::ElementTypes { .. }
        )
    }
}
