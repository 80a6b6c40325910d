//! The requests about indices, aliases and documents that are not rows.

use std::collections::BTreeMap;

use mz_sink_guest::convergent::digest;
use mz_sink_guest::{Error, Http, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::client::{Client, Trouble, of_all_shards, unexpected};
use crate::settings::{self, NO_PIPELINE, Settings, of_operator};
use crate::source::SourceFilter;

/// The characters of a name that are percent-encoded in a path.
const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'*');

/// Escapes a name for a path.
pub(crate) fn segment(name: &str) -> String {
    utf8_percent_encode(name, IN_PATH).to_string()
}

/// Digits in the name of a control index.
const NAME_DIGITS: usize = 12;

/// The name of a new control index, for its first checkpoint.
pub(crate) fn control_index_name(alias: &str, checkpoint: &str) -> String {
    format!("{alias}-{}", &digest(checkpoint)[..NAME_DIGITS])
}

pub(crate) fn is_control_index(index: &str, alias: &str) -> bool {
    let digits = index.strip_prefix(&format!("{alias}-")).unwrap_or_default();
    digits.len() == NAME_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The alias through which the document in a control index is changed.
pub(crate) fn document_alias(index: &str) -> String {
    format!("{index}-document")
}

/// The name of [`Owner`] in the `_meta` of a mapping.
pub(crate) const OWNER: &str = "mz_wasm_sink";

/// Aliases with their definitions.
pub(crate) type Aliases = BTreeMap<String, Value>;

/// Which sink has created an index. The mapping of the index has it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) sink_id: String,
    /// The alias of the index with its checkpoint.
    pub(crate) control: String,
}

/// The properties of an index that restores and templates affect.
#[derive(Default)]
pub(crate) struct Described {
    pub(crate) name: String,
    /// See [`Client::identity`].
    pub(crate) identity: Option<String>,
    /// The `_meta` of its mapping.
    pub(crate) meta: Value,
    pub(crate) aliases: Aliases,
    pub(crate) source: SourceFilter,
    /// The settings that an operator can choose, with dotted names.
    pub(crate) settings: Map<String, Value>,
}

impl Described {
    /// The value of a setting, or null.
    pub(crate) fn setting(&self, name: &str) -> &Value {
        self.settings.get(name).unwrap_or(&Value::Null)
    }
}

fn identity(settings: &Value) -> Option<String> {
    let history = settings["history"]["uuid"].as_str().unwrap_or_default();
    Some(format!("{}/{history}", settings["uuid"].as_str()?))
}

/// A document that was read, and what identifies this state of it.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Found {
    /// The index itself, not an alias.
    #[serde(rename = "_index")]
    pub(crate) index: String,
    #[serde(rename = "_seq_no")]
    pub(crate) seq_no: u64,
    #[serde(rename = "_primary_term")]
    pub(crate) primary_term: u64,
    /// Absent in the answer to a write.
    #[serde(rename = "_source", default)]
    pub(crate) source: Value,
}

/// The response to a search, with hits of type `T`.
#[derive(Deserialize)]
pub(crate) struct Searched<T> {
    pub(crate) hits: Hits<T>,
    pub(crate) pit_id: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Hits<T> {
    pub(crate) hits: Vec<T>,
}

pub(crate) fn parsed<T: DeserializeOwned>(response: &Response) -> Result<T, Trouble> {
    serde_json::from_slice(&response.body).map_err(|_| unexpected())
}

/// Parses a part of a response that the server omits if it is empty.
fn or_default<T: DeserializeOwned + Default>(part: &Value) -> T {
    T::deserialize(part).unwrap_or_default()
}

/// Returns `None` when something that the request names does not exist.
pub(crate) fn existing<T>(result: Result<T, Trouble>) -> Result<Option<T>, Trouble> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Trouble::Refused(refusal)) if refusal.is_missing() => Ok(None),
        Err(trouble) => Err(trouble),
    }
}

impl<H: Http> Client<H> {
    /// Sends a request with a JSON body.
    pub(crate) fn ask(&self, method: &str, path: &str, body: &Value) -> Result<Response, Trouble> {
        self.send(method, path, body.to_string().into_bytes())
    }

