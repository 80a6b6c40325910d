//! `mz-wasm-sink init`.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use mz_sink_runtime::check::CheckOptions;
use mz_sink_runtime::scaffold::{Scaffold, SourceObject};
use mz_sink_runtime::{Builtin, Failure, load};

use crate::commands::confirm::prompt;
use crate::commands::runtime::block_on;
use crate::commands::{check, endpoints};
use crate::config::ComponentPlace;
use crate::output::{self, one_line};
use crate::telemetry::{self, LogFormat};

/// Arguments of `init`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The built-in sink.
    #[arg(value_parser = builtin())]
    sink: &'static Builtin,
    /// The table, source, view or materialized view to read from MATERIALIZE_URL.
    #[arg(long, value_name = "OBJECT")]
    from: Option<String>,
    /// Read this SELECT instead of `--from`.
    #[arg(long, value_name = "SQL", requires = "name", conflicts_with = "from")]
    query: Option<String>,
    /// The name of `--query` in the target. It also identifies the sink.
    #[arg(long, requires = "query", conflicts_with = "from")]
    name: Option<String>,
    /// The target: a URL, or a turbopuffer region. A password in it is not written to the file.
    #[arg(long, value_name = "URL")]
    to: Option<String>,
    /// The key columns, separated by commas. Default: the key that Materialize has proved unique.
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    key: Vec<String>,
    /// The file to write.
    #[arg(long, short, value_name = "FILE", default_value = load::CONFIG_FILE)]
    config: PathBuf,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
}

fn builtin() -> impl TypedValueParser<Value = &'static Builtin> {
    PossibleValuesParser::new(Builtin::all().iter().map(|builtin| builtin.name))
        .try_map(|name| Builtin::named(&name).ok_or("not a built-in sink"))
}

/// Writes the configuration and checks it.
///
/// # Errors
/// Returns an error if it cannot be derived or written, or the check fails. A failed check keeps the file.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let (sink, path) = (arguments.sink, &arguments.config);
    if path.exists() && !arguments.force {
        let text = format!(
            "{} already exists; pass --force to overwrite it, or --config to choose another path",
            path.display()
        );
        return Err(Failure::usage("arguments", text));
    }
    let missing = |flag: &str, example: &str| {
        Failure::usage(
            "arguments",
            format!("{flag} is missing; for example, {flag} {example}"),
        )
    };
    let from = arguments.query.as_ref().or(arguments.from.as_ref());
    let from = or_prompt(from.map(String::as_str), "Object to read:")?;
    let from = from.ok_or_else(|| missing("--from", "orders"))?;
    let to = or_prompt(
        arguments.to.as_deref(),
        &format!("Target, such as {}:", sink.example_target),
    )?;
    let target = to.as_deref().or(sink.default_target);
    let target = target.ok_or_else(|| missing("--to", sink.example_target))?;
    let source = match &arguments.name {
        Some(name) => block_on(SourceObject::look_up_query(&from, name))?,
        None => block_on(SourceObject::look_up(&from))?,
    };
    let scaffold = Scaffold::new(sink, &source, &key(arguments, &source)?, target)?;

    let text = scaffold.file();
    let config = scaffold.parse(&text, path)?;
    let file = if arguments.force {
        File::create(path)
    } else {
        File::create_new(path)
    };
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| {
            Failure::failed(
                "output",
                format!("cannot write {}: {error}", path.display()),
            )
        })?;

    let mut report = format!(
        "{}\n\nWrote {}.\n",
        endpoints::summary(&scaffold).join("\n"),
        path.display()
    );
    if to.is_none() {
        report += &format!(
            "The target {target} is a default and is not contacted; use --to to set another.\n"
        );
    }
    if let Some((variable, _)) = &scaffold.preset.credential {
        report +=
            &format!("The password is not in the file: set {variable} before you run the sink.\n");
    }
    report += &format!(
        "The sink needs these privileges:\n\n{}{}\n",
        source.privileges(),
        scaffold.preset.privileges
    );
    report
        .lines()
        .try_for_each(|line| output::print(&(one_line(line) + "\n")))?;

    let options = CheckOptions {
        skip_target: to.is_none(),
        ..CheckOptions::default()
    };
    let checked = check::print(&ComponentPlace::File(sink.path()), config, options, false);
    let next = if checked.is_ok() {
        "Start the sink with: mz-wasm-sink run"
    } else {
        "Fix the errors, then run: mz-wasm-sink check"
    };
    if path.as_os_str() == load::CONFIG_FILE {
        output::print(&format!("{next}\n"))?;
    } else {
        output::print(&format!("{next} --config {}\n", path.display()))?;
    }
    checked
}

fn or_prompt(given: Option<&str>, question: &str) -> Result<Option<String>, Failure> {
    given.map_or_else(|| prompt(question), |given| Ok(Some(given.into())))
}

fn key(arguments: &Arguments, source: &SourceObject) -> Result<Vec<String>, Failure> {
    if !arguments.key.is_empty() || source.key(&[]).is_ok() {
        return Ok(arguments.key.clone());
    }
    let question = format!(
        "Key columns (from {}):",
        one_line(&source.columns().join(", "))
    );
    let response = prompt(&question)?.unwrap_or_default();
    Ok(response
        .split_terminator(',')
        .map(|column| column.trim().into())
        .collect())
}
