//! The mapping of an index: which fields a document can have.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::error::{Refusal, Result};
use crate::field::{Field, Misfit};
use crate::server::Product;

/// What happens to a field that is not mapped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Dynamic {
    /// It is stored.
    #[default]
    Accepted,
    /// The document is rejected.
    Strict,
}

/// The fields of an index.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mapping {
    dynamic: Dynamic,
    /// `dynamic` as it was given.
    given: Option<Value>,
    pub(crate) fields: BTreeMap<String, Field>,
    pub(crate) requires_routing: bool,
    /// What the creator of the index notes.
    meta: Option<Value>,
    /// The `_source` parameter, or null.
    pub(crate) source: Value,
    /// Whether documents are stored without being parsed.
    is_disabled: bool,
}

/// Parameters of a definition that cannot be changed later.
const FIXED: [&str; 5] = ["index", "doc_values", "analyzer", "enabled", "format"];

impl Mapping {
    /// Adds a definition. Fields that exist must keep their type.
    pub(crate) fn merge(&mut self, given: &Map<String, Value>, product: Product) -> Result<()> {
        for (name, value) in given {
            match name.as_str() {
                "dynamic" => {
                    self.dynamic = match value.to_string().trim_matches('"') {
                        "strict" => Dynamic::Strict,
                        "true" | "false" => Dynamic::Accepted,
                        other => {
                            return Err(Refusal::unsupported(format_args!("dynamic [{other}]")));
                        }
                    };
                    self.given = Some(json!(value.to_string().trim_matches('"')));
                }
                "_routing" => self.requires_routing = value["required"] == true,
                "_source" => self.source = value.clone(),
                "enabled" => self.is_disabled = *value == false,
                "_meta" => self.meta = Some(value.clone()),
                "properties" => {
                    for (name, definition) in value.as_object().into_iter().flatten() {
                        if METADATA.contains(&name.as_str()) {
                            let reason = format!("Field [{name}] is defined more than once");
                            return Err(Refusal::new(400, "mapper_parsing_exception", reason));
                        }
                        let mut field = Field::parse(name, definition, product)?;
                        if let Some(old) = self.fields.get(name) {
                            check_change(name, old, &field)?;
                            field.keep_subfields_of(old);
                        }
                        self.fields.insert(name.clone(), field);
                    }
                }
                other => {
                    let reason = format!(
                        "Root mapping definition has unsupported parameters:  [{other} : {value}]"
                    );
                    return Err(Refusal::new(400, "mapper_parsing_exception", reason));
                }
            }
        }
        Ok(())
    }

    /// Fields and their subfields, which `index.mapping.total_fields.limit` counts.
    pub(crate) fn count(&self) -> usize {
        let fields = self.fields.values();
        fields.map(|field| 1 + field.subfields.len()).sum()
    }

    /// Finds a field, or a subfield by `field.subfield`.
    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        self.fields.get(name).or_else(|| {
            let (field, subfield) = name.rsplit_once('.')?;
            self.fields.get(field)?.subfields.get(subfield)
        })
    }

    /// Checks a document.
    pub(crate) fn check(&self, id: &str, source: &str, product: Product) -> Result<()> {
        let (parsing, place) = match product {
            Product::OpenSearch => ("mapper_parsing_exception", ""),
            Product::Elasticsearch => ("document_parsing_exception", "[1:1] "),
        };
        let document: Document<'_> = serde_json::from_str(source).map_err(|error| {
            Refusal::new(400, parsing, format!("{place}failed to parse"))
                .because("json_parse_exception", error.to_string())
        })?;
        if self.is_disabled {
            return Ok(());
        }
        for (name, value) in document.0 {
            let Some(field) = self.fields.get(&*name) else {
                if name.starts_with('_') && METADATA.contains(&&*name) {
                    let reason = format!(
                        "{place}Field [{name}] is a metadata field and cannot be added inside a \
                         document. Use the index API request parameters."
                    );
                    return Err(Refusal::new(400, parsing, reason));
                }
                if self.dynamic == Dynamic::Strict {
                    return Err(not_mapped(place, &name));
                }
                continue;
            };
            let copies = if value.get() == "null" {
                None
            } else {
                field.definition.get("copy_to")
            };
            let copies = copies.map_or(&[][..], |to| {
                to.as_array().map_or(std::slice::from_ref(to), |all| all)
            });
            let mut copies = copies.iter().filter_map(Value::as_str);
            if self.dynamic == Dynamic::Strict
                && let Some(target) = copies.find(|target| !self.fields.contains_key(*target))
            {
                return Err(not_mapped(place, target));
            }
            field
                .check(value)
                .map_err(|misfit| misfits(&name, id, field, value, misfit, (parsing, place)))?;
        }
        Ok(())
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut mapping = Map::new();
        if let Some(dynamic) = &self.given {
            mapping.insert("dynamic".into(), dynamic.clone());
        }
        if let Some(meta) = &self.meta {
            mapping.insert("_meta".into(), meta.clone());
        }
        if !self.source.is_null() {
            mapping.insert("_source".into(), self.source.clone());
        }
        if self.requires_routing {
            mapping.insert("_routing".into(), json!({ "required": true }));
        }
        if !self.fields.is_empty() {
            let fields = self.fields.iter();
            let fields = fields.map(|(name, field)| (name.clone(), json!(field.definition)));
            mapping.insert("properties".into(), Value::Object(fields.collect()));
        }
        Value::Object(mapping)
    }
}

