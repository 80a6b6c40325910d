//! `mz-wasm-sink new`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use mz_sink_core::catalog::Object;
use mz_sink_core::declared::DeclaredColumn;
use mz_sink_core::typed::Type;
use mz_sink_kit::ordinary_value;
use mz_sink_project::{Form, Language, SourceColumn, SourceView};
use mz_sink_runtime::Failure;
use mz_sink_runtime::scaffold::SourceObject;

use crate::commands::runtime::block_on;
use crate::output::{self, one_line};

/// Arguments of `new`.
#[derive(Args)]
pub struct Arguments {
    /// The directory to create. Its last component is the sink's name.
    name: PathBuf,
    /// The language of the new sink.
    #[arg(long, value_parser = languages())]
    lang: Language,
    /// Create an event sink, which defines `send`.
    #[arg(long, conflicts_with = "full")]
    events: bool,
    /// Create a sink with the full interface, which stores the checkpoint in its target.
    #[arg(long)]
    full: bool,
    /// Declare the columns of this table or view of the Materialize at MATERIALIZE_URL. Repeat it for
    /// several views.
    #[arg(long, value_name = "VIEW", conflicts_with = "full")]
    from: Vec<String>,
    /// The columns that identify a row. Default: the key that Materialize has proved.
    #[arg(long, value_name = "[VIEW=]COLUMNS", requires = "from")]
    key: Vec<String>,
}

fn languages() -> impl TypedValueParser<Value = Language> {
    PossibleValuesParser::new(Language::ALL.map(Language::name))
        .try_map(|name| name.parse::<Language>())
}

/// Creates a project, and prints the commands to type next.
///
/// # Errors
/// When the name or the form does not fit the language, or the folder is in use.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let form = if arguments.events {
        Form::Events
    } else if arguments.full {
        Form::Full
    } else {
        Form::default_for(arguments.lang)
    };
    let views = source_views(arguments)?;
    let created = mz_sink_project::create_for(&arguments.name, arguments.lang, form, &views)
        .map_err(|error| Failure::usage("project", error.message()))?;
    let next: Vec<_> = created.next.iter().map(|line| one_line(line)).collect();
    output::print(&format!(
        "Created {}, a sink in {}. Next steps:\n\n  {}\n\nIts README.md shows how to run and \
         adapt it.\n",
        created.name,
        arguments.lang,
        next.join("\n  ")
    ))
}

/// The views of `--from`, as the catalog describes them.
fn source_views(arguments: &Arguments) -> Result<Vec<SourceView>, Failure> {
    let mut views = Vec::<SourceView>::new();
    if arguments.from.is_empty() {
        return Ok(views);
    }
    let refuse = |problem: String, remedy| Err(Failure::usage("arguments", problem).advise(remedy));
    if Form::default_for(arguments.lang) == Form::Full {
        let remedy = "omit it, and add mz:columns to the schema of the sink's settings";
        return refuse(
            format!("--from cannot write a sink in {}", arguments.lang),
            remedy,
        );
    }
    for (object, found, key) in block_on(SourceObject::describe(&arguments.from, &arguments.key))? {
        let name = found.full_name[2].clone();
        let columns = source_columns(&found);
        if views.iter().any(|view| view.name == name) {
            return refuse(
                format!("--from has two views named {name:?}"),
                "remove one of them",
            );
        }
        if columns.is_empty() {
            return refuse(
                format!("no column of {object} can be declared"),
                "cast them in a view",
            );
        }
        views.push(SourceView {
            object,
            name,
            key,
            columns,
        });
    }
    Ok(views)
}

fn source_columns(object: &Object) -> Vec<SourceColumn> {
    let mut columns = Vec::new();
    for (column, sql) in &object.columns {
        let name = &column.name;
        let declared = DeclaredColumn::parse(name, sql).filter(|declared| declared.accepts(sql));
        let Some(DeclaredColumn { sql_type, .. }) = declared else {
            output::tell(&one_line(&format!(
                "warning: the column {name:?} is left out, because its type {sql} cannot be \
                 declared; cast it to text or jsonb in the view"
            )));
            continue;
        };
        let ty = Type::parse(&sql_type);
        let mut shape = Vec::new();
        let mut example = Vec::new();
        ty.write_shape(&mut shape);
        ty.write_json(&ordinary_value(name, &sql_type, false, 1), &mut example);
        columns.push(SourceColumn {
            name: name.clone(),
            sql_type: sql_type
                .replace(" with time zone", "tz")
                .replace(" without time zone", ""),
            nullable: column.nullable,
            shape: serde_json::from_slice(&shape).unwrap_or_default(),
            example: serde_json::from_slice(&example).unwrap_or_default(),
        });
    }
    columns
}
