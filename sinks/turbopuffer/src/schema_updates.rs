//! Applies a changed schema, such as a new column in `filterable`, to namespaces that get no writes.
//!
//! Every write has the schema, but only for its own namespace. So the sink visits the tenants in the order
//! of their digests, a page after each commit and more during maintenance. The registry records how far it
//! has come, and a restart continues there.
//!
//! That record is replaced by compare-and-set. A worker that loses has raced with another, which may have
//! declared a different schema, so it clears the record and the pass starts again.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::convergent::digest;
use mz_sink_guest::wording::{log_failure, warning};
use mz_sink_guest::{Clock, Error, Failure, Http, Level, Log, StoredView};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::client::{Client, Trouble, declaration};
use crate::schema::Table;
use crate::sink::Turbopuffer;
use crate::tenants::registry::PAGE;
use crate::tenants::template;

/// A page has this many tenants for each request in flight, and so takes about five seconds.
const ROUNDS_PER_PAGE: usize = 32;

/// Writes wait during maintenance, so it starts no further page after this time.
const BUDGET_NS: u64 = 60_000_000_000;

/// The options that switch an index of an attribute on or off.
pub(crate) const INDEXES: [&str; 4] = ["full_text_search", "fuzzy", "regex", "glob"];

fn rejected_schema() -> Failure {
    warning(
        "a namespace rejected the configured schema",
        "run `mz-wasm-sink resnapshot` to load it with that schema",
    )
}

/// What an instance knows of the schemas of its namespaces.
#[derive(Default)]
pub(crate) struct SchemaState {
    /// By incarnation, as stored in the registry.
    progress: RefCell<BTreeMap<String, Option<String>>>,
    /// Single namespaces that have the schema.
    current: RefCell<BTreeSet<String>>,
    /// The namespaces that reject a new `filterable`, each with the schema that its writes have instead.
    fallbacks: RefCell<BTreeMap<String, String>>,
}

/// How far a schema has been applied to the tenants of an incarnation. It is stored as JSON.
#[derive(Default, Serialize, Deserialize)]
struct Progress {
    /// A digest of the schema.
    schema: String,
    /// The last tenant that was visited, which is empty at first. `None` after the last one.
    after: Option<String>,
    visited: u64,
    /// The namespaces that responded with 400.
    rejected: u64,
}

impl Progress {
    fn complete(table: &Table) -> Self {
        Self {
            schema: digest(&table.schema)[..16].to_owned(),
            ..Self::default()
        }
    }

    /// The stored progress if it is about this schema, and otherwise the start.
    fn of(table: &Table, stored: Option<&str>) -> Self {
        let start = Self {
            after: Some(String::new()),
            ..Self::complete(table)
        };
        let stored = stored.and_then(|json| serde_json::from_str::<Self>(json).ok());
        stored
            .filter(|stored| stored.schema == start.schema)
            .unwrap_or(start)
    }
}

impl SchemaState {
    /// Lets a namespace that has rejected the schema keep its attributes unfilterable, so that its
    /// rows and those of other tenants are still written. Returns false if `filterable` is not the
    /// cause.
    pub(crate) fn fall_back<H: Http + Clock + Log>(
        &self,
        client: &Client<H>,
        table: &Table,
        namespace: &str,
    ) -> Result<bool, Error> {
        let metadata = match client.retrying(|| client.metadata(namespace)) {
            Err(trouble) if trouble.transient().is_some() => return Err(trouble.of_idempotent()),
            metadata => metadata.unwrap_or_default(),
        };
        let configured: Map<String, Value> = serde_json::from_str(&table.schema)?;
        let mut schema = configured.clone();
        for (name, entry) in &mut schema {
            if entry["filterable"] == true && metadata["schema"][name]["filterable"] == false {
                entry["filterable"] = false.into();
            }
        }
        if schema == configured {
            return Ok(false);
        }
        let schema = Value::from(schema).to_string();
        let body = replace_schema(table, declaration(table), &schema);
        match client.retrying(|| client.write(namespace, body.clone())) {
            Ok(_) => {}
            Err(trouble) if trouble.transient().is_some() => return Err(trouble.of_idempotent()),
            Err(_) => return Ok(false),
        }
        if self
            .fallbacks
            .borrow_mut()
            .insert(namespace.into(), schema)
            .is_none()
        {
            log_failure(
                client.host(),
                Level::Warn,
                &rejected_schema(),
                &[("namespace", namespace)],
            );
        }
        Ok(true)
    }

