//! The part of a `SinkTenant` that the tenant may see. It has no address of a target and no secret.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The names that the tenant's Sinks can use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Grants {
    /// The patterns of the objects that they may read.
    objects: Vec<String>,
    /// The PostgreSQL connections.
    postgres: Vec<String>,
    /// The Redis connections.
    redis: Vec<String>,
    /// The secrets that they may send over HTTP.
    secrets: Vec<String>,
    /// The request signing rules.
    signing: Vec<String>,
}

impl Grants {
    /// The grants in a valid tenant's document.
    pub fn of(document: &str) -> Self {
        let tenant: Value = toml::from_str(document).unwrap_or_default();
        let stores = ["checkpoint", "dead_letter", "ledger"]
            .map(|section| tenant[section]["store"].as_str()?.strip_prefix("postgres:"));
        Self {
            objects: Vec::deserialize(&tenant["objects"]).unwrap_or_default(),
            postgres: names(&tenant["postgres"], |name, _| !stores.contains(&Some(name))),
            redis: names(&tenant["capabilities"]["redis"], |_, connection| {
                connection.is_object()
            }),
            secrets: names(&tenant["secrets"], |_, secret| secret["hosts"].is_array()),
            signing: names(&tenant["signing"], |_, _| true),
        }
    }
}

fn names(section: &Value, is_usable: impl Fn(&str, &Value) -> bool) -> Vec<String> {
    let entries = section.as_object().into_iter().flatten();
    let usable = entries.filter(|(name, entry)| is_usable(name, entry));
    usable.map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_names_that_a_sink_can_use_are_shown() {
        let grants = Grants::of(
            "objects = ['a.b.*']
             checkpoint.store = 'postgres:state'
             postgres = { main.url = 'postgres://u:secret@db', state.url_secret = 'url' }
             capabilities.redis.cache.url = 'redis://cache'
             secrets = { url.file = 'a', token = { file = 'b', hosts = ['https://a.test'] } }
             signing.hook.secret = 'key'",
        );
        let expected = json!({
            "objects": ["a.b.*"],
            "postgres": ["main"],
            "redis": ["cache"],
            "secrets": ["token"],
            "signing": ["hook"],
        });
        assert_eq!(json!(grants), expected);
    }
}
