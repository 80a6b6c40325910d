//! Generates the CustomResourceDefinitions from the types of the TOML files.

#[cfg(test)]
mod policy;
mod rules;

use mz_sink_config::tenants::{sink_schema, tenant_schema};
use mz_sink_runtime::Builtin;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::api::{GROUP, Kind, VERSION};
use crate::documents::{TOKEN_DIRECTORIES, is_path_setting, is_process_setting};
use crate::status::{SinkStatus, TenantStatus};

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// Returns the definitions of `SinkTenant` and `Sink`, in that order.
pub fn custom_resource_definitions() -> [Value; 2] {
    [tenant_definition(), sink_definition()]
}

fn generator() -> SchemaGenerator {
    let settings = SchemaSettings::draft07().with(|settings| settings.inline_subschemas = true);
    settings.into_generator()
}

fn tenant_definition() -> Value {
    let mut spec = structural(tenant_schema(generator()).as_value());
    // The program rewrites this setting before it parses a connection.
    spec["properties"]["postgres"]["additionalProperties"]["properties"]["password_file"] =
        json!({ "description": "The password, if it is not in the URL." });
    let ca_file = json!({ "description": "The PEM certificates of the server's private CA." });
    spec["properties"]["materialize"]["properties"]["ca_file"] = ca_file.clone();
    spec["properties"]["postgres"]["additionalProperties"]["properties"]["ca_file"] = ca_file;
    use_secret_refs(&mut spec);
    let rule = &mut spec["properties"]["signing"]["additionalProperties"]["properties"];
    rule["identity"]["properties"]["token_file"] = json!({
        "description": format!("The path of a projected token, in one of {}.", TOKEN_DIRECTORIES.join(", ")),
        "type": "string",
    });
    rules::add_to_tenant(&mut spec);
    spec["description"] =
        "The grants and limits of the tenant's sinks. The limits apply to each sink.".into();
    let properties = &mut spec["properties"];
    remove(properties, "deploy_token");
    properties["namespaces"] = json!({
        "description": "The namespaces whose Sinks belong to this tenant. Default: the namespace with the tenant's name.",
        "type": "array",
        "items": { "type": "string" },
    });
    properties["checkpoint"]["description"] =
        "Required: the shared checkpoint store for sinks that store no checkpoint in their target."
            .into();
    properties["checkpoint"]["properties"]["store"]["description"] =
        "`postgres:NAME` or `materialize:SCHEMA.TABLE`.".into();
    properties["dead_letter"]["description"] =
        "Where dead letters are stored. Default: with the checkpoints in PostgreSQL.".into();
    properties["ledger"]["description"] =
        "Where the ledgers of delivered rows are stored. Default: with the dead letters in \
         PostgreSQL."
            .into();
    properties["materialize"]["properties"]["url"]["description"] = "A PostgreSQL URL.".into();
    let status = generator().into_root_schema_for::<TenantStatus>();
    let columns = [
        column("Ready", "string", &ready("status"), 0),
        column("Reason", "string", &ready("reason"), 0),
        column("Sinks", "integer", ".status.sinks", 0),
        column("Message", "string", &ready("message"), 1),
    ];
    let description =
        "A tenant of mz-wasm-sink, with the grants and limits that the operator gives it.";
    definition(Kind::Tenant, description, spec, status.as_value(), &columns)
}