    /// Sends a `GET` request, and parses its response. `None` if the path names something that does not exist.
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Trouble> {
        let found = existing(self.send("GET", path, Vec::new()))?;
        found.map(|response| parsed(&response)).transpose()
    }

    /// Runs a search, and fails unless all shards have answered.
    pub(crate) fn search(&self, path: &str, search: &Value) -> Result<Response, Trouble> {
        self.ask("POST", path, search).and_then(of_all_shards)
    }

    /// Reads a document as it was written last.
    pub(crate) fn document(&self, index: &str, id: &str) -> Result<Option<Found>, Trouble> {
        self.get(&format!("/{}/_doc/{}", segment(index), segment(id)))
    }

    /// Creates an index, unless it exists already.
    pub(crate) fn create_index(&self, name: &str, definition: &Value) -> Result<(), Trouble> {
        match self.ask("PUT", &format!("/{}", segment(name)), definition) {
            Err(Trouble::Refused(it)) if it.kind == "resource_already_exists_exception" => Ok(()),
            Err(Trouble::Refused(mut refusal)) if refusal.failure.code == "refused" => {
                let hint = "Check `settings` and `fields`, and the index templates of the server \
                            for this name";
                refusal.failure = refusal.failure.advise(hint);
                Err(Trouble::Refused(refusal))
            }
            created => created.map(drop),
        }
    }

    /// Adds to the mapping of an index. Returns false if there is no index.
    pub(crate) fn put_mapping(&self, index: &str, mapping: &Value) -> Result<bool, Trouble> {
        let path = format!("/{}/_mapping", segment(index));
        Ok(existing(self.ask("PUT", &path, mapping))?.is_some())
    }

    /// Deletes an index. Returns false when there is none.
    pub(crate) fn delete_index(&self, name: &str) -> Result<bool, Error> {
        let deleted = self.send("DELETE", &format!("/{}", segment(name)), Vec::new());
        Ok(existing(deleted).map_err(Trouble::of_idempotent)?.is_some())
    }

    /// Reads something about each index that `expression` names. The result is empty if there is none.
    fn of_each(&self, expression: &str, rest: &str) -> Result<BTreeMap<String, Value>, Error> {
        let found = self.get(&format!("/{}{rest}", segment(expression)));
        let found: BTreeMap<_, _> = found.map_err(Trouble::of_idempotent)?.unwrap_or_default();
        if !found.values().all(Value::is_object) {
            return Err(unexpected().of_idempotent());
        }
        Ok(found)
    }

    /// The indices for a name, an alias or a pattern, also hidden ones, each with its aliases.
    pub(crate) fn indices(&self, expression: &str) -> Result<BTreeMap<String, Aliases>, Error> {
        let found = self.of_each(expression, "/_alias?expand_wildcards=all")?;
        let aliases = |(name, index): (String, Value)| (name, or_default(&index["aliases"]));
        Ok(found.into_iter().map(aliases).collect())
    }

    /// The definitions of an index's fields. `None` if there is no index.
    pub(crate) fn fields(&self, index: &str) -> Result<Option<Map<String, Value>>, Error> {
        let found = self.of_each(index, "/_mapping")?.pop_first();
        Ok(found.map(|(_, index)| or_default(&index["mappings"]["properties"])))
    }

    /// Describes an index, or the one behind an alias. `None` if there is none.
    pub(crate) fn describe(&self, name: &str) -> Result<Option<Described>, Error> {
        let filter = "?filter_path=*.aliases,*.mappings._meta,*.mappings._source,*.settings.index";
        let found = self.of_each(name, filter)?.pop_first();
        Ok(found.map(|(name, index)| Described {
            name,
            identity: identity(&index["settings"]["index"]),
            meta: index["mappings"]["_meta"].clone(),
            aliases: or_default(&index["aliases"]),
            settings: of_operator(&index["settings"]["index"]),
            source: SourceFilter(index["mappings"]["_source"].clone()),
        }))
    }