    /// The body of a write, with the schema that its namespace accepts.
    pub(crate) fn adapt(&self, table: &Table, namespace: &str, body: Vec<u8>) -> Vec<u8> {
        match self.fallbacks.borrow().get(namespace) {
            Some(schema) => replace_schema(table, body, schema),
            None => body,
        }
    }

    /// Returns the record for a new incarnation, all of whose namespaces will have the schema.
    pub(crate) fn of_new(&self, table: &Table, incarnation: &str) -> Result<String, Error> {
        let record = serde_json::to_string(&Progress::complete(table))?;
        let mut progress = self.progress.borrow_mut();
        progress.insert(incarnation.to_owned(), Some(record.clone()));
        Ok(record)
    }
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Records a changed schema before rows carry it to some tenants, in case it is changed back.
    pub(crate) fn begin_schema_updates(&self) -> Result<(), Error> {
        for (table, incarnation) in self.loaded_views() {
            if self.registry().template_of(&incarnation)?.is_some() {
                self.set_progress(&incarnation, &self.progress(table, &incarnation)?)?;
            }
        }
        Ok(())
    }

    /// Updates a page of each view's tenants. It follows a commit, so a failure is only a warning.
    pub(crate) fn continue_schema_updates(&self) {
        for (table, incarnation) in self.loaded_views() {
            let is_known = self.schemas.progress.borrow().contains_key(&incarnation);
            if is_known && let Err(error) = self.update_page(table, &incarnation) {
                self.client.host().log(
                    Level::Warn,
                    "failed to update the schema of tenants; the next commit continues",
                    &[("view", &table.view), ("error", &error.to_string())],
                );
            }
        }
    }

    /// Applies the schema at the start of a worker whose views wait for a refresh, because neither a
    /// batch nor maintenance comes before that. It follows a commit, so a failure is only a warning.
    pub(crate) fn update_schemas_before_refresh(&self) {
        if let Err(error) = self.update_schemas() {
            self.client.host().log(
                Level::Warn,
                "failed to update the schema; a restart or the next refresh tries again",
                &[("error", &error.to_string())],
            );
        }
    }

    /// Updates as many namespaces as maintenance has time for.
    pub(crate) fn update_schemas(&self) -> Result<(), Error> {
        let host = self.client.host();
        let deadline_ns = host.monotonic_ns().saturating_add(BUDGET_NS);
        // A stale worker may have cleared a record.
        self.schemas.progress.take();
        for (table, name) in self.loaded_views() {
            if self.registry().template_of(&name)?.is_some() {
                while self.update_page(table, &name)? && host.monotonic_ns() < deadline_ns {}
            } else if self.may_lack_options(&name) || self.lacks_schema(table, &name) {
                let declared = self.client.declare(&name, table);
                if matches!(
                    declared,
                    Err(Trouble::BadRequest(_) | Trouble::SchemaConflict(_))
                ) && self.schemas.fall_back(&self.client, table, &name)?
                {
                    continue;
                }
                declared.map_err(Trouble::of_idempotent)?;
                self.schemas.current.borrow_mut().insert(name.clone());
                let fields = [("namespace", name.as_str())];
                host.log(Level::Info, "updated the schema of a namespace", &fields);
            }
        }
        Ok(())
    }

