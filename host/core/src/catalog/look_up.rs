//! Looks objects up by name. The number of statements does not grow with the number of objects,
//! except that configured queries and element types need separate statements for each object.

use std::collections::{BTreeMap, BTreeSet};

use super::details::DETAILS;
use super::inputs::Inputs;
use super::name::{ObjectName, SearchPath};
use super::query::{Description, QueryLookUp};
use super::{CatalogError, LookUpResult, Object, ResolvedObject, Table};
use crate::classify::{ErrorClass, Phase, classify};
use crate::server_error::ServerError;

/// The maximum number of times that a lookup restarts before it fails. A lookup restarts if a name
/// moves to a different object while it runs.
const MAX_RESTARTS: u32 = 5;

/// Looks up several objects together. Run the SQL from [`Self::query`] and pass the response to
/// [`Self::handle`], until `handle` returns the results. An error for one name does not affect the
/// other names.
#[derive(Clone, Debug)]
pub struct BatchLookUp {
    names: Vec<ObjectName>,
    /// Whether to accept objects without storage, for subscriptions that never resume and so need
    /// no history.
    allows_missing_storage: bool,
    /// The connection's search path, fetched only if a name is ambiguous without it.
    search_path: Option<SearchPath>,
    /// The description of each configured query, by its position in `names`.
    descriptions: BTreeMap<usize, Result<Description, CatalogError>>,
    results: Vec<LookUpResult>,
    inputs: Inputs,
    step: Step,
    restarts: u32,
}

#[derive(Clone, Debug)]
enum Step {
    /// Fetches the description of the configured query at this index in `names`. The `Query` and
    /// `Names` steps run at both the start and the end of a lookup, to detect a name that moved to
    /// a different object in between.
    Query(usize, Box<QueryLookUp>),
    Names,
    SearchPath,
    Inputs,
    Details(usize),
    /// Fetches element types. Carries the object's position in `names`, and the SQL to run.
    ElementTypes(usize, String),
}

impl BatchLookUp {
    /// Starts a lookup of at least one name.
    pub fn new(names: Vec<ObjectName>) -> Self {
        let mut look_up = Self {
            names,
            allows_missing_storage: false,
            search_path: None,
            descriptions: BTreeMap::new(),
            results: Vec::new(),
            inputs: Inputs::default(),
            step: Step::Names,
            restarts: 0,
        };
        look_up.step = look_up.describe_from(0);
        look_up
    }

    /// Returns the SQL to run next.
    pub fn query(&self) -> String {
        match &self.step {
            Step::Query(_, query) => query.statement(),
            Step::Names => ObjectName::query(&self.names),
            Step::SearchPath => SearchPath::QUERY.into(),
            Step::Inputs => self.inputs.query(),
            Step::ElementTypes(_, query) => query.clone(),
            Step::Details(at) => DETAILS[*at].query(&self.ids()),
        }
    }

    /// Returns the SQL of the steps after [`Self::query`], as far as it is known in advance.
    /// Assumes that the lookup fails for none of the objects.
    pub fn next_queries(&self) -> Vec<String> {
        let Step::Details(at) = self.step else {
            return Vec::new();
        };
        let ids = self.ids();
        let details = &DETAILS[at + 1..];
        details.iter().map(|detail| detail.query(&ids)).collect()
    }

    fn ids(&self) -> BTreeSet<&str> {
        let all = self.results.iter().chain(self.inputs.objects.values());
        let objects = all.flatten().map(|found| &found.object);
        let listed = objects.filter(|object| !object.is_query());
        listed.map(|object| object.id.as_str()).collect()
    }

    /// Returns whether an error from running [`Self::query`] affects only one name. If so, the
    /// caller continues by passing an empty table to [`Self::handle`].
    pub fn handle_error(&mut self, error: &ServerError) -> bool {
        match &mut self.step {
            Step::Query(_, query) => query.handle_error(error),
            Step::ElementTypes(at, _) => {
                let class = classify(Phase::SetUp, error.code.as_deref(), &error.message);
                if let Ok(found) = &self.results[*at]
                    && let Some(error) = found.object.element_types_error(error)
                {
                    self.results[*at] = Err(error);
                }
                !matches!(
                    class,
                    ErrorClass::Transient | ErrorClass::CredentialsExpired
                )
            }
            _ => false,
        }
    }

