//! The documents of each view: their ids, their fields, and the mapping of their index.

use mz_sink_guest::convergent::TextKey;
use mz_sink_guest::embeddings::{Embedder, Transform, with_columns};
use mz_sink_guest::json::{PlainText, push_text};
use mz_sink_guest::nested::Shape;
use mz_sink_guest::text::Type;
use mz_sink_guest::wording::check_names;
use mz_sink_guest::{Column, ColumnType, Error, View};
use serde_json::{Map, Value, json};

use crate::config::{Config, invalid};
use crate::findings::Findings;
use crate::routes::Route;
use crate::source::strings;

/// The server's limit for an id, in bytes.
pub(crate) const MAX_ID_LEN: usize = 512;

/// When Materialize made the change, in milliseconds. Every document has it.
pub(crate) const TIMESTAMP: &str = "mz_timestamp";

/// When the sink wrote a tombstone, in milliseconds since 1970. Other documents do not have it.
pub(crate) const DELETED_AT: &str = "mz_deleted_at";

/// The longest text in a subfield for exact values, in characters. More could be longer than a term
/// can be: 32,766 bytes.
const MAX_EXACT_CHARS: u32 = 8191;

/// The names that OpenSearch or Elasticsearch uses for metadata, in mappings, documents or searches.
const METADATA: &str = "_data_stream_timestamp _doc _doc_count _feature _field_names _id _ignored \
    _ignored_source _index _index_mode _inference_fields _nested_path _primary_term _recovery_source \
    _routing _score _seq_no __soft_deletes _source _tier _tombstone _tsid _version";

/// How a value is written into JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// A string: the type's own text, or one that arrives as text.
    Text(Option<PlainText>),
    /// Digits, or a string if the value is not finite. The server refuses such a string.
    Number(Option<PlainText>),
    Bool,
    /// ISO 8601, with `T` and `Z`.
    Timestamp,
    /// JSON as it is.
    Json,
    /// The text form of an array, list or map, as JSON.
    Nested(Shape, Elements),
    /// An array, list, map or record as typed JSON.
    Typed,
}

/// How the elements of an array or list are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Elements {
    /// As strings.
    Texts,
    /// As numbers where they are numbers, and otherwise as strings.
    Numbers,
    /// `t` and `f` as JSON booleans.
    Booleans,
    /// Timestamps in ISO 8601, and other values as for `Numbers`.
    Timestamps,
}

/// The kind of container that `ty` is, if it is an array, list or map.
fn shape(ty: &ColumnType) -> Option<Shape> {
    match ty {
        ColumnType::Other(name) if name == "list" => Some(Shape::List),
        ColumnType::Other(name) if name == "map" => Some(Shape::Map),
        ColumnType::Other(name) if name.ends_with("[]") => Some(Shape::Array),
        _ => None,
    }
}

/// One field of a view's documents.
#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) column: usize,
    pub(crate) name: String,
    /// The name as a JSON string with a colon.
    pub(crate) label: Vec<u8>,
    pub(crate) encoding: Encoding,
    /// `None` in the text form.
    pub(crate) value_type: Option<Type>,
    /// Whether the column's value can be restored from the document.
    pub(crate) is_exact: bool,
    /// Whether it has a default mapping for numbers. Indices of earlier versions have `keyword` there,
    /// with the same documents.
    was_keyword: bool,
}

/// Everything that is known about one view.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) view: String,
    pub(crate) columns: Vec<Column>,
    pub(crate) key: Vec<usize>,
    pub(crate) id: TextKey,
    pub(crate) routing: Option<TextKey>,
    /// `Some` if the values of some columns have their own aliases.
    pub(crate) route: Option<Route>,
    pub(crate) fields: Vec<Field>,
    /// The mapping of its indices.
    pub(crate) mapping: Value,
    /// The embedding transforms. Each adds a vector field and a hash field after the view's fields.
    pub(crate) embedders: Vec<Embedder>,
}

impl Table {
    /// Whether the values of some columns have their own indices.
    pub(crate) fn has_partitions(&self) -> bool {
        self.route.as_ref().is_some_and(Route::has_partitions)
    }

    /// The fields of the key's columns.
    pub(crate) fn key_fields(&self) -> impl Iterator<Item = &Field> {
        let is_key = |field: &&Field| self.key.contains(&field.column);
        self.fields.iter().filter(is_key)
    }

    /// The fields for the vector and for the hash of each transform.
    pub(crate) fn embedding_fields(&self) -> &[[Field; 2]] {
        let derived = &self.fields[self.fields.len() - 2 * self.embedders.len()..];
        derived.as_chunks().0
    }

