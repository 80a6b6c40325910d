//! When a worker compares its target with its views, and whether it repairs it.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};

use crate::values::duration;

/// When the sink compares its target with its views, and whether it repairs it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct VerifySettings {
    /// Time between comparisons. Each reads the whole target and its views. Default: never.
    #[serde(deserialize_with = "interval")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub interval: Option<Duration>,
    /// Whether differences that a second comparison confirms are rewritten.
    pub repair: bool,
    /// A repair that would delete more rows than this is left to an operator.
    pub max_deletes: u32,
    /// Whether views of up to 32 MiB are compared after each start. Default: only for a leased sink.
    pub on_start: Option<bool>,
    /// How long a difference must last to count. Default: 10s for a leased sink, and otherwise 0s.
    #[serde(deserialize_with = "settle_time")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub settle_time: Option<Duration>,
}

impl Default for VerifySettings {
    fn default() -> Self {
        Self {
            interval: None,
            repair: false,
            max_deletes: 100,
            on_start: None,
            settle_time: None,
        }
    }
}

impl VerifySettings {
    /// No comparison at all, not even the default one of a leased sink.
    pub fn off() -> Self {
        Self {
            on_start: Some(false),
            ..Self::default()
        }
    }

    /// Whether the configuration asks for comparisons. Only then do differences other than
    /// damage fail `--once`.
    pub fn is_requested(&self) -> bool {
        self.interval.is_some() || self.repair || self.on_start == Some(true)
    }
}

fn interval<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let interval = duration(deserializer)?;
    if interval.is_zero() {
        return Err(serde::de::Error::custom(
            "must be greater than 0; remove it to turn scheduled comparisons off",
        ));
    }
    Ok(Some(interval))
}

fn settle_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    duration(deserializer).map(Some)
}
