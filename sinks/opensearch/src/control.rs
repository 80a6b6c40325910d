//! The control document: it holds the checkpoint, and names the indices behind the aliases.
//!
//! | field | what it is |
//! | --- | --- |
//! | `checkpoint` | the host's text |
//! | `frontier` | every change before it is in the active indices; null before the first commit |
//! | `active` | the index of each view, by the view's name |
//! | `retired` | indices that were active once, and since when they are not |
//! | `form` | the settings `routing` and `rename` that the documents were written with |
//! | `forms` | the same for each view where it differs from `form` |
//! | `aliases` | the view of each alias from a time with another number of views |
//! | `indices` | the [`IndexState`] of each active index |
//! | `awaits_snapshot` | an index cannot be used any more, and an operator has asked for a snapshot |
//! | `written_at` | milliseconds since 1970 |
//!
//! Every change is conditional on the sequence number and the primary term of the document that was
//! read. Those restart if the index is deleted and recreated. So each control index has a unique
//! name behind an alias, and a change addresses that index only: a worker that knows only the
//! deleted index cannot change the document in the new one. The change goes through a second alias
//! that only this index has, because the server would otherwise auto-create the deleted index.

use std::collections::BTreeMap;

use mz_sink_guest::convergent::{Commit, Incarnations, Retired, Stored, TextKey};
use mz_sink_guest::{Error, Http, View};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::client::{Client, Trouble};
use crate::config::{self, Config};
use crate::fields::MAX_ID_LEN;
use crate::requests::{
    Found, control_index_name, document_alias, existing, is_control_index, parsed, segment,
};
use crate::restores::IndexState;
use crate::settings;
use crate::templates::control_mapping;

/// The largest frontier that readers see, for a view that has ended: JavaScript rounds larger numbers.
const MAX_FRONTIER: u64 = (1 << 53) - 1;

/// What an operator can do when the documents of a view cannot be updated any more. They cannot be
/// rebuilt from a checkpoint.
pub(crate) const START_AGAIN: &str =
    "run `checkpoint reset` for this sink, which starts again with a snapshot";

/// Where the control document is, and which state of it is known.
#[derive(Clone)]
pub(crate) struct Document {
    alias: String,
    id: String,
    pub(crate) views: Vec<View>,
    /// The setting `index`.
    index: String,
    /// Settings of the index, if it must be created.
    settings: Map<String, Value>,
    /// The settings that determine the routing and the field names of documents. If they changed,
    /// existing documents could not be found or would look different.
    form: Value,
    /// As last read or written; `None` when there is no document.
    known: Option<Found>,
    /// By index: as last read, with the changes that the next commit stores.
    pub(crate) states: BTreeMap<String, IndexState>,
}

#[derive(Serialize, Deserialize)]
struct Content {
    checkpoint: String,
    frontier: Option<u64>,
    active: Map<String, Value>,
    #[serde(default)]
    retired: Vec<RetiredIndex>,
    /// See [`Document::form`]. Earlier versions have not written it.
    #[serde(default)]
    form: Option<Value>,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    forms: Map<String, Value>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    aliases: BTreeMap<String, String>,
    #[serde(default)]
    indices: BTreeMap<String, IndexState>,
    #[serde(default)]
    awaits_snapshot: bool,
    written_at: u64,
}

#[derive(Serialize, Deserialize)]
struct RetiredIndex {
    index: String,
    at: u64,
}

impl Document {
    pub(crate) fn new(alias: String, sink_id: &str, views: Vec<View>, config: &Config) -> Self {
        Document {
            alias,
            id: TextKey::bounded(sink_id, MAX_ID_LEN),
            views,
            index: config.index.clone(),
            settings: settings::of_control(&config.settings),
            form: json!({ "routing": config.routing, "rename": config.rename }),
            known: None,
            states: BTreeMap::new(),
        }
    }

    /// Whether a snapshot will replace what is in the indices, even if they cannot be used any more.
    pub(crate) fn awaits_snapshot(&self) -> bool {
        let known = self.known.as_ref();
        known.is_some_and(|found| found.source["awaits_snapshot"] == true)
    }

    /// The entries of an object in the stored document.
    fn entries(&self, field: &'static str) -> impl Iterator<Item = (&String, &Value)> {
        let known = self.known.iter();
        known.flat_map(move |found| found.source[field].as_object().into_iter().flatten())
    }

    /// The active indices in the stored document, including those of views that were removed since.
    pub(crate) fn indices(&self) -> impl Iterator<Item = String> {
        self.entries("active")
            .filter_map(|(_, index)| Some(index.as_str()?.to_owned()))
    }

