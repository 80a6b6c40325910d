//! The settings in `[sink]`. `schema.json` describes them, and the host checks their ranges.

use std::borrow::Cow;
use std::collections::BTreeMap;

use mz_sink_guest::delivery::Snapshot;
use mz_sink_guest::event_format::EventFormat;
use mz_sink_guest::{Error, Result, View};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;

/// The settings in `[sink]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    pub(crate) url: String,
    #[serde(default)]
    pub(crate) method: Method,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Option<String>,
    pub(crate) when: Option<String>,
    #[serde(default)]
    pub(crate) event_format: EventFormat,
    #[serde(default)]
    pub(crate) request_per: RequestPer,
    pub(crate) format: Option<Format>,
    // JSON Schema counts `1e6` as an integer.
    max_events: Option<f64>,
    max_bytes: Option<f64>,
    in_flight: Option<f64>,
    max_retries: Option<f64>,
    #[serde(default)]
    pub(crate) snapshot: Snapshot,
    #[serde(default)]
    pub(crate) deletes: Selection,
    pub(crate) source_envelope: Option<String>,
    pub(crate) delete: Option<DeleteOverrides>,
    #[serde(default)]
    pub(crate) statuses: BTreeMap<String, Action>,
    pub(crate) failure: Option<FailureRule>,
    pub(crate) results: Option<ResultsRule>,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Method {
    #[default]
    Post,
    Put,
    Patch,
    Delete,
}

impl Method {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RequestPer {
    #[default]
    Change,
    Key,
    Batch,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    Json,
    Ndjson,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Selection {
    #[default]
    Send,
    Ignore,
}

/// What the sink does after a response.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Done,
    Retry,
    Reject,
    Stop,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeleteOverrides {
    pub url: Option<String>,
    pub method: Option<Method>,
    pub headers: Option<BTreeMap<String, String>>,
    pub body: Option<String>,
    pub statuses: BTreeMap<String, Action>,
}

/// A response with `value` at the JSON pointer `field` counts as `status`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FailureRule {
    pub field: String,
    pub value: Option<serde_json::Value>,
    pub status: Option<u16>,
}

/// JSON pointers to the array with a result for each event, and to the status in a result.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResultsRule {
    pub field: String,
    pub status: Option<String>,
}

impl Config {
    pub(crate) fn max_events(&self) -> usize {
        self.max_events.map_or(100, |events| events as usize)
    }

    pub(crate) fn max_bytes(&self) -> usize {
        self.max_bytes.map_or(1 << 20, |bytes| bytes as usize)
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
            .map_or(8, |requests| requests as usize)
            .max(1)
    }

    pub(crate) fn max_retries(&self) -> Option<u32> {
        self.max_retries.map(|retries| retries as u32)
    }

    /// Refuses settings that contradict each other or the views.
    pub(crate) fn validate(&self, views: &[View]) -> Result {
        for (name, is_set) in [
            ("format", self.format.is_some()),
            ("max_events", self.max_events.is_some()),
            ("results", self.results.is_some()),
        ] {
            if is_set && self.request_per != RequestPer::Batch {
                return Err(wrong_setting(format!(
                    "sink.{name} needs sink.request_per = \"batch\""
                ))
                .advise("set both, or neither"));
            }
        }
        if self.request_per == RequestPer::Key
            && let Some(View { name, .. }) = views.iter().find(|view| view.key.is_empty())
        {
            return Err(wrong_setting(format!(
                "sink.request_per = \"key\" needs a key, and the view `{name}` has none"
            ))
            .advise("set source.key"));
        }
        if self.request_per == RequestPer::Key && self.event_format != EventFormat::Plain {
            return Err(wrong_setting(
                "sink.request_per = \"key\" skips changes, so previous rows would be wrong",
            )
            .advise("remove it or sink.event_format"));
        }
        let has_body =
            self.body.is_some() || self.delete.iter().any(|delete| delete.body.is_some());
        if has_body && self.event_format.is_envelope() {
            return Err(wrong_setting("sink.event_format defines the whole body")
                .advise("remove the body template, or set sink.event_format = \"before-after\""));
        }
        if self.deletes == Selection::Ignore && self.delete.is_some() {
            return Err(
                wrong_setting("sink.delete has no effect with sink.deletes = \"ignore\"")
                    .advise("remove one of them"),
            );
        }
        Ok(())
    }
}

pub(crate) fn wrong_setting(message: impl Into<String>) -> Error {
    Error::permanent("wrong-setting", message)
}

impl JsonSchema for Config {
    fn schema_name() -> Cow<'static, str> {
        "Config".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        serde_json::from_str(include_str!("schema.json")).expect("schema.json is a JSON object")
    }
}
