//! SQL types: names, OIDs, sizes and type modifiers.

use crate::error::SimError;

/// OID of `mz_timestamp`.
pub(crate) const MZ_TIMESTAMP: u32 = 16552;
/// OID of `text`.
pub(crate) const TEXT: u32 = 25;
/// OID of `text[]`.
pub(crate) const TEXT_ARRAY: u32 = 1009;
/// OID of `bool`.
pub(crate) const BOOL: u32 = 16;
/// OID of `numeric`.
pub(crate) const NUMERIC: u32 = 1700;
/// OID of `int8`.
pub(crate) const INT8: u32 = 20;
/// OID of `int4`.
pub(crate) const INT4: u32 = 23;

/// OID of `float8`.
pub(crate) const FLOAT8: u32 = 701;
/// OID of every list.
pub(crate) const LIST: u32 = 16384;
/// OID of every map.
pub(crate) const MAP: u32 = 16385;

/// A column of an object, as `mz_columns` and RowDescription describe it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// The type as `mz_columns.type` prints it (`integer`, `text`, `list`). It may also have the element
    /// types that `pg_typeof` reports (`text list`).
    pub sql_type: String,
    /// `mz_columns.type_oid`.
    pub oid: u32,
    /// `mz_columns.type_mod`, -1 for none.
    pub typmod: i32,
    /// Whether NULL is allowed.
    pub nullable: bool,
}

impl Column {
    /// A nullable column of a type written as in CREATE TABLE: `int`, `numeric(12,2)`, `text list`.
    ///
    /// # Errors
    /// [`SimError::UnknownType`] for a type that is not in the simulator's list.
    pub fn new(name: impl Into<String>, sql_type: &str) -> Result<Self, SimError> {
        let mut column = Self::declared(name, sql_type)?;
        column.sql_type = column.catalog_type().to_owned();
        Ok(column)
    }

    /// Like [`Self::new`], but keeps the element types of lists and maps.
    pub fn declared(name: impl Into<String>, sql_type: &str) -> Result<Self, SimError> {
        let (sql_type, oid, typmod) =
            resolve(sql_type).ok_or_else(|| SimError::UnknownType(sql_type.to_owned()))?;
        Ok(Self {
            name: name.into(),
            sql_type,
            oid,
            typmod,
            nullable: true,
        })
    }

    /// A nullable column with an explicit type, for types that have no name here.
    pub fn exact(name: impl Into<String>, sql_type: &str, oid: u32, typmod: i32) -> Self {
        Self {
            name: name.into(),
            sql_type: sql_type.to_owned(),
            oid,
            typmod,
            nullable: true,
        }
    }

    /// `mz_columns.type`, which lacks the element types.
    pub(crate) fn catalog_type(&self) -> &str {
        match self.sql_type.as_str() {
            list if list.ends_with(" list") => "list",
            map if map.starts_with("map[") => "map",
            array if array.starts_with("record(") && array.ends_with("[]") => "record[]",
            record if record.starts_with("record(") => "record",
            other => other,
        }
    }

    /// Makes the column NOT NULL.
    #[must_use]
    pub fn not_null(mut self) -> Self {
        self.nullable = false;
        self
    }
}

/// `(aliases, printed name, OID)`.
const TYPES: &[(&[&str], &str, u32)] = &[
    (&["bool"], "boolean", BOOL),
    (&["bytea"], "bytea", 17),
    (&["int8"], "bigint", INT8),
    (&["int2"], "smallint", 21),
    (&["int", "int4"], "integer", INT4),
    (&["string"], "text", TEXT),
    (&[], "oid", 26),
    (&["float4"], "real", 700),
    (&["float8", "float", "double"], "double precision", 701),
    (&["char", "bpchar"], "character", 1042),
    (&["varchar"], "character varying", 1043),
    (&[], "date", 1082),
    (&[], "time", 1083),
    (&["timestamp"], "timestamp without time zone", 1114),
    (&["timestamptz"], "timestamp with time zone", 1184),
    (&[], "interval", 1186),
    (&["decimal", "dec"], "numeric", NUMERIC),
    (&[], "uuid", 2950),
    (&["json"], "jsonb", 3802),
    (&[], "uint2", 16460),
    (&[], "uint4", 16462),
    (&[], "uint8", 16464),
    (&[], "mz_timestamp", MZ_TIMESTAMP),
    (&[], "int4range", 3904),
    (&[], "numrange", 3906),
    (&[], "tsrange", 3908),
    (&[], "tstzrange", 3910),
    (&[], "daterange", 3912),
    (&[], "int8range", 3926),
];

