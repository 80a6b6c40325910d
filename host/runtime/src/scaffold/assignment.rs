//! Parses `--set DOTTED.KEY=VALUE`.

use mz_sink_config::input;
use mz_sink_message::Message;
use serde_json::Value as Schema;
use toml::Value;

/// The maximum number of parts in a dotted key. Also limits how many references are followed in an
/// untrusted JSON schema.
const MAX_DEPTH: usize = 16;

/// One parsed `--set KEY=VALUE` argument.
pub(super) struct Assignment {
    pub(super) key: Vec<String>,
    /// The flag with its key as it was typed, for messages.
    pub(super) flag: String,
    text: String,
}

impl Assignment {
    /// Parses `KEY=VALUE`. Parts of the key may be quoted, `a[0]` means `a.0`, and `=` may have
    /// spaces around it as in TOML.
    pub(super) fn parse(argument: &str) -> Option<Self> {
        let mut key = vec![String::new()];
        let mut is_quoted = false;
        for (at, c) in argument.char_indices() {
            match c {
                '"' => is_quoted = !is_quoted,
                c if is_quoted => key.last_mut()?.push(c),
                '.' | '[' => key.push(String::new()),
                ']' => {}
                ' ' if argument[at..].trim_start().starts_with('=') => {}
                '=' if key.len() <= MAX_DEPTH && !key.contains(&String::new()) => {
                    let name = &argument[..at];
                    let text = &argument[at + 1..];
                    // Trim the value only in the form `key = value`. In `key= value`, the space is
                    // part of the string.
                    let text = if name.ends_with(' ') {
                        text.trim_start()
                    } else {
                        text
                    };
                    return Some(Self {
                        key,
                        flag: format!("--set {}", name.trim_end()),
                        text: text.into(),
                    });
                }
                c if c.is_alphanumeric() || "_-".contains(c) => key.last_mut()?.push(c),
                _ => return None,
            }
        }
        None
    }

    /// Parses the value as TOML, falling back to a string. If the sink's `schema` declares a type
    /// for the setting, that type takes precedence, because the shell may have removed the value's
    /// quotes.
    pub(super) fn value(&self, schema: &Schema) -> Result<Value, Message> {
        let setting = match self.key.split_first() {
            Some((section, path)) if section == "sink" => property(schema, path),
            _ => &Schema::Null,
        };
        match self.typed(&self.text, setting)? {
            value if value.is_array() || self.text.starts_with('[') => Ok(value),
            _ if has_type(setting, "array") => {
                let item = resolved(schema, &setting["items"]);
                let items = self.text.split_terminator(',');
                let items = items.map(|text| self.typed(text, item));
                items.collect::<Result<_, _>>().map(Value::Array)
            }
            value => Ok(value),
        }
    }

    fn typed(&self, text: &str, schema: &Schema) -> Result<Value, Message> {
        let is_string = has_type(schema, "string");
        match input::parse_value(text) {
            Ok(Some(value)) if value.is_str() || !(value.is_datetime() || is_string) => Ok(value),
            Err(why) if !is_string => Err(Message::new(format!("{}: {why}", self.flag))
                .advise("simplify the value, or quote it if it is a string")),
            _ => Ok(text.into()),
        }
    }
}

/// Returns whether `name` is the only type that `schema` allows, apart from null.
fn has_type(schema: &Schema, name: &str) -> bool {
    match &schema["type"] {
        Schema::Array(types) => types
            .iter()
            .all(|declared| declared == name || declared == "null"),
        single => single == name,
    }
}

fn property<'a>(root: &'a Schema, path: &[String]) -> &'a Schema {
    path.iter().fold(resolved(root, root), |at, name| {
        let named = at["properties"].get(name).or(at.get("items"));
        resolved(root, named.unwrap_or(&at["additionalProperties"]))
    })
}

/// Follows references, and the `anyOf` of an optional setting.
fn resolved<'a>(root: &'a Schema, schema: &'a Schema) -> &'a Schema {
    let next = |at: &&'a Schema| match at["anyOf"].as_array().map(Vec::as_slice) {
        Some([some, none]) if none["type"] == "null" => Some(some),
        _ => root.pointer(at["$ref"].as_str()?.strip_prefix('#')?),
    };
    let chain = std::iter::successors(Some(schema), next);
    chain.take(MAX_DEPTH).last().unwrap_or(schema)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn spaces_around_the_equals_sign_are_ignored_as_in_a_file() {
        for (argument, expected) in [("a.b = \"1s\"", "1s"), ("a.b  =1s", "1s"), ("a.b= x", " x")] {
            let assignment = Assignment::parse(argument).unwrap();
            assert_eq!(assignment.key, ["a", "b"]);
            let value = assignment.value(&Schema::Null).unwrap();
            assert_eq!(value.as_str(), Some(expected));
        }
        assert!(Assignment::parse("a b=1").is_none());
    }

    #[test]
    fn a_deeply_nested_value_is_refused_unless_the_setting_is_a_string() {
        let open = format!("{{{}=", vec!["a"; 70].join("."));
        let deep = format!("{}1{}", open.repeat(70), "}".repeat(70));
        let schema = serde_json::json!({
            "properties": { "text": { "type": "string" }, "list": { "type": "array" } },
        });
        let value = |key: &str| {
            Assignment::parse(&format!("{key}{deep}"))
                .unwrap()
                .value(&schema)
        };
        for key in [
            "sink_id=",
            "commit.interval=",
            "sink.other=",
            "sink.list=a,",
        ] {
            let error = value(key).unwrap_err().to_string();
            assert!(
                error.starts_with("--set ") && error.contains("too deeply"),
                "{error}"
            );
        }
        assert_eq!(value("sink.text=").unwrap().as_str(), Some(&*deep));
    }
}
