//! Resolves a configured SQL query as a source. The host does not parse the SQL, but has the server
//! describe it through a temporary view.
//!
//! ```text
//!   temporary view ──> its definition and columns ──> drop it ──> the objects in its plan
//! ```
//!
//! The server stores a view's definition as a single query without comments that names each object
//! by catalog id. The host subscribes only to that definition, so it is safe to put in parentheses,
//! and a swap cannot change what it reads.

use std::collections::BTreeSet;

use mz_sink_message::{Message, setting};

use super::details::{Detail, column};
use super::name::Candidate;
use super::{CatalogError, Table};
use crate::classify::{self, ErrorClass, Phase, classify};
use crate::server_error::ServerError;
use crate::statements::{literal, literals};
use crate::types::Column;

#[cfg(test)]
mod tests;

/// The server's description of a configured query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Description {
    pub(super) definition: String,
    pub(super) columns: Vec<(Column, String)>,
    /// The objects that the query refers to directly.
    pub(super) inputs: Vec<Candidate>,
}

type Described = Result<Description, CatalogError>;

#[derive(Clone, Debug)]
enum Step {
    Session,
    Create,
    Definition,
    Columns { id: String },
    Drop { outcome: Option<Described> },
    Plan,
    Inputs { global_ids: BTreeSet<String> },
    Refused(CatalogError),
}

/// The state machine that fetches the [`Description`] of one query.
#[derive(Clone, Debug)]
pub(super) struct QueryLookUp {
    sql: String,
    /// The name of the temporary view. It must be unique, because the catalog lists the temporary
    /// views of all sessions.
    view: String,
    /// A previous description of this query, which is reused if the definition has not changed.
    earlier: Option<Description>,
    found: Description,
    step: Step,
}

impl QueryLookUp {
    /// Starts a lookup. `number` goes into the temporary view's name, so it must differ between the
    /// lookups on one connection.
    pub(super) fn new(sql: String, number: usize, earlier: Option<Description>) -> Self {
        Self {
            sql,
            view: format!("mz_wasm_sink_query_{number}_"),
            earlier,
            found: Description::default(),
            step: Step::Session,
        }
    }

    pub(super) fn statement(&self) -> String {
        let view = &self.view;
        match &self.step {
            Step::Session => "SELECT pg_backend_pid()".into(),
            // The user's SQL ends the statement, so it cannot comment out or escape any surrounding
            // SQL.
            Step::Create => format!("CREATE TEMPORARY VIEW {view} AS {}", self.sql),
            Step::Definition => format!(
                "SELECT id, definition FROM mz_catalog.mz_views WHERE name = {}",
                literal(view)
            ),
            Step::Columns { id } => Detail::Columns.query(&[id.as_str()].into()),
            // Drop the view promptly: while it exists, its inputs cannot be dropped without
            // CASCADE.
            Step::Drop { .. } | Step::Refused(_) => format!("DROP VIEW IF EXISTS mz_temp.{view}"),
            // Unlike the definition, the plan also lists the objects that SQL functions read.
            Step::Plan => format!("EXPLAIN RAW PLAN AS JSON FOR {}", self.found.definition),
            Step::Inputs { global_ids } => format!(
                "SELECT n.id, n.object_type, n.database_name, n.schema_name, n.name, g.global_id \
                 FROM mz_internal.mz_object_global_ids g \
                 JOIN mz_internal.mz_object_fully_qualified_names n ON n.id = g.id \
                 WHERE g.global_id IN ({}) ORDER BY n.id",
                literals(global_ids.iter().map(String::as_str))
            ),
        }
    }

    /// Returns whether the configured query caused `error`. If so, the next call of
    /// [`Self::handle`] returns the error.
    pub(super) fn handle_error(&mut self, error: &ServerError) -> bool {
        let class = classify(Phase::SetUp, error.code.as_deref(), &error.message);
        let is_caused_by_query = matches!(self.step, Step::Create | Step::Plan)
            && matches!(class, ErrorClass::Fatal | ErrorClass::StreamPoisoned);
        if is_caused_by_query {
            self.step = Step::Refused(match classify::unknown_name(&error.message) {
                Some(name) => CatalogError::UnknownInput(name.into()),
                None if matches!(self.step, Step::Plan) && classify::is_dropped_id(error) => {
                    CatalogError::QueryUnsettled
                }
                None => CatalogError::QueryRefused(error.clone()),
            });
        }
        is_caused_by_query
    }

