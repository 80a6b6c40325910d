//! Adapts a starter to the views of `new --from`: its declaration, configuration, test and README.

mod python;
mod rust;

use serde_json::Value;

use crate::language::Language;

/// A view that a new sink reads.
#[derive(Clone, Debug)]
pub struct SourceView {
    /// The view's full name, as SQL writes it.
    pub object: String,
    /// The name that the sink sees.
    pub name: String,
    /// The names of its key columns.
    pub key: Vec<String>,
    /// The columns to declare.
    pub columns: Vec<SourceColumn>,
}

/// A column of a [`SourceView`].
#[derive(Clone, Debug)]
pub struct SourceColumn {
    /// The column's name.
    pub name: String,
    /// The column's type as it is declared, such as `timestamptz`.
    pub sql_type: String,
    /// Whether the catalog allows NULL.
    pub nullable: bool,
    /// The contract's `value-type.shape`.
    pub shape: Value,
    /// A typed value for the unit test.
    pub example: Value,
}

/// The text of a starter's file for these views, if it depends on them.
pub(crate) fn adapt(
    path: &str,
    text: &str,
    language: Language,
    views: &[SourceView],
) -> Option<String> {
    let first = views.first()?;
    Some(match path {
        "mz-wasm-sink.toml" => configuration(text, views),
        "README.md" => readme(text, views, language),
        "src/sink.js" | "src/sink.ts" => text.replace(
            "typedValues: true",
            &format!("columns: {}", javascript_columns(views)),
        ),
        "test/sink.test.js" | "test/sink.test.ts" => javascript_test(text, first),
        "sink.py" => python::sink(text, views),
        "tests/test_sink.py" => python::test(text, first),
        "src/lib.rs" => rust::sink(text, views),
        _ => return None,
    })
}

/// Replaces the text from `start` up to `end`.
fn splice(text: &str, start: &str, end: &str, replacement: &str) -> String {
    let (before, rest) = text.split_once(start).expect("a test adapts every starter");
    let (_, after) = rest.split_once(end).expect("a test adapts every starter");
    [before, replacement, end, after].concat()
}

fn configuration(text: &str, views: &[SourceView]) -> String {
    let source = |view: &SourceView| {
        let object = toml::Value::from(&*view.object);
        let key = toml::Value::from(view.key.clone());
        [format!("object = {object}"), format!("key = {key}")]
    };
    let source = match views {
        [view] => source(view).join("\n"),
        _ => {
            let entries = views
                .iter()
                .map(|view| format!("  {{ {} }},\n", source(view).join(", ")));
            format!("views = [\n{}]", entries.collect::<String>())
        }
    };
    splice(text, "object = ", "\n", "").replace("\nkey = [\"id\"]", &source)
        + "\n# Values for columns that the target validates. {n} is a number that differs between rows.\n\
           [test.samples]\n# email = \"user{n}@example.com\"\n"
}

