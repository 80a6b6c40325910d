//! The documents of the control namespace that record tenants' namespaces. Readers depend on this format.
//!
//! | id | attributes |
//! | --- | --- |
//! | `snapshot/<sink id>/<incarnation>` | `incarnation`, `tenant_type`, `template` (empty once `retire` has started), [`schema_progress`](crate::schema_updates) |
//! | `tenant/<incarnation>/<tenant>` | `created`, `pending_since` |
//!
//! Sink id and incarnation are shortened digests. Queries filter only on ids, because a filter on an
//! attribute fails until a write has declared it.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};

use mz_sink_guest::convergent::digest;
use mz_sink_guest::{Clock, Error, Http, Log};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::template;
use crate::client::{Client, Trouble, Written};
use crate::schema::Table;
use crate::sink::Turbopuffer;

/// The maximum number of documents in one request.
pub(crate) const PAGE: usize = 1000;

/// Keeps ids below turbopuffer's 64 bytes.
const DIGEST_LEN: usize = 20;

/// What an instance knows of the registry.
pub(crate) struct RegistryState {
    snapshot_prefix: String,
    /// By incarnation; `None` for a single namespace. Only `retire` changes a template.
    templates: RefCell<BTreeMap<String, Option<String>>>,
    /// The namespaces that are marked as created.
    pub(super) created: RefCell<HashSet<String>>,
}

impl RegistryState {
    pub(crate) fn new(sink_id: &str) -> Self {
        Self {
            snapshot_prefix: format!("snapshot/{}/", short_digest(sink_id)),
            templates: RefCell::default(),
            created: RefCell::default(),
        }
    }
}

/// The document of one tenant in one incarnation.
#[derive(Deserialize)]
pub(crate) struct Registration {
    id: String,
    /// Whether the namespace must exist. No row is written before this is set.
    #[serde(default)]
    pub(crate) created: bool,
    /// Set while a request to create the namespace may still arrive, in milliseconds since 1970.
    pub(super) pending_since: Option<u64>,
}

impl Registration {
    pub(crate) fn tenant(&self) -> &str {
        self.id.rsplit('/').next().unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct Snapshot {
    incarnation: String,
    template: String,
    schema_progress: Option<String>,
}

/// The requests to the registry. All are idempotent.
pub(crate) struct Registry<'a, H> {
    client: &'a Client<H>,
    namespace: &'a str,
    /// The setting `namespace`.
    template: &'a str,
    state: &'a RegistryState,
    /// A sink that never had a template makes no requests.
    is_used: bool,
}

impl<H> Turbopuffer<H> {
    pub(crate) fn registry(&self) -> Registry<'_, H> {
        Registry {
            client: &self.client,
            namespace: &self.document.namespace,
            template: &self.config.namespace,
            state: &self.registry_state,
            is_used: self.document.has_tenants.get(),
        }
    }
}

