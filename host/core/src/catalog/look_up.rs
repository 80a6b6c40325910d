//! Looks objects up by name, with a number of statements that does not depend on how many they are.
//! Only configured queries and element types need statements of their own.

use std::collections::{BTreeMap, BTreeSet};

use super::details::DETAILS;
use super::inputs::Inputs;
use super::name::{ObjectName, SearchPath};
use super::query::{Description, QueryLookUp};
use super::{CatalogError, LookUpResult, Object, ResolvedObject, Table};
use crate::classify::{ErrorClass, Phase, classify};
use crate::server_error::ServerError;

/// A name that moves to another object more often than this during a lookup is an error.
const MAX_RESTARTS: u32 = 5;

/// Looks up several objects together. Alternate [`Self::query`] and [`Self::handle`] until the
/// latter returns the results. One name's error does not affect the others.
#[derive(Clone, Debug)]
pub struct BatchLookUp {
    names: Vec<ObjectName>,
    /// Whether the objects are never resumed, so that their history does not matter.
    allows_missing_storage: bool,
    /// Read only when a name is ambiguous without it.
    search_path: Option<SearchPath>,
    /// Of the names that are queries, by position.
    descriptions: BTreeMap<usize, Result<Description, CatalogError>>,
    results: Vec<LookUpResult>,
    inputs: Inputs,
    step: Step,
    restarts: u32,
}

#[derive(Clone, Debug)]
enum Step {
    /// This and `Names` run first and last, because the other responses are from different moments.
    Query(usize, Box<QueryLookUp>),
    Names,
    SearchPath,
    Inputs,
    Details(usize),
    /// The position of a name, and the query.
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

    /// The query to run next.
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

    /// The queries that follow [`Self::query`] unless an object fails, as far as they are known. Internal.
    #[doc(hidden)]
    pub fn next_queries(&self) -> Vec<String> {
        let Step::Details(at) = self.step else {
            return Vec::new();
        };
        let (ids, details) = (self.ids(), &DETAILS[at + 1..]);
        details.iter().map(|detail| detail.query(&ids)).collect()
    }

    fn ids(&self) -> BTreeSet<&str> {
        let all = self.results.iter().chain(self.inputs.objects.values());
        let objects = all.flatten().map(|found| &found.object);
        let listed = objects.filter(|object| !object.is_query());
        listed.map(|object| object.id.as_str()).collect()
    }

    /// Returns whether an error of [`Self::query`] concerns only one name. If so, continue
    /// with an empty response. Internal.
    #[doc(hidden)]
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

    /// Takes the response to [`Self::query`]. After the last one, returns a result for each name.
    /// `cluster` is the cluster of the session.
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

    /// The step for the first query at or after this position, or else for the names.
    fn describe_from(&self, from: usize) -> Step {
        let mut names = self.names.iter().enumerate().skip(from);
        let Some((at, query)) = names.find_map(|(at, name)| Some((at, name.query.clone()?))) else {
            return Step::Names;
        };
        let earlier = self.descriptions.get(&at).and_then(|it| it.clone().ok());
        let number = self.restarts as usize * self.names.len() + at;
        Step::Query(at, Box::new(QueryLookUp::new(query, number, earlier)))
    }

    fn element_types_from(&self, from: usize) -> Step {
        let mut wanted = (from..self.names.len()).filter(|at| self.names[*at].needs_element_types);
        let step = wanted.find_map(|at| {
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
                if let (Ok(found), Some(declaration)) = (result, &name.declaration) {
                    found.set_declaration(declaration.clone());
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
    /// [`CatalogError::BadName`].
    pub fn new(name: &str) -> Result<Self, CatalogError> {
        Ok(Self {
            batch: BatchLookUp::new(vec![ObjectName::parse(name)?]),
            kind: String::new(),
        })
    }

    /// The same for a subscription that is never resumed, which needs no storage.
    ///
    /// # Errors
    /// [`CatalogError::BadName`].
    pub fn live(name: &str) -> Result<Self, CatalogError> {
        let mut look_up = Self::new(name)?;
        look_up.batch.allows_missing_storage = true;
        Ok(look_up)
    }

    /// The query to run next.
    pub fn query(&self) -> String {
        self.batch.query()
    }

    /// Takes the response to [`Self::query`], and returns the object after the last one. `cluster`
    /// is the cluster of the session.
    ///
    /// # Errors
    /// When the object cannot be subscribed to.
    pub fn answer(&mut self, table: &Table, cluster: &str) -> Result<Option<Object>, CatalogError> {
        let results = self.batch.handle(table, cluster);
        if let Some(Ok(found)) = self.batch.results.first() {
            self.kind.clone_from(&found.kind);
        }
        let found = results.and_then(|mut results| results.pop()).transpose()?;
        Ok(found.map(|found| found.object))
    }

    /// The object's kind as SQL writes it, once known.
    pub fn sql_kind(&self) -> String {
        self.kind.clone()
    }
}