fn not_mapped(place: &str, name: &str) -> Refusal {
    let reason = format!(
        "{place}mapping set to strict, dynamic introduction of [{name}] within [_doc] is not allowed"
    );
    Refusal::new(400, "strict_dynamic_mapping_exception", reason)
}

/// Names that a document cannot have.
const METADATA: [&str; 8] = [
    "_id",
    "_index",
    "_source",
    "_routing",
    "_version",
    "_seq_no",
    "_ignored",
    "_field_names",
];

/// The error for a value. Like the real ones, it quotes the value.
fn misfits(
    name: &str,
    id: &str,
    field: &Field,
    value: &RawValue,
    (kind, reason): Misfit,
    (parsing, place): (&'static str, &str),
) -> Refusal {
    let text = value.get().trim_matches('"');
    if kind == "max_bytes_length_exceeded_exception" {
        let prefix: Vec<u8> = text.bytes().take(30).collect();
        let reason_of_all = format!(
            "Document contains at least one immense term in field=\"{name}\" (whose UTF8 encoding \
             is longer than the max length 32766), all of which were skipped.  Please correct the \
             analyzer to not produce such terms.  The prefix of the first immense term is: \
             '{prefix:?}...', original message: {reason}"
        );
        return Refusal::illegal(reason_of_all).because(kind, reason);
    }
    let preview: String = text.chars().take(256).collect();
    let reason_of_all = format!(
        "{place}failed to parse field [{name}] of type [{}] in document with id '{id}'. Preview of \
         field's value: '{preview}'",
        field.type_name()
    );
    Refusal::new(400, parsing, reason_of_all).because(kind, reason)
}

fn check_change(name: &str, old: &Field, new: &Field) -> Result<()> {
    if old.type_name() != new.type_name() {
        return Err(Refusal::illegal(format!(
            "mapper [{name}] cannot be changed from type [{}] to [{}]",
            old.type_name(),
            new.type_name()
        )));
    }
    for parameter in FIXED {
        let [before, after] = [old, new].map(|field| field.definition.get(parameter));
        if before != after {
            let text = |value: Option<&Value>| value.map_or("default".into(), Value::to_string);
            return Err(Refusal::illegal(format!(
                "Mapper for [{name}] conflicts with existing mapper:\n\tCannot update parameter \
                 [{parameter}] from [{}] to [{}]",
                text(before),
                text(after)
            )));
        }
    }
    Ok(())
}

/// The fields of a document, without a copy of their values.
struct Document<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

/// A name that is borrowed if it has no escapes.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de: 'a, 'a> Deserialize<'de> for Document<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields;

        impl<'de> Visitor<'de> for Fields {
            type Value = Vec<(Cow<'de, str>, &'de RawValue)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
                let mut fields = Vec::new();
                while let Some((Name(name), value)) = map.next_entry()? {
                    fields.push((name, value));
                }
                Ok(fields)
            }
        }

        deserializer.deserialize_map(Fields).map(Document)
    }
}
