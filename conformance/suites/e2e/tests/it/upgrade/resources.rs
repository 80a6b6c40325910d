//! Every custom resource that worked with a release is still valid. The Kubernetes tests also apply the
//! release's example to a real API server.

use std::fs;

use e2e::kubernetes::deploy_file;
use e2e::release::fixtures;
use serde_json::{Value, json};

/// Keywords that only describe a schema.
const ANNOTATIONS: [&str; 3] = ["description", "title", "example"];

/// The restrictions that refuse only what the release's program rejected.
const NARROWED: &str = include_str!("../../../../../fixtures/kubernetes/narrowed.txt");

fn schema(path: &str) -> Value {
    let crd: Value = serde_saphyr::from_str(&fs::read_to_string(path).unwrap()).unwrap();
    let mut versions = crd["spec"]["versions"].as_array().unwrap().iter();
    let version =
        versions.find(|version| version["name"] == "v1alpha1" && version["served"] == true);
    version.unwrap()["schema"]["openAPIV3Schema"].clone()
}

/// Takes the upgrade step for the spelling `stall` in the choices of a setting.
fn respelled(choices: &Value) -> Value {
    serde_json::from_str(&choices.to_string().replace("\"stall\"", "\"stop\"")).unwrap()
}

/// Lists the places where `new` may refuse or prune something that `old` accepts.
fn restrictions(path: &str, old: &Value, new: &Value) -> Vec<String> {
    let Some((old, new)) = old.as_object().zip(new.as_object()) else {
        return vec![format!("{path} was removed")];
    };
    let contains = |list: &Value, items: &Value| {
        let items = items.as_array().into_iter().flatten();
        items
            .into_iter()
            .all(|item| list.as_array().is_some_and(|list| list.contains(item)))
    };
    let mut found = Vec::new();
    for keyword in old
        .keys()
        .chain(new.keys().filter(|key| !old.contains_key(*key)))
    {
        let [old, new] = [old, new].map(|schema| schema.get(keyword).unwrap_or(&Value::Null));
        let is_compatible = match keyword.as_str() {
            "properties" => {
                for (name, old) in old.as_object().into_iter().flatten() {
                    found.extend(restrictions(&format!("{path}.{name}"), old, &new[name]));
                }
                true
            }
            "items" | "additionalProperties" if old.is_object() => {
                found.extend(restrictions(&format!("{path}[]"), old, new));
                true
            }
            "enum" => new.is_null() || (!old.is_null() && contains(new, &respelled(old))),
            "x-kubernetes-preserve-unknown-fields" => *new == true || old == new,
            "required" => contains(old, new),
            keyword => ANNOTATIONS.contains(&keyword) || old == new,
        };
        if !is_compatible {
            found.push(format!("{path}: {keyword}"));
        }
    }
    found
}

fn restrictions_since(commit: &str) -> Vec<String> {
    let mut found = Vec::new();
    for file in ["sinks.yaml", "sinktenants.yaml"] {
        let old = fixtures(commit).join("kubernetes").join(file);
        let old = schema(old.to_str().unwrap());
        let new = schema(&deploy_file(&format!("chart/crds/{file}")));
        found.extend(restrictions(file, &old, &new));
    }
    found.sort();
    found
}

#[test]
fn resources_of_e4e3ad07_stay_valid() {
    assert_eq!(restrictions_since("e4e3ad07"), [""; 0]);
}

#[test]
fn resources_of_1d8e908_stay_valid() {
    assert_eq!(restrictions_since("1d8e908"), [""; 0]);
}

#[test]
fn resources_of_1ba4f80_stay_valid() {
    assert_eq!(restrictions_since("1ba4f80"), [""; 0]);
}

#[test]
fn resources_of_0834897_stay_valid() {
    assert_eq!(restrictions_since("0834897"), [""; 0]);
}

#[test]
fn resources_of_87fa72b_stay_valid() {
    assert_eq!(restrictions_since("87fa72b"), [""; 0]);
}

#[test]
fn resources_of_8e1675f_stay_valid() {
    assert_eq!(restrictions_since("8e1675f"), [""; 0]);
}

#[test]
fn resources_of_71a3aa4_stay_valid() {
    assert_eq!(restrictions_since("71a3aa4"), [""; 0]);
}

#[test]
fn resources_of_fee698d_stay_valid() {
    let listed: Vec<_> = NARROWED
        .lines()
        .filter(|line| !line.starts_with('#'))
        .collect();
    assert_eq!(restrictions_since("fee698d"), listed);
}

#[test]
fn a_narrower_schema_is_noticed() {
    let old = json!({ "properties": { "a": { "enum": ["x", "y"] }, "b": { "type": "string" } } });
    let new = json!({ "properties": { "a": { "enum": ["x"] } }, "required": ["a"] });
    assert_eq!(restrictions("", &old, &new).len(), 3);
}
