//! A record of an interface: one line for each field, route, metric or label, with its type.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// The type of a field that some objects of its output lack.
const ABSENT: &str = "absent";

/// The type of a field that has no known value.
const NULL: &str = "null";

/// The objects whose fields are named by data, such as columns, and those that are internal.
const OPAQUE: [&str; 8] = [
    "config_schema",
    "evidence",
    "key",
    "row",
    "row_key",
    "rows",
    "skipped",
    "text",
];

/// The types that each item was seen with.
#[derive(Clone, Default)]
pub(super) struct Record(BTreeMap<String, BTreeSet<String>>);

impl Record {
    pub(super) fn parse(text: &str) -> Self {
        let mut record = Self::default();
        for (item, types) in text.lines().map(|line| line.rsplit_once(": ").unwrap()) {
            types.split(" | ").for_each(|ty| record.add(item, ty));
        }
        record
    }

    pub(super) fn text(&self) -> String {
        let line = |(item, types)| format!("{item}: {}\n", joined(types));
        self.0.iter().map(line).collect()
    }

    pub(super) fn add(&mut self, item: &str, ty: &str) {
        self.0.entry(item.into()).or_default().insert(ty.into());
    }

    /// Adds the samples of one JSON output.
    pub(super) fn add_samples(&mut self, item: &str, samples: &[&Value]) {
        for sample in samples {
            self.add(
                item,
                match sample {
                    Value::Null => NULL,
                    Value::Bool(_) => "boolean",
                    Value::Number(_) => "number",
                    Value::String(_) => "string",
                    Value::Array(_) => "array",
                    Value::Object(_) => "object",
                },
            );
        }
        let arrays = samples.iter().filter_map(|sample| sample.as_array());
        let elements = Vec::from_iter(arrays.flatten());
        if !elements.is_empty() {
            self.add_samples(&format!("{item}[]"), &elements);
        }
        if item
            .rsplit('.')
            .next()
            .is_some_and(|name| OPAQUE.contains(&name))
        {
            return;
        }
        let objects = Vec::from_iter(samples.iter().filter_map(|sample| sample.as_object()));
        for name in BTreeSet::from_iter(objects.iter().flat_map(|object| object.keys())) {
            let field = format!("{item}.{name}");
            let values = Vec::from_iter(objects.iter().filter_map(|object| object.get(name)));
            self.add_samples(&field, &values);
            if values.len() < objects.len() {
                self.add(&field, ABSENT);
            }
        }
    }

    /// Adds the operations of an OpenAPI document, with their parameters and bodies.
    pub(super) fn add_routes(&mut self, document: &Value) {
        for (path, operations) in entries(&document["paths"]) {
            for (method, operation) in entries(operations) {
                let route = format!("route {} {path}", method.to_uppercase());
                self.add(&route, "route");
                for parameter in operation["parameters"].as_array().into_iter().flatten() {
                    let item = format!("{route} parameter {}", parameter["name"].as_str().unwrap());
                    self.add_schema(&item, &parameter["schema"], document);
                }
                let responses =
                    entries(&operation["responses"]).map(|(status, body)| (&**status, body));
                for (status, body) in responses.chain([("request", &operation["requestBody"])]) {
                    for schema in entries(&body["content"]).map(|(_, media)| &media["schema"]) {
                        self.add_schema(&format!("{route} {status} "), schema, document);
                    }
                }
            }
        }
        for (name, schema) in entries(&document["components"]["schemas"]) {
            self.add_schema(&format!("schema {name} "), schema, document);
        }
    }