    /// The view of each alias that readers may know from earlier configurations.
    pub(crate) fn former_aliases(&self) -> BTreeMap<String, String> {
        let stored = self
            .entries("aliases")
            .filter_map(|(alias, view)| Some((alias.clone(), view.as_str()?.to_owned())));
        let mut aliases: BTreeMap<_, _> = stored.collect();
        let count = self.entries("active").count();
        for (view, _) in self.entries("active") {
            aliases.insert(config::alias(&self.index, view, count), view.clone());
        }
        for view in &self.views {
            aliases.remove(&config::alias(&self.index, &view.name, self.views.len()));
        }
        aliases
    }

    fn stored_form(&self, view: &str) -> Option<&Value> {
        let source = &self.known.as_ref()?.source;
        source["forms"]
            .get(view)
            .or(source.get("form"))
            .filter(|form| !form.is_null())
    }

    /// Refuses settings that do not fit the documents of a view.
    pub(crate) fn check_form(&self, view: usize) -> Result<(), Error> {
        let view = &self.views[view];
        let effect = |form: &Value| {
            let routing = form["routing"]
                .as_str()
                .filter(|name| view.has_setting(name));
            let names = view.columns.iter().map(|column| {
                view.setting(column, |name| form["rename"].get(name))
                    .cloned()
            });
            (routing.map(str::to_owned), names.collect::<Vec<_>>())
        };
        let stored = self.stored_form(&view.name);
        let Some(form) = stored.filter(|form| effect(form) != effect(&self.form)) else {
            return Ok(());
        };
        let message = format!(
            "the documents were written with different `routing` or `rename` settings: {form}. \
             Change them back, or run `mz-wasm-sink resnapshot`"
        );
        Err(Error::permanent("schema-conflict", message))
    }

    /// Reads the document. Every write that was acknowledged before is visible.
    pub(crate) fn read<H: Http>(&mut self, client: &Client<H>) -> Result<Option<Stored>, Error> {
        let found = client.document(&self.alias, &self.id);
        self.known = found.map_err(|trouble| self.unfit(trouble))?;
        let Some(found) = &self.known else {
            return Ok(None);
        };
        let content = Content::deserialize(&found.source).ok();
        match &content {
            Some(content) => self.states.clone_from(&content.indices),
            // Deleting the document would not help if the index drops its fields.
            None => drop(client.control_index(&self.alias)?),
        }
        let content = content.and_then(|content| self.understood(content));
        content.map(Some).ok_or_else(|| {
            Error::permanent(
                "damaged-checkpoint",
                format!(
                    "document `{}` of `{}` was not written by this sink: delete it to start again with \
                     a snapshot; if something else uses that index, set `control_index` to another \
                     name",
                    self.id, self.alias
                ),
            )
        })
    }

    fn understood(&self, content: Content) -> Option<Stored> {
        let active = |view: &View| match content.active.get(&view.name) {
            None | Some(Value::Null) => Some(None),
            Some(Value::String(index)) => Some(Some(index.clone())),
            Some(_) => None,
        };
        let retired = content.retired.into_iter().map(|retired| Retired {
            name: retired.index,
            at_ms: retired.at,
        });
        Some(Stored {
            text: content.checkpoint,
            incarnations: Incarnations {
                active: self.views.iter().map(active).collect::<Option<_>>()?,
                retired: retired.collect(),
            },
        })
    }

    /// Replaces the known document, or creates it. Returns false if the stored document has changed
    /// or is gone.
    pub(crate) fn replace<H: Http>(
        &mut self,
        client: &Client<H>,
        next: &Stored,
        commit: Commit,
        awaits_snapshot: bool,
    ) -> Result<bool, Error> {
        let mut content = self.content(next, commit);
        content.awaits_snapshot = awaits_snapshot;
        let source = json!(content);
        let path = match &self.known {
            None => {
                self.create_index(client, next)?;
                client.prepare_control_index(&self.alias)?;
                let alias = segment(&self.alias);
                let id = segment(&self.id);
                format!("/{alias}/_create/{id}?require_alias=true")
            }
            Some(known) => {
                self.path_if_unchanged(&document_alias(&known.index), known) + "&require_alias=true"
            }
        };
        let mut written = client.ask("PUT", &path, &source);
        if matches!(&written, Err(Trouble::Refused(refusal)) if refusal.is_missing())
            && self.restore_alias(client)?
        {
            written = client.ask("PUT", &path, &source);
        }
        match written.and_then(|response| parsed(&response)) {
            Ok(found) => {
                self.known = Some(Found { source, ..found });
                Ok(true)
            }
            Err(Trouble::Refused(refusal)) if refusal.status == 409 || refusal.is_missing() => {
                Ok(false)
            }
            Err(Trouble::MaybeProcessed(failure)) => Err(Error::Unknown(failure)),
            Err(trouble) => Err(self.unfit(trouble)),
        }
    }

    /// The path of a request that changes the document only if it is still `known`.
    fn path_if_unchanged(&self, index: &str, known: &Found) -> String {
        let index = segment(index);
        let id = segment(&self.id);
        let seq_no = known.seq_no;
        let term = known.primary_term;
        format!("/{index}/_doc/{id}?if_seq_no={seq_no}&if_primary_term={term}")
    }

