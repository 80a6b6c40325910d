//! The control index, which stores the control documents of one or more sinks.
//!
//! ```text
//!  reads, and a document's creation ─► docs-control ───────────────────────┐
//!                                                                          ├─► index docs-control-0123456789ab
//!  replacements ─────────────────────► docs-control-0123456789ab-document ─┘
//! ```
//!
//! Sequence numbers restart if an index is deleted and created again, so a stale compare-and-set could succeed
//! in the new index. Each control index therefore has a unique name, and a replacement addresses only the index
//! from which the document was read. It does so through the *document alias*, because a write to the name of a
//! deleted index would create that index again.

use mz_sink_guest::{Error, Http};
use serde_json::json;

use super::Document;
use crate::client::{Client, Trouble};
use crate::requests::{control_index_name, document_alias, existing, is_control_index};
use crate::templates::control_mapping;

impl Document {
    /// Whether the control index exists. Fails if the name of its alias belongs to something else.
    pub(crate) fn has_index<H: Http>(&self, client: &Client<H>) -> Result<bool, Error> {
        let indices = client.indices(&self.alias)?;
        if indices.contains_key(&self.alias) {
            return Err(self.name_taken("an index has this name, and the sink needs an alias"));
        }
        let is_control = |index: &String| is_control_index(index, &self.alias);
        if !indices.keys().all(is_control) {
            return Err(self.name_taken("this alias belongs to an index that no sink created"));
        }
        Ok(!indices.is_empty())
    }

    /// Creates the control index, unless it exists. Its unique name is derived from the first `checkpoint`.
    pub(super) fn create_index<H: Http>(
        &self,
        client: &Client<H>,
        checkpoint: &str,
    ) -> Result<(), Error> {
        if self.has_index(client)? {
            return Ok(());
        }
        let name = control_index_name(&self.alias, checkpoint);
        let definition = json!({
            "settings": self.settings,
            "mappings": control_mapping(),
            "aliases": {
                self.alias.clone(): { "is_write_index": true, "is_hidden": true },
                document_alias(&name): { "is_hidden": true },
            },
        });
        match client.create_index(&name, &definition) {
            // Another worker was faster: the server refuses a second write index for an alias.
            Err(Trouble::Refused(refusal)) if refusal.kind == "illegal_state_exception" => Ok(()),
            created => created.map_err(Trouble::of_idempotent),
        }
    }

    /// Hides the alias of an older control index, so that readers who search a pattern such as `docs-*` do not
    /// get the control documents.
    pub(crate) fn hide_alias<H: Http>(&self, client: &Client<H>) -> Result<(), Error> {
        for (index, aliases) in client.indices(&self.alias)? {
            let Some(mut add) = aliases.get(&self.alias).cloned() else {
                continue;
            };
            if add["is_hidden"] != true && is_control_index(&index, &self.alias) {
                add["index"] = json!(index);
                add["alias"] = json!(self.alias);
                add["is_hidden"] = json!(true);
                let hidden = client.update_aliases(&[json!({ "add": add })]);
                hidden.map_err(Trouble::of_idempotent)?;
            }
        }
        Ok(())
    }

    /// Adds the document alias to the index of the known document. An older control index lacks that alias,
    /// and somebody may have removed it. Returns false if no document is known, or its index is gone.
    pub(super) fn restore_document_alias<H: Http>(
        &self,
        client: &Client<H>,
    ) -> Result<bool, Error> {
        let Some(known) = &self.known else {
            return Ok(false);
        };
        let alias = document_alias(&known.index);
        let add = json!({ "add": { "index": known.index, "alias": alias, "is_hidden": true } });
        let added = existing(client.update_aliases(&[add])).map_err(Trouble::of_idempotent)?;
        Ok(added.is_some())
    }

    /// The error for a `control_index` that names an unrelated index or alias.
    pub(super) fn name_taken(&self, why: &str) -> Error {
        let message = format!("cannot store the checkpoint in `{}`: {why}", self.alias);
        Error::permanent("control-index-taken", message)
            .advise("If something else uses that name, set `control_index` to another one")
    }
}
