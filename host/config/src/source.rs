//! The `[source]` section, and the source policy that follows from it.

use std::time::Duration;

use mz_sink_core::catalog::{CatalogError, ObjectRef, split_name};
use mz_sink_core::evolution::OnSchemaChange;
use mz_sink_core::other_rows::OtherRows;
use mz_sink_core::recovery::{DEFAULT_HOLD_LIMIT, Runner};

use mz_sink_core::session::{KeyCheck, OnHistoryLoss, OnKeyViolation, OnViewError};
use mz_sink_core::types::Envelope;
use mz_sink_message::{Message, setting};
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::Config;
use crate::json_schema::{Columns, variants};
use crate::values::{columns, duration};

/// Most objects in one sink: each has a connection of its own.
pub(crate) const MOST_VIEWS: usize = 64;

/// The objects that the sink reads, and how it reacts when they change or fail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Source {
    /// A table, source, view or materialized view.
    #[schemars(length(min = 1))]
    pub(crate) object: Option<String>,
    /// One SELECT to read, as an alternative to `object`. It requires `name`.
    pub(crate) query: Option<String>,
    /// The name that the sink sees. Default: the object's own name.
    pub(crate) name: Option<String>,
    #[serde(deserialize_with = "columns")]
    #[schemars(with = "Columns")]
    pub(crate) key: Vec<String>,
    /// Several objects to read together, as an alternative to `object`.
    #[schemars(length(max = MOST_VIEWS))]
    pub(crate) views: Vec<SourceView>,
    /// How changes are represented. Default: the envelope that the sink requests.
    #[schemars(schema_with = "variants::<Envelope>")]
    pub envelope: Option<Envelope>,
    /// The sink stops before this time, in milliseconds since the epoch.
    pub up_to: Option<u64>,
    #[serde(deserialize_with = "hold_limit")]
    #[schemars(with = "crate::json_schema::Duration")]
    hold_limit: Option<Duration>,
    allow_short_retention: Option<bool>,
    /// What to do when the history since the last commit is lost.
    #[schemars(schema_with = "variants::<OnHistoryLoss>")]
    pub on_history_loss: Option<OnHistoryLoss>,
    /// How to treat a key that Materialize has not proved unique.
    #[schemars(schema_with = "variants::<KeyCheck>")]
    key_check: Option<KeyCheck>,
    /// What to do when several rows have the same key.
    #[schemars(schema_with = "variants::<OnKeyViolation>")]
    pub on_key_violation: OnKeyViolation,
    /// What to do when a view produces an error.
    #[schemars(schema_with = "variants::<OnViewError>")]
    on_view_error: Option<OnViewError>,
    /// What to do when the columns of an object change.
    #[schemars(schema_with = "variants::<OnSchemaChange>")]
    on_schema_change: Option<OnSchemaChange>,
    /// What to do when columns were added to an object.
    pub on_new_columns: NewColumns,
    /// Whether to read another object that takes the name, with a new snapshot.
    pub refollow: bool,
    /// Deliver arrays, jsonb, times and bytea as typed JSON instead of Materialize's text.
    typed_values: Option<bool>,
    /// Whether the objects are in a simulator, which needs no retained history. Unlike
    /// `allow_short_retention`, this leaves history holds on.
    #[serde(skip)]
    pub is_simulated: bool,
}

/// One of several objects that are read together.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct SourceView {
    /// A table, source, view or materialized view.
    #[serde(deserialize_with = "object_name")]
    #[schemars(with = "String", length(min = 1))]
    pub object: ObjectRef,
    /// The name that the sink sees. Default: the object's own name.
    #[serde(default)]
    pub name: Option<String>,
    /// The columns that identify a row.
    #[serde(default, deserialize_with = "columns")]
    #[schemars(with = "Columns")]
    pub key: Vec<String>,
}

impl SourceView {
    /// Returns the name that the sink sees, or `None` if `object` is not a valid name.
    pub fn name_in_sink(&self) -> Option<String> {
        self.name
            .clone()
            .or_else(|| split_name(self.object.name()?)?.pop())
    }
}

fn object_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectRef, D::Error> {
    String::deserialize(deserializer).map(ObjectRef::Named)
}

/// What to do when columns were added to an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NewColumns {
    /// Stop.
    #[default]
    Stop,
    /// Ignore the new columns.
    Ignore,
}