    /// Adds the alias for writes to the known control index, because an earlier version created the
    /// index without it, or somebody has removed it. Returns false if the index is gone.
    fn restore_alias<H: Http>(&self, client: &Client<H>) -> Result<bool, Error> {
        let Some(Found { index, .. }) = &self.known else {
            return Ok(false);
        };
        let alias = document_alias(index);
        let add = json!({ "add": { "index": index, "alias": alias, "is_hidden": true } });
        let added = existing(client.update_aliases(&[add]));
        Ok(added.map_err(Trouble::of_idempotent)?.is_some())
    }

    /// Deletes the document that is known. Returns false when another one is stored.
    pub(crate) fn remove<H: Http>(&mut self, client: &Client<H>) -> Result<bool, Error> {
        let Some(known) = &self.known else {
            return Ok(true);
        };
        let path = self.path_if_unchanged(&known.index, known);
        match client.send("DELETE", &path, Vec::new()) {
            Ok(_) => Ok(true),
            Err(Trouble::Refused(refusal)) if refusal.status == 409 || refusal.is_missing() => {
                Ok(false)
            }
            Err(trouble) => Err(trouble.of_idempotent()),
        }
    }

    fn content(&self, next: &Stored, commit: Commit) -> Content {
        let names = self.views.iter().map(|view| &view.name);
        let active = names.zip(&next.incarnations.active);
        let retired = next.incarnations.retired.iter();
        // A view that keeps its index also keeps its stored `form`.
        let known = self.known.as_ref().map(|found| &found.source);
        let stays = |(view, index): (&String, &Option<String>)| {
            let before = known.and_then(|known| known["active"][view].as_str());
            before.is_some() && before == index.as_deref()
        };
        let form = known.map(|known| &known["form"]);
        let form = form.filter(|form| !form.is_null() && active.clone().any(stays));
        let form = form.unwrap_or(&self.form);
        let forms = active.clone().filter_map(|(view, index)| {
            let own = if stays((view, index)) {
                self.stored_form(view)
            } else {
                None
            };
            let own = own.unwrap_or(&self.form);
            (own != form).then(|| (view.clone(), own.clone()))
        });
        let mut indices = self.states.clone();
        indices.retain(|index, _| next.incarnations.is_active(index));
        Content {
            indices,
            forms: forms.collect(),
            aliases: self.former_aliases(),
            checkpoint: next.text.clone(),
            frontier: commit.frontier.map(|frontier| frontier.min(MAX_FRONTIER)),
            active: active
                .map(|(view, index)| (view.clone(), json!(index)))
                .collect(),
            retired: retired
                .map(|retired| RetiredIndex {
                    index: retired.name.clone(),
                    at: retired.at_ms,
                })
                .collect(),
            form: Some(form.clone()),
            awaits_snapshot: false,
            written_at: commit.at_ms,
        }
    }

    /// Whether the alias has an index. Fails if its name belongs to something else.
    pub(crate) fn has_index<H: Http>(&self, client: &Client<H>) -> Result<bool, Error> {
        let existing = client.indices(&self.alias)?;
        if existing.contains_key(&self.alias) {
            return Err(self.taken("an index has this name, and the sink needs an alias"));
        }
        let is_control = |index: &String| is_control_index(index, &self.alias);
        if !existing.keys().all(is_control) {
            return Err(self.taken("this alias belongs to an index that no sink created"));
        }
        Ok(!existing.is_empty())
    }

    /// Creates the index, unless the alias has one. Of several workers that try this at the same time,
    /// only one can succeed, because an alias has one index for writes.
    fn create_index<H: Http>(&self, client: &Client<H>, next: &Stored) -> Result<(), Error> {
        if self.has_index(client)? {
            return Ok(());
        }
        let name = control_index_name(&self.alias, &next.text);
        let definition = json!({
            "settings": self.settings,
            "mappings": control_mapping(),
            "aliases": {
                self.alias.clone(): { "is_write_index": true },
                document_alias(&name): { "is_hidden": true },
            },
        });
        match client.create_index(&name, &definition) {
            Err(Trouble::Refused(refusal)) if refusal.kind == "illegal_state_exception" => Ok(()),
            created => created.map_err(Trouble::of_idempotent),
        }
    }

    /// The error if the control index's name belongs to an unrelated index or alias.
    fn taken(&self, why: &str) -> Error {
        let message = format!(
            "cannot store the checkpoint in `{}`: {why}. If something else uses that name, set \
             `control_index` to another one",
            self.alias
        );
        Error::permanent("control-index-taken", message)
    }

    fn unfit(&self, trouble: Trouble) -> Error {
        match trouble {
            Trouble::Refused(refusal) if refusal.status == 400 => {
                self.taken(&refusal.failure.message)
            }
            trouble => trouble.of_idempotent(),
        }
    }
}
