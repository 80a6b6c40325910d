//! Declares columns with the SDK's `columns!`.

use super::{SourceColumn, SourceView, is_identifier, type_names};
use crate::name::is_rust_keyword;

/// The Rust type of a value, and whether the SDK derives exactly this SQL type from it.
fn value_type(sql: &str) -> (String, bool) {
    if let Some(element) = sql.strip_suffix("[]").or_else(|| sql.strip_suffix(" list")) {
        let (element, is_implied) = value_type(element);
        return (
            format!("Vec<Option<{element}>>"),
            is_implied && sql.ends_with("[]"),
        );
    }
    let (name, implied) = match sql {
        "boolean" => ("bool", sql),
        "smallint" => ("i16", sql),
        "integer" => ("i32", sql),
        "bigint" => ("i64", sql),
        "uint2" => ("u16", sql),
        "uint4" => ("u32", sql),
        "uint8" | "mz_timestamp" => ("u64", "uint8"),
        "real" => ("f32", sql),
        "double precision" => ("f64", sql),
        _ if sql == "jsonb" || sql.contains(['(', '[']) => {
            ("Box<serde_json::value::RawValue>", "jsonb")
        }
        _ => ("String", "text"),
    };
    (name.into(), implied == sql)
}

/// The line of a column. `taken` has the names of the fields before it.
fn field(column: &SourceColumn, taken: &mut Vec<String>) -> String {
    let mut name = column
        .name
        .to_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if !is_identifier(&name) || name.contains("__") {
        name = format!("column_{}", taken.len() + 1);
    }
    while taken.contains(&name) || is_rust_keyword(&name) {
        name.push('_');
    }
    taken.push(name.clone());
    if name != column.name {
        name += &format!(" as {:?}", column.name);
    }
    let (mut ty, is_implied) = value_type(&column.sql_type);
    if column.nullable {
        ty = format!("Option<{ty}>");
    }
    if !is_implied {
        ty += &format!(" = {:?}", column.sql_type);
    }
    format!("        {name}: {ty},\n")
}

pub(super) fn sink(text: &str, views: &[SourceView]) -> String {
    let names = type_names(views);
    let mut structs = String::new();
    let mut entries = Vec::new();
    for (view, name) in views.iter().zip(&names) {
        let mut taken = Vec::new();
        let fields: String = view
            .columns
            .iter()
            .map(|column| field(column, &mut taken))
            .collect();
        structs += &format!(
            "columns! {{\n    /// `parse::<{name}>()` reads these columns of a document or an event.\n    \
             pub struct {name} {{\n{fields}    }}\n}}\n\n"
        );
        entries.push(format!("{:?}: {name}::declaration()", view.name));
    }
    let declaration = match &names[..] {
        [name] => format!("{name}::declaration()"),
        _ => format!("{{ {} }}", entries.join(", ")),
    };
    let import = "use mz_sink_guest::documents";
    let settings = "/// The settings in";
    text.replace(
        import,
        &format!("use mz_sink_guest::columns::Columns;\n{import}"),
    )
    .replace(
        "= true))]",
        &format!("= true, \"mz:columns\" = {declaration}))]"),
    )
    .replace(settings, &(structs + settings))
}
