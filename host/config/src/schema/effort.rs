//! Counts how much work a schema causes, before it is used.
//!
//! A schema can refer to itself: 50 definitions that each refer to the next one twice take 2^50
//! steps. Counting them is quick, because it visits each pair of a schema and a value only once:
//!
//! ```text
//!   steps(schema, value) = 1 + steps(each schema in it, the same value or the part it is for)
//! ```

use std::collections::HashMap;

use serde_json::Value;

/// References in one schema.
const REFERENCES: usize = 1000;
/// Regular expressions in one schema: each takes memory and time to prepare.
const PATTERNS: usize = 100;
/// Schemas nested in each other while one value is checked, including references.
const DEPTH: usize = 128;
/// Steps that it may take to check all settings.
const STEPS: u64 = 100_000;
/// Steps that a regular expression counts for.
const PATTERN_STEPS: u64 = 100;

/// Refuses a schema that would take too long to check `settings` against, or that refers to
/// anything but itself. The error says what is wrong with it.
pub(super) fn check(schema: &Value, settings: &Value) -> Result<(), String> {
    let mut survey = Survey::default();
    survey.look(schema, true)?;
    if survey.references > REFERENCES {
        return Err(format!("it has more than {REFERENCES} references"));
    }
    if survey.patterns > PATTERNS {
        return Err(format!("it has more than {PATTERNS} patterns"));
    }
    let mut count = Count {
        root: schema,
        counted: HashMap::new(),
    };
    count.steps(schema, settings, 0).map(drop)
}

/// What is in the text of a schema, whether it is used or not.
#[derive(Default)]
struct Survey {
    references: usize,
    patterns: usize,
}