    /// Whether a document can have a JSON number with more digits than a double has. Vectors do not count.
    pub(crate) fn has_long_fractions(&self) -> bool {
        let mut exact = self.fields.iter().filter(|field| field.is_exact);
        exact.any(
            |field| match (field.encoding, &self.columns[field.column].ty) {
                (Encoding::Json, _) | (Encoding::Number(_), ColumnType::Numeric(_)) => true,
                (Encoding::Typed, _) => field.value_type.as_ref().is_some_and(has_json),
                (Encoding::Nested(_, elements), _) => elements == Elements::Numbers,
                _ => false,
            },
        )
    }

    /// The mapping for an existing index with these fields. The type of a field cannot be changed.
    pub(crate) fn mapping_for(&self, stored: &Map<String, Value>) -> Value {
        let mut mapping = self.mapping.clone();
        for field in self.fields.iter().filter(|field| field.was_keyword) {
            let old = stored.get(&field.name);
            if let Some(old) = old.filter(|old| old["type"] == "keyword") {
                mapping["properties"][&field.name] = old.clone();
            }
        }
        mapping
    }
}

/// Whether typed JSON of this type can contain a `jsonb`. A `numeric` is a string there.
fn has_json(ty: &Type) -> bool {
    match ty {
        Type::Array(element) | Type::List(element) | Type::Map(element) => has_json(element),
        Type::Record(members) => members.iter().any(|(_, member)| has_json(member)),
        _ => *ty == Type::Json,
    }
}

/// Builds all tables. They are complete only if nothing is added to `findings`.
pub(crate) fn tables(
    config: &Config,
    transforms: &[Transform],
    views: &[View],
    findings: &mut Findings,
) -> Vec<Table> {
    if views.is_empty() {
        findings.extend(invalid("the sink has no view"));
        return Vec::new();
    }
    findings.add(check_names("routing", &config.routing, views));
    let of_view = |view| findings.add(table(config, transforms, view));
    let tables = views.iter().filter_map(of_view).collect();
    if !findings.is_empty() {
        let is_computed = |name: &&String| {
            transforms
                .iter()
                .any(|transform| transform.attribute == **name)
        };
        findings.extend(unknown_columns(config, views, is_computed));
    }
    tables
}

/// Finds settings for unknown columns. A deployed sink only warns, because columns come and go.
pub(crate) fn check_column_settings(config: &Config, tables: &[Table]) -> Findings {
    let view = |table: &Table| View {
        name: table.view.clone(),
        columns: table.columns.clone(),
        key: table.key.clone(),
    };
    unknown_columns(config, &Vec::from_iter(tables.iter().map(view)), |_| false)
}

fn unknown_columns(
    config: &Config,
    views: &[View],
    is_computed: impl Fn(&&String) -> bool,
) -> Findings {
    let copies = Vec::from_iter(config.fields.values().flat_map(copy_targets));
    let is_copy = |name: &str| {
        let mut copies = copies.iter();
        copies.any(|copy| name == *copy || name.ends_with(&format!(".{copy}")))
    };
    let fields = config.fields.keys().filter(|name| !is_copy(name));
    let settings = (fields.map(|name| ("fields", name)))
        .chain(config.rename.keys().map(|name| ("rename", name)));
    let mut findings = Findings::default();
    for (setting, name) in settings.filter(|(_, name)| !is_computed(name)) {
        findings.add(check_names(setting, [name], views));
    }
    findings
}

/// The fields that a definition names in `copy_to`.
fn copy_targets(definition: &Map<String, Value>) -> Vec<&str> {
    definition.get("copy_to").map(strings).unwrap_or_default()
}

/// Defines the fields that only `copy_to` fills, because the strict mapping would refuse every row.
fn add_copy_targets(config: &Config, view: &View, properties: &mut Map<String, Value>) {
    let definitions = properties.values().filter_map(Value::as_object);
    let targets = Vec::from_iter(definitions.flat_map(copy_targets).map(str::to_owned));
    for target in targets {
        if !properties.contains_key(target.split('.').next().unwrap_or_default()) {
            let of_view = config.fields.get(&format!("{}.{target}", view.name));
            let given = of_view.or(config.fields.get(&target));
            let definition = given.map_or(json!({ "type": "text" }), |given| json!(given));
            properties.insert(target, definition);
        }
    }
}

