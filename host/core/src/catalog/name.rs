//! Object names: parsing, and resolution against the catalog and the search path.

use std::collections::BTreeSet;
use std::sync::Arc;

use mz_sink_message::Message;

use super::{CatalogError, LookUpResult, ResolvedObject, Routing, Table, ViewSetting};
use crate::declared::DeclaredColumns;
use crate::statements::literals;
use crate::view_identity::view_shard;

/// A catalog item that a name may refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) id: String,
    pub(super) kind: String,
    pub(super) full_name: [String; 3],
}

impl Candidate {
    /// Parses a result row whose first columns are id, type, database, schema and name.
    pub(super) fn parse(items: &Table, row: usize) -> Self {
        let text = |column| items.text(row, column).unwrap_or_default().to_owned();
        Self {
            id: text(0),
            kind: text(1),
            full_name: [text(2), text(3), text(4)],
        }
    }

    /// Converts the catalog item to an object that has only its id, name and kind. Fails if the
    /// item cannot be subscribed to.
    pub(super) fn accept(self) -> LookUpResult {
        let refuse = |remedy: &str| CatalogError::NotDurable {
            name: self.full_name.join("."),
            kind: self.kind.clone(),
            remedy: remedy.into(),
        };
        let shard = match self.kind.as_str() {
            "table" | "source" | "materialized-view" => None,
            "view" => Some(view_shard(&self.id)),
            "index" => return Err(refuse("name the object that the index is on")),
            _ => return Err(refuse("name one of those")),
        };
        let kind = self.kind.replace('-', " ").to_uppercase();
        let mut found = ResolvedObject::named_only(self.id, self.full_name, kind);
        found.object.shard = shard;
        Ok(found)
    }
}

/// The database and the schemas in which a connection resolves unqualified names.
#[derive(Clone, Debug, Default)]
pub(super) struct SearchPath {
    database: String,
    schemas: Vec<String>,
}

impl SearchPath {
    pub(super) const QUERY: &str = "SELECT current_database(), current_schemas(false)";

    pub(super) fn parse(table: &Table) -> Self {
        Self {
            database: table.text(0, 0).unwrap_or_default().into(),
            schemas: array_elements(table.text(0, 1).unwrap_or_default()),
        }
    }
}

/// The configured source of a view: an object name or a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectRef {
    /// The name of a catalog item.
    Named(String),
    /// The SQL of a single SELECT.
    Query(String),
}

impl ObjectRef {
    /// Creates a query reference, trimming surrounding whitespace and trailing semicolons.
    pub fn query(sql: &str) -> Self {
        let sql = sql.trim_end_matches(|c: char| c == ';' || c.is_whitespace());
        Self::Query(sql.trim_start().into())
    }

    /// Returns the object's name, or `None` for a query.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Named(name) => Some(name),
            Self::Query(_) => None,
        }
    }

    /// Returns the object's name, or the word `query` followed by the SQL. State files record this
    /// text and its digest, so it must not change.
    pub fn description(&self) -> String {
        match self {
            Self::Named(name) => name.clone(),
            Self::Query(sql) => format!("query {sql}"),
        }
    }

    /// Returns the name to use in messages. A query is just `query`, because messages must not
    /// contain its SQL.
    pub fn label(&self) -> &str {
        match self {
            Self::Named(name) => name,
            Self::Query(_) => "query",
        }
    }

    /// Parses the reference. Refuses a malformed name, and SQL that is empty or could contain a
    /// second statement.
    pub fn parse(&self) -> Result<ObjectName, CatalogError> {
        let refuse = |why: Message| Err(CatalogError::BadQuery(why));
        // Refuse NUL early. The wire protocol cannot carry it, so one name with a NUL would fail
        // the lookup of all the other names too.
        let (parts, query) = match self {
            Self::Named(name) if name.contains('\0') => (None, None),
            Self::Named(name) => (split_name(name), None),
            Self::Query(sql) if sql.contains('\0') => {
                return refuse(Message::new("contains NUL").advise("remove it"));
            }
            Self::Query(sql) if sql.is_empty() => {
                return refuse(Message::new("is empty").advise("write one SELECT"));
            }
            // Semicolons are refused even in strings and comments, so that this check does not
            // depend on how the server tokenizes the SQL.
            Self::Query(sql) if sql.contains(';') => {
                return refuse(
                    Message::new("has a semicolon before its end, but must be exactly one SELECT")
                        .advise("in a string, use chr(59)"),
                );
            }
            Self::Query(sql) => (Some(Vec::new()), Some(sql.clone())),
        };
        Ok(ObjectName {
            configured: self.label().into(),
            parts: parts.ok_or_else(|| CatalogError::BadName(self.label().into()))?,
            query,
            needs_element_types: false,
            declaration: None,
            takes_constant_key: false,
            routing: Arc::default(),
            histories: Arc::default(),
        })
    }
}

/// A configured name: `object`, `schema.object` or `database.schema.object`.
#[derive(Clone, Debug)]
pub struct ObjectName {
    configured: String,
    /// The dot-separated parts of the name. Empty for a query.
    parts: Vec<String>,
    pub(super) query: Option<String>,
    pub(super) needs_element_types: bool,
    /// The sink's declaration of the columns that it reads, if any. The lookup copies it into the
    /// resolved object.
    pub(crate) declaration: Option<Arc<DeclaredColumns>>,
    /// Whether the sink accepts the constant key. The lookup copies this too.
    pub(crate) takes_constant_key: bool,
    /// The sink's settings that add columns to the key. The lookup copies them too.
    pub(crate) routing: Arc<Routing>,
    /// The setting that makes the target keep the history of a view.
    pub(crate) histories: Arc<ViewSetting>,
}

