//! `mz-wasm-sink sinks`.

use std::time::Duration;

use comfy_table::CellAlignment;
use mz_sink_admin::{Diagnostic, Status};
use mz_sink_core::message::Audience;
use mz_sink_runtime::Failure;

use super::{ProcessArguments, WorkerReport, name};
use crate::commands::runtime::block_on;
use crate::format::{self, DurationStyle};
use crate::output::{self, one_line};

/// A name takes at most so many columns, so that the table fits 80. `--json` has all of it.
const NAME: usize = 32;

/// Arguments of `sinks`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    place: ProcessArguments,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Lists the sinks of running processes.
///
/// # Errors
/// When a process cannot be asked.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let sinks = block_on(arguments.place.sinks())?;
    let reports: Vec<_> = sinks.into_iter().map(|(_, report)| report).collect();
    if arguments.json {
        let lines = reports.iter().map(|report| {
            let mut line = serde_json::json!(report.status);
            for field in ["stale", "last_verification"] {
                line[field] = report.fields[field].clone();
            }
            line.to_string() + "\n"
        });
        return output::print(&output::json(&lines.collect::<String>()));
    }
    if reports.is_empty() {
        return output::print("no sink is running\n");
    }
    let with_dead_letters = block_on(with_dead_letters(&arguments.place))?;
    let rows = reports.into_iter().map(|report| {
        let name = name(&report.status);
        let audience = arguments.place.selector(&name).audience();
        let notes = notes(&report, with_dead_letters.contains(&name), &audience);
        (report.status, notes)
    });
    output::print(&table(&rows.collect::<Vec<_>>()))
}

/// The names of the sinks that have dead letters.
async fn with_dead_letters(place: &ProcessArguments) -> Result<Vec<String>, Failure> {
    let mut all = Vec::new();
    for process in place.processes()? {
        // An older process lacks this route, and an unreachable one was already reported.
        let names = process.get::<Vec<String>>("/api/v1/dead-letters").await;
        all.extend(names.unwrap_or_default());
    }
    Ok(all)
}

/// The lines below a sink's row.
fn notes(report: &WorkerReport, has_dead_letters: bool, audience: &Audience) -> Vec<String> {
    let mut notes = Vec::new();
    if has_dead_letters {
        notes.push("has dead letters: some earlier changes were rejected; see `dlq list`".into());
    }
    if let Some(text) = report.fields["stale"]["text"].as_str() {
        notes.push(format!("stale: {text}"));
    }
    // A standby's result may be outdated.
    if let Some(last) = report.last_verification(audience)
        && report.status.state != super::STANDING_BY
    {
        notes.push(format!(
            "verified {}: {}",
            output::time(last.time),
            last.text
        ));
    }
    if let Some(why) = report.fields["refused_change"]["summary"].as_str() {
        notes.push(format!(
            "runs a previous version until the process exits, because its files were refused: \
             {why}; see `logs`"
        ));
    }
    if report.lacks_view() && report.status.stuck.is_none() && !report.status.is_retrying() {
        notes.extend(
            report
                .parts
                .last_error
                .as_ref()
                .map(|error| error.text(audience)),
        );
    }
    notes.extend(problem(
        &report.status,
        report.parts.diagnostic_for(audience),
    ));
    notes
}

/// A time in at most seven columns.
fn short(millis: Option<u64>) -> String {
    let Some(millis) = millis else {
        return "-".into();
    };
    format::duration(Duration::from_millis(millis), DurationStyle::Column)
}

/// The beginning of a text that is too long.
fn cut(text: &str, width: usize) -> String {
    match text.chars().count() > width {
        true => text.chars().take(width - 1).chain(['…']).collect(),
        false => text.to_owned(),
    }
}

