//! Declares columns as a `TypedDict`.

use std::collections::{BTreeMap, BTreeSet};

use super::{SourceColumn, SourceView, is_identifier, literal, object, splice, type_names};

const INDENT: &str = "    ";

/// Keywords, and the names of types that a field would hide from the annotations after it.
const RESERVED: &str = "False None True and as assert async await break class continue def del elif \
    else except finally for from global if import in is lambda nonlocal not or pass raise return try \
    while with yield Annotated Any Decimal bool bytes date datetime dict float int list str time";

/// The names to import, by module.
#[derive(Default)]
struct Imports(BTreeMap<&'static str, BTreeSet<&'static str>>);

impl Imports {
    fn add(&mut self, module: &'static str, name: &'static str) -> &'static str {
        self.0.entry(module).or_default().insert(name);
        name
    }

    /// The Python type of a value, and whether the SDK derives exactly this SQL type from it.
    fn value_type(&mut self, sql: &str) -> (String, bool) {
        if let Some(element) = sql.strip_suffix("[]").or_else(|| sql.strip_suffix(" list")) {
            let (element, is_implied) = self.value_type(element);
            return (
                format!("list[{element} | None]"),
                is_implied && sql.ends_with("[]"),
            );
        }
        let (name, implied) = match sql {
            "boolean" => ("bool", sql),
            "smallint" | "integer" | "bigint" | "uint2" | "uint4" | "uint8" | "mz_timestamp" => {
                ("int", "bigint")
            }
            "real" | "double precision" => ("float", "double precision"),
            "numeric" => (self.add("decimal", "Decimal"), sql),
            "bytea" => ("bytes", sql),
            "date" => (self.add("datetime", "date"), sql),
            "time" => (self.add("datetime", "time"), sql),
            "timestamp" | "timestamptz" => (self.add("datetime", "datetime"), "timestamptz"),
            _ if sql == "jsonb" || sql.contains(['(', '[']) => (self.add("typing", "Any"), "jsonb"),
            _ => ("str", "text"),
        };
        (name.into(), implied == sql)
    }

    fn annotation(&mut self, column: &SourceColumn) -> String {
        let (mut hint, is_implied) = self.value_type(&column.sql_type);
        if column.nullable && hint != "Any" {
            hint += " | None";
        }
        if is_implied {
            return hint;
        }
        format!(
            "{}[{hint}, {}]",
            self.add("typing", "Annotated"),
            literal(&column.sql_type)
        )
    }

    fn typed_dict(&mut self, name: &str, view: &SourceView) -> String {
        self.add("typing", "TypedDict");
        let is_field =
            |name: &str| is_identifier(name) && !RESERVED.split(' ').any(|word| word == name);
        let fields = view
            .columns
            .iter()
            .map(|column| (&column.name, self.annotation(column)));
        if view.columns.iter().all(|column| is_field(&column.name)) {
            let lines = fields.map(|(name, hint)| format!("{INDENT}{name}: {hint}\n"));
            return format!(
                "class {name}(TypedDict):\n{}\n\n",
                lines.collect::<String>()
            );
        }
        let fields = object("", INDENT, fields.map(|(name, hint)| (literal(name), hint)));
        format!("{name} = TypedDict(\"{name}\", {fields})\n\n\n")
    }
}

pub(super) fn sink(text: &str, views: &[SourceView]) -> String {
    let names = type_names(views);
    let mut imports = Imports::default();
    let named = || views.iter().zip(&names);
    let types: String = named()
        .map(|(view, name)| imports.typed_dict(name, view))
        .collect();
    let lines = imports.0.into_iter().map(|(module, names)| {
        format!(
            "from {module} import {}\n",
            Vec::from_iter(names).join(", ")
        )
    });
    let (row_type, change) = match &names[..] {
        [name] => (name.clone(), format!("list[Change[{name}]]")),
        _ => {
            let members = named().map(|(view, name)| (literal(&view.name), name.clone()));
            (object(INDENT, INDENT, members), "list[Change]".into())
        }
    };
    text.replace("list[Change]", &change)
        .replace(
            "from mz_sink",
            &(lines.collect::<String>() + "\nfrom mz_sink"),
        )
        .replace("typed_values = True", &format!("row_type = {row_type}"))
        .replace("class Sink(", &(types + "class Sink("))
}

pub(super) fn test(text: &str, view: &SourceView) -> String {
    let by_column = |value: fn(&SourceColumn) -> String| {
        object(
            "",
            INDENT,
            view.columns
                .iter()
                .map(|column| (literal(&column.name), value(column))),
        )
    };
    let constants = format!(
        "COLUMNS = {}\nVIEW = view({}, COLUMNS, key={}, typed=True)\nROW = {}",
        by_column(|column| column.shape.to_string()),
        literal(&view.name),
        serde_json::json!(view.key),
        by_column(|column| column.example.to_string().replace("true", "True")),
    );
    let text = format!("import json\n{text}")
        .replace("[ITEMS]", "[VIEW]")
        .replace(r#"{"id": 1, "name": "tea"}"#, "ROW")
        .replace(
            r#"assertIn('"tea"', bodies[0])"#,
            "assertTrue(json.loads(bodies[0]))",
        );
    splice(&text, "ITEMS = ", "\n", &constants)
}
