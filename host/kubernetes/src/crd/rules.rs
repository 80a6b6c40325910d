//! The CEL rules of the CRDs. They refuse only what the program would reject, and never an update
//! that leaves an existing error as it is.
//!
//! The cases in `conformance/fixtures/kubernetes/specs.yaml` run against both the program and an API
//! server, so that the two agree.

use serde_json::{Value, json};

pub const VALIDATIONS: &str = "x-kubernetes-validations";

/// The keyword with which `mz-sink-config` describes a `pattern` in words.
pub const EXPECTED: &str = "x-expected";

/// The API server needs a length to estimate the cost of a rule.
const MAX_LENGTH: usize = 1024;

/// The durations that CEL can parse, once `min` is replaced. The program checks the range of others.
const SIMPLE_DURATION: &str = "^([0-9]{1,5}(ms|s|m|min|h)){1,4}$";

fn add(schema: &mut Value, rule: Value) {
    match &mut schema[VALIDATIONS] {
        Value::Array(rules) => rules.push(rule),
        absent => *absent = json!([rule]),
    }
}

/// Adds a rule about a single value. The API server skips it while that value is unchanged.
fn require(schema: &mut Value, rule: &str, message: &str) {
    add(schema, json!({ "rule": rule, "message": message }));
}

/// A rule about several fields, which is skipped if the stored resource already breaks it.
fn ratcheting(rule: &str, message: &str) -> Value {
    let before = rule.replace("self", "oldSelf.value()");
    unless_stored(rule, &format!("!({before})"), message)
}

/// A rule that is skipped if there is a stored resource and `exemption` holds. The API server cannot
/// bound the cost of `matches` on a stored value, so such rules cannot use [`ratcheting`].
fn unless_stored(rule: &str, exemption: &str, message: &str) -> Value {
    let rule = format!("({rule}) || (oldSelf.hasValue() && {exemption})");
    json!({ "rule": rule, "message": message, "optionalOldSelf": true })
}

/// Names become part of a sink id, and never change.
pub fn name_rule() -> Value {
    let rule = "size(self.metadata.name) <= 60 && !self.metadata.name.contains('.')";
    unless_stored(
        rule,
        "true",
        "the name must have at most 60 characters, and no dots",
    )
}

fn is_simple(duration: &str) -> String {
    format!("{duration}.matches('{SIMPLE_DURATION}')")
}

fn parsed(duration: &str) -> String {
    format!("duration({duration}.replace('min', 'm'))")
}

pub fn add_to_sink(spec: &mut Value) {
    let sections = &mut spec["properties"];
    let rule = "has(self.builtin) != has(self.image)";
    add(
        &mut sections["component"],
        ratcheting(rule, "set either builtin or image"),
    );

    let has_views = "(has(self.views) && size(self.views) > 0)";
    let one_source = format!("[has(self.object), has(self.query), {has_views}].exists_one(it, it)");
    let source = &mut sections["source"];
    for (rule, message) in [
        (&*one_source, "set exactly one of object, views and query"),
        (
            "!has(self.query) || (has(self.name) && size(self.name) > 0)",
            "a query needs a name for the sink to use; set name",
        ),
        (
            &format!("!({has_views} && has(self.name))"),
            "name does not apply to views; move it into each entry",
        ),
    ] {
        add(source, ratcheting(rule, message));
    }
    source["properties"]["query"]["minLength"] = 1.into();

    let min = "self.min_backoff";
    let max = "self.max_backoff";
    let rule = format!(
        "!(has({min}) && has({max}) && {} && {}) || {} <= {}",
        is_simple(min),
        is_simple(max),
        parsed(min),
        parsed(max)
    );
    let message = "max_backoff must not be less than min_backoff";
    let unchanged = [min, max].map(|new| {
        let old = new.replace("self", "oldSelf.value()");
        format!("has({old}) && {old} == {new}")
    });
    add(
        &mut sections["retry"],
        unless_stored(&rule, &unchanged.join(" && "), message),
    );

    for (section, field) in [
        ("commit", "idle_interval"),
        ("commit", "max_bytes"),
        ("retry", "min_backoff"),
        ("retry", "max_backoff"),
        ("retry", "reset_after"),
        ("verify", "interval"),
    ] {
        let schema = &mut sections[section]["properties"][field];
        require(
            schema,
            "!self.matches('^[0.]+[^0-9]*$')",
            "must be greater than 0",
        );
    }
    let is_simple = is_simple("self");
    let value = parsed("self");
    let at_least = format!("self != '0' && (!{is_simple} || {value} >= duration('1s'))");
    let schema = &mut sections["commit"]["properties"]["maintenance_interval"];
    require(schema, &at_least, "must be at least 1s");
    let rule = format!("{at_least} && (!{is_simple} || {value} <= duration('24h'))");
    let schema = &mut sections["source"]["properties"]["hold_limit"];
    require(schema, &rule, "must be between 1s and 24h");
}

pub fn add_to_tenant(spec: &mut Value) {
    let store = |section: &str| format!("self.?{section}.?store.orValue('')");
    let checkpoints = store("checkpoint");
    let letters = store("dead_letter");
    for (rule, message) in [
        (
            format!("size({checkpoints}) > 0 && !{checkpoints}.startsWith('file:')"),
            "checkpoints in files would be lost with the pod; set checkpoint.store to postgres:NAME",
        ),
        (
            format!("!{checkpoints}.startsWith('materialize:') || size({letters}) > 0"),
            "dead letters in files would be lost with the pod; set dead_letter.store to postgres:NAME",
        ),
    ] {
        add(spec, ratcheting(&rule, message));
    }
}

/// Replaces each pattern by a rule with a readable message. In lists and maps, where the API server
/// would find a rule too expensive, the pattern stays.
pub fn explain_patterns(schema: &mut Value, is_single: bool) {
    let Some(keywords) = schema.as_object_mut() else {
        return;
    };
    for (keyword, inner) in keywords.iter_mut() {
        match (keyword.as_str(), inner) {
            ("properties", Value::Object(properties)) => {
                for property in properties.values_mut() {
                    explain_patterns(property, is_single);
                }
            }
            ("items" | "additionalProperties", inner) => explain_patterns(inner, false),
            _ => {}
        }
    }
    if let Some(Value::String(expected)) = keywords.remove(EXPECTED)
        && is_single
        && let Some(Value::String(pattern)) = keywords.remove("pattern")
    {
        schema["maxLength"] = MAX_LENGTH.into();
        require(
            schema,
            &format!("self.matches(r'{pattern}')"),
            &format!("must be {expected}"),
        );
    }
}