fn readme(text: &str, views: &[SourceView], language: Language) -> String {
    let names: Vec<_> = views
        .iter()
        .map(|view| format!("`{}`", view.object))
        .collect();
    let (declaration, accessor) = match language {
        Language::Python => ("row_type", "row"),
        Language::Rust => ("columns!", "parse()"),
        _ => ("columns", "values"),
    };
    let next_row = "| the sink's settings";
    splice(text, "Create the table", "Then start", "")
        .replace("Then start", "Start")
        .replace("the table `items`", &names.join(", "))
        .replace(
            next_row,
            &format!(
                "| the columns that it reads | `{declaration}` in the same file, which types each change's `{accessor}` |\n{next_row}"
            ),
        )
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// A distinct type name for the rows of each view, such as `OrderLinesRow`.
fn type_names(views: &[SourceView]) -> Vec<String> {
    let mut names = Vec::new();
    for (view, number) in views.iter().zip(1..) {
        let words = view.name.split(|c: char| !c.is_ascii_alphanumeric());
        let words = words.filter_map(|word| word.split_at_checked(1));
        let stem: String = words
            .map(|(first, rest)| first.to_uppercase() + rest)
            .collect();
        let name = format!("{stem}Row");
        let is_usable = is_identifier(&stem) && !names.contains(&name);
        names.push(if is_usable {
            name
        } else {
            format!("Row{number}")
        });
    }
    names
}

/// A string literal of JavaScript or Python.
fn literal(text: &str) -> String {
    Value::from(text).to_string()
}

/// An object or dict literal with one member on each line. `indent` is that of its first line.
fn object(indent: &str, step: &str, members: impl Iterator<Item = (String, String)>) -> String {
    let lines = members.map(|(name, value)| format!("{indent}{step}{name}: {value},\n"));
    format!("{{\n{}{indent}}}", lines.collect::<String>())
}

/// Uses the starters' single quotes where JSON needs no escapes.
fn javascript(value: impl Into<Value>) -> String {
    let json = value.into().to_string();
    if json.contains(['\\', '\'']) {
        json
    } else {
        json.replace('"', "'")
    }
}

fn property(name: &str) -> String {
    if is_identifier(name) {
        name.into()
    } else {
        javascript(name)
    }
}

fn by_column(view: &SourceView, indent: &str, value: fn(&SourceColumn) -> Value) -> String {
    let member = |column: &SourceColumn| (property(&column.name), javascript(value(column)));
    object(indent, "  ", view.columns.iter().map(member))
}

fn javascript_columns(views: &[SourceView]) -> String {
    let definition = |column: &SourceColumn| {
        let constraint = if column.nullable { "" } else { " not null" };
        format!("{}{constraint}", column.sql_type).into()
    };
    let member = |view: &SourceView| (property(&view.name), by_column(view, "    ", definition));
    match views {
        [view] => by_column(view, "  ", definition),
        _ => object("  ", "  ", views.iter().map(member)),
    }
}

fn javascript_test(text: &str, view: &SourceView) -> String {
    let constants = format!(
        "\nconst columns = {};\nconst row = {};\n\ntest(",
        by_column(view, "", |column| column.shape.clone()),
        by_column(view, "", |column| column.example.clone()),
    );
    let name = javascript(&*view.name);
    let key = javascript(view.key.clone());
    let views =
        format!("views: [{{ name: {name}, key: {key}, columns }}],\n    typedValues: true,");
    let assertion = "assert.ok(JSON.parse(requests[0].text));";
    splice(
        &splice(text, "assert.match", "\n", assertion),
        "views: ",
        "\n",
        &views,
    )
    .replace("{ id: 1, name: 'tea' }", "row")
    .replace("\ntest(", &constants)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Form, template};

    #[test]
    fn no_short_starter_keeps_its_example_table() {
        let view = |name: &str| SourceView {
            object: format!("d.s.\"{name}\""),
            name: name.into(),
            key: vec!["Due \"At\"".into()],
            columns: vec![SourceColumn {
                name: "Due \"At\"".into(),
                sql_type: "timestamp".into(),
                nullable: true,
                shape: "timestamp".into(),
                example: "2026-01-01T00:00:00".into(),
            }],
        };
        let views = [view("a b"), view("A_b")];
        assert_eq!(type_names(&views), ["ABRow", "Row2"]);
        for language in Language::ALL
            .into_iter()
            .filter(|language| Form::Keyed.exists_in(*language))
        {
            for (form, views) in [(Form::Keyed, &views[..1]), (Form::Events, &views[..])] {
                for file in template::files("my-sink", language, form) {
                    let Some(text) = adapt(&file.path, &file.text, language, views) else {
                        continue;
                    };
                    assert!(!text.contains("tea'") && !text.contains("tea\""), "{text}");
                    assert!(text.contains("Due ") || file.path == "README.md", "{text}");
                    if file.path.ends_with(".toml") {
                        text.parse::<toml::Table>().expect(&text);
                    }
                }
            }
        }
    }
}
