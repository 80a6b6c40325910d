//! `dlq list` and `dlq show`.

use std::collections::BTreeMap;

use clap::Args;
use mz_sink_admin::recovery::DeadLetterSummary;
use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::counted;
use serde_json::{Value, json};

use super::{FileArgument, Filters, NONE, SinkArguments};
use crate::commands::component;
use crate::commands::runtime::block_on;
use crate::commands::target::Intent;
use crate::config::ComponentPlace;
use crate::format;
use crate::output::{self, one_line};

/// As much of an id as is shown.
const SHORT: usize = 12;

/// Arguments of `dlq list`.
#[derive(Args)]
pub struct ListArguments {
    #[arg(value_name = "SINK", help = component::HELP, conflicts_with_all = ["sink", "file"], value_parser = component::argument())]
    component: Option<ComponentPlace>,
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    sink: SinkArguments,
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
    file: FileArgument,
    #[command(flatten)]
    sink: SinkArguments,
}

/// Shows which there are.
///
/// # Errors
/// When the file cannot be read.
pub fn list(mut arguments: ListArguments) -> Result<(), Failure> {
    let named = arguments.component.as_ref();
    let file = arguments.file.file.as_deref();
    let filters = &mut arguments.filters;
    let intent = Intent::query("dlq list");
    let mut target = arguments.sink.target(named, file, filters, intent)?;
    let chosen = block_on(target.dead_letters(&filters.selection(&[])))?;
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
        let note = if entry.is_superseded {
            " (superseded)"
        } else {
            ""
        };
        table.add_row([
            one_line(entry.id.get(..SHORT).unwrap_or(&entry.id)),
            output::time(entry.time),
            one_line(&entry.view),
            match entry.category.as_str() {
                mz_sink_core::dead_letter::KEY_VIOLATION if entry.op == "delete" => "-".into(),
                _ => one_line(&entry.op),
            },
            entry
                .row_key
                .as_ref()
                .map_or("-".into(), |key| one_line(&json!(key).to_string())),
            one_line(&entry.category),
            one_line(&entry.message) + note,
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
pub fn show(mut arguments: ShowArguments) -> Result<(), Failure> {
    let named = arguments.component.as_ref();
    let file = arguments.file.file.as_deref();
    let filters = &mut Filters::default();
    let intent = Intent::query("dlq show");
    let mut target = arguments.sink.target(named, file, filters, intent)?;
    target.require_recovery()?;
    block_on(async {
        for letter in target
            .dead_letters(&filters.selection(&[arguments.id]))
            .await?
        {
            let value = target.dead_letter(letter.id).await?;
            output::print(&output::json(&format!("{value:#}\n")))?;
        }
        Ok(())
    })
}

fn to_json(entry: &DeadLetterSummary) -> Value {
    json!({
        "id": entry.id,
        "sink_id": entry.sink_id,
        "view": entry.view,
        "mz_timestamp": entry.time.to_string(),
        "op": entry.op,
        "snapshot": entry.snapshot,
        "key": entry.key,
        "row_key": entry.row_key,
        "category": entry.category,
        "message": entry.message,
        "is_superseded": entry.is_superseded,
    })
}
