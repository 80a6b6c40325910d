//! SQL types with their element types, parsed from the output of `pg_typeof`.

use std::collections::BTreeSet;

use crate::json::write_json_string;

/// Types and array dimensions that are nested deeper stay text, which bounds the stack.
pub(crate) const MAX_DEPTH: usize = 64;

/// A Materialize type, including the types of its elements.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Type {
    /// `boolean`
    Boolean,
    /// `smallint`
    Int16,
    /// `integer`
    Int32,
    /// `bigint`
    Int64,
    /// `uint2`
    Uint16,
    /// `uint4` and `oid`
    Uint32,
    /// `uint8`
    Uint64,
    /// `real`
    Float32,
    /// `double precision`
    Float64,
    /// `numeric`
    Numeric,
    /// `text`, `varchar` and `char`
    Text,
    /// `bytea`
    Bytes,
    /// `uuid`
    Uuid,
    /// `jsonb`
    Json,
    /// `date`
    Date,
    /// `time`
    Time,
    /// `timestamp without time zone`
    Timestamp,
    /// `timestamp with time zone`
    TimestampTz,
    /// `interval`
    Interval,
    /// `mz_timestamp`
    MzTimestamp,
    /// An array. Each value has its own number of dimensions.
    Array(Box<Type>),
    /// A list.
    List(Box<Type>),
    /// A map with text keys.
    Map(Box<Type>),
    /// A record, with the names of its fields.
    Record(Vec<(String, Type)>),
    /// A range, a named type, or a type that could not be resolved. Its values stay text.
    Other,
}

/// Each scalar type with its name in the contract, and its names in SQL.
static SCALARS: [(Type, &str, &[&str]); 20] = [
    (Type::Boolean, "boolean", &["boolean"]),
    (Type::Int16, "int16", &["smallint"]),
    (Type::Int32, "int32", &["integer"]),
    (Type::Int64, "int64", &["bigint"]),
    (Type::Uint16, "uint16", &["uint2"]),
    (Type::Uint32, "uint32", &["uint4", "oid"]),
    (Type::Uint64, "uint64", &["uint8"]),
    (Type::Float32, "float32", &["real"]),
    (Type::Float64, "float64", &["double precision"]),
    (Type::Numeric, "numeric", &["numeric"]),
    (
        Type::Text,
        "text",
        &["text", "character varying", "character", "varchar", "char"],
    ),
    (Type::Bytes, "bytes", &["bytea"]),
    (Type::Uuid, "uuid", &["uuid"]),
    (Type::Json, "json", &["jsonb"]),
    (Type::Date, "date", &["date"]),
    (Type::Time, "time", &["time", "time without time zone"]),
    (
        Type::Timestamp,
        "timestamp",
        &["timestamp without time zone", "timestamp"],
    ),
    (
        Type::TimestampTz,
        "timestamp-tz",
        &["timestamp with time zone", "timestamptz"],
    ),
    (Type::Interval, "interval", &["interval"]),
    (Type::MzTimestamp, "mz-timestamp", &["mz_timestamp"]),
];

impl Type {
    /// Parses a name such as `map[text=>integer list]`. Any part that is not recognised is [`Self::Other`].
    #[must_use]
    pub fn parse(sql: &str) -> Self {
        parse(sql, MAX_DEPTH).unwrap_or(Self::Other)
    }

    /// Whether the typed JSON of a value can differ from its JSON in the text form.
    #[must_use]
    pub fn differs_from_text(&self) -> bool {
        self.is_container()
            || matches!(
                self,
                Self::Bytes | Self::Json | Self::Date | Self::Timestamp | Self::TimestampTz
            )
    }

    /// Whether this is an array, a list, a map or a record.
    #[must_use]
    pub fn is_container(&self) -> bool {
        matches!(
            self,
            Self::Array(_) | Self::List(_) | Self::Map(_) | Self::Record(_)
        )
    }

    /// Appends the contract's `value-type.shape`.
    pub fn write_shape(&self, out: &mut Vec<u8>) {
        let (start, element) = match self {
            Self::Array(element) => (r#"{"array":"#, element),
            Self::List(element) => (r#"{"list":"#, element),
            Self::Map(element) => (r#"{"map":"#, element),
            Self::Record(fields) => {
                out.extend_from_slice(br#"{"record":["#);
                for (at, (name, ty)) in fields.iter().enumerate() {
                    out.extend((at > 0).then_some(b','));
                    out.push(b'[');
                    write_json_string(name.as_bytes(), out);
                    out.push(b',');
                    ty.write_shape(out);
                    out.push(b']');
                }
                return out.extend_from_slice(b"]}");
            }
            scalar => {
                let known = SCALARS.iter().find(|(ty, ..)| ty == scalar);
                return write_json_string(known.map_or("other", |scalar| scalar.1).as_bytes(), out);
            }
        };
        out.extend_from_slice(start.as_bytes());
        element.write_shape(out);
        out.push(b'}');
    }
}

/// The name that `mz_columns` has for a type, which omits the elements of lists, maps and records.
#[must_use]
pub fn catalog_name(sql: &str) -> String {
    let (element, dimensions) = sql.split_at(sql.trim_end_matches("[]").len());
    let name = if element.ends_with(" list") {
        "list"
    } else if element.starts_with("map[") {
        "map"
    } else if element.starts_with("record(") {
        "record"
    } else {
        element
    };
    [name, dimensions].concat()
}

fn parse(sql: &str, depth: usize) -> Option<Type> {
    let depth = depth.checked_sub(1)?;
    let inner = |sql: &str| parse(sql, depth).unwrap_or(Type::Other);
    if let Some(element) = sql.strip_suffix("[]") {
        Some(Type::Array(inner(element).into()))
    } else if let Some(element) = sql.strip_suffix(" list") {
        Some(Type::List(inner(element).into()))
    } else if let Some(rest) = sql.strip_prefix("map[text=>") {
        Some(Type::Map(inner(rest.strip_suffix(']')?).into()))
    } else if let Some(rest) = sql.strip_prefix("record(") {
        let mut open = 0;
        let mut names = BTreeSet::new();
        let fields = rest.strip_suffix(')')?.split_terminator(|character: char| {
            open += i32::from(character == '(') - i32::from(character == ')');
            character == ',' && open == 0
        });
        // Field names are not quoted, and a JSON object cannot have one name twice.
        let fields = fields.map(|field| {
            let (name, ty) = field.split_once(": ")?;
            names
                .insert(name)
                .then(|| (name.to_owned(), inner(ty.trim_end_matches('?'))))
        });
        fields.collect::<Option<_>>().map(Type::Record)
    } else {
        // Drops a modifier, as in `timestamp(3) with time zone`.
        let name: String = sql.split(['(', ')']).step_by(2).collect();
        let known = SCALARS
            .iter()
            .find(|scalar| scalar.2.contains(&name.as_str()));
        known.map(|(ty, ..)| ty.clone())
    }
}