fn hold_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let limit = duration(deserializer)?;
    if !(Duration::from_secs(1)..=Duration::from_secs(24 * 60 * 60)).contains(&limit) {
        return Err(D::Error::custom(
            "must be between 1s and 24h; to run without holds, remove it and set \
             source.allow_short_retention",
        ));
    }
    Ok(Some(limit))
}

impl Source {
    /// Returns what is read, whether it is configured as `object`, `query` or `views`.
    pub fn views(&self) -> Vec<SourceView> {
        let object = match (&self.query, &self.object) {
            (Some(sql), _) => ObjectRef::query(sql),
            (None, Some(name)) => ObjectRef::Named(name.clone()),
            (None, None) => return self.views.clone(),
        };
        vec![SourceView {
            object,
            name: self.name.clone(),
            key: self.key.clone(),
        }]
    }

    /// Replaces what is read.
    pub fn set_views(&mut self, views: Vec<SourceView>) {
        self.object = None;
        self.query = None;
        self.views = views;
    }

    /// Returns whether an object may be read whose history is too short to resume from.
    pub fn allows_short_retention(&self) -> bool {
        self.is_simulated || self.allow_short_retention == Some(true)
    }

    /// Returns whether the operator has asked the sink to stop instead of closing a gap. Following
    /// a schema change or waiting for a failing view would leave a gap too.
    pub(crate) fn refuses_gaps(&self) -> bool {
        self.on_history_loss == Some(OnHistoryLoss::Stop)
    }

    /// Returns the object name or query of each view.
    pub fn objects(&self) -> Vec<ObjectRef> {
        self.views().into_iter().map(|view| view.object).collect()
    }

    /// Returns `source.on_schema_change`, or its default.
    pub fn on_schema_change(&self) -> OnSchemaChange {
        let default = if self.refuses_gaps() {
            OnSchemaChange::Stop
        } else {
            OnSchemaChange::Follow
        };
        self.on_schema_change.unwrap_or(default)
    }

    /// Returns `source.on_view_error`, or its default.
    pub fn on_view_error(&self) -> OnViewError {
        let default = if self.refuses_gaps() {
            OnViewError::Stall
        } else {
            OnViewError::Wait
        };
        self.on_view_error.unwrap_or(default)
    }

    /// Returns `source.key_check`, or its default.
    pub fn key_check(&self) -> KeyCheck {
        self.key_check.unwrap_or(KeyCheck::Watch)
    }

    /// Returns how long the process holds history. By default it does so unless the operator has
    /// chosen another way to deal with short retention.
    pub fn hold_limit(&self) -> Option<Duration> {
        let resyncs = matches!(self.on_history_loss, None | Some(OnHistoryLoss::Resync));
        let by_default = resyncs && self.allow_short_retention.is_none();
        self.hold_limit.or(by_default.then_some(DEFAULT_HOLD_LIMIT))
    }

    /// Returns the field and the problem if `query` cannot be used as it is written.
    pub(crate) fn check_query(&self) -> Result<(), (String, Message)> {
        let wrong = |field: &str, message: Message| Err((format!("source.{field}"), message));
        let Some(sql) = &self.query else {
            return Ok(());
        };
        if self.object.is_some() || !self.views.is_empty() {
            let message = Message::new("conflicts with source.object and source.views")
                .advise("keep one of them");
            return wrong("query", message);
        }
        if let Err(CatalogError::BadQuery(message)) = ObjectRef::query(sql).parse() {
            return wrong("query", message);
        }
        if self.name.as_deref().is_none_or(str::is_empty) {
            return wrong(
                "query",
                Message::new("has no name for the sink to use")
                    .advise_with("set {}", [setting("source.name")]),
            );
        }
        Ok(())
    }
}

impl Config {
    /// `source.typed_values`, unless it is omitted.
    pub fn typed_values(&self) -> Option<bool> {
        self.source.typed_values
    }

    /// Sets `source.typed_values`.
    pub fn enable_typed_values(&mut self) {
        self.source.typed_values = Some(true);
    }

    /// Returns the name patterns of the objects that a tenant's sink may read.
    pub fn allowed_objects(&self) -> Option<Vec<String>> {
        self.allowed_objects.clone()
    }

    /// Returns `target.other_rows`, unless it is omitted.
    pub fn other_rows(&self) -> Option<OtherRows> {
        self.target.other_rows
    }

