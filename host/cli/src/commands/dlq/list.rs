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

/// The number of lines whose columns are aligned together.
const PAGE_ROWS: usize = 2000;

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
pub struct ShowArguments {
    // Holds the id if there is only one argument. clap's `allow_missing_positional` would do that, but it
    // refuses an option between the two.
    #[arg(value_name = "SINK", help = component::HELP, value_parser = component::argument())]
    first: Option<ComponentPlace>,
    /// The dead letter's id, or a unique prefix of it.
    #[arg(conflicts_with_all = ["sink", "file"])]
    id: Option<String>,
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
    let selection = filters.selection(&[]);
    if arguments.json {
        let print = |letter| {
            output::print(&output::json(&format!(
                "{}
",
                to_json(&letter)
            )))
        };
        return block_on(target.dead_letters(&selection, print));
    }
    let header = ["id", "time", "view", "change", "key", "category", "why"];
    let mut rows = vec![header.map(String::from)];
    let mut categories = BTreeMap::new();
    block_on(target.dead_letters(&selection, |letter| {
        if rows.len() == PAGE_ROWS {
            output::print(
                &(format::table(rows.drain(..)).trim_fmt()
                    + "
"),
            )?;
        }
        *categories.entry(one_line(&letter.category)).or_insert(0) += 1;
        rows.push(to_row(&letter));
        Ok(())
    }))?;
    if categories.is_empty() {
        return output::print(NONE);
    }
    let count = categories.values().sum();
    let categories: Vec<_> = categories
        .iter()
        .map(|(category, count)| format!("{count} {category}"))
        .collect();
    let table = format::table(rows).trim_fmt();
    output::print(&format!(
        "{table}

{}: {}
",
        counted(count),
        categories.join(", ")
    ))
}

fn to_row(letter: &DeadLetterSummary) -> [String; 7] {
    let note = if letter.is_superseded {
        " (superseded)"
    } else {
        ""
    };
    let key = letter.row_key.as_ref();
    [
        one_line(letter.id.get(..SHORT).unwrap_or(&letter.id)),
        output::time(letter.time),
        one_line(&letter.view),
        match letter.category.as_str() {
            mz_sink_core::dead_letter::KEY_VIOLATION if letter.op == "delete" => "-".into(),
            _ => one_line(&letter.op),
        },
        key.map_or("-".into(), |key| one_line(&json!(key).to_string())),
        one_line(&letter.category),
        one_line(&letter.message) + note,
    ]
}

/// Shows one with its values.
///
/// # Errors
/// When the file cannot be read, or has no such entry.
pub fn show(mut arguments: ShowArguments) -> Result<(), Failure> {
    let (named, id) = match (&arguments.first, arguments.id) {
        (named, Some(id)) => (named.as_ref(), id),
        (Some(id), None) => (None, id.to_string()),
        (None, None) => {
            let failure = Failure::usage("arguments", "the id of a dead letter is missing");
            return Err(failure.advise("pass an id that `dlq list` shows"));
        }
    };
    let file = arguments.file.file.as_deref();
    let filters = &mut Filters::default();
    let intent = Intent::query("dlq show");
    let mut target = arguments.sink.target(named, file, filters, intent)?;
    target.require_recovery()?;
    block_on(async {
        let mut ids = Vec::new();
        let add = |letter: DeadLetterSummary| {
            ids.push(letter.id);
            Ok(())
        };
        target.dead_letters(&filters.selection(&[id]), add).await?;
        for id in ids {
            let value = target.dead_letter(id).await?;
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