    /// Handles the response to [`Self::query`]. After the final step, returns a result for each
    /// name. `cluster` is the session's cluster.
    pub fn handle(&mut self, table: &Table, cluster: &str) -> Option<Vec<LookUpResult>> {
        self.step = match self.step {
            Step::Query(at, ref mut query) => {
                self.descriptions.insert(at, query.handle(table)?);
                let next = self.describe_from(at + 1);
                if matches!(next, Step::Names) && self.descriptions.len() == self.names.len() {
                    return self.handle_names(&Table::default());
                }
                next
            }
            Step::Names => return self.handle_names(table),
            Step::SearchPath => {
                self.search_path = Some(SearchPath::parse(table));
                Step::Names
            }
            Step::Inputs => {
                self.inputs.handle(table);
                self.inputs_or_details()
            }
            Step::Details(at) => {
                let inputs = self.inputs.objects.values_mut();
                for result in self.results.iter_mut().chain(inputs) {
                    if let Ok(found) = result
                        && let Err(error) = DETAILS[at].apply(found, table, cluster)
                    {
                        *result = Err(error);
                    }
                }
                if at + 1 < DETAILS.len() {
                    Step::Details(at + 1)
                } else {
                    self.element_types_from(0)
                }
            }
            Step::ElementTypes(at, _) => {
                if let Ok(found) = &mut self.results[at] {
                    found.object.set_element_types(table);
                }
                self.element_types_from(at + 1)
            }
        };
        self.results_if_all_failed()
    }

    /// Returns the step that describes the first configured query at or after position `from`, or
    /// `Step::Names` if no query is left.
    fn describe_from(&self, from: usize) -> Step {
        let mut names = self.names.iter().enumerate().skip(from);
        let Some((at, query)) = names.find_map(|(at, name)| Some((at, name.query.clone()?))) else {
            return Step::Names;
        };
        let earlier = self
            .descriptions
            .get(&at)
            .and_then(|result| result.clone().ok());
        let number = self.restarts as usize * self.names.len() + at;
        Step::Query(at, Box::new(QueryLookUp::new(query, number, earlier)))
    }

    fn element_types_from(&self, from: usize) -> Step {
        let mut positions =
            (from..self.names.len()).filter(|at| self.names[*at].needs_element_types);
        let step = positions.find_map(|at| {
            let object = &self.results[at].as_ref().ok()?.object;
            Some(Step::ElementTypes(at, object.element_types_query()?))
        });
        step.unwrap_or_else(|| self.describe_from(0))
    }

    fn inputs_or_details(&self) -> Step {
        if self.inputs.is_complete() {
            Step::Details(0)
        } else {
            Step::Inputs
        }
    }

    fn results_if_all_failed(&mut self) -> Option<Vec<LookUpResult>> {
        let all_failed = !self.results.is_empty() && self.results.iter().all(Result::is_err);
        all_failed.then(|| std::mem::take(&mut self.results))
    }

