//! The syntax of `--set DOTTED.KEY=VALUE`.

use serde_json::Value as Schema;
use toml::Value;

/// Bounds the parts of a key, and the references that are followed in an untrusted schema.
const MAX_DEPTH: usize = 16;

/// One `--set`.
pub(super) struct Assignment {
    pub(super) key: Vec<String>,
    /// The flag with its key as it was typed, for messages.
    pub(super) flag: String,
    text: String,
}

impl Assignment {
    /// Parts of the key may be quoted, and `a[0]` means `a.0`.
    pub(super) fn parse(argument: &str) -> Option<Self> {
        let (mut key, mut is_quoted) = (vec![String::new()], false);
        for (at, c) in argument.char_indices() {
            match c {
                '"' => is_quoted = !is_quoted,
                c if is_quoted => key.last_mut()?.push(c),
                '.' | '[' => key.push(String::new()),
                ']' => {}
                '=' if key.len() <= MAX_DEPTH && !key.contains(&String::new()) => {
                    return Some(Self {
                        key,
                        flag: format!("--set {}", &argument[..at]),
                        text: argument[at + 1..].into(),
                    });
                }
                c if c.is_alphanumeric() || "_-".contains(c) => key.last_mut()?.push(c),
                _ => return None,
            }
        }
        None
    }

    /// The text as a TOML value if it is one, and otherwise as a string. Shells remove quotes, so
    /// the type that the sink's `schema` declares takes precedence.
    pub(super) fn value(&self, schema: &Schema) -> Value {
        let setting = match self.key.split_first() {
            Some((section, path)) if section == "sink" => property(schema, path),
            _ => &Schema::Null,
        };
        match typed(&self.text, setting) {
            value if value.is_array() || self.text.starts_with('[') => value,
            _ if has_type(setting, "array") => {
                let item = resolved(schema, &setting["items"]);
                let items = self.text.split_terminator(',');
                Value::Array(items.map(|text| typed(text, item)).collect())
            }
            value => value,
        }
    }
}

fn typed(text: &str, schema: &Schema) -> Value {
    match text.parse::<Value>() {
        Ok(value) if value.is_str() || !(value.is_datetime() || has_type(schema, "string")) => {
            value
        }
        _ => text.into(),
    }
}

/// Whether `name` is the only type besides null.
fn has_type(schema: &Schema, name: &str) -> bool {
    match &schema["type"] {
        Schema::Array(types) => types.iter().all(|it| it == name || it == "null"),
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