fn table(config: &Config, transforms: &[Transform], view: &View) -> Result<Table, Findings> {
    let embedders = Embedder::of_view(transforms, view)?;
    let of_view = view.columns.len();
    let view = &with_columns(view, &embedders)?;
    let id = TextKey::new(view, &view.key, MAX_ID_LEN).ok_or_else(|| {
        invalid(format!(
            "view `{}` has no key, and a document needs an id",
            view.name
        ))
        .advise("give the view a unique key")
    })?;
    let mut findings = Findings::default();
    let mut properties = Map::new();
    let mut fields: Vec<Field> = Vec::with_capacity(view.columns.len());
    for (index, column) in view.columns.iter().enumerate() {
        let renamed = view.setting(column, |name| config.rename.get(name));
        let name = renamed.unwrap_or(&column.name);
        let is_taken = fields.iter().any(|field| field.name == *name);
        if let Some(why) = problem(name, is_taken) {
            // A JSON string is also a valid TOML string.
            let key = json!(column.name);
            findings.extend(
                invalid(format!(
                    "column `{}` of `{}` would become the field `{name}`, {why}",
                    column.name, view.name
                ))
                .advise(format!("set `rename = {{ {key} = \"another_name\" }}`")),
            );
        }
        let given = view.setting(column, |name| config.fields.get(name));
        let value_type = view.value_type(column);
        let container = value_type.as_ref().filter(|ty| ty.is_container());
        let definition = match given {
            Some(given) if given.contains_key("type") => Value::Object(given.clone()),
            Some(_) => {
                findings.extend(invalid(format!(
                    "`fields` has a definition without a `type` for column `{}` of `{}`",
                    column.name, view.name
                )));
                continue;
            }
            None if index >= of_view => json!({ "type": "keyword", "index": false }),
            None => container.map_or_else(|| usual(&column.ty), element_definition),
        };
        let mut label = Vec::new();
        push_text(name.as_bytes(), &mut label);
        label.push(b':');
        let kind = definition["type"].as_str().unwrap_or_default();
        let was_keyword = given.is_none() && number_in_string(&column.ty).is_some();
        let encoding = if container.is_some() && (given.is_none() || takes_typed_json(kind)) {
            Encoding::Typed
        } else {
            encoding(&column.ty, if was_keyword { "keyword" } else { kind })
        };
        // Servers may round vectors or leave them out of `_source`. A list does not name the type of its
        // elements, so a timestamp in it cannot be told from a string in ISO 8601.
        let is_exact = index < of_view
            && !matches!(kind, "knn_vector" | "dense_vector")
            && encoding != Encoding::Nested(Shape::List, Elements::Timestamps);
        fields.push(Field {
            column: index,
            name: name.clone(),
            label,
            encoding,
            value_type,
            is_exact: is_exact || view.key.contains(&index),
            was_keyword,
        });
        properties.insert(name.clone(), definition);
    }
    for name in [TIMESTAMP, DELETED_AT] {
        let milliseconds = json!({ "type": "date", "format": "epoch_millis" });
        properties.insert(name.into(), milliseconds);
    }
    add_copy_targets(config, view, &mut properties);
    let routing = findings.add(routing(config, view)).flatten();
    if !findings.is_empty() {
        return Err(findings);
    }
    Ok(Table {
        view: view.name.clone(),
        routing,
        route: None,
        columns: view.columns.clone(),
        key: view.key.clone(),
        id,
        fields,
        embedders,
        mapping: json!({ "dynamic": "strict", "properties": properties }),
    })
}

/// Why a column cannot have a field of this name.
fn problem(name: &str, is_taken: bool) -> Option<&'static str> {
    if is_taken {
        Some("which another column also uses")
    } else if name == TIMESTAMP || name == DELETED_AT {
        Some("which the sink itself writes")
    } else if METADATA.split(' ').any(|reserved| reserved == name) {
        Some("but that name is reserved for the server's metadata fields")
    } else if name.is_empty() || name.contains('.') || name.trim() != name {
        Some("but a name must not be empty, contain a dot, or begin or end with a space")
    } else {
        None
    }
}

/// The routing value of a row. Changes and deletions of a row must find the same shard, and a deletion
/// has only the key.
fn routing(config: &Config, view: &View) -> Result<Option<TextKey>, Error> {
    let Some(routing) = &config.routing else {
        return Ok(None);
    };
    let is_routing = |column: &Column| {
        let found = view.setting(column, |name| (name == routing).then_some(routing));
        found.is_some()
    };
    let Some(column) = view.columns.iter().position(is_routing) else {
        return Ok(None);
    };
    if !view.key.contains(&column) {
        return Err(invalid(format!(
            "`routing` names `{routing}`, which is not in the key of view `{}`: a changed value would \
             leave the old document in another shard",
            view.name
        )));
    }
    Ok(TextKey::new(view, &[column], MAX_ID_LEN))
}

/// The field type for numbers that are strings in `_source`, where no JSON reader can round them.
fn number_in_string(ty: &ColumnType) -> Option<&'static str> {
    match ty {
        ColumnType::Numeric(_) => Some("double"),
        ColumnType::Other(name) => match name.strip_suffix("[]")? {
            "smallint" | "integer" | "bigint" | "uint2" | "uint4" => Some("long"),
            "uint8" => Some("unsigned_long"),
            "real" | "double precision" | "numeric" => Some("double"),
            _ => None,
        },
        _ => None,
    }
}