    fn handle_names(&mut self, table: &Table) -> Option<Vec<LookUpResult>> {
        let path = self.search_path.clone().unwrap_or_default();
        let resolve = |(at, name): (usize, &ObjectName)| match self.descriptions.get(&at) {
            Some(described) => described.clone().map(query_object),
            None => name.resolve(table, &path)?.accept(),
        };
        let current: Vec<_> = self.names.iter().enumerate().map(resolve).collect();
        let is_ambiguous = |result| matches!(result, &Err(CatalogError::Ambiguous { .. }));
        if self.search_path.is_none() && current.iter().any(is_ambiguous) {
            self.step = Step::SearchPath;
            return None;
        }
        let mut is_stable = !self.results.is_empty();
        for ((result, current), name) in self.results.iter_mut().zip(&current).zip(&self.names) {
            let Ok(found) = result else {
                continue;
            };
            let object = &found.object;
            // An object that was dropped meanwhile has no columns.
            if id(current) != Some(&object.id) || object.columns.is_empty() {
                is_stable = false;
                *result = Err(CatalogError::Shape("mz_object_fully_qualified_names"));
            } else if self.allows_missing_storage {
                continue;
            } else if object.is_computed() || object.is_query() {
                let sql = name.query.as_deref();
                if let Err(error) = self.inputs.complete(found, sql) {
                    *result = Err(error);
                }
            } else if object.shard.is_none() {
                *result = Err(CatalogError::NoStorage(object.name()));
            }
        }
        if is_stable || self.restarts > MAX_RESTARTS {
            for (result, name) in self.results.iter_mut().zip(&self.names) {
                if let Ok(found) = result {
                    found.adapt_to(name);
                }
            }
            return Some(std::mem::take(&mut self.results));
        }
        self.restarts += 1;
        self.results = current;
        self.start_inputs();
        self.step = self.inputs_or_details();
        self.results_if_all_failed()
    }

    fn start_inputs(&mut self) {
        self.inputs = Inputs::default();
        for (at, result) in self.results.iter().enumerate() {
            let Ok(ResolvedObject { object, .. }) = result else {
                continue;
            };
            if let Some(Ok(description)) = self.descriptions.get(&at) {
                for input in &description.inputs {
                    self.inputs.add(&object.id, input.clone());
                }
            } else if object.is_computed() && !self.allows_missing_storage {
                self.inputs.add_view(&object.id);
            }
        }
    }
}

fn query_object(description: Description) -> ResolvedObject {
    let id = format!("({})", description.definition);
    let full_name = ["", "", "query"].map(String::from);
    let mut found = ResolvedObject::named_only(id, full_name, "QUERY".into());
    found.object.columns = description.columns;
    found
}

fn id(result: &LookUpResult) -> Option<&str> {
    Some(&result.as_ref().ok()?.object.id)
}

/// A [`BatchLookUp`] of one object.
#[derive(Clone, Debug)]
pub struct LookUp {
    batch: BatchLookUp,
    kind: String,
}

impl LookUp {
    /// Starts looking up `name`: `object`, `schema.object` or `database.schema.object`.
    ///
    /// # Errors
    /// Returns [`CatalogError::BadName`] if the name is malformed.
    pub fn new(name: &str) -> Result<Self, CatalogError> {
        Ok(Self {
            batch: BatchLookUp::new(vec![ObjectName::parse(name)?]),
            kind: String::new(),
        })
    }

    /// Like [`Self::new`], but also accepts objects without storage. Use this for a subscription
    /// that is never resumed.
    ///
    /// # Errors
    /// Returns [`CatalogError::BadName`] if the name is malformed.
    pub fn live(name: &str) -> Result<Self, CatalogError> {
        let mut look_up = Self::new(name)?;
        look_up.batch.allows_missing_storage = true;
        Ok(look_up)
    }

    /// Returns the SQL to run next.
    pub fn query(&self) -> String {
        self.batch.query()
    }

    /// Handles the response to [`Self::query`], and returns the object after the final step.
    /// `cluster` is the session's cluster.
    ///
    /// # Errors
    /// Returns an error if the object cannot be subscribed to.
    pub fn answer(&mut self, table: &Table, cluster: &str) -> Result<Option<Object>, CatalogError> {
        Ok(self
            .handle(table, cluster)
            .transpose()?
            .map(|found| found.object))
    }

    /// Like [`Self::answer`], with all that the lookup has found.
    pub fn handle(&mut self, table: &Table, cluster: &str) -> Option<LookUpResult> {
        let results = self.batch.handle(table, cluster);
        if let Some(Ok(found)) = self.batch.results.first() {
            self.kind.clone_from(&found.kind);
        }
        results?.pop()
    }

    /// Returns the object's kind as SQL spells it, or an empty string until the name is resolved.
    pub fn sql_kind(&self) -> String {
        self.kind.clone()
    }
}