/// A text in lines of 80 columns at most, with an indent. Only a longer word or command makes a longer line.
fn wrapped(text: &str) -> String {
    const WIDTH: usize = 80;
    let mut lines = String::new();
    let mut width = WIDTH;
    // A command has to stay on one line to be pasted.
    let mut is_code = false;
    let words = text.split(|c| {
        is_code ^= c == '`';
        c == ' ' && !is_code
    });
    for word in words {
        let length = word.chars().count();
        if width + 1 + length > WIDTH {
            lines += if lines.is_empty() { "  " } else { "\n    " };
            width = 4 + length;
        } else {
            lines.push(' ');
            width += 1 + length;
        }
        lines += word;
    }
    lines.push('\n');
    lines
}

fn table(sinks: &[(Status, Vec<String>)]) -> String {
    // The padding sets minimum widths, so that columns stay put between invocations.
    let mut table = format::table([["SINK", "STATE      ", " BEHIND", "   COMMITTED", "HISTORY"]]);
    for column in table.column_iter_mut().skip(2) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    for (sink, _) in sinks {
        let history = match sink.history_left_ms {
            Some(..0) => "gone".into(),
            _ if sink.is_history_held => "held".into(),
            left => short(left.map(i64::unsigned_abs)),
        };
        table.add_row([
            cut(&one_line(&name(sink)), NAME),
            one_line(&sink.state),
            short(sink.lag_ms),
            sink.changes_committed.to_string(),
            history,
        ]);
    }
    let mut lines = table.lines().map(|line| format!("{}\n", line.trim_end()));
    let mut text = lines.next().unwrap_or_default();
    for ((_, notes), line) in sinks.iter().zip(lines) {
        text += &line;
        text.extend(notes.iter().map(|note| wrapped(&one_line(note))));
    }
    text
}

/// Why a sink is stuck or retrying, and the next step.
fn problem(sink: &Status, diagnostic: Option<Diagnostic>) -> Vec<String> {
    let label = match &sink.stuck {
        Some(stuck) => &stuck.code,
        None if sink.is_retrying() => "retrying",
        None => return Vec::new(),
    };
    let Some(diagnostic) = diagnostic else {
        return Vec::new();
    };
    let mut lines = vec![format!("{label}: {}", diagnostic.summary)];
    lines.extend(diagnostic.details);
    let error = sink.last_error.as_ref();
    if let Some(error) = error.filter(|error| error.code == diagnostic.code) {
        let ago = short(Some(error.ago_ms));
        lines.push(format!("last error {ago} ago, with code {}", error.code));
    }
    lines.extend(diagnostic.help.map(|help| format!("help: {help}")));
    lines
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use mz_sink_admin::Record;

    #[test]
    fn columns_are_aligned() {
        let sink = Status::of(&Record::new("acme/a".parse().unwrap(), "i".into(), false));
        assert_eq!(
            table(&[(sink, Vec::new())]),
            "SINK    STATE         BEHIND     COMMITTED  HISTORY\n\
             acme/a  waiting            -             0        -\n"
        );
    }

    #[test]
    fn the_table_fits_a_terminal_with_80_columns() {
        let long = format!("{}/{}", "t".repeat(63), "s".repeat(63));
        let mut sink = Status::of(&Record::new(long.parse().unwrap(), "i".into(), false));
        sink.state = "standing-by".into();
        sink.changes_committed = 999_999_999_999;
        sink.last_error = Some(mz_sink_admin::Failure {
            code: "sink-retryable".into(),
            text: "the server says again and again that it cannot ".repeat(5),
            ago_ms: 1,
        });
        sink.stuck = Some(mz_sink_health::StuckReason::Failing.into());
        for millis in [0, 59_999, 3_599_999, 359_999_999, 3_600_000_000] {
            sink.lag_ms = Some(millis);
            sink.history_left_ms = Some(millis as i64);
            let notes = problem(&sink, sink.diagnostic());
            for line in table(&[(sink.clone(), notes)]).lines() {
                assert!(line.chars().count() <= 80, "{line}");
            }
        }
    }
}
