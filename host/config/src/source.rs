//! The `[source]` section, and the source policy that follows from it.

use std::time::Duration;

use mz_sink_core::catalog::{CatalogError, ObjectRef, split_name};
use mz_sink_core::evolution::{OnSchemaChange, SchemaPolicy};
use mz_sink_core::recovery::{Holds, Resync, Settings};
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
    #[schemars(schema_with = "variants::<HistoryLossSetting>")]
    on_history_loss: Option<HistoryLossSetting>,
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

/// What to do when the history since the last commit is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum HistoryLossSetting {
    /// Send only the difference from what was delivered.
    Resync,
    /// Stop.
    Stop,
    /// Take a new snapshot of the object.
    Resnapshot,
    /// Continue from now, skipping the lost changes.
    SkipToNow,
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
        self.on_history_loss == Some(HistoryLossSetting::Stop)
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

/// A smaller snapshot fits into the default buffer, and is not worth a hold and a second count.
const STREAM_ABOVE: u64 = 32 << 20;

impl Config {
    /// `source.typed_values`, unless it is omitted.
    pub fn typed_values(&self) -> Option<bool> {
        self.source.typed_values
    }

    /// Sets `source.typed_values`.
    pub fn enable_typed_values(&mut self) {
        self.source.typed_values = Some(true);
    }

    /// The settings from which a [`SinkSpec`] is resolved.
    pub fn source_settings(&self) -> Settings {
        let section = &self.source;
        let objects = section.views().into_iter().map(|view| view.object);
        let (on_change, on_view_error) = if section.refuses_gaps() {
            (OnSchemaChange::Stop, OnViewError::Stall)
        } else {
            (OnSchemaChange::Follow, OnViewError::Wait)
        };
        let mut schema = SchemaPolicy::default();
        schema.on_change = section.on_schema_change.unwrap_or(on_change);
        schema.other_rows = self.target.other_rows;
        Settings {
            objects: objects.collect(),
            allowed_objects: self.allowed_objects.clone(),
            resync: match section.on_history_loss {
                None => Resync::Auto,
                Some(HistoryLossSetting::Resync) => Resync::Always,
                Some(_) => Resync::Never,
            },
            on_history_loss: match section.on_history_loss {
                None | Some(HistoryLossSetting::Resync | HistoryLossSetting::Stop) => {
                    OnHistoryLoss::Stall
                }
                Some(HistoryLossSetting::Resnapshot) => OnHistoryLoss::Resnapshot,
                Some(HistoryLossSetting::SkipToNow) => OnHistoryLoss::SkipToNow,
            },
            on_view_error: section.on_view_error.unwrap_or(on_view_error),
            schema,
            holds: match (section.hold_limit, section.allow_short_retention) {
                (Some(limit), _) => Holds::UpTo(limit),
                (None, None) => Holds::Auto,
                (None, Some(_)) => Holds::Never,
            },
            retry_attempts: self.retry.attempts,
            key_check: section.key_check.unwrap_or(KeyCheck::Watch),
            keeps_duplicated_keys: true,
            stream_above: Some(STREAM_ABOVE),
            memory_budget: Some(self.memory_budget()),
            runner: self.runner,
        }
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_core::recovery::{Cause, Recovery, SinkSpec};
    use mz_sink_core::types::Guarantee;

    use super::*;
    use crate::tenants::{Documents, Serve, SinkName};

    fn spec(guarantee: Guarantee, settings: &str) -> SinkSpec {
        let text = format!(
            "sink_id = 's'\nmaterialize.url = 'postgres://h'\n[source]\nobject = 't'\n{settings}"
        );
        let config = Config::parse(&text, "c.toml".as_ref(), |_| None).expect("valid");
        SinkSpec::resolve(config.source_settings(), guarantee, Vec::new())
    }

    #[test]
    fn the_defaults_ignore_the_version_and_explicit_settings_win() {
        const DEFAULTS: &str = "(Watch, Follow, Wait, true)";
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
            (stops, "(Watch, Stop, Stall, true)", "watch stop stop"),
            (
                &follows,
                "(Watch, Follow, Stall, true)",
                "watch follow stop",
            ),
            (explicit, "(Trust, Stop, Stall, true)", "trust stop stop"),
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
            for it in [&alone, &sink.config].map(Config::source_settings) {
                let found = (
                    it.key_check,
                    it.schema.on_change,
                    it.on_view_error,
                    it.keeps_duplicated_keys,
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
        use Guarantee::{AtLeastOnce, Convergent, Transactional};
        for (guarantee, settings, expected) in [
            (Transactional, "", Some((900, true))),
            (Convergent, "hold_limit = '1m'", Some((60, true))),
            (Convergent, "on_history_loss = 'stop'", None),
            (Convergent, "allow_short_retention = true", None),
            (Convergent, "allow_short_retention = false", None),
            (
                Convergent,
                "on_history_loss = 'stop'\nhold_limit = '1m'",
                Some((60, false)),
            ),
            (AtLeastOnce, "", Some((900, false))),
            (
                AtLeastOnce,
                "on_history_loss = 'resync'",
                Some((900, false)),
            ),
            (AtLeastOnce, "hold_limit = '1m'", Some((60, false))),
        ] {
            let spec = spec(guarantee, settings);
            let refills =
                guarantee != AtLeastOnce && spec.preferred(Cause::HistoryLost) != Recovery::Stop;
            let found = spec.hold_limit().map(|limit| (limit.as_secs(), refills));
            assert_eq!(found, expected, "{guarantee:?} {settings}");
        }
    }

    #[test]
    fn resync_is_the_default_and_explicit_settings_keep_their_meaning() {
        use Guarantee::{AtLeastOnce, Convergent, Transactional};
        let follows = "on_history_loss = 'stop'\non_schema_change = 'follow'";
        for (guarantee, settings, resyncs, keeps_ledger) in [
            (AtLeastOnce, "", true, true),
            (AtLeastOnce, "hold_limit = '15min'", true, true),
            (AtLeastOnce, "on_history_loss = 'skip-to-now'", false, true),
            (AtLeastOnce, follows, false, true),
            (Convergent, "", true, true),
            (Convergent, follows, false, false),
            (Convergent, "on_history_loss = 'resnapshot'", false, false),
            (Transactional, "", true, false),
            (Transactional, "on_history_loss = 'resync'", true, true),
        ] {
            let spec = spec(guarantee, settings);
            let found = (spec.settings().resync != Resync::Never, spec.resyncs());
            assert_eq!(found, (resyncs, keeps_ledger), "{guarantee:?} {settings}");
        }
    }
}
