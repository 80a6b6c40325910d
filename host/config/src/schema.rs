//! Whether the sink's own settings are what its schema asks for.

use std::cell::LazyCell;

use jsonschema::error::ValidationErrorKind;
use jsonschema::{PatternOptions, ValidationError, Validator};
use mz_sink_core::declared::{self, DeclaredColumns};
use mz_sink_message::Message;
use serde_json::Value;

use super::Violation;
use super::error::{ConfigError, with_correction};

mod effort;

/// The longest schema, in bytes.
const SIZE: usize = 256 << 10;
/// How many errors are shown at most, and the longest text of one, in characters: the schema can
/// put any text into them.
const SHOWN: usize = 20;
const MISSING_SHOWN: usize = 100;
const TEXT: usize = 300;
/// Backtracking steps of one regular expression, and its size in memory in bytes.
const BACKTRACKS: usize = 10_000;
const PATTERN_SIZE: usize = 256 << 10;

/// Checks the `[sink]` table against the JSON schema that the sink came with. Names settings, never a value.
pub(super) fn violations(schema_json: &str, config: &Value) -> Result<Vec<Violation>, ConfigError> {
    let validator = validator(schema_json, config)?;
    let schema = LazyCell::new(|| serde_json::from_str::<Value>(schema_json).unwrap_or_default());
    let violations: Vec<_> = validator
        .iter_errors(config)
        .take(MISSING_SHOWN)
        .enumerate()
        .filter_map(|(index, error)| {
            let causes = causes(&error);
            let only = if causes.len() == 1 {
                causes.first()
            } else {
                None
            };
            let error = only.copied().unwrap_or(&error);
            let place = place(config, error.instance_path().as_str());
            if let Some(missing) = missing_setting(&short(&place), error, &schema) {
                return Some(missing);
            }
            let found = unknown_setting(&place, error, &schema)
                .unwrap_or_else(|| Violation::invalid(&place, describe(error, &causes)));
            (index < SHOWN).then(|| Violation {
                message: found.message.map_text(short).bounded(TEXT),
                subject: short(&found.subject),
                ..found
            })
        })
        .collect();
    Ok(violations)
}

/// The error itself, or one for each alternative that it has tried. TOML has no null to offer.
fn causes<'a>(error: &'a ValidationError<'a>) -> Vec<&'a ValidationError<'a>> {
    use ValidationErrorKind::{AnyOf, Constant, OneOfNotValid};
    let (AnyOf { context } | OneOfNotValid { context }) = error.kind() else {
        return vec![error];
    };
    let is_constant = |error: &&ValidationError| matches!(error.kind(), Constant { .. });
    let each = context.iter();
    let each = each.filter_map(|errors| errors.iter().find(is_constant).or(errors.first()));
    let each = each.filter(|error| !error.masked().to_string().ends_with("type \"null\""));
    each.flat_map(causes).collect()
}

/// Lists the allowed values, or else says why each alternative fails.
fn describe(error: &ValidationError, causes: &[&ValidationError]) -> String {
    let choices = causes.iter().map(|cause| match cause.kind() {
        _ if cause.instance_path() != error.instance_path() => None,
        ValidationErrorKind::Constant { expected_value } => {
            Some(vec![Value::clone(expected_value)])
        }
        ValidationErrorKind::Enum { options } => options.as_array().cloned(),
        _ => None,
    });
    let Some(choices) = choices.collect::<Option<Vec<_>>>() else {
        let reason = |cause: &&ValidationError| cause.masked_with("the value").to_string();
        return Vec::from_iter(causes.iter().map(reason)).join(", or ");
    };
    let choices = choices.iter().flatten().filter(|choice| !choice.is_null());
    let choices = Vec::from_iter(choices.map(Value::to_string));
    format!("must be {}", choices.join(" or "))
}

/// Names a required setting that is missing, with its description.
fn missing_setting(place: &str, error: &ValidationError, schema: &Value) -> Option<Violation> {
    let ValidationErrorKind::Required { property } = error.kind() else {
        return None;
    };
    let name = property.as_str()?;
    let (object, _) = error.schema_path().as_str().rsplit_once('/')?;
    let setting = &schema.pointer(object).unwrap_or(&Value::Null)["properties"][name];
    let description = setting["description"].as_str().or(setting["type"].as_str());
    let description = description.map(|description| short(description.trim_end_matches('.')));
    let field = format!("{place}.{}", short(name));
    Some(Violation::missing(&field, description.as_deref()))
}

/// Describes the settings that the schema does not list. The field is the first of them.
fn unknown_setting(place: &str, error: &ValidationError, schema: &Value) -> Option<Violation> {
    let ValidationErrorKind::AdditionalProperties { unexpected } = error.kind() else {
        return None;
    };
    let (object, _) = error.schema_path().as_str().rsplit_once('/')?;
    let known = schema
        .pointer(&format!("{object}/properties"))?
        .as_object()?;
    let describe = |name: &String| {
        let problem = Message::new(format!("unknown setting `{name}`"));
        with_correction(problem, name, known.keys().map(String::as_str))
    };
    let message = unexpected.iter().map(describe).reduce(Message::and)?;
    Some(Violation {
        field: format!("{place}.{}", unexpected.first()?),
        ..Violation::invalid(place, message)
    })
}

