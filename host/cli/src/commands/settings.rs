//! The settings of a sink as a list, from the JSON schema that it came with.

use std::io;

use serde_json::Value;

use crate::output::one_line;

/// Tables below this depth are not listed setting by setting, because a schema may refer to itself.
const DEEPEST: usize = 3;

/// How many settings are listed at most: the schema is not trusted, and may have any number.
const MOST: usize = 500;
/// Longest texts that are shown whole, in characters: one name, one value, all kinds of value of a
/// setting, and a description.
const NAME: usize = 60;
const VALUE: usize = 100;
const KINDS: usize = 300;
const ABOUT: usize = 500;

/// One setting.
struct Setting {
    /// Its path below `[sink]`.
    name: String,
    kind: String,
    required: bool,
    default: Option<String>,
    about: String,
}

/// Two lines for each setting, or one without a description: the required ones first.
pub fn list(schema: &Value) -> String {
    let mut settings = Vec::new();
    collect(schema, schema, "", DEEPEST, &mut settings);
    settings.sort_by_key(|setting| !setting.required || setting.name.contains('.'));
    let widths = settings.iter().map(|setting| setting.name.chars().count());
    let names = widths.max().unwrap_or_default();
    let mut text = String::new();
    for setting in &settings {
        let need = match (setting.required, &setting.default) {
            (true, _) if setting.name.contains('.') => "required in its table".to_owned(),
            (true, _) => "required".to_owned(),
            (false, Some(default)) => format!("default {default}"),
            (false, None) => "optional".to_owned(),
        };
        text += &format!("  {:<names$}  {}; {need}\n", setting.name, setting.kind);
        if !setting.about.is_empty() {
            text += &format!("  {:<names$}    {}\n", "", setting.about);
        }
    }
    match settings.len() {
        0 => text + "  none\n",
        MOST => text + "  and possibly more: `--json` shows the full schema\n",
        _ => text,
    }
}

/// The settings of one table, with those of the tables in it.
fn collect(root: &Value, table: &Value, path: &str, depth: usize, settings: &mut Vec<Setting>) {
    let required: Vec<_> = table["required"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    for (name, given) in table["properties"].as_object().into_iter().flatten() {
        if settings.len() == MOST {
            return;
        }
        let schema = resolved(root, given);
        let about = [given, schema]
            .iter()
            .find_map(|schema| schema["description"].as_str())
            .unwrap_or_default();
        let default = given.get("default").or_else(|| schema.get("default"));
        let path = format!("{path}{}", brief(name, NAME));
        settings.push(Setting {
            kind: kind(root, schema, DEEPEST),
            required: required.contains(&name.as_str()),
            // A default of null means that there is no default.
            default: default.filter(|value| !value.is_null()).map(literal),
            about: brief(about, ABOUT),
            name: path.clone(),
        });
        if depth > 0 {
            let (table, suffix) = nested_table(root, schema);
            collect(
                root,
                table,
                &format!("{path}{suffix}."),
                depth - 1,
                settings,
            );
        }
    }
}

/// The schema of the table that a setting holds, and what the path of that table adds to the setting's.
/// The table can be optional, or be each entry of a list or of a table with free names.
fn nested_table<'a>(root: &'a Value, schema: &'a Value) -> (&'a Value, &'static str) {
    let schema = without_null(root, schema);
    if schema["properties"].is_object() {
        (schema, "")
    } else if schema["items"].is_object() {
        (without_null(root, &schema["items"]), "[N]")
    } else {
        (without_null(root, &schema["additionalProperties"]), ".NAME")
    }
}

/// Resolves a schema, and removes the alternative that makes it optional.
fn without_null<'a>(root: &'a Value, schema: &'a Value) -> &'a Value {
    let schema = resolved(root, schema);
    match schema["anyOf"].as_array().map(Vec::as_slice) {
        Some([some, none] | [none, some]) if none["type"] == "null" => resolved(root, some),
        _ => schema,
    }
}

/// The schema that another refers to, in the same document.
fn resolved<'a>(root: &'a Value, schema: &'a Value) -> &'a Value {
    let mut at = schema;
    for _ in 0..DEEPEST {
        let pointer = at["$ref"].as_str().and_then(|name| name.strip_prefix('#'));
        match pointer.and_then(|pointer| root.pointer(pointer)) {
            Some(target) => at = target,
            None => break,
        }
    }
    at
}

/// What can be written, in the words of the configuration file.
fn kind(root: &Value, schema: &Value, depth: usize) -> String {
    let schema = resolved(root, schema);
    if depth == 0 {
        return "value".into();
    }
    if let Some(value) = schema.get("const") {
        return literal(value);
    }
    if let Some(values) = schema["enum"].as_array() {
        return either(values.iter().filter(|v| !v.is_null()).map(literal));
    }
    for choice in ["oneOf", "anyOf"] {
        if let Some(schemas) = schema[choice].as_array() {
            let some = schemas.iter().filter(|s| s["type"] != "null");
            return either(some.map(|s| kind(root, s, depth - 1)));
        }
    }
    let types = match &schema["type"] {
        Value::Array(types) => types.iter().filter_map(Value::as_str).collect(),
        one => one.as_str().into_iter().collect::<Vec<_>>(),
    };
    // Whatever may be null may be left out.
    let types = types.into_iter().filter(|name| *name != "null");
    let of = |word: &str, part: &str| match schema.get(part) {
        Some(inner) if inner.is_object() => {
            format!("{word} of {}", kind(root, inner, depth - 1))
        }
        _ => word.to_owned(),
    };
    either(types.map(|name| match name {
        "integer" | "number" => format!("{name}{}", range(schema)),
        "array" => of("list", "items"),
        "object" => of("table", "additionalProperties"),
        other => brief(other, NAME),
    }))
}