fn sink_definition() -> Value {
    let mut spec = structural(sink_schema(generator()).as_value());
    spec["description"] =
        "What the sink reads, which component it runs, and where it writes.".into();
    spec["required"] = json!(["component", "source"]);
    let properties = &mut spec["properties"];
    remove(properties, "enabled");
    properties["state"] = json!({
        "description": "Whether the sink should run. Default: running.",
        "type": "string",
        "enum": ["running", "paused"],
    });
    let component = &mut properties["component"]["properties"];
    remove(component, "file");
    let names = Builtin::all().iter().map(|builtin| json!(builtin.name));
    let aliases = Builtin::all().iter().map(|builtin| json!(builtin.path()));
    component["builtin"] = json!({
        "enum": names.chain(aliases).collect::<Vec<_>>(),
        "description": format!("A built-in sink, as an alternative to an image: {}.", Builtin::names()),
        "type": "string",
    });
    rules::add_to_sink(&mut spec);
    let status = generator().into_root_schema_for::<SinkStatus>();
    let columns = [
        column("Ready", "string", &ready("status"), 0),
        column("State", "string", HEALTH, 0),
        column("Reason", "string", &ready("reason"), 0),
        column("Pod", "string", ".status.pod", 0),
        column("Source", "string", ".status.source", 0),
        column("Dead letters", "integer", ".status.deadLetters", 0),
        column("Component", "string", ".status.component", 1),
        column("Last error", "string", ".status.lastError.message", 1),
    ];
    let description =
        "A sink of mz-wasm-sink, which keeps a target up to date with views in Materialize.";
    definition(Kind::Sink, description, spec, status.as_value(), &columns)
}

const HEALTH: &str = ".status.conditions[?(@.type==\"Healthy\")].reason";

fn remove(object: &mut Value, name: &str) {
    if let Value::Object(object) = object {
        object.remove(name);
    }
}

fn ready(field: &str) -> String {
    format!(".status.conditions[?(@.type==\"Ready\")].{field}")
}

fn column(name: &str, kind: &str, path: &str, priority: u8) -> Value {
    json!({ "name": name, "type": kind, "jsonPath": path, "priority": priority })
}

fn definition(
    kind: Kind,
    description: &str,
    mut spec: Value,
    status: &Value,
    columns: &[Value],
) -> Value {
    let resource = kind.resource();
    let singular = resource.kind.to_lowercase();
    let age = column("Age", "date", ".metadata.creationTimestamp", 0);
    let columns: Vec<_> = columns.iter().chain([&age]).collect();
    rules::explain_patterns(&mut spec, true);
    let mut status = structural(status);
    // Without it, kstatus takes a resource that no pod has seen to be healthy.
    status["default"] = json!({ "observedGeneration": -1 });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{}.{GROUP}", resource.plural) },
        "spec": {
            "group": GROUP,
            "scope": if kind == Kind::Sink { "Namespaced" } else { "Cluster" },
            "names": {
                "kind": resource.kind,
                "plural": resource.plural,
                "shortNames": [format!("mz{singular}")],
                "singular": singular,
            },
            "versions": [{
                "name": VERSION,
                "served": true,
                "storage": true,
                "subresources": { "status": {} },
                "additionalPrinterColumns": columns,
                "schema": { "openAPIV3Schema": {
                    "description": description,
                    "type": "object",
                    "required": ["spec"],
                    "properties": { "spec": spec, "status": status },
                    rules::VALIDATIONS: [rules::name_rule()],
                    PRESERVE: true,
                }},
            }],
        },
    })
}

