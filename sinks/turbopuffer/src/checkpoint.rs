//! The control document: it holds the checkpoint, and names the incarnations that readers search.
//!
//! | attribute | what it is |
//! | --- | --- |
//! | `checkpoint` | the host's text; too long to filter on |
//! | `frontier` | every change before it is in the active namespaces; none before the first commit |
//! | `digest` | its SHA-256 in hexadecimal: what compare-and-set compares |
//! | `active` | the view's namespace; `active-<view>` for each of several views |
//! | `retired` | namespaces that were active once, oldest first |
//! | `retired_at` | when each of them was retired, in milliseconds since 1970 |
//! | `loading` | namespaces of snapshots that were started; only if the API key cannot list namespaces |
//! | `has_tenants` | true once `namespace` has been a template, so that there may be a registry |
//! | `float_numerics` | true if a `numeric` is a float even without typed values; absent if 0.1.9 or older created the document |
//! | `written_at` | milliseconds since 1970 |
//!
//! Every change is a patch that is conditional on the digest, and a patch never creates a document.
//! So nobody can bring a deleted document back, and no change can be based on an old state.

use std::cell::{Cell, RefCell};

use mz_sink_guest::convergent::{Commit, Incarnations, Retired, Stored, TextKey, digest};
use mz_sink_guest::{Clock, Error, Exchange, Failure, Http, Log};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::{CHECK_BASE_URL, Client, Found, Pending, Trouble, with_advice};
use crate::ids;
use crate::pointers::{Patch, Pointers};

/// The largest frontier that readers see, for a view that has ended: JavaScript rounds larger
/// numbers.
const MAX_FRONTIER: u64 = (1 << 53) - 1;

/// Where the control document of one sink id is.
pub(crate) struct ControlDocument {
    pub(crate) namespace: String,
    id: String,
    /// Whether `namespace` is a template, or has been one.
    pub(crate) has_tenants: Cell<bool>,
    /// Whether the document lacks `float_numerics`, so that its readers expect a `numeric` to be a string.
    pub(crate) has_string_numerics: Cell<bool>,
    pub(crate) pointers: Pointers,
    /// The attribute `loading`, as last read or written.
    loading: RefCell<Vec<String>>,
}