impl Survey {
    /// The recursion ends: the JSON parser limits the nesting of `value`.
    fn look(&mut self, value: &Value, is_root: bool) -> Result<(), String> {
        match value {
            Value::Array(items) => items.iter().try_for_each(|item| self.look(item, false)),
            Value::Object(keywords) => {
                for (keyword, given) in keywords {
                    match (keyword.as_str(), given) {
                        ("$ref", Value::String(target)) => {
                            self.references += 1;
                            if target != "#" && !target.starts_with("#/") {
                                let text = "a reference may only be `#` or begin with `#/`";
                                return Err(text.to_owned());
                            }
                        }
                        ("$dynamicRef" | "$recursiveRef", Value::String(_)) => {
                            return Err(format!("`{keyword}` is not supported; use `$ref`"));
                        }
                        // It would change what the references below it mean.
                        ("$id" | "id", Value::String(_)) if !is_root => {
                            return Err(format!("`{keyword}` is only supported at the top level"));
                        }
                        ("pattern", Value::String(_)) => self.patterns += 1,
                        ("patternProperties", Value::Object(patterns)) => {
                            self.patterns += patterns.len();
                        }
                        _ => {}
                    }
                    self.look(given, false)?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// A schema and a value, by their addresses.
type Pair = (*const Value, *const Value);

struct Count<'a> {
    root: &'a Value,
    /// `None` while the steps are being counted.
    counted: HashMap<Pair, Option<u64>>,
}

impl<'a> Count<'a> {
    /// Steps to check a value: at most [`STEPS`].
    fn steps(&mut self, schema: &'a Value, value: &Value, depth: usize) -> Result<u64, String> {
        let Value::Object(keywords) = schema else {
            return Ok(1);
        };
        if depth > DEPTH {
            return Err(format!("it nests more than {DEPTH} schemas"));
        }
        let pair: Pair = (schema, value);
        match self.counted.get(&pair) {
            Some(Some(steps)) => return Ok(*steps),
            Some(None) => return Err("it has a reference cycle".to_owned()),
            None => self.counted.insert(pair, None),
        };
        let mut sum = 1;
        let mut looks_back = 1;
        for (keyword, given) in keywords {
            let parts = parts(value);
            let more = match (keyword.as_str(), given) {
                ("$ref", Value::String(target)) => {
                    let target = self.root.pointer(&pointer(target));
                    let target = target.ok_or("a reference cannot be resolved")?;
                    self.steps(target, value, depth + 1)?
                }
                ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => {
                    self.all(schemas, &[value], depth)?
                }
                ("not" | "if" | "then" | "else", schema) => self.steps(schema, value, depth + 1)?,
                ("dependentSchemas" | "dependencies", Value::Object(schemas)) => {
                    self.all(schemas.values(), &[value], depth)?
                }
                ("properties", Value::Object(schemas)) => {
                    let mut sum = schemas.len() as u64;
                    for (name, schema) in schemas {
                        if let Some(part) = value.get(name) {
                            sum += self.steps(schema, part, depth + 1)?;
                        }
                    }
                    sum
                }
                ("patternProperties", Value::Object(schemas)) => {
                    let tries = schemas.len() as u64 * parts.len() as u64;
                    self.all(schemas.values(), &parts, depth)? + tries * PATTERN_STEPS
                }
                ("items" | "prefixItems", Value::Array(schemas)) => {
                    let mut sum = 0;
                    for (schema, part) in schemas.iter().zip(parts) {
                        sum += self.steps(schema, part, depth + 1)?;
                    }
                    sum
                }
                ("items" | "additionalItems" | "contains" | "additionalProperties", schema) => {
                    self.all([schema], &parts, depth)?
                }
                ("unevaluatedItems" | "unevaluatedProperties", schema) => {
                    // The validator evaluates the other keywords again for each part.
                    looks_back += parts.len() as u64;
                    self.all([schema], &parts, depth)?
                }
                ("propertyNames", schema) => {
                    // The count is the same for every name, so any value will do.
                    let name = &Value::Null;
                    self.steps(schema, name, depth + 1)? * parts.len() as u64
                }
                ("pattern", _) => PATTERN_STEPS,
                (_, Value::Array(given)) => given.len() as u64,
                _ => 1,
            };
            sum = enough(sum + more)?;
        }
        let sum = enough(sum * looks_back)?;
        self.counted.insert(pair, Some(sum));
        Ok(sum)
    }

    /// Steps to check each of these values against each of these schemas.
    fn all(
        &mut self,
        schemas: impl IntoIterator<Item = &'a Value>,
        values: &[&Value],
        depth: usize,
    ) -> Result<u64, String> {
        let mut sum = 0;
        for schema in schemas {
            for value in values {
                sum = enough(sum + self.steps(schema, value, depth + 1)?)?;
            }
        }
        Ok(sum)
    }
}

fn enough(steps: u64) -> Result<u64, String> {
    if steps > STEPS {
        return Err(format!(
            "validating the settings against it takes more than {STEPS} steps"
        ));
    }
    Ok(steps)
}

/// The values within a value.
fn parts(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(fields) => fields.values().collect(),
        _ => Vec::new(),
    }
}

/// The JSON pointer in a reference, whose special characters are those of a URL.
fn pointer(reference: &str) -> String {
    let pointer = reference.trim_start_matches('#');
    percent_encoding::percent_decode_str(pointer)
        .decode_utf8_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    fn refused(schema: &Value, settings: &Value) -> String {
        check(schema, settings).unwrap_err()
    }

    /// `$defs` of which each names the next one twice, below `keyword`.
    fn doubling(keyword: &str, levels: usize) -> Value {
        let next = |n: usize| json!({ "$ref": format!("#/$defs/d{n}") });
        let mut definitions = serde_json::Map::new();
        for level in 0..levels {
            let twice = json!([next(level + 1), next(level + 1)]);
            definitions.insert(format!("d{level}"), json!({ keyword: twice }));
        }
        definitions.insert(format!("d{levels}"), json!({ "type": "object" }));
        json!({ "$defs": definitions, "$ref": "#/$defs/d0" })
    }

    #[test]
    fn doubling_references_are_counted_and_not_followed() {
        for keyword in ["allOf", "anyOf", "oneOf"] {
            check(&doubling(keyword, 8), &json!({})).unwrap();
            let text = refused(&doubling(keyword, 40), &json!({}));
            assert!(text.contains("steps"), "{text}");
        }
    }

    #[test]
    fn looking_for_what_is_left_over_doubles_too() {
        let mut schema = json!({ "type": "object" });
        for _ in 0..20 {
            schema = json!({ "allOf": [schema], "unevaluatedProperties": false });
        }
        let text = refused(&schema, &json!({ "a": 1 }));
        assert!(text.contains("steps"), "{text}");
    }

    #[test]
    fn a_schema_may_refer_to_itself_for_parts_of_a_value_only() {
        let tree = json!({ "properties": { "left": { "$ref": "#" }, "right": { "$ref": "#" } } });
        check(&tree, &json!({ "left": { "left": {} }, "right": {} })).unwrap();
        let endless = json!({ "anyOf": [{ "type": "null" }, { "$ref": "#" }] });
        assert!(refused(&endless, &json!({})).contains("reference cycle"));
    }

    #[test]
    fn other_documents_and_other_ways_to_refer_are_refused() {
        for (schema, says) in [
            (json!({ "$ref": "http://127.0.0.1:1/a.json" }), "`#/`"),
            (json!({ "$ref": "other.json#/a" }), "`#/`"),
            (json!({ "$ref": "#/$defs/none" }), "cannot be resolved"),
            (json!({ "$dynamicRef": "#a" }), "`$dynamicRef`"),
            (json!({ "properties": { "a": { "$id": "b" } } }), "`$id`"),
        ] {
            let text = refused(&schema, &json!({ "a": 1 }));
            assert!(text.contains(says), "{schema}: {text}");
        }
    }

    #[test]
    fn references_patterns_and_depth_have_a_most() {
        let many = |item: Value, count: usize| json!({ "allOf": vec![item; count] });
        let references = many(json!({ "$ref": "#/$defs/a" }), REFERENCES + 1);
        assert!(refused(&references, &json!({})).contains("references"));
        let patterns = many(json!({ "pattern": "a" }), PATTERNS + 1);
        assert!(refused(&patterns, &json!({})).contains("patterns"));
        let chain: serde_json::Map<_, _> = (0..=DEPTH)
            .map(|n| (n.to_string(), json!({ "$ref": format!("#/{}", n + 1) })))
            .collect();
        let mut schema = Value::Object(chain);
        schema["$ref"] = json!("#/0");
        assert!(refused(&schema, &json!({})).contains("nests"));
    }
}