/// Prepares a schema for these settings. The schema is not trusted: references to other documents
/// are refused, and so is a schema that would take too long to check.
///
/// # Errors
/// [`ConfigError::Schema`].
pub(super) fn validator(schema_json: &str, config: &Value) -> Result<Validator, ConfigError> {
    let unusable = |reason: String| ConfigError::Schema(short(&reason));
    if schema_json.len() > SIZE {
        return Err(unusable(format!(
            "it has {} bytes, and the limit is {SIZE}",
            schema_json.len()
        )));
    }
    let mut schema: Value = serde_json::from_str(schema_json)
        .map_err(|error| unusable(format!("invalid JSON: {error}")))?;
    DeclaredColumns::parse(schema_json).map_err(unusable)?;
    // The names of columns, such as `id`, must not be taken for keywords.
    if let Some(keywords) = schema.as_object_mut() {
        keywords.remove(declared::KEYWORD);
    }
    effort::check(&schema, config).map_err(unusable)?;
    let patterns = PatternOptions::fancy_regex()
        .backtrack_limit(BACKTRACKS)
        .size_limit(PATTERN_SIZE);
    jsonschema::options()
        .offline()
        .with_pattern_options(patterns)
        .build(&schema)
        .map_err(|error| unusable(error.to_string()))
}

/// The beginning of a text.
fn short(text: &str) -> String {
    match text.char_indices().nth(TEXT) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// A JSON pointer as the path of a field in the file.
fn place(config: &Value, pointer: &str) -> String {
    let mut place = String::from("sink");
    let mut at = Some(config);
    for part in pointer.split('/').skip(1) {
        let name = part.replace("~1", "/").replace("~0", "~");
        if at.is_some_and(Value::is_array) {
            place.push_str(&format!("[{name}]"));
        } else {
            place.push_str(&format!(".{name}"));
        }
        at = at.and_then(|value| value.pointer(&format!("/{part}")));
    }
    place
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    const MINIMAL: &str = "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 'o'";

    fn validate_here(schema: &str, config: &Value) -> Result<(), ConfigError> {
        let mut own = crate::Config::parse(MINIMAL, "dir/my.toml".as_ref(), |_| None).unwrap();
        own.sink = config.clone();
        own.check_sink(schema)
    }

    fn schema() -> String {
        json!({
            "type": "object",
            "required": ["namespace"],
            "additionalProperties": false,
            "properties": {
                "namespace": { "type": "string", "pattern": "^[a-z]+$" },
                "mode": { "enum": ["fast", "safe"] },
                "list": { "type": "array", "items": { "type": "integer", "minimum": 3 } },
                "format": { "anyOf": [
                    { "oneOf": [{ "type": "string", "const": "json" }, { "type": "string", "const": "hash" }] },
                    { "type": "null" },
                ] },
                "table": { "anyOf": [{ "properties": { "a": { "type": "integer" } } }, { "type": "null" }] },
                "either": { "anyOf": [{ "type": "integer" }, { "const": "x" }] },
            },
        })
        .to_string()
    }

    #[test]
    fn settings_that_the_schema_allows_are_fine() {
        let config = json!({ "namespace": "abc", "mode": "fast", "list": [3] });
        validate_here(&schema(), &config).unwrap();
    }

    #[test]
    fn what_is_wrong_is_named_without_its_value() {
        for (config, says) in [
            (json!({}), "sink.namespace: is missing (string)"),
            (json!({ "namespace": "HUNTER2" }), "sink.namespace: "),
            (
                json!({ "namespace": "a", "mdoe": "HUNTER2" }),
                "sink: unknown setting `mdoe`; rename it to `mode`",
            ),
            (
                json!({ "namespace": { "a": "HUNTER2" } }),
                "sink.namespace: ",
            ),
            (
                json!({ "namespace": "a", "mode": "HUNTER2" }),
                r#"sink.mode: must be "fast" or "safe""#,
            ),
            (
                json!({ "namespace": "a", "format": ["HUNTER2"] }),
                r#"sink.format: must be "json" or "hash""#,
            ),
            (
                json!({ "namespace": "a", "table": { "a": "HUNTER2" } }),
                r#"sink.table.a: the value is not of type "integer""#,
            ),
            (
                json!({ "namespace": "a", "list": [5, "HUNTER2"] }),
                "sink.list[1]: ",
            ),
            (
                json!({ "namespace": "a", "either": "HUNTER2" }),
                r#"sink.either: the value is not of type "integer", or "x" was expected"#,
            ),
            (
                json!({ "namespace": "a", "nonsense": "HUNTER2" }),
                "nonsense",
            ),
        ] {
            let error = validate_here(&schema(), &config).unwrap_err();
            let text = format!("{error}");
            assert!(text.contains(says), "{text}");
            assert!(text.starts_with("dir/my.toml: sink"), "{text}");
            assert!(!format!("{error:?}{text}").contains("HUNTER2"), "{text}");
        }
    }

    #[test]
    fn a_schema_that_cannot_be_used_is_the_sinks_fault() {
        for schema in [
            "",
            r#"{"type": 7}"#,
            r#"{"$ref": "http://127.0.0.1:1/schema.json"}"#,
            r#"{"$ref": "file:///etc/hostname"}"#,
        ] {
            let error = validate_here(schema, &json!({})).unwrap_err();
            assert!(matches!(error, ConfigError::Schema(_)), "{schema}: {error}");
        }
    }
}
