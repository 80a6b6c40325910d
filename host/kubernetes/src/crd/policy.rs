//! Generates the chart's ValidatingAdmissionPolicies, which check what a CRD's rules cannot see:
//! unknown fields, and `key`, which has no single type.
//!
//! One expression lists the errors of a resource, a line for each. An update is refused only for
//! errors that the stored resource does not have.

use serde_json::{Value, json};

use crate::api::{GROUP, VERSION};

/// Fields that are accepted although the schema omits them.
const UNLISTED: [(&str, &str, &[&str]); 3] = [
    ("Sink", "", &["apiVersion", "kind", "metadata"]),
    ("SinkTenant", "", &["apiVersion", "kind", "metadata"]),
    ("SinkTenant", "spec.", &["version", "expand_env"]),
];

/// Returns the policy for a CRD, and its binding.
pub fn with_binding(definition: &Value) -> [Value; 2] {
    let names = &definition["spec"]["names"];
    let kind = names["kind"].as_str().unwrap_or_default();
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut errors = errors(kind, schema, "r", "").unwrap_or_default();
    let mut advice = format!(
        "`kubectl explain {}.spec` lists the fields",
        kind.to_lowercase()
    );
    if kind == "Sink" {
        errors += " + (has(r.spec.source.views) && size(r.spec.source.views) > 0 && \
                   has(r.spec.source.key) && r.spec.source.key != [] ? \
                   'spec.source.key does not apply to views, so move it into each entry\\n' : '')";
        advice += ", and only the operator can set those of the SinkTenant";
    }
    let errors =
        format!("[dyn(object), dyn(oldObject)].map(r, (r == null ? '' : {errors}).split('\\n'))");
    let name = &definition["metadata"]["name"];
    let resource = |kind: &str, spec: Value| {
        json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": kind,
            "metadata": { "name": name },
            "spec": spec,
        })
    };
    let policy = json!({
        "matchConstraints": { "resourceRules": [{
            "apiGroups": [GROUP],
            "apiVersions": [VERSION],
            "operations": ["CREATE", "UPDATE"],
            "resources": [names["plural"]],
        }]},
        "variables": [
            { "name": "errors", "expression": errors },
            { "name": "added", "expression": "variables.errors[0].filter(it, !(it in variables.errors[1]))" },
        ],
        "validations": [{
            "expression": "size(variables.added) == 0",
            "messageExpression": format!("variables.added.join('; ') + '; {advice}'"),
            "message": format!("it has an unknown field; {advice}"),
        }],
    });
    let binding = json!({ "policyName": name, "validationActions": ["Deny"] });
    [
        resource("ValidatingAdmissionPolicy", policy),
        resource("ValidatingAdmissionPolicyBinding", binding),
    ]
}

/// The expression for the errors in `value`, or `None` if it can have none. `path` ends with a dot.
fn errors(kind: &str, schema: &Value, value: &str, path: &str) -> Option<String> {
    let field = path.trim_end_matches('.');
    if field == "status" {
        return None;
    }
    if field.ends_with(".key") && schema["type"].is_null() {
        return Some(format!(
            "(type({value}) == string || (type({value}) == list && {value}.all(a, type(a) == string \
             && {value}.exists_one(b, a == b))) ? '' : \
             '{field} must be a column name or a list of distinct names\\n')"
        ));
    }
    // The length of the path keeps the variables of nested loops apart.
    let item = format!("i{}", path.len());
    let path_of_item = format!("{field}[].");
    if let Some(items) = schema.get("items") {
        let inner = errors(kind, items, &item, &path_of_item)?;
        return Some(format!("{value}.map({item}, {inner}).join('')"));
    }
    if let Some(entries) = schema.get("additionalProperties") {
        let inner = errors(kind, entries, &format!("{value}[{item}]"), &path_of_item)?;
        return Some(format!("{value}.map({item}, {inner}).join('')"));
    }
    let properties = schema["properties"].as_object()?;
    let unlisted = UNLISTED
        .iter()
        .filter(|entry| (entry.0, entry.1) == (kind, path));
    let unlisted = unlisted.flat_map(|entry| entry.2.iter().copied());
    let mut known: Vec<_> = properties
        .keys()
        .map(String::as_str)
        .chain(unlisted)
        .collect();
    known.sort_unstable();
    let mut parts = vec![format!(
        "{value}.map(k, !(k in ['{}']), 'unknown field {path}' + k + '\\n').join('')",
        known.join("', '")
    )];
    for name in known {
        let inner = format!("{value}.{name}");
        let path = format!("{path}{name}.");
        if let Some(errors) = properties
            .get(name)
            .and_then(|property| errors(kind, property, &inner, &path))
        {
            parts.push(format!("(has({inner}) ? {errors} : '')"));
        }
    }
    let all = parts.join(" + ");
    if schema["type"].is_null() {
        return Some(format!("(type({value}) == map ? {all} : '')"));
    }
    Some(all)
}
