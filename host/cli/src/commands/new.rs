//! `mz-wasm-sink new`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use mz_sink_project::{Form, Language};
use mz_sink_runtime::Failure;

use crate::commands::build::project_message;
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
    let created = mz_sink_project::create_with(&arguments.name, arguments.lang, form)
        .map_err(|error| Failure::usage_with("project", project_message(&error)))?;
    let next: Vec<_> = created.next.iter().map(|line| one_line(line)).collect();
    output::print(&format!(
        "Created {}, a sink in {}. Next steps:\n\n  {}\n\nIts README.md shows how to run and \
         adapt it.\n",
        created.name,
        arguments.lang,
        next.join("\n  ")
    ))
}
