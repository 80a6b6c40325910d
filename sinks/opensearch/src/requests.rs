//! The requests about indices, aliases and documents that are not rows.

use std::collections::BTreeMap;

use mz_sink_guest::convergent::digest;
use mz_sink_guest::{Error, Http, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::client::{Client, Trouble, of_all_shards, unexpected};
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
    index
        .strip_prefix(&format!("{alias}-"))
        .is_some_and(|digits| {
            digits.len() == NAME_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
}

/// The alias through which the document in a control index is changed.
pub(crate) fn document_alias(index: &str) -> String {
    format!("{index}-document")
}

/// The name of [`Owner`] in the `_meta` of a mapping.
const OWNER: &str = "mz_wasm_sink";

/// Aliases with their definitions.
pub(crate) type Aliases = BTreeMap<String, Value>;

/// Which sink has created an index. The mapping of the index has it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) sink_id: String,
    /// The alias of the index with its checkpoint.
    pub(crate) control: String,
}

impl Owner {
    /// The `_meta` of a mapping.
    pub(crate) fn meta(&self) -> Value {
        json!({ OWNER: self })
    }
}

#[derive(Default, Deserialize)]
struct Aliased {
    #[serde(default)]
    aliases: Aliases,
}

#[derive(Default, Deserialize)]
struct Mapped {
    #[serde(default)]
    mappings: Mappings,
}

#[derive(Default, Deserialize)]
struct Mappings {
    #[serde(default)]
    properties: Map<String, Value>,
    #[serde(rename = "_meta", default)]
    meta: Map<String, Value>,
}

/// The properties of an index that restores and templates affect.
#[derive(Default)]
pub(crate) struct Described {
    pub(crate) name: String,
    /// Its UUID and history UUID.
    pub(crate) identity: String,
    pub(crate) aliases: Aliases,
    pub(crate) source: SourceFilter,
    /// The settings that an operator can choose, with dotted names.
    pub(crate) settings: Map<String, Value>,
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
    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Trouble> {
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

    /// Creates an index. Returns false if it exists already.
    pub(crate) fn create_index(&self, name: &str, definition: &Value) -> Result<bool, Trouble> {
        match self.ask("PUT", &format!("/{}", segment(name)), definition) {
            Ok(_) => Ok(true),
            Err(Trouble::Refused(refusal))
                if refusal.kind == "resource_already_exists_exception" =>
            {
                Ok(false)
            }
            Err(Trouble::Refused(mut refusal)) if refusal.failure.code == "refused" => {
                let hint = ". Check `settings` and `fields`, and the index templates of the server for \
                            this name";
                refusal.failure.message.push_str(hint);
                Err(Trouble::Refused(refusal))
            }
            Err(trouble) => Err(trouble),
        }
    }

    /// Adds fields to an index. Returns false if there is no index.
    pub(crate) fn put_mapping(&self, index: &str, mapping: &Value) -> Result<bool, Trouble> {
        let path = format!("/{}/_mapping", segment(index));
        let added = self.ask(
            "PUT",
            &path,
            &json!({ "properties": mapping["properties"] }),
        );
        Ok(existing(added)?.is_some())
    }

    /// Deletes an index. Returns false when there is none.
    pub(crate) fn delete_index(&self, name: &str) -> Result<bool, Trouble> {
        let deleted = self.send("DELETE", &format!("/{}", segment(name)), Vec::new());
        Ok(existing(deleted)?.is_some())
    }

    /// The indices for a name, an alias or a pattern, also hidden ones, each with its aliases.
    pub(crate) fn indices(&self, expression: &str) -> Result<BTreeMap<String, Aliases>, Trouble> {
        let path = format!("/{}/_alias?expand_wildcards=all", segment(expression));
        let found: BTreeMap<String, Aliased> = self.get(&path)?.unwrap_or_default();
        let found = found.into_iter();
        Ok(found.map(|(index, found)| (index, found.aliases)).collect())
    }

    /// The definitions of an index's fields. `None` if there is no index.
    pub(crate) fn fields(&self, index: &str) -> Result<Option<Map<String, Value>>, Trouble> {
        let path = format!("/{}/_mapping", segment(index));
        let found: Option<BTreeMap<String, Mapped>> = self.get(&path)?;
        let index = found.map(|found| found.into_values().next().unwrap_or_default());
        Ok(index.map(|index| index.mappings.properties))
    }

    /// Describes an index, or the one behind an alias. `None` if there is none.
    pub(crate) fn describe(&self, name: &str) -> Result<Option<Described>, Error> {
        let path = format!(
            "/{}?filter_path=*.aliases,*.mappings._source,*.settings.index",
            segment(name)
        );
        let found = self.get(&path).map_err(Trouble::of_idempotent)?;
        let mut found: BTreeMap<String, Value> = found.unwrap_or_default();
        let Some((name, index)) = found.pop_first() else {
            return Ok(None);
        };
        let settings = &index["settings"]["index"];
        let uuid = settings["uuid"].as_str();
        let uuid = uuid.ok_or_else(|| unexpected().of_idempotent())?;
        let history = settings["history"]["uuid"].as_str().unwrap_or_default();
        Ok(Some(Described {
            name,
            identity: format!("{uuid}/{history}"),
            aliases: Aliases::deserialize(&index["aliases"]).unwrap_or_default(),
            settings: crate::settings::of_operator(settings),
            source: SourceFilter(index["mappings"]["_source"].clone()),
        }))
    }

    /// Counts the documents that match, including the latest writes.
    pub(crate) fn count(&self, index: &str, query: &Value) -> Result<u64, Trouble> {
        self.refresh(index)?;
        // Unlike `_count`, a search lets `of_all_shards` notice shards that are still being restored.
        let search = json!({ "size": 0, "track_total_hits": true, "query": query });
        let response = self.search(&format!("/{}/_search", segment(index)), &search)?;
        let found: Value = parsed(&response)?;
        found["hits"]["total"]["value"]
            .as_u64()
            .ok_or_else(unexpected)
    }

    pub(crate) fn count_all(&self, index: &str) -> Result<u64, Error> {
        let count = self.count(index, &json!({ "match_all": {} }));
        count.map_err(Trouble::of_idempotent)
    }

    /// All indices on the server that any sink of this kind has created, each with its owner.
    pub(crate) fn owners(&self) -> Result<Vec<(String, Owner)>, Trouble> {
        let path =
            format!("/_all/_mapping?expand_wildcards=all&filter_path=*.mappings._meta.{OWNER}");
        let found: BTreeMap<String, Mapped> = parsed(&self.send("GET", &path, Vec::new())?)?;
        let owned = found.into_iter().filter_map(|(index, mut found)| {
            let owner = found.mappings.meta.remove(OWNER)?;
            Some((index, serde_json::from_value(owner).ok()?))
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
        let path = format!("/{}/_refresh", segment(index));
        self.send("POST", &path, Vec::new())
            .and_then(of_all_shards)
            .map(drop)
    }
}