    /// The UUID and history UUID of an index. `None` if there is no index, or the server omits its UUID.
    pub(crate) fn identity(&self, index: &str) -> Result<Option<String>, Error> {
        let filter = "?filter_path=*.settings.index.uuid,*.settings.index.history";
        let found = self.of_each(index, filter)?.pop_first();
        Ok(found.and_then(|(_, index)| identity(&index["settings"]["index"])))
    }

    /// Whether tombstones can skip the default pipeline of `index`, which may refuse or drop them for their
    /// lack of columns. They cannot if it may change ids or routing, even through other code, or if a final
    /// pipeline may rely on it.
    pub(crate) fn can_skip_pipeline(&self, index: &str, given: &Settings) -> Result<bool, Error> {
        const INDIRECT: [&str; 3] = [r#""id":"#, r#""pipeline":"#, "metadata("];
        if !settings::has_pipeline(&settings::configured(given), "default_pipeline") {
            return Ok(false);
        }
        let filter =
            "?filter_path=*.settings.index.default_pipeline,*.settings.index.final_pipeline";
        let found = self.of_each(index, filter)?;
        let found = found.into_values().next().unwrap_or_default();
        let pipeline =
            |kind: &str| (found["settings"]["index"][kind].as_str()).unwrap_or(NO_PIPELINE);
        if pipeline("final_pipeline") != NO_PIPELINE {
            return Ok(false);
        }
        let name = pipeline("default_pipeline");
        let text = match self.get::<Value>(&format!("/_ingest/pipeline/{}", segment(name))) {
            Ok(Some(found)) => found[name].to_string(),
            Ok(None) | Err(Trouble::Refused(_)) => return Ok(false),
            Err(trouble) => return Err(trouble.of_idempotent()),
        };
        let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
        let is_indirect = INDIRECT.iter().any(|part| text.contains(part));
        Ok(!is_indirect && !words.any(|word| matches!(word, "_id" | "_routing")))
    }

    /// Counts the documents that match, including the latest writes.
    pub(crate) fn count(&self, index: &str, query: &Value) -> Result<u64, Error> {
        // Unlike `_count`, a search lets `of_all_shards` notice shards that are still being restored.
        let search = json!({ "size": 0, "track_total_hits": true, "query": query });
        let path = format!("/{}/_search", segment(index));
        let count = || {
            self.refresh(index)?;
            let found: Value = parsed(&self.search(&path, &search)?)?;
            let count = found["hits"]["total"]["value"].as_u64();
            count.ok_or_else(unexpected)
        };
        count().map_err(Trouble::of_idempotent)
    }

    pub(crate) fn count_all(&self, index: &str) -> Result<u64, Error> {
        self.count(index, &json!({ "match_all": {} }))
    }

    /// All indices on the server that any sink of this kind has created, each with its owner.
    pub(crate) fn owners(&self) -> Result<Vec<(String, Owner)>, Trouble> {
        let path =
            format!("/_all/_mapping?expand_wildcards=all&filter_path=*.mappings._meta.{OWNER}");
        let found: BTreeMap<String, Value> = parsed(&self.send("GET", &path, Vec::new())?)?;
        let owned = found.into_iter().filter_map(|(name, index)| {
            let owner = Owner::deserialize(&index["mappings"]["_meta"][OWNER]);
            Some((name, owner.ok()?))
        });
        Ok(owned.collect())
    }

    /// Changes aliases: all actions are applied, or none.
    pub(crate) fn update_aliases(&self, actions: &[Value]) -> Result<(), Trouble> {
        let actions = json!({ "actions": actions });
        self.ask("POST", "/_aliases", &actions).map(drop)
    }

    /// Makes everything that was written to an index visible to searches.
    pub(crate) fn refresh(&self, index: &str) -> Result<(), Trouble> {
        self.refresh_all(&[index])
    }

    /// [`Self::refresh`] for several indices, in one request.
    pub(crate) fn refresh_all(&self, indices: &[&str]) -> Result<(), Trouble> {
        let indices = Vec::from_iter(indices.iter().map(|index| segment(index)));
        let path = format!("/{}/_refresh", indices.join(","));
        of_all_shards(self.send("POST", &path, Vec::new())?).map(drop)
    }
}