/// Stops when the text is long enough, and does not evaluate the rest.
fn either(kinds: impl Iterator<Item = String>) -> String {
    let mut text = String::new();
    for kind in kinds {
        if text.len() > KINDS {
            return text + " or others";
        }
        if !text.is_empty() {
            text += " or ";
        }
        text += &kind;
    }
    match text.is_empty() {
        true => "any value".into(),
        false => text,
    }
}

/// A value as it is written in JSON.
fn literal(value: &Value) -> String {
    // A character has at most four bytes, so this holds more than is shown.
    let mut start = io::Cursor::new([0_u8; 4 * VALUE + 4]);
    // An error only means that the text is too long.
    let _ = serde_json::to_writer(&mut start, value);
    let written = &start.get_ref()[..start.position() as usize];
    brief(&String::from_utf8_lossy(written), VALUE)
}

/// A text that is not trusted, in one line and cut to so many characters.
fn brief(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => one_line(&text[..end]) + "...",
        None => one_line(text),
    }
}

fn range(schema: &Value) -> String {
    let bound = |name| schema.get(name).filter(|bound: &&Value| bound.is_number());
    match (bound("minimum"), bound("maximum")) {
        (Some(least), Some(most)) => format!(" from {least} to {most}"),
        (Some(least), None) => format!(" from {least}"),
        (None, Some(most)) => format!(" up to {most}"),
        (None, None) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_setting_has_its_type_default_need_and_meaning_in_one_list() {
        let schema = json!({
            "required": ["where"],
            "properties": {
                "count": { "type": "integer", "minimum": 1, "maximum": 64, "default": 4,
                           "description": "Most of\nthem." },
                "least": { "type": "number", "minimum": 0.5 },
                "maybe": { "type": ["string", "null"], "default": null },
                "mode": { "$ref": "#/$defs/Mode", "description": "How." },
                "names": { "type": "array", "items": { "type": "string" }, "default": [] },
                "rename": { "type": "object", "additionalProperties": { "$ref": "#/$defs/Mode" } },
                "tls": { "type": "object", "required": ["on"],
                         "properties": { "on": { "type": "boolean" } } },
                "where": { "type": "string", "description": "A place." },
                "whatever": true,
            },
            "$defs": { "Mode": { "oneOf": [{ "const": "fast" }, { "enum": ["safe", "slow"] }] } },
        });
        let expected = "  \
  where     string; required
              A place.
  count     integer from 1 to 64; default 4
              Most of them.
  least     number from 0.5; optional
  maybe     string; optional
  mode      \"fast\" or \"safe\" or \"slow\"; optional
              How.
  names     list of string; default []
  rename    table of \"fast\" or \"safe\" or \"slow\"; optional
  tls       table; optional
  tls.on    boolean; required in its table
  whatever  any value; optional
";
        assert_eq!(list(&schema), expected);
    }

    #[test]
    fn the_settings_of_each_entry_and_of_an_optional_table_are_listed() {
        let table = json!({ "$ref": "#/$defs/Table" });
        let schema = json!({
            "properties": {
                "list": { "type": "array", "items": table },
                "maybe": { "anyOf": [table, { "type": "null" }] },
                "views": { "type": "object", "additionalProperties": table },
            },
            "$defs": { "Table": { "type": "object", "properties": { "key": { "type": "string" } } } },
        });
        let expected = "  \
  list            list of table; optional
  list[N].key     string; optional
  maybe           table; optional
  maybe.key       string; optional
  views           table of table; optional
  views.NAME.key  string; optional
";
        assert_eq!(list(&schema), expected);
    }

    #[test]
    fn a_schema_that_refers_to_itself_or_is_none_ends() {
        let schema = json!({ "properties": { "a": { "$ref": "#" } } });
        assert!(list(&schema).contains("  a.a.a "), "{}", list(&schema));
        let wide = (0..100).map(|n| (n.to_string(), json!({ "$ref": "#" })));
        let schema = json!({ "properties": serde_json::Map::from_iter(wide) });
        assert_eq!(list(&schema).lines().count(), MOST + 1);
        let wide: Vec<_> = (0..100).map(|_| json!({ "$ref": "#/$defs/a" })).collect();
        let schema = json!({ "$defs": { "a": { "anyOf": wide } },
                             "properties": { "a": { "$ref": "#/$defs/a" } } });
        assert!(list(&schema).contains(" or others; optional\n"));
        let schema = json!({ "properties": { "a": { "$ref": "#/properties/a" } } });
        assert_eq!(list(&schema), "  a  any value; optional\n");
        assert_eq!(list(&Value::Null), "  none\n");
    }

    #[test]
    fn texts_of_any_length_are_cut() {
        let long = "x".repeat(70_000);
        let schema = json!({ "properties": {
            &long: { "enum": [&long, [&long], 1], "default": { &long: 1 }, "description": &long },
            "b": { "const": &long },
            "c": { "type": &long },
        } });
        let text = list(&schema);
        assert!(text.len() < 3000, "{}", text.len());
        assert_eq!(text.lines().count(), 4, "{text}");
    }

    #[test]
    fn what_a_component_says_controls_no_terminal() {
        let said = "a\u{1b}[2J\nb";
        let schema = json!({ "properties": {
            said: { "type": said, "default": said, "description": said },
        } });
        let text = list(&schema);
        assert!(!text.contains('\u{1b}'), "{text:?}");
        assert_eq!(text.lines().count(), 2, "{text:?}");
    }
}