impl ObjectName {
    /// Sets whether the lookup of this name resolves the element types of lists, maps and records.
    #[must_use]
    pub fn with_element_types(mut self, are_needed: bool) -> Self {
        self.needs_element_types = are_needed;
        self
    }

    /// Reuses `found`, the result of an earlier lookup, as the result for this name. Returns `None`
    /// if `found` is a different object or query, if it lacks needed element types, or if its
    /// frontiers cannot be predicted from the clock.
    pub fn reuse(&self, found: &ResolvedObject) -> Option<ResolvedObject> {
        let lacks_types = self.needs_element_types && found.object.element_types_query().is_some();
        let is_same = match &self.query {
            Some(sql) => found.object.shard == Some(found.query_identity(sql)),
            None => self.parts == found.object.full_name,
        };
        if !is_same || lacks_types || !found.follows_clock() {
            return None;
        }
        let mut found = found.clone();
        found.adapt_to(self);
        Some(found)
    }

    /// Parses a name as SQL does.
    ///
    /// # Errors
    /// Returns [`CatalogError::BadName`] if the name is malformed.
    pub fn parse(name: &str) -> Result<Self, CatalogError> {
        ObjectRef::Named(name.into()).parse()
    }

    /// Returns SQL that lists a superset of the catalog items that match any of `names`.
    pub(super) fn query(names: &[Self]) -> String {
        let condition = |(depth, column): (usize, &str)| {
            let names = names.iter().filter(|name| name.query.is_none());
            let parts = names.map(|name| name.parts.iter().nth_back(depth));
            let parts: BTreeSet<_> = parts.collect::<Option<_>>()?;
            let list = literals(parts.iter().map(|part| part.as_str()));
            Some(match parts.len() {
                1 => format!("{column} = {list}"),
                _ => format!("{column} IN ({list})"),
            })
        };
        let columns = ["name", "schema_name", "database_name"].into_iter();
        let conditions: Vec<_> = columns.enumerate().filter_map(condition).collect();
        format!(
            "SELECT id, object_type, database_name, schema_name, name \
             FROM mz_internal.mz_object_fully_qualified_names WHERE {} ORDER BY id",
            conditions.join(" AND ")
        )
    }

    /// Selects the catalog item for this name from the response to [`Self::query`]. An item on the
    /// search path is preferred. If there is none, exactly one item must match.
    pub(super) fn resolve(
        &self,
        items: &Table,
        path: &SearchPath,
    ) -> Result<Candidate, CatalogError> {
        let matches = |row: &usize| {
            let mut parts = self.parts.iter().rev().zip([4, 3, 2]);
            parts.all(|(part, column)| items.text(*row, column) == Some(part))
        };
        let found: Vec<_> = (0..items.rows.len())
            .filter(matches)
            .map(|row| Candidate::parse(items, row))
            .collect();
        let schemas = match self.parts.len() {
            1 => &path.schemas[..],
            2 => &self.parts[..1],
            _ => &[],
        };
        let on_path = schemas.iter().find_map(|schema| {
            let mut found = found.iter();
            found.find(|item| item.full_name[0] == path.database && item.full_name[1] == *schema)
        });
        match (on_path, found.as_slice()) {
            (Some(item), _) | (None, [item]) => Ok(item.clone()),
            (None, []) => Err(CatalogError::Unknown(self.configured.clone())),
            (None, several) => {
                let names: Vec<_> = several
                    .iter()
                    .map(|item| item.full_name.join("."))
                    .collect();
                Err(CatalogError::Ambiguous {
                    name: self.configured.clone(),
                    found: names.join(", "),
                })
            }
        }
    }
}

/// Parses the elements of a one-dimensional array in PostgreSQL's text format.
fn array_elements(array: &str) -> Vec<String> {
    let mut elements = Vec::new();
    let mut element = String::new();
    let mut chars = array.chars().skip(1);
    let mut quoted = false;
    while let Some(c) = chars.next() {
        match c {
            '"' => quoted = !quoted,
            '\\' => element.extend(chars.next()),
            ',' | '}' if !quoted => elements.push(std::mem::take(&mut element)),
            c => element.push(c),
        }
    }
    elements
}

/// Returns whether any of the patterns allows the object. A pattern is a full name in which `*`
/// matches any part, or `*` alone, which matches everything.
pub fn is_allowed(patterns: &[String], full_name: Option<&[String; 3]>) -> bool {
    patterns.iter().any(|pattern| {
        pattern == "*"
            || full_name
                .zip(split_name(pattern))
                .is_some_and(|(name, parts)| {
                    let fits = |(name, part): (&String, &String)| part == "*" || part == name;
                    parts.len() == 3 && name.iter().zip(&parts).all(fits)
                })
    })
}

/// Splits a name at dots outside quotes, and folds unquoted text to lower case as SQL does. Returns
/// `None` unless the name has one to three valid parts.
pub fn split_name(name: &str) -> Option<Vec<String>> {
    let mut parts = vec![String::new()];
    let mut chars = name.chars().peekable();
    let mut quoted = false;
    while let Some(c) = chars.next() {
        let part = parts.last_mut()?;
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => {
                chars.next();
                part.push('"');
            }
            '"' => quoted = !quoted,
            '.' if !quoted => parts.push(String::new()),
            c if quoted => part.push(c),
            c if c.is_whitespace() => return None,
            c => part.extend(c.to_lowercase()),
        }
    }
    (!quoted && parts.len() <= 3 && parts.iter().all(|p| !p.is_empty())).then_some(parts)
}
