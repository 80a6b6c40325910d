//! Records which service has computed the stored embeddings.
//!
//! A new endpoint may be the same service at another address, or a different model with the same
//! name. Only the operator knows which, so a changed endpoint is reported until the operator
//! accepts it or configures another model.

use serde_json::{Value, json};

use super::digest::{Digests, address, digest};

/// The maximum number of embedding transforms to track. The list comes from an untrusted
/// configuration, and is stored with every commit.
const MAX_TRANSFORMS: usize = 64;

/// Limits how many endpoint digests are kept for transforms that are no longer configured.
const MAX_FORMER: usize = 16;

/// The marker that a checkpoint stores in place of an endpoint's digest once a transform has used
/// two different endpoints. It matches neither, so reverting the setting does not silence the
/// warning about a changed endpoint.
const MIXED: &str = "mixed";

/// A sink's embedding transforms, read from the setting that its schema names in `mz:embeddings`. A
/// checkpoint stores a digest of each transform's endpoint. The entry is keyed by a digest of the
/// transform's attribute, model and dimensions, because those three determine whether stored
/// vectors are reused.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Endpoints(Vec<Transform>);

#[derive(Clone, PartialEq, Eq)]
struct Transform {
    attribute: String,
    key: String,
    endpoint: String,
}

impl Endpoints {
    pub(super) fn new(entries: &[Value]) -> Self {
        let transform = |entry: &Value| {
            Some(Transform {
                attribute: entry["attribute"].as_str()?.into(),
                key: digest(&json!([
                    entry["attribute"],
                    entry["model"],
                    entry["dimensions"]
                ])),
                endpoint: digest(&address(entry["endpoint"].as_str()?).into()),
            })
        };
        let entries = entries.iter().take(MAX_TRANSFORMS);
        Self(entries.filter_map(transform).collect())
    }

    /// Returns the digests of the configured endpoints. Transforms of several views can share a
    /// key, in which case their digests are concatenated.
    pub(crate) fn configured(&self) -> Digests {
        let mut digests = Digests::new();
        for transform in &self.0 {
            let all = digests.entry(transform.key.clone()).or_default();
            if !all.contains(&transform.endpoint) {
                all.push_str(&transform.endpoint);
            }
        }
        digests
    }

    /// Returns the endpoint digests to store in the next checkpoint. `recorded` holds the digests
    /// in the current checkpoint.
    pub(super) fn next(&self, recorded: &Digests) -> Digests {
        let mut digests = self.configured();
        for (key, endpoint) in &mut digests {
            if recorded.get(key).is_some_and(|earlier| earlier != endpoint) {
                *endpoint = MIXED.into();
            }
        }
        // Also keep the digests of models that are no longer configured. If a snapshot with a new
        // model is abandoned, the old model's vectors are reused.
        let mut former = recorded.clone();
        former.retain(|key, _| !digests.contains_key(key));
        digests.extend(former.into_iter().take(MAX_FORMER));
        digests
    }

    /// Returns the attributes whose configured endpoint differs from the recorded endpoint.
    pub(super) fn changed(&self, recorded: &Digests) -> Vec<String> {
        let configured = self.configured();
        let differs = |transform: &&Transform| {
            let earlier = recorded.get(&transform.key);
            earlier.is_some() && earlier != configured.get(&transform.key)
        };
        let changed = self.0.iter().filter(differs);
        changed
            .map(|transform| transform.attribute.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(endpoint: &str, model: &str) -> Endpoints {
        let transform = json!({ "attribute": "v", "endpoint": endpoint, "model": model });
        Endpoints::new(json!([transform]).as_array().expect("a list"))
    }

    #[test]
    fn a_new_endpoint_is_reported_until_it_is_accepted_or_the_model_changes() {
        let first = endpoints("http://a/x", "m");
        let moved = endpoints("http://a/y", "m");
        assert!(first.changed(&Digests::new()).is_empty());
        let recorded = moved.next(&first.next(&Digests::new()));
        assert_eq!(moved.changed(&recorded), ["v"]);
        assert_eq!(first.changed(&recorded), ["v"]);
        assert!(moved.changed(&moved.configured()).is_empty());
        let revised = endpoints("http://a/y", "m#revision=2");
        assert!(revised.changed(&recorded).is_empty());
        let abandoned = revised.next(&first.configured());
        assert_eq!(moved.changed(&abandoned), ["v"]);
        assert!(first.changed(&abandoned).is_empty());
    }
}