    /// Returns whether the sink runs on its own or under `serve`.
    pub fn runner(&self) -> Runner {
        self.runner
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::tenants::{Documents, Serve, SinkName};

    #[test]
    fn the_defaults_ignore_the_version_and_explicit_settings_win() {
        const DEFAULTS: &str = "(Watch, Follow, Wait)";
        let explicit = "source.key_check = 'trust'\nsource.on_schema_change = 'stop'\n\
                        source.on_view_error = 'stop'";
        let stops = "source.on_history_loss = 'stop'";
        let follows = format!("{stops}\nsource.on_schema_change = 'follow'");
        for (top, expected, shown) in [
            ("", DEFAULTS, "watch follow wait"),
            ("version = 1", DEFAULTS, "watch follow wait"),
            ("version = 2", DEFAULTS, "watch follow wait"),
            (
                "source.on_history_loss = 'resnapshot'",
                DEFAULTS,
                "watch follow wait",
            ),
            (stops, "(Watch, Stop, Stall)", "watch stop stop"),
            (&follows, "(Watch, Follow, Stall)", "watch follow stop"),
            (explicit, "(Trust, Stop, Stall)", "trust stop stop"),
        ] {
            let own = format!("{top}\ncomponent.file = 'builtin:webhook'\nsource.object = 'd.s.t'");
            let url = "materialize.url = 'postgres://h'";
            let text = format!("{own}\nsink_id = 's'\n{url}");
            let alone = Config::parse(&text, "c.toml".as_ref(), |_| None).expect("valid");

            let tenant = format!("version = 1\nobjects = ['d.s.*']\n{url}");
            let name = SinkName {
                tenant: "a".into(),
                sink: "s".into(),
            };
            let documents = Documents {
                tenants: [("a".into(), tenant)].into(),
                sinks: [(name.clone(), own)].into(),
            };
            let listing = documents.listing("/none".as_ref(), Serve::default(), |_| None);
            let sink = listing.sinks[&name].as_ref().expect("valid");
            for source in [&alone.source, &sink.config.source] {
                let found = (
                    source.key_check(),
                    source.on_schema_change(),
                    source.on_view_error(),
                );
                assert_eq!(format!("{found:?}"), expected, "{top}");
            }
            let settings = sink.settings();
            let values = ["key_check", "on_schema_change", "on_view_error"].map(|name| {
                let setting = settings.iter().find(|setting| setting.name.ends_with(name));
                setting.expect(name).value.replace('"', "")
            });
            assert_eq!(values.join(" "), shown, "{top}");
        }
    }

    #[test]
    fn a_query_needs_a_name_and_excludes_objects() {
        for (settings, expected) in [
            ("query = 'SELECT 1'", "set source.name"),
            ("query = ' ;'\nname = 'q'", "is empty"),
            ("query = \"SELECT 1\\u0000null\"\nname = 'q'", "NUL"),
            ("query = 'SELECT 1'\nobject = 't'", "conflicts"),
        ] {
            let text =
                format!("sink_id = 's'\nmaterialize.url = 'postgres://h'\n[source]\n{settings}");
            let error = Config::parse(&text, "c.toml".as_ref(), |_| None).expect_err(settings);
            assert!(error.to_string().contains(expected), "{settings}: {error}");
        }
    }

    #[test]
    fn holds_are_the_default_only_where_no_history_setting_is_written() {
        for (settings, expected) in [
            ("", Some(900)),
            ("hold_limit = '1m'", Some(60)),
            ("on_history_loss = 'resync'", Some(900)),
            ("on_history_loss = 'stop'", None),
            ("on_history_loss = 'resnapshot'", None),
            ("on_history_loss = 'skip-to-now'", None),
            ("allow_short_retention = true", None),
            ("allow_short_retention = false", None),
            ("on_history_loss = 'stop'\nhold_limit = '1m'", Some(60)),
        ] {
            let text = format!(
                "sink_id = 's'\nmaterialize.url = 'postgres://h'\n[source]\nobject = 't'\n{settings}"
            );
            let config = Config::parse(&text, "c.toml".as_ref(), |_| None).expect("valid");
            let found = config.source.hold_limit().map(|limit| limit.as_secs());
            assert_eq!(found, expected, "{settings}");
        }
    }
}
