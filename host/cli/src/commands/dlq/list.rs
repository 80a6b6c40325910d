//! `dlq list` and `dlq show`.

use std::collections::BTreeMap;

use clap::Args;
use mz_sink_admin::recovery::DeadLetterSummary;
use mz_sink_core::dead_letter::Selection;
use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::{self, counted, entries};
use serde_json::json;

use super::{FileArguments, Filters, select, warn_of_cut};
use crate::commands::{component, remote};
use crate::config::ComponentPlace;
use crate::format;
use crate::output::{self, one_line};

/// As much of an id as is shown.
const SHORT: usize = 12;

const NONE: &str = "no dead letters\n";

/// Arguments of `dlq list`.
#[derive(Args)]
pub struct ListArguments {
    #[arg(value_name = "SINK", help = component::HELP, conflicts_with_all = ["sink", "file"], value_parser = component::argument())]
    component: Option<ComponentPlace>,
    #[command(flatten)]
    place: FileArguments,
    #[command(flatten)]
    filters: Filters,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Arguments of `dlq show`.
#[derive(Args)]
#[command(allow_missing_positional = true)]
pub struct ShowArguments {
    #[arg(value_name = "SINK", help = component::HELP, conflicts_with_all = ["sink", "file"], value_parser = component::argument())]
    component: Option<ComponentPlace>,
    /// The dead letter's id, or a unique prefix of it.
    id: String,
    #[command(flatten)]
    place: FileArguments,
}

/// Shows which there are.
///
/// # Errors
/// When the file cannot be read.
pub fn list(mut arguments: ListArguments) -> Result<(), Failure> {
    arguments.filters.sink_id = arguments.place.sink_id_filter(arguments.component.as_ref());
    let (place, sink) = (&arguments.place, arguments.component.as_ref());
    let selection = arguments.filters.selection(&[]);
    if let Some(sink) = place.on_server(sink)? {
        return print(&select(&selection, sink.dead_letters()?)?, &arguments);
    }
    let store = if place.file.is_some() {
        place.read(sink)?
    } else {
        let config = place.config(sink, false)?;
        // A sink makes its file when it starts. One that somebody names should be there.
        let path = config.dead_letter.path.as_ref();
        if path.is_some_and(|path| !path.exists()) {
            return output::print(if arguments.json { "" } else { NONE });
        }
        dead_letters::read(&config)?
    };
    warn_of_cut(&*store);
    let chosen = entries(&*store, &selection)?;
    let chosen: Vec<_> = chosen.iter().map(DeadLetterSummary::from).collect();
    print(&chosen, &arguments)
}

fn print(chosen: &[DeadLetterSummary], arguments: &ListArguments) -> Result<(), Failure> {
    let mut text = String::new();
    if arguments.json {
        for entry in chosen {
            text += &format!("{}\n", to_json(entry));
        }
        return output::print(&output::json(&text));
    }
    if chosen.is_empty() {
        return output::print(NONE);
    }
    let mut table = format::table([["id", "time", "view", "change", "key", "category", "why"]]);
    for entry in chosen {
        table.add_row([
            one_line(entry.id.get(..SHORT).unwrap_or(&entry.id)),
            output::time(entry.time),
            one_line(&entry.view),
            match entry.category.as_str() {
                mz_sink_core::dead_letter::KEY_VIOLATION => "-".into(),
                _ => one_line(&entry.op),
            },
            entry
                .row_key
                .as_ref()
                .map_or("-".into(), |key| one_line(&json!(key).to_string())),
            one_line(&entry.category),
            one_line(&entry.message),
        ]);
    }
    text += &(table.trim_fmt() + "\n");
    let mut categories = BTreeMap::new();
    for entry in chosen {
        *categories.entry(one_line(&entry.category)).or_insert(0) += 1;
    }
    let categories: Vec<_> = categories
        .iter()
        .map(|(category, count)| format!("{count} {category}"))
        .collect();
    text += &format!("\n{}: {}\n", counted(chosen.len()), categories.join(", "));
    output::print(&text)
}

/// Shows one with its values.
///
/// # Errors
/// When the file cannot be read, or has no such entry.
pub fn show(arguments: &ShowArguments) -> Result<(), Failure> {
    let selection = Selection {
        ids: vec![arguments.id.clone()],
        ..Selection::default()
    };
    if let Some(sink) = arguments.place.on_server(arguments.component.as_ref())? {
        sink.require_recovery()?;
        for letter in select(&selection, sink.dead_letters()?)? {
            let value: serde_json::Value =
                sink.get(&format!("dead-letters/{}", remote::part(&letter.id)))?;
            output::print(&output::json(&format!("{value:#}\n")))?;
        }
        return Ok(());
    }
    let store = arguments.place.read(arguments.component.as_ref())?;
    for entry in entries(&*store, &selection)? {
        let value: serde_json::Value = serde_json::from_str(&entry.line).unwrap_or_default();
        output::print(&output::json(&format!("{value:#}\n")))?;
    }
    Ok(())
}

fn to_json(entry: &DeadLetterSummary) -> serde_json::Value {
    json!({
        "id": entry.id,
        "sink_id": entry.sink_id,
        "view": entry.view,
        "mz_timestamp": entry.time.to_string(),
        "op": entry.op,
        "snapshot": entry.snapshot,
        "key": Some(&entry.key).filter(|key| !key.is_empty()),
        "row_key": entry.row_key,
        "category": entry.category,
        "message": entry.message,
    })
}