impl<H: Http + Clock + Log> Registry<'_, H> {
    /// The template of an incarnation; `None` if it is a single namespace.
    pub(crate) fn template_of(&self, incarnation: &str) -> Result<Option<String>, Error> {
        if !self.is_used {
            return Ok(None);
        }
        let mut templates = self.state.templates.borrow_mut();
        if !templates.contains_key(incarnation) {
            let filter = json!(["id", "Eq", self.snapshot_id(incarnation)]);
            let found = self.query::<Snapshot>(filter, 1)?.pop();
            templates.insert(incarnation.to_owned(), found.map(|entry| entry.template));
        }
        Ok(templates[incarnation].clone())
    }

    /// Reads [`Self::incarnations`] again.
    pub(crate) fn refresh(&self) -> Result<(), Error> {
        if self.is_used {
            let found = self.query::<Snapshot>(range(&self.state.snapshot_prefix, ""), PAGE)?;
            let templates = found
                .into_iter()
                .map(|entry| (entry.incarnation, Some(entry.template)));
            self.state.templates.replace(templates.collect());
        }
        Ok(())
    }

    /// The incarnations that have a template, as last read.
    pub(crate) fn incarnations(&self) -> Vec<String> {
        let templates = self.state.templates.borrow();
        let routed = templates.iter().filter(|(_, template)| template.is_some());
        routed.map(|(name, _)| name.clone()).collect()
    }

    /// Up to `limit` registrations in the order of their tenants, starting after `after`.
    pub(crate) fn page(
        &self,
        incarnation: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<Registration>, Error> {
        let prefix = tenant_id(incarnation, "");
        let page: Vec<Registration> = self.query(range(&prefix, after), limit)?;
        let is_valid = |id: &str| id.strip_prefix(&prefix).is_some_and(template::is_tenant);
        match page.iter().find(|entry| !is_valid(&entry.id)) {
            None => Ok(page),
            Some(Registration { id, .. }) => Err(Error::permanent(
                "damaged-checkpoint",
                format!(
                    "document `{id}` of namespace `{}` was not written by this sink",
                    self.namespace
                ),
            )
            .advise("delete it")),
        }
    }

    /// The registrations of those `tenants` that have one.
    pub(super) fn find(
        &self,
        incarnation: &str,
        tenants: &[&str],
    ) -> Result<Vec<Registration>, Error> {
        self.query(
            json!(["id", "In", tenant_ids(incarnation, tenants)]),
            tenants.len(),
        )
    }

    pub(crate) fn count(&self, incarnation: &str) -> Result<u64, Error> {
        let query = json!({
            "aggregate_by": { "count": ["Count"] },
            "filters": range(&tenant_id(incarnation, ""), ""),
        });
        let response: Value = self.client.query(self.namespace, &query).map_err(failed)?;
        Ok(response["aggregations"]["count"].as_u64().unwrap_or(0))
    }

    /// Adds the documents that are missing. The incarnation's own document is always included, so
    /// that cleanup also finds what a stale worker registers in a deleted incarnation.
    pub(super) fn register(
        &self,
        incarnation: &str,
        table: &Table,
        schema_progress: Option<&str>,
        tenants: &[&str],
        now_ms: u64,
    ) -> Result<(), Error> {
        let template = self.template;
        let tenant_type = table.tenant_type;
        let id = self.snapshot_id(incarnation);
        let mut rows = vec![json!({
            "id": id, "incarnation": incarnation, "template": template, "tenant_type": tenant_type,
            "schema_progress": schema_progress,
        })];
        let ids = tenant_ids(incarnation, tenants).into_iter();
        rows.extend(ids.map(|id| json!({ "id": id, "created": false, "pending_since": now_ms })));
        self.write(json!({
            "upsert_rows": rows,
            "upsert_condition": ["id", "Eq", null],
            "schema": {
                "incarnation": { "type": "string", "filterable": false },
                "template": { "type": "string", "filterable": false },
                "tenant_type": { "type": "string", "filterable": false },
                "schema_progress": "string",
                "created": "bool",
                "pending_since": "uint",
            },
        }))?;
        let mut templates = self.state.templates.borrow_mut();
        templates.insert(incarnation.to_owned(), Some(template.to_owned()));
        Ok(())
    }

    /// Marks namespaces as created. Returns false if a registration no longer exists.
    pub(super) fn mark_created(
        &self,
        incarnation: &str,
        tenants: &[&str],
        is_pending: impl Fn(&str) -> bool,
        now_ms: u64,
    ) -> Result<bool, Error> {
        let row = |tenant: &&str| {
            let pending_since = is_pending(tenant).then_some(now_ms);
            json!({ "id": tenant_id(incarnation, tenant), "created": true, "pending_since": pending_since })
        };
        let written =
            self.write(json!({ "patch_rows": Vec::from_iter(tenants.iter().map(row)) }))?;
        Ok(written.rows_patched.unwrap_or(0) == tenants.len() as u64)
    }

    pub(crate) fn schema_progress(&self, incarnation: &str) -> Result<Option<String>, Error> {
        let filter = json!(["id", "Eq", self.snapshot_id(incarnation)]);
        let found = self.query::<Snapshot>(filter, 1)?.pop();
        Ok(found.and_then(|entry| entry.schema_progress))
    }

    /// Returns false if the stored value is not `before`.
    pub(crate) fn replace_schema_progress(
        &self,
        incarnation: &str,
        before: Option<&str>,
        next: &str,
    ) -> Result<bool, Error> {
        let written = self.write(json!({
            "patch_rows": [{ "id": self.snapshot_id(incarnation), "schema_progress": next }],
            "patch_condition": ["schema_progress", "Eq", before],
            "schema": { "schema_progress": "string" },
        }))?;
        Ok(written.rows_patched == Some(1))
    }

    pub(crate) fn clear_schema_progress(&self, incarnation: &str) -> Result<(), Error> {
        let row = json!({ "id": self.snapshot_id(incarnation), "schema_progress": null });
        self.write(json!({ "patch_rows": [row] })).map(drop)
    }

    /// Clears the template, so that neither the sink nor readers mistake the tenants that an
    /// interrupted `retire` has removed for empty ones.
    pub(super) fn mark_retiring(&self, incarnation: &str) -> Result<(), Error> {
        self.state.templates.borrow_mut().remove(incarnation);
        let row = json!({ "id": self.snapshot_id(incarnation), "template": "" });
        self.write(json!({ "patch_rows": [row] })).map(drop)
    }

    pub(super) fn remove(&self, incarnation: &str, tenants: &[&str]) -> Result<(), Error> {
        if !tenants.is_empty() {
            self.write(json!({ "deletes": tenant_ids(incarnation, tenants) }))?;
        }
        Ok(())
    }

    pub(crate) fn remove_incarnation(&self, incarnation: &str) -> Result<(), Error> {
        self.write(json!({ "deletes": [self.snapshot_id(incarnation)] }))?;
        self.state.templates.borrow_mut().remove(incarnation);
        Ok(())
    }

    fn snapshot_id(&self, incarnation: &str) -> String {
        format!(
            "{}{}",
            self.state.snapshot_prefix,
            short_digest(incarnation)
        )
    }

    fn query<T: DeserializeOwned>(&self, filter: Value, limit: usize) -> Result<Vec<T>, Error> {
        let found = self.client.find(self.namespace, filter, limit);
        found.map_err(Trouble::of_idempotent)
    }

    fn write(&self, mut request: Value) -> Result<Written, Error> {
        request["create_namespace"] = json!(false);
        self.client
            .write(self.namespace, request.to_string().into_bytes())
            .map_err(failed)
    }
}

fn failed(trouble: Trouble) -> Error {
    match trouble {
        // The checkpoint was deleted with the control namespace.
        Trouble::NoNamespace(_) => Error::Conflict(None),
        other => other.of_idempotent(),
    }
}

fn short_digest(text: &str) -> String {
    digest(text)[..DIGEST_LEN].to_owned()
}

fn tenant_id(incarnation: &str, tenant: &str) -> String {
    format!("tenant/{}/{tenant}", short_digest(incarnation))
}

fn tenant_ids(incarnation: &str, tenants: &[&str]) -> Vec<String> {
    let prefix = tenant_id(incarnation, "");
    tenants
        .iter()
        .map(|tenant| format!("{prefix}{tenant}"))
        .collect()
}

/// A filter for the ids that consist of `prefix` and hexadecimal digits above `after`.
fn range(prefix: &str, after: &str) -> Value {
    json!([
        "And",
        [
            ["id", "Gt", format!("{prefix}{after}")],
            ["id", "Lt", format!("{prefix}g")]
        ]
    ])
}
