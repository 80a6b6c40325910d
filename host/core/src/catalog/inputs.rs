//! Resolves the inputs of plain (non-materialized) views and queries. These have no storage, so
//! their history depends on the stored objects that they read.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_message::Message;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::name::{Candidate, is_allowed};
use super::{CatalogError, Frontiers, LookUpResult, Object, Refresh, ResolvedObject, Table};
use crate::hold::HoldTarget;
use crate::statements::literals;
use crate::types::CLOSED;
use crate::view_identity::{is_computed, query_shard};

/// The transitive inputs of the plain views and queries in a lookup, down to the stored objects.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    /// The lookup result of each input, by catalog id.
    pub(super) objects: BTreeMap<String, LookUpResult>,
    /// The direct inputs of each view and query.
    edges: BTreeMap<String, BTreeSet<String>>,
    /// The views whose inputs are not known yet.
    pending: BTreeSet<String>,
}

impl Inputs {
    /// Queues a view so that the next query looks up its direct inputs.
    pub(super) fn add_view(&mut self, id: &str) {
        if !self.edges.contains_key(id) {
            self.edges.insert(id.into(), BTreeSet::new());
            self.pending.insert(id.into());
        }
    }

    /// Records that the view or query with the id `reader` depends on `input`.
    pub(super) fn add(&mut self, reader: &str, input: Candidate) {
        let id = input.id.clone();
        // Skip dependencies that cannot be subscribed to, such as types and functions.
        let Ok(found) = input.accept() else { return };
        if found.object.is_computed() {
            self.add_view(&id);
        }
        let edges = self.edges.entry(reader.into()).or_default();
        edges.insert(id.clone());
        self.objects.insert(id, Ok(found));
    }

    pub(super) fn is_complete(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns the SQL that lists the direct dependencies of the pending views. Dependencies are
    /// fetched one level at a time, because a transitive query would not stop at materialized
    /// views.
    pub(super) fn query(&self) -> String {
        format!(
            "SELECT n.id, n.object_type, n.database_name, n.schema_name, n.name, d.object_id \
             FROM mz_internal.mz_object_dependencies d \
             JOIN mz_internal.mz_object_fully_qualified_names n ON n.id = d.referenced_object_id \
             WHERE d.object_id IN ({})",
            literals(self.pending.iter().map(String::as_str))
        )
    }

    pub(super) fn handle(&mut self, table: &Table) {
        self.pending.clear();
        for row in 0..table.rows.len() {
            let reader = table.text(row, 5).unwrap_or_default();
            self.add(reader, Candidate::parse(table, row));
        }
    }

    fn of(&self, reader: &str) -> impl Iterator<Item = Result<&ResolvedObject, CatalogError>> {
        let ids = self.edges.get(reader).into_iter().flatten();
        ids.map(|id| self.objects[id].as_ref().map_err(Clone::clone))
    }

    fn stored(&self, reader: &str) -> Result<Vec<&ResolvedObject>, CatalogError> {
        let mut stored = Vec::new();
        let mut seen = BTreeSet::new();
        let mut readers = vec![reader];
        while let Some(reader) = readers.pop() {
            for input in self.of(reader) {
                let input = input?;
                let object = &input.object;
                match &object.shard {
                    _ if !seen.insert(&object.id) => {}
                    _ if object.is_computed() => readers.push(&object.id),
                    Some(_) => stored.push(input),
                    // Introspection sources have no storage.
                    None if !object.id.starts_with('u') => {}
                    None => return Err(CatalogError::NoStorage(object.name())),
                }
            }
        }
        Ok(stored)
    }

    /// Derives the frontiers, timeline and refresh schedule of a view or query from its inputs. For
    /// a query, also derives the id that stands in for its storage shard from `sql`, the configured
    /// text.
    pub(super) fn complete(
        &self,
        found: &mut ResolvedObject,
        sql: Option<&str>,
    ) -> Result<(), CatalogError> {
        let stored = self.stored(&found.object.id)?;
        found.stored_inputs = stored.iter().map(|input| input.object.id.clone()).collect();
        found.object.frontiers = intersect(stored.iter().map(|input| input.object.frontiers));
        found.object.has_own_timeline = stored.iter().any(|input| input.object.has_own_timeline);
        // The combined frontier advances with the input that is refreshed most often.
        let open = stored.iter().filter(|input| input.object.is_open());
        let refreshes = open.map(|input| input.refresh);
        let refresh = refreshes.min_by_key(|refresh| match refresh {
            Refresh::OnCommit => (0, None),
            Refresh::Every(period) => (1, Some(*period)),
            Refresh::AtTimes => (2, None),
        });
        found.refresh = refresh.unwrap_or(Refresh::OnCommit);
        if let Some(sql) = sql {
            let named = self
                .of(&found.object.id)
                .map(|input| Ok(input?.object.clone()));
            found.named_inputs = named.collect::<Result<_, CatalogError>>()?;
            found.object.shard = Some(found.query_identity(sql));
        }
        Ok(())
    }
}

/// Intersects the readable time ranges of several objects. Returns `None` if any range is unknown.
fn intersect(mut all: impl Iterator<Item = Option<Frontiers>>) -> Option<Frontiers> {
    let read = 0;
    let write = CLOSED;
    all.try_fold(Frontiers { read, write }, |common, next| {
        Some(Frontiers {
            read: common.read.max(next?.read),
            write: common.write.min(next?.write),
        })
    })
}

impl Object {
    /// Returns whether this is a plain view or a query. Such an object has no storage, so each
    /// subscription computes it anew unless it has an index.
    pub fn is_computed(&self) -> bool {
        self.shard.as_deref().is_some_and(is_computed)
    }