    /// A warning if some namespaces of a view lack the configured schema.
    pub(crate) fn schema_warning(&self, view: &str) -> Result<Option<Failure>, Error> {
        let Some((table, name)) = self.loaded_views().find(|(table, _)| table.view == view) else {
            return Ok(None);
        };
        let (is_pending, rejected) = if self.registry().template_of(&name)?.is_some() {
            let progress = self.progress(table, &name)?;
            (progress.after.is_some(), progress.rejected)
        } else {
            (self.lacks_schema(table, &name), 0)
        };
        Ok(if is_pending {
            Some(warning(
                format!(
                    "the configured schema has not reached every namespace of `{view}`, so \
                     filters on new or newly filterable attributes may fail"
                ),
                "`mz-wasm-sink run` applies it, or logs which namespace rejects it",
            ))
        } else {
            (rejected > 0).then(|| {
                warning(
                    format!("{rejected} namespaces of `{view}` rejected the configured schema"),
                    "run `mz-wasm-sink resnapshot` to load them with it",
                )
            })
        })
    }

    /// The views with their active incarnations, except those that a snapshot must replace first.
    fn loaded_views(&self) -> impl Iterator<Item = (&Table, String)> {
        let stored = StoredView::all(self.control.text());
        let views = self.tables.iter().zip(self.control.incarnations().active);
        views.filter_map(move |(table, active)| {
            let is_replaced =
                |stored: &StoredView| stored.name == table.view && stored.needs_snapshot;
            if stored.iter().any(is_replaced) {
                None
            } else {
                Some((table, active?))
            }
        })
    }

    /// Whether there are options that [`Self::lacks_schema`] cannot compare, and this instance has not
    /// declared them in the namespace yet. The defaults of a full-text index are unknown.
    fn may_lack_options(&self, namespace: &str) -> bool {
        let compared = ["type", "fuzzy", "regex", "glob", "filterable"];
        let mut options = self.config.schema.values().flat_map(Map::keys);
        (options.any(|option| !compared.contains(&option.as_str()))
            || !self.config.full_text_search.is_empty())
            && !self.schemas.current.borrow().contains(namespace)
    }

    /// Whether a single namespace lacks an attribute, or differs in an index that is switched on or off. If its metadata
    /// cannot be read, the next maintenance asks again.
    fn lacks_schema(&self, table: &Table, namespace: &str) -> bool {
        if self.schemas.current.borrow().contains(namespace) {
            return false;
        }
        let metadata = self.client.metadata(namespace).unwrap_or_default();
        let Some(stored) = metadata["schema"].as_object() else {
            return false;
        };
        let wanted: Map<String, Value> = serde_json::from_str(&table.schema).unwrap_or_default();
        let differs = wanted.iter().any(|(name, entry)| {
            stored.get(name).is_none_or(|stored| {
                // The metadata omits an index that is off. It need not report options that are new.
                let is_on =
                    |option: &str| !matches!(stored[option], Value::Null | Value::Bool(false));
                let differs = |option: &&str| entry[option].as_bool() == Some(!is_on(option));
                let text_options = entry["full_text_search"].as_object();
                let lacks = |(name, value): (&String, &Value)| {
                    let stored = &stored["full_text_search"][name];
                    !value.is_number() && stored != value
                };
                INDEXES.iter().any(differs)
                    || text_options
                        .is_some_and(|all| !is_on("full_text_search") || all.iter().any(lacks))
                    || (stored["filterable"].is_boolean() && differs(&"filterable"))
            })
        });
        if !differs && !self.may_lack_options(namespace) {
            self.schemas.current.borrow_mut().insert(namespace.into());
        }
        differs
    }

