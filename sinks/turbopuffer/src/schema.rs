//! The documents of each view: their id, their attributes, and the schema that is sent with every
//! write.

use std::collections::BTreeSet;

use mz_sink_guest::convergent::TextKey;
use mz_sink_guest::embeddings::Embedder;
use mz_sink_guest::text::Type;
use mz_sink_guest::wording::check_names;
use mz_sink_guest::{Column, ColumnType, Error, View};
use serde_json::{Map, Value, json};

use crate::config::{Config, DistanceMetric, Element, FullText, invalid};
use crate::exact;
use crate::findings::Findings;
use crate::ids::{self, IdRule};
use crate::row_limit::RowLimit;
use crate::setting::Setting;
use crate::tenants::template::{self, TenantType};
use crate::transform::{self, EMPTY_TEXTS, SOURCE_HASH};
use crate::types::{AttributeType, Encoding, Mapping, Rounding, is_number, type_name};
use crate::vector::MAX_VECTORS;

/// Attributes that every document has in addition to the view's columns.
const RESERVED: [&str; 5] = ["id", "mz_timestamp", "generation", "deleted", "written_at"];

/// turbopuffer treats an attribute with this name as a vector, so no other column can have it.
const VECTOR: &str = "vector";

/// The attribute for a column called `id`, because the document's `id` is computed from the key.
const ID_COLUMN_ATTRIBUTE: &str = "source_id";

/// The attribute for [`Table::exact_key`].
pub(crate) const EXACT_KEY: &str = "mz_key";

/// turbopuffer's limits in bytes: attribute name, filterable value, any value.
pub(crate) const MAX_NAME_LEN: usize = 128;
pub(crate) const MAX_FILTERABLE_LEN: usize = 4 << 10;
pub(crate) const MAX_VALUE_LEN: usize = 8 << 20;

/// turbopuffer's limit of attributes in a namespace.
const MAX_ATTRIBUTES: usize = 1024;

/// turbopuffer's limit of attributes that it embeds in a namespace.
const MAX_EMBEDDED: usize = 4;

/// One attribute of a view's documents.
#[derive(Debug)]
pub(crate) struct Attribute {
    pub(crate) column: usize,
    pub(crate) name: String,
    pub(crate) encoding: Encoding,
    /// The column's full type. Without typed values, it is `Other` unless the column is a `numeric`.
    pub(crate) value_type: Type,
    pub(crate) rounding: Option<Rounding>,
    /// The attribute with the [exact] values, if this one rounds some.
    pub(crate) exact_name: Option<String>,
    /// Whether `verify` compares it.
    pub(crate) is_verified: bool,
    /// Whether it is a filterable number that is stored, and so compared, as a string.
    pub(crate) sorts_as_string: bool,
    /// The maximum length of a text, byte string or element, in bytes; a row with a longer one is rejected.
    pub(crate) max_len: usize,
}

impl Attribute {
    /// Whether the column's text form cannot be restored. Containers lose their lower bounds.
    pub(crate) fn is_lossy(&self) -> bool {
        self.rounding.is_some() || matches!(self.encoding, Encoding::Array(_) | Encoding::JsonText)
    }
}

/// Everything that is known about one view.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) view: String,
    /// The names of its columns.
    pub(crate) columns: Vec<String>,
    pub(crate) key: Vec<usize>,
    pub(crate) has_typed_values: bool,
    /// The key column that selects the namespace, if `namespace` is a template.
    pub(crate) tenant_column: Option<usize>,
    pub(crate) tenant_type: Option<TenantType>,
    pub(crate) id: IdRule,
    /// Set if a key column's attribute is lossy, because a hashed id cannot restore it for `verify`.
    pub(crate) exact_key: Option<TextKey>,
    pub(crate) attributes: Vec<Attribute>,
    /// The schema as a JSON object, as it is written into requests.
    pub(crate) schema: String,
    /// The attributes that have options from the settings `schema` or `full_text_search`.
    pub(crate) customized: BTreeSet<String>,
    /// The attributes whose `embed` in `schema` overrides what `transforms` says.
    overridden_embeds: Vec<String>,
    /// How the distance between two vectors is computed; `None` when documents have no vectors.
    pub(crate) distance_metric: Option<DistanceMetric>,
    /// Vector attributes, each with the value for documents that have no vector.
    pub(crate) placeholders: Vec<(String, String)>,
    pub(crate) transforms: Vec<Embedder>,
    /// The columns that turbopuffer embeds.
    pub(crate) embedded_columns: Vec<usize>,
    pub(crate) row_limit: RowLimit,
    /// Replaces `row_limit` for rows that turbopuffer embeds.
    pub(crate) embedded_row_limit: RowLimit,
}