    /// Whether the object may still change.
    pub(crate) fn is_open(&self) -> bool {
        self.frontiers.is_none_or(|found| found.write != CLOSED)
    }

    pub(crate) fn is_query(&self) -> bool {
        self.id.starts_with('(')
    }

    /// Returns the id to use in checkpoints and logs. A query is identified by its digest, because
    /// checkpoints and logs must not contain its SQL.
    pub(crate) fn short_id(&self) -> &str {
        let digest = if self.is_query() {
            self.shard.as_deref()
        } else {
            None
        };
        digest.unwrap_or(&self.id)
    }
}

impl From<&Object> for HoldTarget {
    fn from(object: &Object) -> Self {
        Self {
            shard: object.shard.clone().unwrap_or_default(),
            full_name: object.full_name.clone(),
        }
    }
}

impl ResolvedObject {
    /// Returns a digest of the query `sql` and this object's inputs. A query has no storage shard,
    /// so the digest is used in place of a shard id.
    ///
    /// Checkpoints store this digest, so the way it is computed must never change. It hashes the
    /// configured SQL rather than the server's definition, because a server upgrade can print the
    /// definition differently, and a replacement changes its ids but not the history.
    pub(super) fn query_identity(&self, sql: &str) -> String {
        let inputs = self.named_inputs.iter();
        let inputs: BTreeSet<_> = inputs
            .map(|input| (&input.full_name, &input.shard))
            .collect();
        let digest = Sha256::digest(json!([sql, inputs]).to_string());
        query_shard(&digest[..16])
    }

    /// Refuses a query that reads an object not allowed by `patterns`, the tenant's allow-list.
    /// Only the server knows what a query reads, so this check runs after the catalog lookup.
    /// Configured object names are checked earlier, when the configuration is loaded.
    pub fn restrict(self, patterns: Option<&[String]>) -> LookUpResult {
        if let Some(patterns) = patterns
            && let mut inputs = self.named_inputs.iter()
            && let Some(input) = inputs.find(|input| !is_allowed(patterns, Some(&input.full_name)))
        {
            return Err(CatalogError::BadQuery(
                Message::new(format!(
                    "reads {}, which is not among the tenant's objects ({})",
                    input.name(),
                    patterns.join(", ")
                ))
                .advise("ask the operator"),
            ));
        }
        Ok(self)
    }

    /// Returns the objects that the SUBSCRIBE statement refers to, and therefore needs privileges
    /// on. For a query these are its direct inputs. Otherwise the result is the object itself.
    pub fn named(&self) -> &[Object] {
        if self.object.is_query() {
            &self.named_inputs
        } else {
            std::slice::from_ref(&self.object)
        }
    }

    /// Returns the objects that a read transaction must refer to in order to keep this object's
    /// history from being compacted.
    pub fn hold_targets(&self) -> Vec<HoldTarget> {
        self.named().iter().map(HoldTarget::from).collect()
    }

    /// Returns the catalog ids whose frontiers determine this object's frontiers. Never empty.
    pub fn frontier_ids(&self) -> impl Iterator<Item = &str> {
        let named = self.named().iter().map(|object| &object.id);
        named.chain(&self.stored_inputs).map(String::as_str)
    }

    /// Computes this object's frontiers from `all`, the frontiers of [`Self::frontier_ids`].
    pub fn frontiers_in(&self, all: &BTreeMap<String, Frontiers>) -> Option<Frontiers> {
        if self.object.is_computed() {
            intersect(self.stored_inputs.iter().map(|id| all.get(id).copied()))
        } else {
            all.get(&self.object.id).copied()
        }
    }
}