/// A document as a query returns it. A null attribute is left out.
#[derive(Deserialize)]
struct Document {
    checkpoint: Option<String>,
    digest: Option<String>,
    #[serde(default)]
    retired: Vec<String>,
    #[serde(default)]
    retired_at: Vec<u64>,
    #[serde(default)]
    loading: Vec<String>,
    has_tenants: Option<bool>,
    float_numerics: Option<bool>,
    /// These include the active namespaces.
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl ControlDocument {
    pub(crate) fn new(
        namespace: String,
        sink_id: &str,
        pointers: Pointers,
        has_tenants: bool,
    ) -> Self {
        ControlDocument {
            namespace,
            id: TextKey::bounded(sink_id, ids::MAX_LEN),
            has_tenants: Cell::new(has_tenants),
            has_string_numerics: Cell::new(false),
            pointers,
            loading: RefCell::default(),
        }
    }

    /// What an operator can do when a view's documents cannot be updated any more. They cannot be
    /// rebuilt from a checkpoint.
    pub(crate) fn start_again(&self) -> String {
        format!(
            "use a new `sink_id`, or delete document `{}` of namespace `{}`: both start again with \
             a snapshot",
            self.id, self.namespace
        )
    }

    /// The error for a namespace that does not exist, although the document names it.
    pub(crate) fn gone(&self, view: &str, namespace: &str) -> Error {
        Error::permanent(
            "no-namespace",
            format!(
                "namespace `{namespace}`, which the checkpoint names for view `{view}`, was deleted. \
                 A worker cannot rebuild it from the checkpoint: {}",
                self.start_again()
            ),
        )
    }

    /// The error for a view that was loaded and has no namespace.
    pub(crate) fn unnamed(&self, view: &str) -> Error {
        Error::permanent(
            "no-incarnation",
            format!(
                "the checkpoint names no namespace for view `{view}`, which was loaded before: \
                 document `{}` was edited manually",
                self.id
            ),
        )
        .advise(format!(
            "Restore the namespace name, or {}",
            self.start_again()
        ))
    }

    /// The error for a control namespace whose schema does not fit the control document.
    fn unfit(&self, failure: &Failure) -> Error {
        Error::permanent(
            "schema-conflict",
            format!(
                "cannot store the checkpoint in namespace `{}`: {}",
                self.namespace, failure.message
            ),
        )
        .advise("If something else uses that namespace, set `control_namespace` to another name")
    }

    /// Reads the document. Every write that was acknowledged before is visible.
    pub(crate) fn read<H: Http + Clock + Log>(
        &self,
        client: &Client<H>,
    ) -> Result<Option<Stored>, Error> {
        let documents = match client.find(&self.namespace, json!(["id", "Eq", self.id]), 1) {
            Ok(documents) => documents,
            Err(Trouble::SchemaConflict(failure)) => return Err(self.unfit(&failure)),
            Err(trouble) => return Err(trouble.of_idempotent()),
        };
        self.pointers.set_stored(Patch::new());
        self.loading.take();
        let document = documents.into_iter().next();
        document
            .map(|document| self.understand(document))
            .transpose()
    }

    /// Starts to read only the checkpoint, for [`Self::checkpoint_in`].
    pub(crate) fn start_read<H: Http + Clock + Log>(
        &self,
        client: &Client<H>,
    ) -> Pending<H::Exchange> {
        let query = json!({
            "rank_by": ["id", "asc"],
            "filters": ["id", "Eq", self.id],
            "limit": 1,
            "include_attributes": ["checkpoint"],
            "consistency": { "level": "strong" },
        });
        client.query_by_key(&self.namespace, &query)
    }

    /// Waits for the response to [`Self::start_read`].
    pub(crate) fn checkpoint_in(read: Pending<impl Exchange>) -> Result<Option<String>, Trouble> {
        match read.parse::<Found<Vec<Document>>>() {
            Err(Trouble::NoNamespace(_)) => Ok(None),
            found => Ok(found?.rows.pop().and_then(|document| document.checkpoint)),
        }
    }

    fn damaged(&self, how: &str) -> Error {
        Error::permanent(
            "damaged-checkpoint",
            format!(
                "document `{}` of namespace `{}` {how}",
                self.id, self.namespace
            ),
        )
        .advise(
            "delete it to start again with a snapshot; if something else uses that namespace, set \
             `control_namespace` to another name",
        )
    }

    fn understand(&self, document: Document) -> Result<Stored, Error> {
        let text = document.checkpoint.unwrap_or_default();
        if document.digest != Some(digest(&text)) {
            return Err(self.damaged("was not written by this sink"));
        }
        let active = self
            .pointers
            .read(&text, document.others)
            .map_err(|attribute| {
                self.damaged(&format!("has an invalid namespace name in `{attribute}`"))
            })?;
        self.loading.replace(document.loading);
        self.has_tenants
            .update(|known| known || document.has_tenants == Some(true));
        self.has_string_numerics
            .set(document.float_numerics != Some(true));
        let times = document.retired_at.into_iter().chain(std::iter::repeat(0));
        let retired = document.retired.into_iter().zip(times);
        Ok(Stored {
            text,
            incarnations: Incarnations {
                active,
                retired: retired
                    .map(|(name, at_ms)| Retired { name, at_ms })
                    .collect(),
            },
        })
    }

    /// Replaces `before` by `next`, or creates the document. The incarnations are written only if they
    /// have changed. Returns false when another document is stored.
    pub(crate) fn replace<H: Http + Clock + Log>(
        &self,
        client: &Client<H>,
        before: Option<&Stored>,
        next: &Stored,
        commit: Commit,
    ) -> Result<bool, Error> {
        let active = before.map_or(&[][..], |before| &before.incarnations.active);
        let pointers = self.pointers.patch(active, &next.incarnations.active);
        let mut request = match before {
            None => json!({
                "create_namespace": true,
                "upsert_rows": [self.row(next, Some(&pointers), commit)],
                "upsert_condition": ["id", "Eq", null],
            }),
            Some(before) => {
                let switches =
                    before.incarnations != next.incarnations || self.pointers.differs(&pointers);
                json!({
                    "create_namespace": false,
                    "patch_rows": [self.row(next, switches.then_some(&pointers), commit)],
                    "patch_condition": ["digest", "Eq", digest(&before.text)],
                })
            }
        };
        request["schema"] = Self::schema(&pointers);
        if before.is_none() && !self.has_string_numerics.get() {
            request["upsert_rows"][0]["float_numerics"] = json!(true);
            request["schema"]["float_numerics"] = json!("bool");
        }
        if self.has_tenants.get() {
            request["schema"]["has_tenants"] = json!("bool");
        }
        let written = client.write(&self.namespace, request.to_string().into_bytes());
        match written {
            Ok(written) if written.rows_upserted.max(written.rows_patched) == Some(1) => {
                self.pointers.set_stored(pointers);
                Ok(true)
            }
            Ok(_) => Ok(false),
            Err(Trouble::NoNamespace(failure)) if before.is_none() => {
                // This write creates the namespace, so the path must be wrong.
                Err(Error::Permanent(with_advice(failure, CHECK_BASE_URL)))
            }
            Err(Trouble::NoNamespace(_)) => Err(Error::Conflict(None)),
            Err(Trouble::MaybeProcessed(failure)) => Err(Error::Unknown(failure)),
            Err(Trouble::SchemaConflict(failure)) => Err(self.unfit(&failure)),
            Err(trouble) => Err(trouble.of_idempotent()),
        }
    }

    /// The namespaces of snapshots that were started. Some may be active, retired or deleted by now.
    pub(crate) fn loading(&self) -> Vec<String> {
        self.loading.borrow().clone()
    }

    /// Replaces [`Self::loading`], if the document has the text `expected`.
    pub(crate) fn set_loading<H: Http + Clock + Log>(
        &self,
        client: &Client<H>,
        expected: &str,
        names: Vec<String>,
    ) -> Result<bool, Error> {
        let request = json!({
            "create_namespace": false,
            "patch_rows": [{ "id": self.id, "loading": names }],
            "patch_condition": ["digest", "Eq", digest(expected)],
            "schema": { "loading": { "type": "[]string", "filterable": false } },
        });
        match client.write(&self.namespace, request.to_string().into_bytes()) {
            Ok(written) if written.rows_patched == Some(1) => {
                self.loading.replace(names);
                Ok(true)
            }
            Ok(_) | Err(Trouble::NoNamespace(_)) => Ok(false),
            Err(Trouble::SchemaConflict(failure)) => Err(self.unfit(&failure)),
            Err(trouble) => Err(trouble.of_idempotent()),
        }
    }

    /// Deletes the document, if it has the text `expected`.
    pub(crate) fn remove<H: Http + Clock + Log>(
        &self,
        client: &Client<H>,
        expected: &str,
    ) -> Result<(), Error> {
        let request = json!({
            "deletes": [self.id],
            "delete_condition": ["digest", "Eq", digest(expected)],
        });
        let deleted = client.write(&self.namespace, request.to_string().into_bytes());
        let deleted = deleted.map_err(Trouble::of_idempotent)?;
        match deleted.rows_deleted.unwrap_or(0) {
            0 => match self.read(client)? {
                // The document is gone, so an earlier attempt has already deleted it.
                None => Ok(()),
                found => Err(Error::Conflict(found.map(|stored| stored.text))),
            },
            _ => Ok(()),
        }
    }

    fn row(&self, next: &Stored, pointers: Option<&Patch>, commit: Commit) -> Value {
        let mut row = json!({
            "id": self.id,
            "checkpoint": next.text,
            "digest": digest(&next.text),
            "frontier": commit.frontier.map(|frontier| frontier.min(MAX_FRONTIER)),
            "written_at": commit.at_ms,
        });
        if self.has_tenants.get() {
            row["has_tenants"] = json!(true);
        }
        if let Some(pointers) = pointers {
            for (attribute, namespace) in pointers {
                row[attribute] = json!(namespace);
            }
            let retired = next.incarnations.retired.iter();
            row["retired"] = retired.clone().map(|r| json!(r.name)).collect();
            row["retired_at"] = retired.map(|r| json!(r.at_ms)).collect();
        }
        row
    }

    fn schema(pointers: &Patch) -> Value {
        let mut schema = json!({
            "id": "string",
            "checkpoint": { "type": "string", "filterable": false },
            "digest": "string",
            "frontier": "uint",
            "retired": { "type": "[]string", "filterable": false },
            "retired_at": { "type": "[]uint", "filterable": false },
            "written_at": "uint",
        });
        for attribute in pointers.keys() {
            schema[attribute] = json!("string");
        }
        schema
    }
}