    /// Declares the schema in the next page of tenants. Returns whether more remain.
    fn update_page(&self, table: &Table, incarnation: &str) -> Result<bool, Error> {
        let mut progress = self.progress(table, incarnation)?;
        let Some(after) = progress.after.clone() else {
            return Ok(false);
        };
        if !self.set_progress(incarnation, &progress)? {
            return Ok(false);
        }
        let client = &self.client;
        let host = self.client.host();
        let limit = (self.config.requests_in_flight as usize * ROUNDS_PER_PAGE).min(PAGE);
        let page = self.registry().page(incarnation, &after, limit)?;
        // A namespace that is not marked as created may exist too.
        let tenants = Vec::from_iter(page.iter().map(|entry| entry.tenant()));
        let name = |tenant: &str| template::namespace(incarnation, tenant);
        let start = |tenant: &&str| client.start_declare(&name(tenant), table);
        // Whether each tenant has rejected the schema. A map, because throttled requests finish out
        // of order.
        let mut outcomes = BTreeMap::new();
        let declared = client.pipeline(&tenants, false, start, |tenant, writing| {
            let is_rejected = match writing.wait() {
                Ok(_) | Err(Trouble::NoNamespace(_)) => false,
                Err(Trouble::BadRequest(failure) | Trouble::SchemaConflict(failure)) => {
                    // The server's message may quote a stored value.
                    let fields = [("namespace", &*name(tenant)), ("code", &*failure.code)];
                    log_failure(host, Level::Warn, &rejected_schema(), &fields);
                    true
                }
                Err(trouble) => return Err(trouble),
            };
            outcomes.insert(*tenant, is_rejected);
            Ok(())
        });
        for (tenant, is_rejected) in tenants
            .iter()
            .map_while(|tenant| outcomes.get_key_value(tenant))
        {
            progress.visited += 1;
            progress.rejected += u64::from(*is_rejected);
            progress.after = Some((*tenant).to_owned());
        }
        if declared.is_ok() && page.len() < limit {
            progress.after = None;
        }
        let is_recorded = self.set_progress(incarnation, &progress)?;
        declared.map_err(Trouble::of_idempotent)?;
        let message = match progress.after {
            None if is_recorded => "updated the schema of all tenants",
            _ => "updating the schema of tenants",
        };
        let visited = progress.visited.to_string();
        let total = self.registry().count(incarnation)?.to_string();
        let fields = [
            ("view", &*table.view),
            ("done", &visited),
            ("total", &total),
        ];
        host.log(Level::Info, message, &fields);
        Ok(is_recorded && progress.after.is_some())
    }

    fn stored_progress(&self, incarnation: &str) -> Result<Option<String>, Error> {
        let mut known = self.schemas.progress.borrow_mut();
        if !known.contains_key(incarnation) {
            let stored = self.registry().schema_progress(incarnation)?;
            known.insert(incarnation.to_owned(), stored);
        }
        Ok(known[incarnation].clone())
    }

    fn progress(&self, table: &Table, incarnation: &str) -> Result<Progress, Error> {
        let stored = self.stored_progress(incarnation)?;
        Ok(Progress::of(table, stored.as_deref()))
    }

    /// Returns false if another worker has changed the record, which is then cleared.
    fn set_progress(&self, incarnation: &str, progress: &Progress) -> Result<bool, Error> {
        let before = self.stored_progress(incarnation)?;
        let next = serde_json::to_string(progress)?;
        if before.as_ref() == Some(&next) {
            return Ok(true);
        }
        // The outcome of a failed request is unknown.
        self.schemas.progress.borrow_mut().remove(incarnation);
        let registry = self.registry();
        let is_replaced =
            registry.replace_schema_progress(incarnation, before.as_deref(), &next)?;
        if is_replaced {
            let mut known = self.schemas.progress.borrow_mut();
            known.insert(incarnation.to_owned(), Some(next));
        } else {
            registry.clear_schema_progress(incarnation)?;
        }
        Ok(is_replaced)
    }
}

/// Replaces the table's schema, which follows the rows in the body of every write.
fn replace_schema(table: &Table, mut body: Vec<u8>, schema: &str) -> Vec<u8> {
    let configured = table.schema.as_bytes();
    if let Some(at) = body
        .windows(configured.len())
        .rposition(|bytes| bytes == configured)
    {
        body.splice(at..at + configured.len(), schema.bytes());
    }
    body
}