impl Table {
    /// Appends the fields that are sent with every write. Without them, turbopuffer would infer
    /// types from the values of a row.
    pub(crate) fn push_schema(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(br#""schema":"#);
        out.extend_from_slice(self.schema.as_bytes());
        if let Some(metric) = self.distance_metric {
            out.extend_from_slice(br#","distance_metric":"#);
            out.extend_from_slice(json!(metric).to_string().as_bytes());
        }
    }

    /// Roughly the smallest number of bytes that a document needs in a request.
    pub(crate) fn least_bytes(&self) -> usize {
        let vectors = self.placeholders.iter().map(|(_, text)| text.len() + 3);
        vectors.sum::<usize>() + 64
    }

    /// The value of a vector attribute for documents that have no vector.
    pub(crate) fn placeholder(&self, attribute: &str) -> &str {
        let mut all = self.placeholders.iter();
        let found = all.find(|(name, _)| name == attribute);
        found.map_or("", |(_, placeholder)| placeholder)
    }
}

/// Builds all tables. They are complete only if nothing is added to `findings`. `numerics` is the default
/// type of a `numeric` in a view without typed values.
pub(crate) fn tables(
    config: &Config,
    views: &[View],
    numerics: AttributeType,
    findings: &mut Findings,
) -> Vec<Table> {
    if views.is_empty() {
        findings.extend(invalid("the sink has no view"));
        return Vec::new();
    }
    for source in config.transforms.iter().flat_map(|t| &t.sources) {
        findings.add(check_names("transforms.sources", [source], views));
    }
    let tables = views
        .iter()
        .filter_map(|view| findings.add(table(config, view, numerics)));
    let tables = Vec::from_iter(tables);
    if !findings.is_empty() {
        findings.extend(check_column_settings(config, views, &tables));
    }
    tables
}

/// Finds settings for unknown columns, an `embed` that overrides a transform, and exact values that have no
/// attribute. A deployed sink only warns, because columns come and go, and because its stored documents
/// were written that way.
pub(crate) fn check_column_settings(config: &Config, views: &[View], tables: &[Table]) -> Findings {
    let is_column = |name: &&String| config.transforms.iter().all(|t| t.attribute != **name);
    let settings = [
        ("filterable", Vec::from_iter(&config.filterable)),
        ("types", config.types.keys().collect()),
        ("full_text_search", config.full_text_search.keys().collect()),
        ("schema", config.schema.keys().filter(is_column).collect()),
        ("vectors", config.vectors.keys().collect()),
        ("rename", config.rename.keys().collect()),
    ];
    let mut findings = Findings::default();
    for (setting, names) in settings {
        for name in names {
            findings.add(check_names(setting, [name], views));
        }
    }
    for table in tables {
        findings.add(exact::check(table));
        for attribute in &table.overridden_embeds {
            findings.extend(
                invalid(format!(
                    "`schema` overrides `embed` of the attribute `{attribute}` of `{}`",
                    table.view
                ))
                .advise("use `transforms`"),
            );
        }
    }
    findings
}

fn table(config: &Config, view: &View, numerics: AttributeType) -> Result<Table, Findings> {
    let value_types = view.columns.iter().map(|column| view.value_type(column));
    let value_types: Option<Vec<_>> = value_types.collect();
    let id = ids::rule(config, view)?;
    let id_type = match id {
        IdRule::Uint { .. } | IdRule::NonNegative { .. } => "uint",
        IdRule::Uuid { .. } => "uuid",
        IdRule::Text(_) => "string",
    };
    let mut schema = Map::new();
    schema.insert("id".into(), json!(id_type));
    schema.insert("mz_timestamp".into(), json!("uint"));
    schema.insert("generation".into(), json!("uint"));
    schema.insert("deleted".into(), json!("bool"));
    schema.insert("written_at".into(), json!("uint"));

    let mut placeholders = Vec::new();
    let mut options = Vec::new();
    let mut attributes: Vec<Attribute> = Vec::with_capacity(view.columns.len());
    let mut add_column = |index: usize, column: &Column| {
        let setting = Setting { view, column };
        let typed = value_types.as_ref().and_then(|types| types.get(index));
        let (value_type, default) = match (typed, &column.ty) {
            (Some(typed), _) => (typed.clone(), None),
            (None, ColumnType::Numeric(_)) => (Type::Numeric, Some(numerics)),
            (None, _) => (Type::Other, None),
        };
        let name = match setting.of(|name| config.rename.get(name)) {
            Some(name) => name.clone(),
            // The id is the number or uuid itself, so the column is not stored again. A text may be
            // stored as a hash.
            None if column.name == "id" && view.key == [index] && id_type != "string" => {
                return Ok(());
            }
            None => usual_name(column).to_owned(),
        };
        let vector = setting.of(|name| config.vectors.get(name)).copied();
        if name != VECTOR || vector.is_none() {
            check_name(&name).map_err(|why| setting.rename(config, &why))?;
        }
        if let Some(other) = attributes.iter().find(|other| other.name == name) {
            let other = &view.columns[other.column];
            // The column to rename is the one whose attribute does not have the column's own name.
            let (column, other) = if name == column.name {
                (other, column)
            } else {
                (column, other)
            };
            let why = format!(
                "the attribute `{name}`, which column `{}` also uses",
                other.name
            );
            return Err(Setting { view, column }.rename(config, &why));
        }
        let own_options = setting.of(|name| config.schema.get(name));
        options.extend(own_options.map(|own| (name.clone(), own)));
        if let Some(vector) = vector {
            if !matches!(column.ty, ColumnType::Other(_)) || view.key.contains(&index) {
                return Err(invalid(format!(
                    "`vectors` names {setting}, which is not an array or list of numbers outside \
                     the key"
                ))
                .advise("remove it"));
            }
            schema.insert(name.clone(), vector.schema(&name)?);
            placeholders.push((name.clone(), vector.placeholder()));
            attributes.push(Attribute {
                column: index,
                name,
                encoding: Encoding::Vector {
                    dimensions: vector.dimensions,
                },
                value_type,
                rounding: Some(match vector.element {
                    Element::F16 => Rounding::Float16,
                    Element::F32 => Rounding::Float32,
                }),
                exact_name: None,
                is_verified: typed.is_some(),
                sorts_as_string: false,
                max_len: MAX_VALUE_LEN,
            });
            return Ok(());
        }
        let configured = setting.of(|name| config.types.get(name)).copied();
        let mapping = Mapping::new(&column.ty, typed, configured.or(default)).map_err(|ty| {
            invalid(format!(
                "`types` sets {setting} to `{}`, but its type cannot be converted to that",
                type_name(ty)
            ))
            .advise("remove this setting")
        })?;
        let asked = setting.of(|name| config.filterable.iter().find(|entry| *entry == name));
        let is_typed_key = typed.is_some() && view.key.contains(&index);
        let is_opaque = matches!(
            mapping.ty,
            AttributeType::Bytes | AttributeType::SparseVector
        );
        let filterable = own_options.and_then(|own| own.get("filterable")?.as_bool());
        let filterable = filterable
            .unwrap_or(asked.is_some() || !is_opaque && (!mapping.may_be_long || is_typed_key));
        let Mapping {
            ty,
            encoding,
            rounding,
            ..
        } = mapping;
        let mut entry = json!({ "type": mapping.schema_type(), "filterable": filterable });
        match setting.of(|name| config.full_text_search.get(name)) {
            None => {}
            Some(FullText::Switch(false)) if ty != AttributeType::String => {}
            Some(_) if ty != AttributeType::String => {
                return Err(invalid(format!(
                    "`full_text_search` names {setting}, which becomes a {} and not a string",
                    type_name(ty)
                ))
                .advise("remove it, or make it a string in `types`"));
            }
            Some(FullText::Switch(is_on)) => entry["full_text_search"] = json!(is_on),
            Some(FullText::Options(options)) => entry["full_text_search"] = json!(options),
        }
        if ty == AttributeType::SparseVector {
            entry["sparse_knn"] = json!({ "distance_metric": "dot_product" });
        }
        schema.insert(name.clone(), entry);
        attributes.push(Attribute {
            column: index,
            name,
            encoding,
            value_type,
            rounding,
            exact_name: None,
            is_verified: rounding.is_none() || typed.is_some() && ty != AttributeType::SparseVector,
            sorts_as_string: filterable && ty == AttributeType::String && is_number(&column.ty),
            max_len: if filterable {
                MAX_FILTERABLE_LEN
            } else {
                MAX_VALUE_LEN
            },
        });
        Ok(())
    };
    let mut findings = Findings::default();
    for (index, column) in view.columns.iter().enumerate() {
        findings.add(add_column(index, column));
    }
    // The checks below need every attribute.
    std::mem::take(&mut findings).finish()?;
    let transforms = Embedder::of_view(&config.transforms, view)?;
    if !transforms.is_empty() {
        let hash = Map::from_iter([(SOURCE_HASH.into(), json!("string"))]);
        let made = transforms.iter().map(|t| {
            let name = &t.settings.attribute;
            let vector = transform::vector(t);
            placeholders.push((name.clone(), vector.placeholder()));
            Ok((name.clone(), vector.schema(name)?))
        });
        let made = made.collect::<Result<Map<_, _>, Error>>()?;
        for (name, entry) in made.into_iter().chain(hash) {
            if name != VECTOR {
                check_name(&name)
                    .map_err(|why| invalid(format!("a transform would write {why}")))?;
            }
            if schema.insert(name.clone(), entry).is_some() {
                return Err(invalid(format!(
                    "a transform writes the attribute `{name}` of `{}`, which is already in use",
                    view.name
                ))
                .advise("give it another name, or rename the column")
                .into());
            }
        }
    }
    let mut embedded_columns = Vec::new();
    for transform in transforms.iter().filter(|t| transform::is_native(t)) {
        let source = attributes
            .iter()
            .find(|a| transform.has_only_source(a.column));
        embedded_columns.extend(source.map(|source| source.column));
        let entry = source.and_then(|source| schema.get_mut(&source.name));
        let entry = entry.filter(|entry| entry["type"] == "string" && entry.get("embed").is_none());
        let entry = entry.ok_or_else(|| {
            invalid("turbopuffer embeds one string attribute into one vector").advise(format!(
                "give `{}` a single text column of its own in `sources`",
                transform.settings.attribute
            ))
        })?;
        entry["embed"] = json!({
            "model": transform.settings.model_name(),
            "attribute": transform.settings.attribute,
            "dims": transform.settings.dimensions,
        });
    }
    let of_transforms = transforms
        .iter()
        .filter_map(|t| config.schema.get_key_value(&t.settings.attribute));
    let mut customized = BTreeSet::new();
    let mut overridden_embeds = Vec::new();
    for (name, own) in options
        .into_iter()
        .chain(of_transforms.map(|(name, own)| (name.clone(), own)))
    {
        let embed = schema[&name]["embed"].as_object().cloned();
        findings.add(add_options(&name, &view.name, &mut schema[&name], own));
        if (embed.iter().flatten()).any(|(member, value)| schema[&name]["embed"][member] != *value)
        {
            overridden_embeds.push(name.clone());
        }
        customized.insert(name);
    }
    let has_text_options = |(_, entry): &(&String, &Value)| entry["full_text_search"].is_object();
    let with_text_options = schema.iter().filter(has_text_options);
    customized.extend(with_text_options.map(|(name, _)| name.clone()));
    findings.finish()?;
    if embedded_columns.len() > MAX_EMBEDDED {
        return Err(invalid(format!(
            "view `{}` has {} native embeddings, but turbopuffer allows at most {MAX_EMBEDDED}",
            view.name,
            embedded_columns.len()
        ))
        .advise("remove a transform, or give it another `endpoint`")
        .into());
    }
    if !embedded_columns.is_empty() && schema.insert(EMPTY_TEXTS.into(), json!("uint")).is_some() {
        return Err(invalid(format!(
            "native embeddings need the attribute `{EMPTY_TEXTS}` of `{}`",
            view.name
        ))
        .advise("rename the column")
        .into());
    }
    let rounds_key = attributes
        .iter()
        .any(|a| a.is_lossy() && view.key.contains(&a.column));
    let exact_key = if rounds_key && id_type == "string" && !schema.contains_key(EXACT_KEY) {
        TextKey::new(view, &view.key, MAX_VALUE_LEN)
    } else {
        None
    };
    if exact_key.is_some() {
        schema.insert(
            EXACT_KEY.into(),
            json!({ "type": "string", "filterable": false }),
        );
    }
    for attribute in &mut attributes {
        let name = format!("{}{}", exact::PREFIX, attribute.name);
        // A deployed view continues without a name or room. `exact::check` refuses its next snapshot.
        let fits = name.len() <= MAX_NAME_LEN && schema.len() < MAX_ATTRIBUTES;
        if let Some(entry) = exact::schema(attribute)
            && fits
            && !schema.contains_key(&name)
        {
            schema.insert(name.clone(), entry);
            attribute.exact_name = Some(name);
            attribute.is_verified = true;
        }
    }
    if placeholders.len() > MAX_VECTORS || schema.len() > MAX_ATTRIBUTES {
        return Err(invalid(format!(
            "view `{}` needs {} attributes, including {} vectors, but turbopuffer allows at \
             most {MAX_ATTRIBUTES} and {MAX_VECTORS}",
            view.name,
            schema.len(),
            placeholders.len()
        ))
        .into());
    }
    let tenant_column =
        template::parse(&config.namespace).and_then(|template| template.column_of(view).ok());
    Ok(Table {
        distance_metric: (!placeholders.is_empty()).then_some(config.distance_metric),
        placeholders,
        embedded_columns,
        row_limit: RowLimit::new(&[]),
        embedded_row_limit: RowLimit::new(&transforms),
        tenant_column,
        tenant_type: tenant_column.and_then(|column| TenantType::of(&view.columns[column].ty)),
        transforms,
        view: view.name.clone(),
        columns: view.columns.iter().map(|c| c.name.clone()).collect(),
        key: view.key.clone(),
        has_typed_values: value_types.is_some(),
        id,
        exact_key,
        attributes,
        customized,
        overridden_embeds,
        schema: Value::Object(schema).to_string(),
    })
}

/// Adds the operator's options to an attribute's entry, except those that would change how it is written.
fn add_options(
    attribute: &str,
    view: &str,
    entry: &mut Value,
    options: &Map<String, Value>,
) -> Result<(), Error> {
    for (name, value) in options {
        match (name.as_str(), &mut entry[name], value) {
            (_, Value::Object(members), Value::Object(more)) => members.extend(more.clone()),
            ("type" | "embed", own, _) if own != value => {
                let setting = match name.as_str() {
                    "type" => "`types` or `vectors`",
                    _ => "`transforms`",
                };
                return Err(invalid(format!(
                    "`schema` cannot change `{name}` of the attribute `{attribute}` of `{view}`"
                ))
                .advise(format!("use {setting}")));
            }
            (_, own, _) => *own = value.clone(),
        }
    }
    Ok(())
}

/// The attribute that a column becomes unless it is renamed.
fn usual_name(column: &Column) -> &str {
    match column.name.as_str() {
        "id" => ID_COLUMN_ATTRIBUTE,
        name => name,
    }
}

/// Returns why no column can be stored in this attribute.
fn check_name(name: &str) -> Result<(), String> {
    if RESERVED.contains(&name) {
        Err(format!(
            "the attribute `{name}`, which the sink itself writes"
        ))
    } else if name == VECTOR {
        Err(format!(
            "the attribute `{name}`, which turbopuffer reserves for vectors"
        ))
    } else if name.is_empty() || name.len() > MAX_NAME_LEN || name.starts_with('$') {
        Err(format!(
            "the attribute `{name}`, but names must have 1 to {MAX_NAME_LEN} bytes and must not \
             start with `$`"
        ))
    } else {
        Ok(())
    }
}