    /// A reference has the type of its name, so that each schema is listed once.
    fn add_schema(&mut self, item: &str, schema: &Value, document: &Value) {
        if let Some(reference) = schema["$ref"].as_str() {
            self.add(item, reference.rsplit('/').next().unwrap());
        }
        let types = schema["type"]
            .as_array()
            .map_or(std::slice::from_ref(&schema["type"]), |all| all);
        types
            .iter()
            .filter_map(Value::as_str)
            .for_each(|ty| self.add(item, ty));
        for part in schema["allOf"].as_array().into_iter().flatten() {
            let referenced = part["$ref"]
                .as_str()
                .and_then(|to| document.pointer(&to[1..]));
            self.add_schema(item, referenced.unwrap_or(part), document);
        }
        for part in schema["oneOf"].as_array().into_iter().flatten() {
            self.add_schema(item, part, document);
        }
        for (keyword, suffix) in [("items", "[]"), ("additionalProperties", ".*")] {
            if schema[keyword].is_object() {
                self.add_schema(&format!("{item}{suffix}"), &schema[keyword], document);
            }
        }
        for (name, property) in entries(&schema["properties"]) {
            let field = format!("{item}.{name}");
            // A property without a type holds any JSON.
            self.add(&field, NULL);
            self.add_schema(&field, property, document);
        }
    }

    /// Whether `item` belongs to a schema that no route or field has as its type. Such a schema is only
    /// a part of others, which list its fields themselves.
    fn is_in_unnamed_schema(&self, item: &str) -> bool {
        let name = item
            .strip_prefix("schema ")
            .and_then(|rest| rest.split(' ').next());
        name.is_some_and(|name| !self.0.values().any(|types| types.contains(name)))
    }

    /// Describes each item of `released` that this record lacks, or has with another type.
    pub(super) fn breaks(&self, released: &Self) -> Vec<String> {
        let broken = released.0.iter().filter_map(|(item, then)| {
            if released.is_in_unnamed_schema(item) {
                return None;
            }
            let Some(now) = self.0.get(item) else {
                return Some(format!("{item} is gone"));
            };
            if now.contains(ABSENT) && !then.contains(ABSENT) {
                return Some(format!("{item} is missing in some states"));
            }
            let then = known(then);
            let now = known(now);
            (!then.is_empty() && then != now)
                .then(|| format!("{item} was {}, and is {}", joined(&then), joined(&now)))
        });
        broken.collect()
    }

    /// The items whose presence or type depends on the sink's state.
    pub(super) fn varying(&self) -> impl Iterator<Item = &str> {
        let varies = |types: &BTreeSet<_>| types.contains(ABSENT) || known(types).len() > 1;
        (self.0.iter()).filter_map(move |(item, types)| varies(types).then_some(&**item))
    }
}

fn known(types: &BTreeSet<String>) -> BTreeSet<String> {
    let is_known = |ty: &&String| *ty != ABSENT && *ty != NULL;
    types.iter().filter(is_known).cloned().collect()
}

fn joined(types: &BTreeSet<String>) -> String {
    let types = Vec::from_iter(types.iter().map(String::as_str));
    if types.is_empty() {
        NULL.into()
    } else {
        types.join(" | ")
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

#[test]
fn only_additions_are_compatible() {
    let record = |samples: &str| {
        let samples: Vec<Value> = serde_json::from_str(samples).unwrap();
        let mut record = Record::default();
        record.add_samples("x ", &Vec::from_iter(&samples));
        Record::parse(&record.text())
    };
    let released = record(r#"[{"a": [{"b": 1}], "c": null}]"#);
    for (now, expected) in [
        (
            r#"[{"a": [{"b": 2, "new": 1}], "c": "known"}, {"a": null, "c": null}]"#,
            "",
        ),
        (r#"[{"a": [{"b": 1}]}]"#, "x .c is gone"),
        (
            r#"[{"a": [{"b": 1}, {}], "c": null}]"#,
            "x .a[].b is missing in some states",
        ),
        (
            r#"[{"a": [{"b": "1"}], "c": null}]"#,
            "x .a[].b was number, and is string",
        ),
        (
            r#"[{"a": [{"b": null}], "c": null}]"#,
            "x .a[].b was number, and is null",
        ),
    ] {
        assert_eq!(record(now).breaks(&released).join("\n"), expected);
    }
}