    /// Handles the response to [`Self::statement`]. Returns the result after the final step.
    pub(super) fn handle(&mut self, table: &Table) -> Option<Described> {
        let drop_view = |outcome| Step::Drop { outcome };
        self.step = match std::mem::replace(&mut self.step, Step::Session) {
            Step::Session => {
                let Some(pid) = table.text(0, 0).and_then(|pid| pid.parse::<i64>().ok()) else {
                    return Some(Err(CatalogError::Shape("pg_backend_pid()")));
                };
                self.view += &pid.unsigned_abs().to_string();
                Step::Create
            }
            Step::Create => Step::Definition,
            Step::Definition => match (table.text(0, 0), table.text(0, 1), table.rows.len()) {
                (Some(id), Some(definition), 1) => {
                    self.found.definition = definition.trim_end_matches(';').into();
                    match self.earlier.take() {
                        Some(same) if same.definition == self.found.definition => {
                            drop_view(Some(Ok(same)))
                        }
                        _ => Step::Columns { id: id.into() },
                    }
                }
                _ => drop_view(Some(Err(CatalogError::QueryUnsettled))),
            },
            Step::Columns { .. } => {
                let columns = (0..table.rows.len()).map(|row| column(table, row));
                match columns.collect::<Option<Vec<_>>>() {
                    None => drop_view(Some(Err(CatalogError::Shape("mz_columns")))),
                    Some(none) if none.is_empty() => {
                        drop_view(Some(Err(CatalogError::QueryUnsettled)))
                    }
                    Some(columns) => {
                        let refusal = check_unique(&columns).err();
                        self.found.columns = columns;
                        drop_view(refusal.map(Err))
                    }
                }
            }
            Step::Drop { outcome: None } => Step::Plan,
            Step::Drop { outcome } => return outcome,
            Step::Plan => match global_ids(table.text(0, 0).unwrap_or_default()) {
                Ok(global_ids) => Step::Inputs { global_ids },
                Err(error) => return Some(Err(error)),
            },
            Step::Inputs { global_ids } => return Some(self.finish(&global_ids, table)),
            Step::Refused(error) => return Some(Err(error)),
        };
        None
    }

    fn finish(&mut self, global_ids: &BTreeSet<String>, table: &Table) -> Described {
        let rows = 0..table.rows.len();
        let is_listed = |id: &String| rows.clone().any(|row| table.text(row, 5) == Some(id));
        if !global_ids.iter().all(is_listed) {
            return Err(CatalogError::QueryUnsettled);
        }
        self.found.inputs = rows.map(|row| Candidate::parse(table, row)).collect();
        self.found.inputs.dedup();
        for input @ Candidate { id, .. } in &self.found.inputs {
            input.clone().accept()?;
            if !self.found.definition.contains(&format!("[{id} AS ")) {
                return Err(CatalogError::Shape("the definition of a view"));
            }
        }
        Ok(std::mem::take(&mut self.found))
    }
}

/// Refuses duplicate column names, because rows are decoded by column name.
fn check_unique(columns: &[(Column, String)]) -> Result<(), CatalogError> {
    let mut seen = BTreeSet::new();
    match columns
        .iter()
        .map(|(column, _)| &column.name)
        .find(|name| !seen.insert(*name))
    {
        Some(name) => Err(CatalogError::BadQuery(
            Message::new(format!("has two columns named {name:?}")).advise("rename one with AS"),
        )),
        None => Ok(()),
    }
}

/// Extracts the id of each `"Global": {"User": 7}` in a JSON plan. Fails if the plan has no `User`
/// id, or has a global id of another kind. The check is strict because the plan format is not a
/// stable API.
fn global_ids(plan: &str) -> Result<BTreeSet<String>, CatalogError> {
    let plan: String = plan.split_whitespace().collect();
    let user_id = |rest: &str| {
        let (number, _) = rest.strip_prefix("{\"User\":")?.split_once('}')?;
        Some(format!("u{}", number.parse::<u64>().ok()?))
    };
    let ids: Option<BTreeSet<_>> = plan.split("\"Global\":").skip(1).map(user_id).collect();
    let problem = match ids {
        Some(ids) if !ids.is_empty() => return Ok(ids),
        Some(_) => "reads no object, according to its plan",
        None => "reads the system catalog, directly or through a function",
    };
    Err(CatalogError::BadQuery(Message::new(problem).advise_with(
        "create a view of it, and set {}",
        [setting("source.object")],
    )))
}
