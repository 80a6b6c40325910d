//! The released library API. Its structs can be written as literals, so they cannot gain fields.

use std::collections::BTreeMap;

use mz_sink_guest::postgres::Postgres;
use mz_sink_guest::{Batch, Context, Description, Log, Page, ReadBack, Result, Retire, Sink};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{self, OnExisting, OnNul, OnViolation, Settings};
use crate::sink::TableSink;

/// A fixed subset of [`Settings`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:key-violations" = true))]
pub struct Config {
    /// See [`Settings::connection`].
    #[serde(default = "config::default_connection")]
    pub connection: String,
    /// See [`Settings::schema`].
    #[serde(default = "config::default_schema")]
    pub schema: String,
    /// See [`Settings::tables`].
    #[serde(default)]
    pub tables: BTreeMap<String, TableConfig>,
    /// See [`Settings::on_existing`].
    #[serde(default)]
    pub on_existing: OnExisting,
    /// See [`Settings::on_violation`].
    #[serde(default)]
    pub on_violation: OnViolation,
    /// See [`Settings::on_nul`].
    #[serde(default)]
    pub on_nul: OnNul,
    /// See [`Settings::checkpoint_table`].
    #[serde(default = "config::default_checkpoint_table")]
    pub checkpoint_table: String,
}

/// A fixed subset of [`TableSettings`](config::TableSettings).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TableConfig {
    /// The table's name; by default that of the view.
    pub name: Option<String>,
    /// Columns with another name in the table.
    pub rename: BTreeMap<String, String>,
}

/// A [`TableSink`] that is opened with a [`Config`].
pub struct PostgresSink<H>(TableSink<H>);

impl<H: Postgres + Log> Sink for PostgresSink<H> {
    type Host = H;
    type Config = Config;

    fn describe() -> Description {
        TableSink::<H>::describe()
    }

    fn open(host: H, context: Context<Config>) -> Result<(Self, Option<String>)> {
        let context = Context {
            config: Settings::deserialize(serde_json::to_value(context.config)?)?,
            sink_id: context.sink_id,
            views: context.views,
        };
        TableSink::open(host, context).map(|(sink, stored)| (Self(sink), stored))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        Sink::checkpoint(&mut self.0)
    }

    fn write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        self.0.write(batch, expected, next)
    }
}

impl<H: Postgres + Log> ReadBack for PostgresSink<H> {
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page> {
        self.0.rows(view, after, max)
    }
}

impl<H: Postgres + Log> Retire for PostgresSink<H> {
    fn belongings(&mut self) -> Result<Vec<String>> {
        self.0.belongings()
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result {
        self.0.retire(expected, keep_data)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_released_literal_means_the_same_as_settings() -> serde_json::Result<()> {
        let table = TableConfig {
            name: Some("t".into()),
            rename: BTreeMap::new(),
        };
        let config = Config {
            tables: [("v".into(), table)].into(),
            ..Config::deserialize(json!({}))?
        };
        assert_eq!(
            Settings::deserialize(json!(config))?,
            Settings::deserialize(json!({ "tables": { "v": { "name": "t" } } }))?
        );
        Ok(())
    }
}
