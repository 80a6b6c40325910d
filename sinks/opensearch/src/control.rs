//! Reads and replaces the control document, which holds the checkpoint and names the indices behind the
//! aliases.
//!
//! | module | subject |
//! | --- | --- |
//! | [`content`] | the fields of the document |
//! | [`form`] | the settings that shape the documents, as the document records them |
//! | [`index`] | the control index, which stores the document |
//!
//! Every change is a compare-and-set on the sequence number and the primary term of the document that was
//! last read or written.

mod content;
mod form;
mod index;

use std::collections::BTreeMap;

use mz_sink_guest::convergent::{Commit, Stored, TextKey};
use mz_sink_guest::{Error, Http, View};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::{Client, Trouble};
use crate::config::Config;
use crate::fields::MAX_ID_LEN;
use crate::requests::{Found, document_alias, parsed, segment};
use crate::restores::IndexState;
use crate::settings::{self, Settings};

use content::Content;

/// What an operator can do when the documents of a view cannot be updated any more. They cannot be
/// rebuilt from a checkpoint.
pub(crate) const START_AGAIN: &str =
    "run `checkpoint reset` for this sink, which starts again with a snapshot";

/// The address of a sink's control document, and the version of the document that this worker knows.
#[derive(Clone)]
pub(crate) struct Document {
    /// The alias of the control index.
    alias: String,
    /// The id of the document.
    id: String,
    /// The configured views.
    pub(crate) views: Vec<View>,
    /// The setting `index`, from which the aliases of readers get their names.
    index: String,
    /// The settings for a new control index.
    settings: Settings,
    /// The configured [form].
    form: Value,
    /// The document as it was last read or written; `None` if there is no document.
    known: Option<Found>,
    /// The state of each index by its name, including the changes that the next commit will store.
    pub(crate) states: BTreeMap<String, IndexState>,
}

impl Document {
    /// `routes` are the [recorded](crate::routes::recorded) routes of the views.
    pub(crate) fn new(
        alias: String,
        sink_id: &str,
        views: Vec<View>,
        config: &Config,
        routes: Map<String, Value>,
    ) -> Self {
        Document {
            alias,
            id: TextKey::bounded(sink_id, MAX_ID_LEN),
            views,
            index: config.index.clone(),
            settings: settings::of_control(&config.settings),
            form: form::configured(config, routes),
            known: None,
            states: BTreeMap::new(),
        }
    }

    /// Reads the document. The read sees every write that the server has acknowledged.
    pub(crate) fn read<H: Http>(&mut self, client: &Client<H>) -> Result<Option<Stored>, Error> {
        let found = client.document(&self.alias, &self.id);
        self.known = found.map_err(|trouble| self.explain(trouble))?;
        let Some(known) = &self.known else {
            return Ok(None);
        };
        let Ok(content) = Content::deserialize(&known.source) else {
            // If a template makes the index drop the document's fields, this fails with better advice.
            client.control_index(&self.alias)?;
            return Err(self.damaged());
        };
        self.states.clone_from(&content.indices);
        match content.into_stored(&self.views) {
            Some(stored) => Ok(Some(stored)),
            None => Err(self.damaged()),
        }
    }

    /// Replaces the known document, or creates the document if none is known. Returns false if another
    /// worker has created, changed or deleted the document meanwhile.
    pub(crate) fn replace<H: Http>(
        &mut self,
        client: &Client<H>,
        next: &Stored,
        commit: Commit,
        awaits_snapshot: bool,
    ) -> Result<bool, Error> {
        let source = json!(self.next_content(next, commit, awaits_snapshot));
        if self.known.is_none() {
            self.create_index(client, &next.text)?;
            client.prepare_control_index(&self.alias)?;
        }
        let path = self.write_path();
        let mut written = client.ask("PUT", &path, &source);
        let lacks_alias =
            matches!(&written, Err(Trouble::Refused(refusal)) if refusal.is_missing());
        if lacks_alias && self.restore_document_alias(client)? {
            written = client.ask("PUT", &path, &source);
        }
        match written.and_then(|response| parsed(&response)) {
            Ok(version) => {
                self.known = Some(Found { source, ..version });
                Ok(true)
            }
            Err(trouble) if is_lost_race(&trouble) => Ok(false),
            Err(Trouble::MaybeProcessed(failure)) => Err(Error::Unknown(failure)),
            Err(trouble) => Err(self.explain(trouble)),
        }
    }

    /// Deletes the known document. Returns false if another worker has changed or deleted it meanwhile.
    pub(crate) fn remove<H: Http>(&mut self, client: &Client<H>) -> Result<bool, Error> {
        let Some(known) = &self.known else {
            return Ok(true);
        };
        let path = self.path_if_unchanged(&known.index, known);
        match client.send("DELETE", &path, Vec::new()) {
            Ok(_) => Ok(true),
            Err(trouble) if is_lost_race(&trouble) => Ok(false),
            Err(trouble) => Err(trouble.of_idempotent()),
        }
    }

    /// The path of a write that succeeds only if the stored document is the known one, or if both are absent.
    /// `require_alias` keeps the server from creating a deleted control index again.
    fn write_path(&self) -> String {
        let Some(known) = &self.known else {
            let alias = segment(&self.alias);
            let id = segment(&self.id);
            return format!("/{alias}/_create/{id}?require_alias=true");
        };
        let path = self.path_if_unchanged(&document_alias(&known.index), known);
        format!("{path}&require_alias=true")
    }

    /// The path of a request that changes the document in `index` only if that document is still `known`.
    fn path_if_unchanged(&self, index: &str, known: &Found) -> String {
        let index = segment(index);
        let id = segment(&self.id);
        let seq_no = known.seq_no;
        let term = known.primary_term;
        format!("/{index}/_doc/{id}?if_seq_no={seq_no}&if_primary_term={term}")
    }

    /// Converts a failed request for the document. A typed 400 shows that the alias is not the sink's own.
    fn explain(&self, trouble: Trouble) -> Error {
        match trouble {
            Trouble::Refused(refusal) if refusal.status == 400 && !refusal.kind.is_empty() => {
                self.name_taken(&refusal.failure.message)
            }
            trouble => trouble.of_idempotent(),
        }
    }

    fn damaged(&self) -> Error {
        let message = format!(
            "document `{}` of `{}` was not written by this sink",
            self.id, self.alias
        );
        Error::permanent("damaged-checkpoint", message).advise(
            "delete it to start again with a snapshot; if something else uses that index, set \
             `control_index` to another name",
        )
    }
}

/// Whether a compare-and-set has failed because the document has changed, or is gone.
fn is_lost_race(trouble: &Trouble) -> bool {
    matches!(trouble, Trouble::Refused(refusal) if refusal.status == 409 || refusal.is_missing())
}