/// `(OID of the element, OID of its array)`.
const ARRAYS: &[(u32, u32)] = &[
    (BOOL, 1000),
    (17, 1001),
    (21, 1005),
    (INT4, 1007),
    (TEXT, TEXT_ARRAY),
    (INT8, 1016),
    (700, 1021),
    (701, 1022),
    (1082, 1182),
    (1083, 1183),
    (1114, 1115),
    (1184, 1185),
    (NUMERIC, 1231),
    (2950, 2951),
    (3802, 3807),
];

/// Returns the printed name, the OID and the type modifier of a type in CREATE TABLE.
pub(crate) fn resolve(written: &str) -> Option<(String, u32, i32)> {
    let lower = written.trim().to_ascii_lowercase();
    let element_name = |name: &str| resolve(name).map_or_else(|| name.to_owned(), |entry| entry.0);
    if let Some(element) = lower.strip_suffix(" list") {
        return Some((format!("{} list", element_name(element)), LIST, -1));
    }
    if let Some(entry) = lower.strip_prefix("map[") {
        let (_, value) = entry.strip_suffix(']')?.split_once("=>")?;
        return Some((format!("map[text=>{}]", element_name(value)), MAP, -1));
    }
    if let Some(element) = lower.strip_suffix("[]") {
        let (name, oid, _) = resolve(element)?;
        let (_, array) = ARRAYS.iter().find(|(e, _)| *e == oid)?;
        return Some((format!("{name}[]"), *array, -1));
    }
    let (base, modifiers) = match lower.split_once('(') {
        Some((base, rest)) => (base.trim(), Some(rest.trim_end_matches(')'))),
        None => (lower.as_str(), None),
    };
    let (_, name, oid) = TYPES
        .iter()
        .find(|(aliases, name, _)| *name == base || aliases.contains(&base))?;
    let numbers: Vec<i32> = match modifiers {
        Some(text) => text
            .split(',')
            .map(|n| n.trim().parse().ok())
            .collect::<Option<_>>()?,
        None => Vec::new(),
    };
    Some(((*name).to_owned(), *oid, type_modifier(*oid, &numbers)))
}

fn type_modifier(oid: u32, numbers: &[i32]) -> i32 {
    // Every numeric has 39 digits. Without a scale, the column keeps up to 39 decimals.
    const DIGITS: i32 = 39;
    match (oid, numbers) {
        (NUMERIC, []) => (DIGITS << 16) + DIGITS + 4,
        (NUMERIC, [_]) => (DIGITS << 16) + 4,
        (NUMERIC, [_, scale, ..]) => (DIGITS << 16) + scale + 4,
        (1042, []) => 5,
        (1042 | 1043, [n, ..]) => n + 4,
        (1114 | 1184, [n, ..]) => *n,
        _ => -1,
    }
}

/// Returns the `typlen` of a type; -1 if the length is variable.
pub(crate) fn type_size(oid: u32) -> i16 {
    match oid {
        BOOL => 1,
        21 | 16460 => 2,
        INT4 | 26 | 700 | 1082 | 16462 => 4,
        INT8 | 701 | 1083 | 1114 | 1184 | 16464 | MZ_TIMESTAMP => 8,
        1186 | 2950 => 16,
        _ => -1,
    }
}

pub(crate) fn is_array(oid: u32) -> bool {
    element_type(oid).is_some()
}

pub(crate) fn element_type(array: u32) -> Option<u32> {
    ARRAYS
        .iter()
        .find(|entry| entry.1 == array)
        .map(|entry| entry.0)
}

/// Whether the values of this type are integers that fit into an `i64`.
pub(crate) fn is_small_integer(oid: u32) -> bool {
    matches!(oid, 20 | 21 | 23 | 26 | 16460 | 16462)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_have_the_oids_and_modifiers_a_real_server_reported() {
        let cases = [
            ("int", "integer", 23, -1),
            ("varchar(10)", "character varying", 1043, 14),
            ("numeric(12,2)", "numeric", 1700, 2_555_910),
            ("numeric", "numeric", 1700, 2_555_947),
            ("char(5)", "character", 1042, 9),
            ("timestamp(3)", "timestamp without time zone", 1114, 3),
            ("text list list", "text list list", 16384, -1),
            ("map[text=>int]", "map[text=>integer]", 16385, -1),
            ("int[]", "integer[]", 1007, -1),
        ];
        for (written, name, oid, typmod) in cases {
            assert_eq!(
                resolve(written),
                Some((name.to_owned(), oid, typmod)),
                "{written}"
            );
        }
        assert_eq!(resolve("point"), None);
    }
}
