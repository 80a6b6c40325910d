//! The settings of an index, as dotted names with texts.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::error::{Refusal, Result};

/// The status of a refused request, and the block that refuses it.
pub(crate) type Block = (u16, &'static str);

/// The prefixes of the common settings that an open index cannot change.
const STATIC: [&str; 8] = [
    "analysis.",
    "codec",
    "number_of_routing_shards",
    "number_of_shards",
    "routing_partition_size",
    "similarity.",
    "sort.",
    "store.type",
];

/// The settings that were given.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Adds settings in any of the accepted forms. Null removes one.
    pub(crate) fn merge(&mut self, given: &Map<String, Value>) -> Result<()> {
        self.merge_below("", given);
        self.check()
    }

    /// Returns a setting in `given` that an open index cannot change.
    pub(crate) fn first_static(given: &Map<String, Value>) -> Option<String> {
        let mut settings = Self::default();
        settings.merge_below("", given);
        let mut names = settings.0.into_keys();
        names.find(|name| STATIC.iter().any(|prefix| name.starts_with(prefix)))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn merge_below(&mut self, prefix: &str, given: &Map<String, Value>) {
        for (name, value) in given {
            let name = format!("{prefix}{name}");
            match value {
                Value::Object(inner) => self.merge_below(&format!("{name}."), inner),
                value => {
                    let name = name.strip_prefix("index.").unwrap_or(&name).to_owned();
                    match value {
                        Value::Null => self.0.remove(&name),
                        Value::String(text) => self.0.insert(name, text.clone()),
                        other => self.0.insert(name, other.to_string()),
                    };
                }
            }
        }
    }

    fn check(&self) -> Result<()> {
        for name in ["number_of_shards", "mapping.total_fields.limit"] {
            if self.number(name, 1)? == 0 {
                return Err(Refusal::illegal(format!(
                    "Failed to parse value [0] for setting [index.{name}] must be >= 1"
                )));
            }
        }
        self.number("number_of_replicas", 1)?;
        self.refresh_interval()?;
        self.gc_deletes().map(drop)
    }

    fn number(&self, name: &str, default: usize) -> Result<usize> {
        let Some(text) = self.0.get(name) else {
            return Ok(default);
        };
        text.parse().map_err(|_| {
            let reason = format!("Failed to parse value [{text}] for setting [index.{name}]");
            Refusal::illegal(reason)
        })
    }

    fn duration(&self, name: &str, default: Duration) -> Result<Option<Duration>> {
        let Some(text) = self.0.get(name) else {
            return Ok(Some(default));
        };
        if text == "-1" {
            return Ok(None);
        }
        let split = text.find(|c: char| !c.is_ascii_digit());
        let (digits, unit) = text.split_at(split.unwrap_or(text.len()));
        let count: Option<u64> = digits.parse().ok();
        let time = count.and_then(|count| match unit {
            "ms" => Some(Duration::from_millis(count)),
            "s" => Some(Duration::from_secs(count)),
            "m" => Some(Duration::from_secs(count * 60)),
            "h" => Some(Duration::from_secs(count * 3600)),
            _ if count == 0 => Some(Duration::ZERO),
            _ => None,
        });
        time.map(Some).ok_or_else(|| {
            Refusal::illegal(format!(
                "failed to parse setting [index.{name}] with value [{text}] as a time value: unit \
                 is missing or unrecognized"
            ))
        })
    }

    pub(crate) fn shards(&self) -> usize {
        self.number("number_of_shards", 1).unwrap_or(1)
    }

    pub(crate) fn max_fields(&self) -> usize {
        self.number("mapping.total_fields.limit", 1000)
            .unwrap_or(1000)
    }

    pub(crate) fn max_result_window(&self) -> usize {
        self.number("max_result_window", 10_000).unwrap_or(10_000)
    }

    /// How old a change is when a search sees it; `None` when only a refresh makes it visible.
    pub(crate) fn refresh_interval(&self) -> Result<Option<Duration>> {
        self.duration("refresh_interval", Duration::from_secs(1))
    }

    /// How long the version of a deleted document is known.
    pub(crate) fn gc_deletes(&self) -> Result<Duration> {
        let time = self.duration("gc_deletes", Duration::from_secs(60))?;
        Ok(time.unwrap_or_default())
    }

    pub(crate) fn is_hidden(&self) -> bool {
        self.is_on("hidden")
    }

    /// Whether vectors are left out of the stored source, as by default since OpenSearch 3.
    pub(crate) fn derives_vectors(&self) -> bool {
        self.is_on("knn")
            && self
                .0
                .get("knn.derived_source.enabled")
                .is_none_or(|value| value == "true")
    }

    fn is_on(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|text| text == "true")
    }

    /// Why documents cannot be written, if they cannot.
    pub(crate) fn write_block(&self) -> Option<Block> {
        let write = self
            .is_on("blocks.write")
            .then_some((403, "FORBIDDEN/8/index write (api)"));
        self.change_block().or(write)
    }

    /// Why mappings and aliases cannot be changed, if they cannot.
    pub(crate) fn change_block(&self) -> Option<Block> {
        let flood = (
            429,
            "TOO_MANY_REQUESTS/12/disk usage exceeded flood-stage watermark, index has \
             read-only-allow-delete block",
        );
        let is_flooded = self.is_on("blocks.read_only_allow_delete");
        self.delete_block().or(is_flooded.then_some(flood))
    }

    /// Why the index cannot be deleted, if it cannot.
    pub(crate) fn delete_block(&self) -> Option<Block> {
        self.is_on("blocks.read_only")
            .then_some((403, "FORBIDDEN/5/index read-only (api)"))
    }

    pub(crate) fn to_json(&self) -> Value {
        // The server stores these two even if they were not given.
        let mut index = json!({ "number_of_replicas": "1", "number_of_shards": "1" });
        for (name, text) in &self.0 {
            let mut place = &mut index;
            for part in name.split('.') {
                if !place.is_object() {
                    *place = json!({});
                }
                place = &mut place[part];
            }
            let list = serde_json::from_str(text).ok().filter(Value::is_array);
            *place = list.unwrap_or_else(|| json!(text));
        }
        json!({ "index": index })
    }
}
