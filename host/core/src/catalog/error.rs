//! Why an object cannot be subscribed to.

use std::time::Duration;

use crate::server_error::ServerError;

/// Why an object cannot be subscribed to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
#[non_exhaustive]
pub enum CatalogError {
    /// A name with more than three parts, or none.
    BadName(String),
    /// No such object.
    Unknown(String),
    /// An object that was there before.
    Dropped(String),
    /// An object that a following sink waits for.
    #[doc(hidden)]
    Awaited(String),
    /// A short name that several objects have.
    Ambiguous {
        /// Configured.
        name: String,
        /// The full names.
        found: String,
    },
    /// A query that cannot be a source.
    #[doc(hidden)]
    BadQuery(String),
    /// A query that the server does not accept.
    #[doc(hidden)]
    QueryRefused(ServerError),
    /// A query names something that does not exist.
    #[doc(hidden)]
    UnknownInput(String),
    /// An input was dropped during the lookup, or the catalog is behind.
    #[doc(hidden)]
    QueryUnsettled,
    /// The server has refused `pg_typeof`.
    #[doc(hidden)]
    ElementTypes { object: String, message: String },
    /// A plain view or a query that no hold covers.
    #[doc(hidden)]
    NotHeld(String),
    /// Not something that can be subscribed to.
    NotDurable {
        /// The object.
        name: String,
        /// As the catalog calls it.
        kind: String,
        /// What to do.
        remedy: String,
    },
    /// A key column that is not there.
    NoKeyColumn {
        /// The object.
        object: String,
        /// Configured.
        column: String,
        /// What there is.
        columns: String,
    },
    /// The upsert envelope without a key.
    NoKey {
        /// The object.
        object: String,
        /// What there is.
        columns: String,
    },
    /// An index serves reads with a one-second history.
    Indexed {
        /// The object.
        object: String,
        /// The index.
        index: String,
    },
    /// The history is shorter than the time that all retries can take.
    ShortRetention {
        /// The object.
        object: String,
        /// Its kind in SQL.
        kind: String,
        /// Kept.
        kept: Duration,
        /// Needed.
        needed: Duration,
        /// Hours that are enough, at least 1.
        advice: u64,
    },
    /// An answer without the columns that were asked for.
    Shape(&'static str),
    /// Other columns than the checkpoint was written for.
    SchemaMismatch {
        /// The object.
        object: String,
        /// Which.
        difference: String,
    },
    /// The object does not have the columns that the sink declares.
    #[doc(hidden)]
    DeclaredColumns { object: String, difference: String },
    /// A column's new type does not hold all values of its old one.
    Narrowed {
        /// The name of the view.
        view: String,
        /// The columns that differ.
        difference: String,
    },
    /// The sink does not declare `mz:schema-changes`.
    CannotFollow {
        /// The object.
        object: String,
        /// The columns that differ.
        difference: String,
    },
    /// The stored rows were written with other sink settings.
    SettingsChanged {
        /// The name of the view.
        view: String,
        /// The names of the settings.
        settings: String,
    },
    /// The same for several views. Internal.
    #[doc(hidden)]
    SettingsChangedInViews {
        /// The names of the views.
        views: Vec<String>,
        /// Whether the sink has no others.
        is_every_view: bool,
        /// The names of the settings.
        settings: String,
    },
    /// The stored rows were written by a component with other declarations.
    OtherComponent {
        /// In the checkpoint.
        then: String,
        /// Configured.
        now: String,
        /// Whether only the name differs.
        may_be_rename: bool,
    },
    /// A command needs the rows of a snapshot that was only requested.
    SnapshotPending(String),
    /// A command has found other columns, which the sink follows once it runs.
    SchemaChangePending {
        /// The object.
        object: String,
        /// Which columns differ.
        difference: String,
    },
    /// Another object has the name now.
    Replaced {
        /// The object.
        object: String,
        /// Then.
        from: String,
        /// Now.
        to: String,
    },
    /// The configuration has changed in a way that the target's contents do not survive.
    ConfigurationChanged {
        /// Which setting.
        setting: &'static str,
        /// Configured.
        now: String,
        /// In the checkpoint.
        then: String,
    },
    /// Times that cannot be compared with those of the other views.
    OwnTimeline(String),
    /// Two views with one name.
    SameName(String),
    /// The checkpoint is of other views.
    OtherViews {
        /// Views in the checkpoint.
        then: String,
        /// Views in the configuration.
        now: String,
    },
    /// The end of the stream is before its beginning.
    Over {
        /// The object.
        object: String,
        /// Configured.
        up_to: u64,
        /// Of the object.
        write: u64,
    },
    /// A cluster that is not there.
    NoCluster {
        /// That of the session.
        name: String,
        /// What there is.
        known: String,
    },
    /// A checkpoint that is ahead of the object.
    CheckpointAhead {
        /// The object.
        object: String,
        /// In the checkpoint.
        frontier: u64,
        /// Of the object.
        write: u64,
    },
    /// An object whose time does not advance, so that events of a new snapshot cannot be told from
    /// earlier ones.
    StandsStill {
        /// The object.
        object: String,
        /// From where the snapshot may be taken.
        frontier: u64,
    },
    /// The catalog lists a new object's shard a moment after the object.
    NoStorage(String),
    /// An object that was complete has changes again.
    GoesOn(String),
    /// The names in an unchanged query resolve to other objects, whose full names these are.
    #[doc(hidden)]
    OtherInputs(String),
    /// The checkpoint records that the target is shared, and the configuration does not.
    #[doc(hidden)]
    SharedTarget,
    /// The checkpoint was written from another Materialize environment.
    #[doc(hidden)]
    OtherEnvironment {
        /// In the checkpoint.
        then: String,
        /// Of the connection.
        now: String,
    },
}

impl CatalogError {
    /// Whether the same lookup may succeed in a moment. Internal.
    #[doc(hidden)]
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::NoStorage(_) | Self::QueryUnsettled | Self::ElementTypes { .. }
        )
    }
}
