//! `mz-wasm-sink init`.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use mz_sink_message::redact::may_have_token;
use mz_sink_message::shell_word;
use mz_sink_runtime::check::CheckOptions;
use mz_sink_runtime::scaffold::{self, Request, SourceObject, split_key};
use mz_sink_runtime::{Builtin, Deployment, Failure, dead_letters, load, private_file, verify};

use crate::commands::confirm::prompt;
use crate::commands::overrides::OverrideArguments;
use crate::commands::runtime::block_on;
use crate::commands::{check, component};
use crate::config::ComponentPlace;
use crate::long_url;
use crate::output::{self, one_line};
use crate::telemetry::{self, LogFormat};

/// Arguments of `init`.
#[derive(clap::Args)]
pub struct Arguments {
    #[arg(value_parser = component::argument(), help = format!(
        "A built-in sink ({}), a .wasm file or oci://REGISTRY/NAME@sha256:DIGEST", Builtin::names()))]
    sink: ComponentPlace,
    /// The table, source, view or materialized view to read from MATERIALIZE_URL. Repeatable.
    #[arg(long, value_name = "OBJECT")]
    from: Vec<String>,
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
    #[arg(long, value_name = "[VIEW=]COLUMNS")]
    key: Vec<String>,
    #[command(flatten)]
    overrides: OverrideArguments,
    /// The file to write.
    #[arg(long, short, value_name = "FILE", default_value = load::CONFIG_FILE)]
    config: PathBuf,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
}

/// Writes the configuration and checks it.
///
/// # Errors
/// Returns an error if it cannot be derived or written, or the check fails. A failed check keeps the file.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let path = &arguments.config;
    let overrides = arguments.overrides.parse()?;
    let builtin = Builtin::named(&arguments.sink.to_string());
    let sink = builtin.map_or(arguments.sink.clone(), |builtin| {
        ComponentPlace::File(builtin.path())
    });
    if path.exists() && !arguments.force {
        let text = format!("{} already exists", path.display());
        return Err(Failure::usage("arguments", text)
            .advise("pass --force to overwrite it, or --config to choose another path"));
    }
    let missing = |flag: &str, example: &str| {
        Failure::usage("arguments", format!("{flag} is missing"))
            .advise(format!("for example, {flag} {example}"))
    };
    let mut objects = arguments.from.clone();
    if objects.is_empty() && arguments.query.is_none() {
        objects.push(prompt("Object to read:")?.ok_or_else(|| missing("--from", "orders"))?);
    }
    let example = builtin.map_or("https://api.example.com/orders", |builtin| {
        builtin.example_target
    });
    let to = match &arguments.to {
        None => prompt(&format!("Target, such as {example}:"))?,
        given => given.clone(),
    };
    let target = to
        .as_deref()
        .or(builtin.and_then(|builtin| builtin.default_target));
    let target = target.ok_or_else(|| missing("--to", example))?;
    // The prompt's response has not been checked yet.
    long_url::check_value("to", target)?;
    let request = Request {
        component: &sink,
        objects: &objects,
        query: arguments.query.as_deref().zip(arguments.name.as_deref()),
        keys: &arguments.key,
        ask_key,
        target,
        overrides: &overrides,
        path,
        is_saved: true,
    };
    let (mut derived, preset) = block_on(request.derive())?;
    dead_letters::keep_by_default(&mut derived.config);
    block_on(derived.prefer_typed_values(&sink, to.is_some()))?;

    // The check below reports why it cannot be loaded.
    let deployment = block_on(Deployment::load(&sink, derived.config.clone(), None));
    if let Ok(deployment) = &deployment {
        block_on(derived.protect_other_rows(deployment))?;
    }
    let comments = deployment.map_or("", |deployment| verify::commented_settings(&deployment));
    let text = scaffold::header(&sink) + &derived.document.text() + comments;
    // The paths in the URLs of the other built-in sinks are names.
    let may_be_webhook = builtin.is_none_or(|builtin| builtin.name == "webhook");
    let is_private = may_be_webhook && has_url_with_token(&derived.document.text());
    let file = match (is_private, arguments.force) {
        (true, true) => private_file::create(path),
        (true, false) => private_file::create_new(path),
        (false, true) => File::create(path),
        (false, false) => File::create_new(path),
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
        Vec::from_iter(derived.summary.iter().map(|line| one_line(line))).join("\n"),
        path.display()
    );
    if is_private {
        report += "Only you can read the file (mode 0600), because the path or query of its URL may hold a \
                   token. If another user runs the sink, make that user its owner.\n";
    }
    if to.is_none() {
        report += &format!(
            "The target {target} is a default and is not contacted; use --to to set another.\n"
        );
    }
    if let Some((variable, _)) = &preset.credential {
        report +=
            &format!("The password is not in the file: set {variable} before you run the sink.\n");
    }
    report += &format!(
        "The sink needs these privileges:\n\n{}\n",
        preset.privileges
    );
    report
        .lines()
        .try_for_each(|line| output::print(&(one_line(line) + "\n")))?;

    let options = CheckOptions {
        skip_target: to.is_none(),
        ..CheckOptions::default()
    };
    let checked = check::print(&sink, derived.config, options, false);
    let variable = preset.credential.as_ref().map(|(variable, _)| *variable);
    output::print(&next_step(checked.is_ok(), variable, path))?;
    checked
}

/// Whether a string in a TOML document is a URL that may contain a token.
fn has_url_with_token(document: &str) -> bool {
    let lines = document.lines().filter(|line| !line.starts_with('#'));
    lines
        .flat_map(|line| line.split(['"', '\'']))
        .any(may_have_token)
}

/// The last line. `variable` must hold the password that is not in the file.
fn next_step(has_passed: bool, variable: Option<&str>, path: &Path) -> String {
    let mut line: String = match (has_passed, variable) {
        (true, None) => "Start the sink with: mz-wasm-sink run".into(),
        (true, Some(name)) => format!("Set {name}, then start the sink with: mz-wasm-sink run"),
        (false, None) => "Fix the errors, then run: mz-wasm-sink check".into(),
        (false, Some(name)) => format!("Fix the errors, set {name}, then run: mz-wasm-sink check"),
    };
    if path.as_os_str() != load::CONFIG_FILE {
        line += &format!(" --config {}", shell_word(&path.to_string_lossy()));
    }
    line + "\n"
}

fn ask_key(source: &SourceObject) -> Result<Vec<String>, Failure> {
    let question = format!(
        "Key columns (from {}):",
        one_line(&source.columns().join(", "))
    );
    let response = prompt(&question)?.unwrap_or_default();
    if response.is_empty() {
        return Ok(Vec::new());
    }
    Ok(split_key(response.trim_end_matches(','), &source.columns()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_step_can_be_pasted() {
        assert_eq!(
            next_step(true, Some("A"), Path::new("my conf/r.toml")),
            "Set A, then start the sink with: mz-wasm-sink run --config 'my conf/r.toml'\n"
        );
    }
}
