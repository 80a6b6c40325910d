//! The `[source]` section as it is written, and the source policy that follows from it.

use std::time::Duration;

use mz_sink_core::catalog::{CatalogError, ObjectRef, split_name};
use mz_sink_core::evolution::{OnSchemaChange, SchemaPolicy};
use mz_sink_core::recovery::{Holds, Resync, Settings};
use mz_sink_core::session::{KeyCheck, OnHistoryLoss, OnViewError};
use mz_sink_core::types::Envelope;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::Config;
use crate::json_schema::{Columns, variants};
use crate::values::{columns, duration};

/// Most objects in one sink: each has a connection of its own.
pub(crate) const MOST_VIEWS: usize = 64;

/// What is read.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "SourceSection")]
pub struct Source {
    /// A table, source, view or materialized view: `object`, `schema.object` or
    /// `database.schema.object`. For `source.query`, it is `query` followed by a space and the SQL.
    pub object: Option<String>,
    /// The name that the sink sees. Default: the object's own name.
    pub name: Option<String>,
    /// The columns that identify a row.
    pub key: Vec<String>,
    /// Several objects that are read together, instead of `object`.
    pub views: Vec<SourceView>,
    /// How changes are expressed. Default: as the sink asks for them.
    pub envelope: Option<Envelope>,
    /// The sink stops before this time, in milliseconds since the epoch.
    pub up_to: Option<u64>,
    /// Whether an object may be read whose history is too short to resume from.
    pub allow_short_retention: bool,
    /// What to do when the history since the last commit is gone.
    pub on_history_loss: HistoryLoss,
    /// What to do when several rows have the same key.
    pub on_key_violation: KeyViolation,
    /// What to do when columns were added.
    pub on_new_columns: NewColumns,
    /// Whether to read another object that now has the name, with a new snapshot.
    pub refollow: bool,
}

impl Source {
    /// The objects, from `object` or from `views`.
    pub fn views(&self) -> Vec<SourceView> {
        match &self.object {
            Some(object) => vec![SourceView {
                object: object.clone(),
                name: self.name.clone(),
                key: self.key.clone(),
            }],
            None => self.views.clone(),
        }
    }
}

/// One of several objects that are read together.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct SourceView {
    /// A table, source, view or materialized view.
    #[schemars(length(min = 1))]
    pub object: String,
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
            .or_else(|| split_name(&self.object)?.pop())
    }
}

/// What to do when the history since the last commit is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HistoryLoss {
    /// Stop.
    #[default]
    #[serde(rename = "stop", alias = "stall")]
    Stall,
    /// Take a new snapshot of the object.
    Resnapshot,
    /// Continue from now, skipping the lost changes.
    SkipToNow,
}

/// What to do when the history since the last commit is gone.
// `HistoryLoss` is exhaustive and released, so it cannot gain a variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum HistoryLossSetting {
    /// Send only the difference from what was delivered.
    Resync,
    /// Stop.
    #[serde(rename = "stop", alias = "stall")]
    Stall,
    /// Take a new snapshot of the object.
    Resnapshot,
    /// Continue from now, skipping the lost changes.
    SkipToNow,
}

/// What to do when several rows have the same key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum KeyViolation {
    /// Omit the key from the target, and record it as a dead letter.
    #[default]
    Reject,
    /// Stop.
    #[serde(rename = "stop", alias = "stall")]
    Stall,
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

/// Unlike [`Source`], this distinguishes an omitted setting from one that has its default value.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub(crate) struct SourceSection {
    /// A table, source, view or materialized view.
    #[schemars(length(min = 1))]
    object: Option<String>,
    /// One SELECT to read, as an alternative to `object`. It requires `name`.
    pub(crate) query: Option<String>,
    /// The name that the sink sees. Default: the object's own name.
    name: Option<String>,
    #[serde(deserialize_with = "columns")]
    #[schemars(with = "Columns")]
    key: Vec<String>,
    /// Several objects to read together, as an alternative to `object`.
    #[schemars(length(max = MOST_VIEWS))]
    views: Vec<SourceView>,
    /// How changes are represented. Default: the envelope that the sink requests.
    #[schemars(schema_with = "variants::<Envelope>")]
    envelope: Option<Envelope>,
    /// The sink stops before this time, in milliseconds since the epoch.
    up_to: Option<u64>,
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
    #[schemars(schema_with = "variants::<KeyViolation>")]
    on_key_violation: KeyViolation,
    /// What to do when a view produces an error.
    #[schemars(schema_with = "variants::<OnViewError>")]
    on_view_error: Option<OnViewError>,
    /// What to do when the columns of an object change.
    #[schemars(schema_with = "variants::<OnSchemaChange>")]
    on_schema_change: Option<OnSchemaChange>,
    on_new_columns: NewColumns,
    refollow: bool,
    /// Deliver arrays, jsonb, times and bytea as typed JSON instead of Materialize's text.
    typed_values: Option<bool>,
}

fn hold_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let limit = duration(deserializer)?;
    if !(Duration::from_secs(1)..=Duration::from_secs(24 * 60 * 60)).contains(&limit) {
        return Err(D::Error::custom(
            "must be between 1s and 24h; to run without holds, remove it and set source.allow_short_retention",
        ));
    }
    Ok(Some(limit))
}

