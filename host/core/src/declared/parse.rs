//! Reads a declaration from a configuration schema, which is not trusted.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{DeclaredColumn, DeclaredColumns, DeclaredView, KEYWORD};
use crate::typed::Type;
use crate::types::ColumnType;

/// The maximum length of a name or type, in bytes. This also bounds the nesting depth of a type.
const MAX_LENGTH: usize = 1024;

const RANGES: [&str; 6] = [
    "int4range",
    "int8range",
    "numrange",
    "daterange",
    "tsrange",
    "tstzrange",
];

impl DeclaredColumns {
    /// Parses the column declaration in a sink's configuration schema. Returns `None` if the schema
    /// declares no columns.
    ///
    /// # Errors
    /// Returns a message if the declaration is malformed or names an unknown type.
    pub fn parse(config_schema: &str) -> Result<Option<Self>, String> {
        let schema: BTreeMap<String, &RawValue> =
            serde_json::from_str(config_schema).unwrap_or_default();
        let Some(declared) = schema.get(KEYWORD) else {
            return Ok(None);
        };
        let views = members(declared).and_then(|entries| {
            if entries
                .iter()
                .all(|(_, value)| value.get().starts_with('{'))
            {
                let named = entries.into_iter();
                named
                    .map(|(name, columns)| view(Some(name), columns))
                    .collect()
            } else {
                Ok(vec![view(None, declared)?])
            }
        });
        let views =
            views.map_err(|problem| format!("the sink's {KEYWORD} is invalid: {problem}"))?;
        Ok(Some(Self { views }))
    }
}

impl DeclaredColumn {
    /// Parses a definition such as `timestamptz not null`. Returns `None` for an unknown type.
    pub fn parse(name: &str, definition: &str) -> Option<Self> {
        let required = definition.strip_suffix(" not null");
        let sql = required.unwrap_or(definition);
        Some(Self {
            name: name.into(),
            sql_type: (sql.len() <= MAX_LENGTH).then(|| canonical_type(sql))??,
            nullable: required.is_none(),
        })
    }
}

/// Returns the members of a JSON object in source order.
fn members(object: &RawValue) -> Result<Vec<(String, &RawValue)>, String> {
    let members: BTreeMap<String, &RawValue> =
        serde_json::from_str(object.get()).unwrap_or_default();
    if members.is_empty() {
        return Err("expected an object with at least one column".into());
    }
    let is_valid =
        |name: &String| (1..=MAX_LENGTH).contains(&name.len()) && !name.contains(char::is_control);
    if !members.keys().all(is_valid) {
        return Err("a name is empty, is too long or has a control character".into());
    }
    let mut members = Vec::from_iter(members);
    // Each `RawValue` borrows from the object's text, so sorting by address restores the source
    // order.
    members.sort_by_key(|(_, value)| value.get().as_ptr());
    Ok(members)
}

fn view(name: Option<String>, columns: &RawValue) -> Result<DeclaredView, String> {
    let column = |(name, value): (String, &RawValue)| {
        let definition: String = serde_json::from_str(value.get()).unwrap_or_default();
        DeclaredColumn::parse(&name, &definition).ok_or_else(|| {
            format!(
                "the column {name:?} has the unknown type {:.80}; use a SQL type in lower case, such as \
                 \"text\", \"bigint not null\" or \"timestamptz[]\"",
                value.get()
            )
        })
    };
    let columns: Result<_, _> = members(columns)?.into_iter().map(column).collect();
    Ok(DeclaredView {
        name,
        columns: columns?,
    })
}

/// Returns the catalog's spelling of the type `sql`, without modifiers, or `None` for an unknown
/// type.
fn canonical_type(sql: &str) -> Option<String> {
    for (prefix, suffix) in [("", "[]"), ("", " list"), ("map[text=>", "]")] {
        if let Some(element) = sql
            .strip_prefix(prefix)
            .and_then(|rest| rest.strip_suffix(suffix))
        {
            return Some(format!("{prefix}{}{suffix}", canonical_type(element)?));
        }
    }
    let sql = match sql {
        "bool" => "boolean",
        "int2" => "smallint",
        "int" | "int4" => "integer",
        "int8" => "bigint",
        "float4" => "real",
        "float" | "float8" => "double precision",
        "decimal" => "numeric",
        "json" => "jsonb",
        other => other,
    };
    match Type::parse(sql) {
        Type::Other => RANGES.contains(&sql).then(|| sql.into()),
        Type::Record(_) => Some(sql.into()),
        scalar => Some(ColumnType::of_element(&scalar).sql_name().into()),
    }
}
