//! Why an object cannot be subscribed to, each with the remedy.

use std::time::Duration;

use crate::server_error::ServerError;
use crate::view_identity::{is_computed, is_query};

/// Why an object cannot be subscribed to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CatalogError {
    /// A name with more than three parts, or none.
    #[error(
        "source.object: {0:?} is not a name of the form database.schema.object; correct it, and \
         quote parts that contain dots: \"my.db\".public.t"
    )]
    BadName(String),
    /// No such object.
    #[error(
        "source.object: there is no object {0:?} in Materialize, or it is not visible to this \
         user; check the name and the database in materialize.url"
    )]
    Unknown(String),
    /// An object that was there before.
    #[error(
        "{0} no longer exists: it was dropped or renamed; create it again and set source.refollow \
         = true to read it into the same target, or use a new sink_id with an empty target"
    )]
    Dropped(String),
    /// An object that a following sink waits for.
    #[doc(hidden)]
    #[error(
        "{0} was dropped or renamed; waiting for another object to take its name. The target keeps \
         its rows until then"
    )]
    Awaited(String),
    /// A short name that several objects have.
    #[error(
        "source.object: {name:?} matches several objects ({found}); qualify it as \
         database.schema.object, or put its schema on the role's search_path"
    )]
    Ambiguous {
        /// Configured.
        name: String,
        /// The full names.
        found: String,
    },
    /// A query that cannot be a source.
    #[doc(hidden)]
    #[error("source.query {0}")]
    BadQuery(String),
    /// A query that the server does not accept.
    #[doc(hidden)]
    #[error("source.query: {0}")]
    QueryRefused(ServerError),
    /// A query names something that does not exist.
    #[doc(hidden)]
    #[error(
        "source.query: there is no {0:?} in Materialize; check the name and the database in \
         materialize.url"
    )]
    UnknownInput(String),
    /// An input was dropped during the lookup, or the catalog is behind.
    #[doc(hidden)]
    #[error("the catalog does not describe source.query yet; try again in a few seconds")]
    QueryUnsettled,
    /// The server has refused `pg_typeof`.
    #[doc(hidden)]
    #[error(
        "cannot read the element types of {object}: {message}; check that the role can select from it"
    )]
    ElementTypes { object: String, message: String },
    /// A plain view or a query that no hold covers.
    #[doc(hidden)]
    #[error(
        "{0} is not stored, so it has no history of its own to resume from; set source.hold_limit = \
         \"15m\" to hold its inputs' history while the sink runs, set source.allow_short_retention = \
         true to run without that, or create a materialized view of it"
    )]
    NotHeld(String),
    /// Not something that can be subscribed to.
    #[error(
        "source.object: {name} has the type {kind}, but a sink reads a table, a source, a view or a \
         materialized view; {remedy}"
    )]
    NotDurable {
        /// The object.
        name: String,
        /// As the catalog calls it.
        kind: String,
        /// What to do.
        remedy: String,
    },
    /// A key column that is not there.
    #[error(
        "source.key: {object} has no column {column:?}; it has {columns}; correct the key, and if the sink has run before, run `mz-wasm-sink resnapshot`"
    )]
    NoKeyColumn {
        /// The object.
        object: String,
        /// Configured.
        column: String,
        /// What there is.
        columns: String,
    },
    /// The upsert envelope without a key.
    #[error(
        "source.key is missing: the sink uses the upsert envelope, which requires a key, and \
         Materialize has proved no key for {object}; choose the columns that identify a row from \
         {columns}"
    )]
    NoKey {
        /// The object.
        object: String,
        /// What there is.
        columns: String,
    },
    /// An index serves reads with a one-second history.
    #[error(
        "{object} has the index {index} in this cluster, and a SUBSCRIBE would read the index, which keeps one second of history; drop the index, or set materialize.cluster to a cluster without one"
    )]
    Indexed {
        /// The object.
        object: String,
        /// The index.
        index: String,
    },
    /// The history is shorter than the time that all retries can take.
    #[error(
        "{object} keeps {kept:?} of history, but commits may lag by {needed:?} (commit.interval and the retry budget); set source.hold_limit = \"15m\" to hold history while the sink runs (source.on_history_loss then applies after a stop), or source.allow_short_retention = true to run without history. If `mz-wasm-sink check` finds that the server offers it, you can instead run: ALTER {kind} {object} SET (RETAIN HISTORY FOR '{advice}h')"
    )]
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
    #[error(
        "the catalog returned {0} in an unexpected format; this Materialize version may not be \
         supported"
    )]
    Shape(&'static str),
    /// Other columns than the checkpoint was written for.
    #[error(
        "the columns of {object} have changed since the checkpoint was written: {difference}; run `mz-wasm-sink resnapshot` to accept this, or set source.on_schema_change = \"follow\""
    )]
    SchemaMismatch {
        /// The object.
        object: String,
        /// Which.
        difference: String,
    },
    /// A column's new type does not hold all values of its old one.
    #[error(
        "a column of the view {view:?} has a narrower or unrelated type: {difference}; run \
         `mz-wasm-sink resnapshot --view {}` to accept this", shell_word(.view)
    )]
    Narrowed {
        /// The name of the view.
        view: String,
        /// The columns that differ.
        difference: String,
    },
    /// The sink does not declare `mz:schema-changes`.
    #[error(
        "the columns of {object} have changed ({difference}), and this component does not declare \
         that it follows schema changes; upgrade it, or migrate its target and run `mz-wasm-sink \
         resnapshot`"
    )]
    CannotFollow {
        /// The object.
        object: String,
        /// The columns that differ.
        difference: String,
    },
    /// The stored rows were written with other sink settings.
    #[error(
        "{settings} changed since the rows of the view {view:?} were written; change it back, or run \
         `mz-wasm-sink resnapshot --view {}` to rewrite them", shell_word(.view)
    )]
    SettingsChanged {
        /// The name of the view.
        view: String,
        /// The names of the settings.
        settings: String,
    },
    /// The same for several views. Internal.
    #[doc(hidden)]
    #[error(
        "{settings} changed since the rows of the views {} were written; change it back, or run \
         `mz-wasm-sink resnapshot{}` to rewrite them",
        .views.join(", "), if *.is_every_view { String::new() } else { view_flags(.views) }
    )]
    SettingsChangedInViews {
        /// The names of the views.
        views: Vec<String>,
        /// Whether the sink has no others.
        is_every_view: bool,
        /// The names of the settings.
        settings: String,
    },
    /// The stored rows were written by a component with other declarations.
    #[error(
        "the target was written by the component {then}, but this is {now}; change it back, or run \
         `mz-wasm-sink resnapshot` to write all rows with this one{}",
        if *.may_be_rename { ". If it was only renamed, run `mz-wasm-sink checkpoint accept-component`" } else { "" }
    )]
    OtherComponent {
        /// In the checkpoint.
        then: String,
        /// Configured.
        now: String,
        /// Whether only the name differs.
        may_be_rename: bool,
    },
    /// A command needs the rows of a snapshot that was only requested.
    #[error(
        "the view {0:?} is waiting for a new snapshot; run the sink until it has committed that, \
         then try again"
    )]
    SnapshotPending(String),
    /// Another object has the name now.
    #[error(
        "{}; set source.refollow = true to read it again into the same target, run `mz-wasm-sink \
         resnapshot` to do so once, or use a new sink_id with an empty target. If the sink \
         already follows changes, start it first",
        replacement(.object, .from, .to)
    )]
    Replaced {
        /// The object.
        object: String,
        /// Then.
        from: String,
        /// Now.
        to: String,
    },
    /// The configuration has changed in a way that the target's contents do not survive.
    #[error(
        "{setting} is {now} but the checkpoint was written with {then}; change it back, or run \
         `mz-wasm-sink resnapshot` to accept this"
    )]
    ConfigurationChanged {
        /// Which setting.
        setting: &'static str,
        /// Configured.
        now: String,
        /// In the checkpoint.
        then: String,
    },
    /// Times that cannot be compared with those of the other views.
    #[error(
        "{0} gets its timestamps from a source with ENVELOPE MATERIALIZE, so it cannot be read \
         together with other objects; give it its own sink"
    )]
    OwnTimeline(String),
    /// Two views with one name.
    #[error("two objects have the same name {0:?} in the sink; rename one of them in source.views")]
    SameName(String),
    /// The checkpoint is of other views.
    #[error(
        "the checkpoint was written for {then}, but the configuration has {now}; change it back, \
         or run `mz-wasm-sink resnapshot` to accept this"
    )]
    OtherViews {
        /// Views in the checkpoint.
        then: String,
        /// Views in the configuration.
        now: String,
    },
    /// The end of the stream is before its beginning.
    #[error(
        "source.up_to is {up_to}, but {object} is already at {write}: a first run, a swap or lost \
         history needs a current snapshot, so it cannot read anything earlier; choose a later time"
    )]
    Over {
        /// The object.
        object: String,
        /// Configured.
        up_to: u64,
        /// Of the object.
        write: u64,
    },
    /// A cluster that is not there.
    #[error(
        "materialize.cluster: there is no cluster {name:?}; use an existing one ({known}), or \
         create it"
    )]
    NoCluster {
        /// That of the session.
        name: String,
        /// What there is.
        known: String,
    },
    /// A checkpoint that is ahead of the object.
    #[error(
        "the checkpoint is at {frontier}, but {object} has only reached {write}. Possible causes: \
         Materialize was restored from a backup, the checkpoint was edited, or the object is new \
         and still hydrating. Nothing would be written before {frontier}; to continue from the \
         object's current contents, run `mz-wasm-sink resnapshot`"
    )]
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
    #[error(
        "the frontier of {object} is not advancing from {frontier}: another snapshot for an event \
         sink has to wait until it advances"
    )]
    StandsStill {
        /// The object.
        object: String,
        /// From where the snapshot may be taken.
        frontier: u64,
    },
    /// The catalog lists a new object's shard a moment after the object.
    #[error("the catalog lists no storage for {0} yet; try again in a few seconds")]
    NoStorage(String),
    /// An object that was complete has changes again.
    #[error(
        "the checkpoint says that {0} is complete and never changes again, but it has changed: it \
         is a different object; to continue from its current contents, run `mz-wasm-sink \
         resnapshot`"
    )]
    GoesOn(String),
    /// The names in an unchanged query resolve to other objects, whose full names these are.
    #[doc(hidden)]
    #[error(
        "source.query is unchanged, but it now reads {0}, and the target was written from objects \
         with other names; nothing was changed. Correct the search_path or the database in \
         materialize.url, or qualify the names in the query. To replace the target's rows with \
         those of these objects, run `mz-wasm-sink resnapshot`"
    )]
    OtherInputs(String),
    /// The checkpoint was written from another Materialize environment.
    #[doc(hidden)]
    #[error(
        "this sink's target was written from the Materialize environment {then}, but \
         materialize.url (or MATERIALIZE_URL) points to {now}; nothing was changed. Correct the \
         URL or the target. To replace the target's rows with those of this environment, run \
         `mz-wasm-sink resnapshot --accept-environment`"
    )]
    OtherEnvironment {
        /// In the checkpoint.
        then: String,
        /// Of the connection.
        now: String,
    },
}

fn replacement(object: &str, from: &str, to: &str) -> String {
    if is_query(to) {
        return "source.query is not the query that the checkpoint was written for: its text has \
                changed, or an object that it reads was swapped or recreated"
            .into();
    }
    let storage = if is_computed(from) || is_computed(to) {
        String::new()
    } else {
        format!(" (its storage changed from {from} to {to})")
    };
    format!(
        "{object} is not the object that the checkpoint was written for{storage}: it was swapped or \
         recreated"
    )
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

/// Quotes an argument of an advised command where a shell needs it.
fn shell_word(word: &str) -> String {
    if word
        .chars()
        .all(|c| c.is_alphanumeric() || "_-.".contains(c))
    {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn view_flags(views: &[String]) -> String {
    views
        .iter()
        .flat_map(|view| [" --view ".into(), shell_word(view)])
        .collect()
}