impl SourceSection {
    /// Returns whether the operator has asked the sink to stop instead of closing a gap. Following
    /// a schema change or waiting for a failing view would leave a gap too.
    pub(crate) fn refuses_gaps(&self) -> bool {
        self.on_history_loss == Some(HistoryLossSetting::Stall)
    }

    /// Returns the field and the problem if `query` cannot be used as it is written.
    pub(crate) fn check_query(&self) -> Result<(), (String, String)> {
        let wrong = |field: &str, message: &str| Err((format!("source.{field}"), message.into()));
        let misplaced = "is a query; use source.query, or create a view of it";
        let is_query =
            |object: &str| matches!(ObjectRef::from_released(object), ObjectRef::Query(_));
        if self.object.as_deref().is_some_and(is_query) {
            return wrong("object", misplaced);
        }
        if self.views.iter().any(|view| is_query(&view.object)) {
            return wrong("views", misplaced);
        }
        let Some(sql) = &self.query else {
            return Ok(());
        };
        if self.object.is_some() || !self.views.is_empty() {
            let message = "conflicts with source.object and source.views; keep one of them";
            return wrong("query", message);
        }
        if let Err(CatalogError::BadQuery(message)) = ObjectRef::query(sql).parse() {
            return wrong("query", &message);
        }
        if self.name.as_deref().is_none_or(str::is_empty) {
            return wrong("query", "has no name for the sink to use; set source.name");
        }
        Ok(())
    }
}

impl From<SourceSection> for Source {
    fn from(section: SourceSection) -> Self {
        let query = section.query.as_deref().map(ObjectRef::query);
        Self {
            object: query.map(|query| query.to_released()).or(section.object),
            name: section.name,
            key: section.key,
            views: section.views,
            envelope: section.envelope,
            up_to: section.up_to,
            allow_short_retention: section.allow_short_retention.unwrap_or_default(),
            on_history_loss: match section.on_history_loss {
                Some(HistoryLossSetting::Resnapshot) => HistoryLoss::Resnapshot,
                Some(HistoryLossSetting::SkipToNow) => HistoryLoss::SkipToNow,
                None | Some(HistoryLossSetting::Resync | HistoryLossSetting::Stall) => {
                    HistoryLoss::Stall
                }
            },
            on_key_violation: section.on_key_violation,
            on_new_columns: section.on_new_columns,
            refollow: section.refollow,
        }
    }
}

/// A smaller snapshot fits into the default buffer, and is not worth a hold and a second count.
const STREAM_ABOVE: u64 = 32 << 20;

impl Config {
    /// `source.typed_values`, unless it is omitted.
    pub fn typed_values(&self) -> Option<bool> {
        self.source_section.typed_values
    }

    /// Sets `source.typed_values`.
    pub fn enable_typed_values(&mut self) {
        self.source_section.typed_values = Some(true);
    }

    /// The settings from which a [`SinkSpec`] is resolved.
    pub fn source_settings(&self) -> Settings {
        let section = &self.source_section;
        let views = self.source.views();
        let objects = views
            .iter()
            .map(|view| ObjectRef::from_released(&view.object));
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
            on_history_loss: match self.source.on_history_loss {
                HistoryLoss::Stall => OnHistoryLoss::Stall,
                HistoryLoss::Resnapshot => OnHistoryLoss::Resnapshot,
                HistoryLoss::SkipToNow => OnHistoryLoss::SkipToNow,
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
            memory_budget: Some(self.memory_budget),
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
            ("object = 'query SELECT 1'", "use source.query"),
            (
                "views = [{ object = 'query SELECT 1' }]",
                "use source.query",
            ),
        ] {
            let text =
                format!("sink_id = 's'\nmaterialize.url = 'postgres://h'\n[source]\n{settings}");
            let error = Config::parse(&text, "c.toml".as_ref(), |_| None).expect_err(settings);
            assert!(error.to_string().contains(expected), "{settings}: {error}");
        }
    }

    #[test]
    fn stop_and_stall_mean_the_same() {
        let [stop, stall] = ["stop", "stall"].map(|word| {
            let text = format!(
                "sink_id = 's'\nmaterialize.url = 'postgres://h'\nretry.on_failure = '{word}'\n\
                 [source]\nobject = 't'\non_history_loss = '{word}'\non_view_error = '{word}'\n\
                 on_key_violation = '{word}'"
            );
            let config = Config::parse(&text, "c.toml".as_ref(), |_| None).expect("valid");
            assert_eq!(config.source.on_key_violation, KeyViolation::Stall);
            (config.source_settings(), config.source, config.retry)
        });
        assert_eq!(stop, stall);
    }

    #[test]
    fn holds_are_the_default_only_where_no_history_setting_is_written() {
        use Guarantee::{AtLeastOnce, Convergent, Transactional};
        for (guarantee, settings, expected) in [
            (Transactional, "", Some((900, true))),
            (Convergent, "hold_limit = '1m'", Some((60, true))),
            (Convergent, "on_history_loss = 'stall'", None),
            (Convergent, "allow_short_retention = true", None),
            (Convergent, "allow_short_retention = false", None),
            (
                Convergent,
                "on_history_loss = 'stall'\nhold_limit = '1m'",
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
        let follows = "on_history_loss = 'stall'\non_schema_change = 'follow'";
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