/// `ignore_malformed` keeps rows with NaN or a distant year. The subfield matches digits that the type
/// does not have.
fn with_keyword(name: &str) -> Value {
    json!({
        "type": name, "ignore_malformed": true,
        "fields": { "keyword": { "type": "keyword" } },
    })
}

/// The default definition for the typed JSON of a container. Any field can hold arrays of its type.
fn element_definition(ty: &Type) -> Value {
    match ty {
        Type::Array(element) | Type::List(element) => element_definition(element),
        Type::Map(_) | Type::Record(_) | Type::Json => usual(&ColumnType::Json),
        Type::Boolean => usual(&ColumnType::Boolean),
        Type::Bytes => usual(&ColumnType::Bytes),
        Type::Int16 | Type::Int32 | Type::Int64 | Type::Uint16 | Type::Uint32 => {
            with_keyword("long")
        }
        Type::Uint64 | Type::MzTimestamp => with_keyword("unsigned_long"),
        Type::Float32 | Type::Float64 | Type::Numeric => with_keyword("double"),
        Type::Date | Type::Timestamp | Type::TimestampTz => with_keyword("date"),
        _ => json!({ "type": "keyword", "ignore_above": MAX_EXACT_CHARS }),
    }
}

/// Other fields that an operator chooses need only strings or only numbers, whatever the element type.
fn takes_typed_json(field: &str) -> bool {
    matches!(
        field,
        "object" | "nested" | "flat_object" | "flattened" | "date" | "date_nanos" | "binary"
    )
}

/// The default definition for a type. It keeps every value exactly.
fn usual(ty: &ColumnType) -> Value {
    if let Some(name) = number_in_string(ty) {
        return with_keyword(name);
    }
    match shape(ty) {
        Some(Shape::Array | Shape::List) => {
            return json!({ "type": "keyword", "ignore_above": MAX_EXACT_CHARS });
        }
        Some(Shape::Map) => return json!({ "type": "object", "enabled": false }),
        None => {}
    }
    let name = match ty {
        ColumnType::Boolean => "boolean",
        ColumnType::Int16 => "short",
        ColumnType::Int32 | ColumnType::Uint16 => "integer",
        ColumnType::Int64 | ColumnType::Uint32 => "long",
        ColumnType::Uint64 | ColumnType::MzTimestamp => "unsigned_long",
        ColumnType::Float32 => "float",
        ColumnType::Float64 | ColumnType::Numeric(_) => "double",
        ColumnType::Date | ColumnType::Timestamp | ColumnType::TimestampTz => "date",
        ColumnType::Uuid | ColumnType::Time | ColumnType::Interval => "keyword",
        ColumnType::Bytes => "binary",
        ColumnType::Json => return json!({ "type": "object", "enabled": false }),
        ColumnType::Text => {
            let exact = json!({ "type": "keyword", "ignore_above": MAX_EXACT_CHARS });
            return json!({ "type": "text", "fields": { "keyword": exact } });
        }
        ColumnType::Other(_) => {
            return json!({ "type": "keyword", "index": false, "doc_values": false });
        }
    };
    json!({ "type": name })
}

/// How values of a column are written into a field of this type.
fn encoding(ty: &ColumnType, field: &str) -> Encoding {
    let is_text = matches!(
        field,
        "keyword" | "text" | "wildcard" | "match_only_text" | "search_as_you_type" | "completion"
    );
    if let Some(shape) = shape(ty) {
        let may_hold_timestamps = shape == Shape::List
            || matches!(ty, ColumnType::Other(name) if name.starts_with("timestamp"));
        let elements = match field {
            _ if is_text => Elements::Texts,
            "object" | "flat_object" | "flattened" => Elements::Texts,
            "boolean" => Elements::Booleans,
            "date" | "date_nanos" if may_hold_timestamps => Elements::Timestamps,
            _ => Elements::Numbers,
        };
        return Encoding::Nested(shape, elements);
    }
    let plain = PlainText::of(ty);
    match ty {
        _ if is_text => Encoding::Text(plain),
        ColumnType::Boolean => Encoding::Bool,
        _ if ty.is_integer() => Encoding::Number(plain),
        ColumnType::Float32 | ColumnType::Float64 | ColumnType::Numeric(_) => {
            Encoding::Number(plain)
        }
        ColumnType::Timestamp | ColumnType::TimestampTz => Encoding::Timestamp,
        ColumnType::Json => Encoding::Json,
        _ => Encoding::Text(plain),
    }
}