/// Reduces a JSON Schema to a structural one, as Kubernetes requires.
///
/// Defaults are left to the program. Unknown fields are preserved, so that the chart's admission policy can refuse
/// them: the API server would drop them silently for every client that does not ask for strict
/// validation.
fn structural(schema: &Value) -> Value {
    let alternatives = ["anyOf", "oneOf", "allOf"].map(|key| schema[key].as_array());
    let alternatives = alternatives.into_iter().flatten().flatten();
    let alternatives: Vec<_> = alternatives
        .filter(|alternative| alternative["type"] != "null")
        .collect();
    let mut result = match alternatives[..] {
        [] => json!({}),
        [only] => structural(only),
        _ => {
            let values: Vec<_> = alternatives
                .iter()
                .map(|alternative| &alternative["const"])
                .collect();
            json!({ "type": "string", "enum": values })
        }
    };
    if let Some(description) = schema["description"].as_str() {
        result["description"] = description.replace('\n', " ").into();
    }
    let not_null = |list: &Value| -> Vec<Value> {
        let items = list.as_array().into_iter().flatten();
        items
            .filter(|item| !item.is_null() && *item != "null")
            .cloned()
            .collect()
    };
    match (&schema["type"], &not_null(&schema["type"])[..]) {
        (kind @ Value::String(_), _) | (_, [kind]) => result["type"] = kind.clone(),
        (_, []) => {}
        // A union, which only the program can check.
        _ => result[PRESERVE] = true.into(),
    }
    if schema["enum"].is_array() {
        result["enum"] = not_null(&schema["enum"]).into();
    }
    for key in [
        "minimum",
        "maximum",
        "minLength",
        "maxItems",
        "pattern",
        rules::EXPECTED,
        "required",
    ] {
        if let Some(value) = schema.get(key) {
            result[key] = value.clone();
        }
    }
    if let Some(properties) = schema["properties"].as_object() {
        let properties = properties
            .iter()
            .map(|(name, property)| (name.clone(), structural(property)));
        result["properties"] = properties.collect::<Map<_, _>>().into();
    }
    if let Some(items) = schema.get("items") {
        result["items"] = structural(items);
    }
    match schema.get("additionalProperties") {
        Some(values @ Value::Object(_)) => result["additionalProperties"] = structural(values),
        Some(_) => result[PRESERVE] = true.into(),
        None => {}
    }
    result
}

/// Applies the differences between a tenant's file and its resource that [`crate::documents`] lists.
fn use_secret_refs(schema: &mut Value) {
    for key in ["items", "additionalProperties"] {
        if let Some(inner) = schema.get_mut(key) {
            use_secret_refs(inner);
        }
    }
    let Some(Value::Object(properties)) = schema.get_mut("properties") else {
        return;
    };
    properties.retain(|name, _| !is_process_setting(name));
    for (name, property) in properties {
        if !is_path_setting(name) {
            use_secret_refs(property);
            continue;
        }
        property["type"] = "object".into();
        property[PRESERVE] = true.into();
        property["required"] = json!(["secretKeyRef"]);
        property["properties"] = json!({ "secretKeyRef": {
            "description": "The Secret key that holds the content. The Secret must be in the pods' namespace.",
            "type": "object",
            "required": ["name", "key"],
            "properties": { "name": { "type": "string" }, "key": { "type": "string" } },
            PRESERVE: true,
        }});
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;

    use super::*;

    /// Checks a generated file of the chart, after writing it if `UPDATE_DOCS` is set.
    fn check_generated(name: &str, documents: Vec<Value>) {
        let command = "UPDATE_DOCS=1 cargo test --workspace --lib crd::";
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../deploy/chart")
            .join(name);
        let documents = documents.into_iter().map(|mut document| {
            document.sort_all_objects();
            serde_saphyr::to_string(&document).unwrap()
        });
        let yaml = documents.collect::<Vec<_>>().join("---\n");
        let expected = format!("# Generated by `{command}`.\n{yaml}");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(&path, &expected).unwrap();
        }
        let found = std::fs::read_to_string(&path).unwrap();
        assert!(found == expected, "{name} is stale; run `{command}`");
    }

    #[test]
    fn the_chart_has_the_current_definitions() {
        let mut policies = Vec::new();
        for definition in custom_resource_definitions() {
            policies.extend(policy::with_binding(&definition));
            let name = definition["spec"]["names"]["plural"].as_str().unwrap();
            check_generated(&format!("crds/{name}.yaml"), vec![definition]);
        }
        check_generated("templates/policies.yaml", policies);
    }

    #[test]
    fn a_sink_has_no_setting_that_names_a_secret_a_file_or_a_variable() {
        fn check(schema: &Value) {
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                let is_local = is_path_setting(name) || is_process_setting(name);
                assert!(!is_local && !name.contains("secret"), "{name}");
                check(property);
                check(&property["items"]);
            }
        }
        let definition = sink_definition();
        let spec =
            &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        let source = &spec["properties"]["source"]["properties"];
        assert_eq!(
            source["key_check"]["enum"],
            json!(["warn", "watch", "trust"])
        );
        check(spec);
    }
}
