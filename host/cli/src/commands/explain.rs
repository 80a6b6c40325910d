//! `mz-wasm-sink explain`.

use std::collections::BTreeMap;

use mz_sink_admin::recovery::{CountedRow, ExplainOptions, Explanation};
use mz_sink_message::Audience;
use mz_sink_runtime::Failure;
use serde_json::json;

use crate::commands::chosen::ChosenSink;
use crate::commands::remote::ProcessArguments;
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, Target};
use crate::output::{self, one_line};
use crate::telemetry::{self, LogFormat};
use crate::{format, reader};

/// The number of characters that are shown of a value. `--json` has all of them.
const MAX_VALUE: usize = 200;

/// Arguments of `explain`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    sink: ChosenSink,
    /// A column of the row's key with its value, or with \N for NULL. Repeat it for each key column.
    #[arg(long, value_name = "COLUMN=VALUE", required = true, value_parser = column_value)]
    row: Vec<(String, Option<String>)>,
    /// The row's view. Required if the sink has several.
    #[arg(long, value_name = "NAME")]
    view: Option<String>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: ProcessArguments,
}

fn column_value(text: &str) -> Result<(String, Option<String>), &'static str> {
    let (column, value) = text.split_once('=').ok_or("expected COLUMN=VALUE")?;
    Ok((column.into(), (value != "\\N").then(|| value.into())))
}

/// Prints why a row is in the target as it is.
///
/// # Errors
/// Returns an error if the row cannot be looked up. No verdict is an error.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let row = BTreeMap::from_iter(arguments.row.iter().cloned());
    if row.len() < arguments.row.len() {
        return Err(Failure::usage("arguments", "--row names a column twice")
            .advise("explain one row at a time"));
    }
    let intent = Intent::query("explain");
    let mut target = match arguments.sink.on_server(&arguments.server)? {
        Some(served) => Target::remote(served, intent),
        None => Target::local(arguments.sink.summarized()?.0, &arguments.server, intent)?,
    };
    let view = arguments.view.clone();
    let mut explanation = block_on(target.explain(ExplainOptions { view, row }))?;
    let audience = match &target {
        Target::Local(_) => reader::audience(),
        Target::Remote(sink) => sink.selector.audience(),
    };
    (explanation.summary, explanation.help) = explanation.parts.problem_and_remedy(&audience);
    if arguments.json {
        return output::print(&output::json(&format!("{}\n", json!(explanation))));
    }
    output::print(&text(&explanation, &audience))
}

fn text(explanation: &Explanation, audience: &Audience) -> String {
    let mut rows = Vec::new();
    match &explanation.view_rows {
        Some(found) => rows.extend(listed("view", found, &[])),
        None => rows.push(("values", "hidden from this token".into())),
    }
    if let Some(found) = &explanation.target_rows
        && explanation.verdict != "equal"
    {
        rows.extend(listed("target", found, &explanation.columns));
    }
    if !explanation.columns.is_empty() {
        rows.push(("differs in", explanation.columns.join(", ")));
    }
    for letter in &explanation.dead_letters {
        let id = letter.id.get(..12).unwrap_or(&letter.id);
        let time = output::time(letter.time);
        let state = if letter.is_superseded {
            " (superseded)"
        } else {
            ""
        };
        let line = format!("{id}{state}, {} at {time}: {}", letter.op, letter.message);
        rows.push(("dead letter", line));
    }
    let frontier = (explanation.frontier.as_ref()).and_then(|frontier| frontier.parse().ok());
    rows.extend(frontier.map(|frontier| ("committed", super::operate::time(frontier))));
    rows.extend((explanation.unknown.iter()).map(|unknown| ("unknown", unknown.clone())));
    let rows = rows
        .iter()
        .map(|(name, value)| [(*name).to_owned(), one_line(value)]);
    let table = format::table(rows).trim_fmt();
    let mut text = format!("{}\n\n{table}\n", one_line(&explanation.summary));
    if let Some(help) = &explanation.help {
        let help = reader::with_hidden_note(&one_line(help), &explanation.parts, audience);
        text += &format!("\nhelp: {help}\n");
    }
    text
}

/// Returns a line for each row of one side, with only the `columns` if there are any.
fn listed(
    side: &'static str,
    rows: &[CountedRow],
    columns: &[String],
) -> Vec<(&'static str, String)> {
    if rows.is_empty() {
        return vec![(side, "no such row".into())];
    }
    let line = |row: &CountedRow| {
        let values = row.values.iter();
        let values = values.filter(|(name, _)| columns.is_empty() || columns.contains(name));
        let values = values.map(|(name, value)| format!("{name}={}", shown(value.as_deref())));
        let mut line = Vec::from_iter(values).join(" ");
        if row.count > 1 {
            line += &format!(" ({} times)", row.count);
        }
        (side, line)
    };
    rows.iter().map(line).collect()
}

fn shown(value: Option<&str>) -> String {
    let Some(value) = value else {
        return "NULL".into();
    };
    let start = String::from_iter(value.chars().take(MAX_VALUE));
    let is_word = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    let is_bare = !start.is_empty() && start != "NULL" && start.chars().all(is_word);
    let more = if start.len() < value.len() { "…" } else { "" };
    if is_bare {
        format!("{start}{more}")
    } else {
        format!("{}{more}", json!(start))
    }
}
