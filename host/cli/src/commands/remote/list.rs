//! `mz-wasm-sink sinks`.

use std::time::Duration;

use comfy_table::CellAlignment;
use mz_sink_admin::{LastVerification, Status};
use mz_sink_runtime::Failure;
use serde_json::Value;

use super::{ProcessArguments, name};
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
    let mut sinks: Vec<_> = sinks.into_iter().map(|(_, status)| status).collect();
    if arguments.json {
        let details = block_on(details(&arguments.place))?;
        let lines = sinks.iter().map(|sink| {
            let mut line = serde_json::json!(sink);
            let is_same = |it: &&Value| {
                ["tenant", "sink", "state"]
                    .iter()
                    .all(|at| it[at] == line[at])
            };
            let found = details.iter().find(is_same).unwrap_or(&Value::Null);
            for field in ["stale", "last_verification"] {
                line[field] = found[field].clone();
            }
            line.to_string() + "\n"
        });
        return output::print(&output::json(&lines.collect::<String>()));
    }
    if sinks.is_empty() {
        return output::print("no sink is running\n");
    }
    let notes = block_on(notes(&arguments.place))?;
    for sink in &mut sinks {
        let selector = arguments.place.selector(&name(sink));
        let error = sink.last_error.iter_mut().map(|it| &mut it.text);
        for text in error.chain(sink.stuck.iter_mut().map(|it| &mut it.text)) {
            *text = selector.qualify_text(text);
        }
    }
    output::print(&table(&sinks, &notes))
}

/// The name of a sink whose data is old, and its field `stale`.
fn stale_of(sink: &Value) -> Option<(String, Value)> {
    let stale = sink.get("stale").filter(|it| !it.is_null())?;
    let name = format!("{}/{}", sink["tenant"].as_str()?, sink["sink"].as_str()?);
    Some((name, stale.clone()))
}

/// The name of a sink that compares its target, and its last result. A standby's may be outdated.
fn verification_note(sink: &Value) -> Option<(String, String)> {
    let last = sink
        .get("last_verification")
        .filter(|_| sink["state"] != super::STANDING_BY)?;
    let last: LastVerification = serde_json::from_value(last.clone()).ok()?;
    let name = format!("{}/{}", sink["tenant"].as_str()?, sink["sink"].as_str()?);
    Some((
        name,
        format!("verified {}: {}", output::time(last.time), last.text),
    ))
}

/// The whole statuses, with the fields that `Status` lacks.
async fn details(place: &ProcessArguments) -> Result<Vec<Value>, Failure> {
    let mut details = Vec::new();
    for process in place.processes()? {
        let sinks = process.get::<Vec<Value>>("/api/v1/sinks").await;
        details.extend(sinks.into_iter().flatten());
    }
    Ok(details)
}

/// What the sinks' `Status` lacks, as pairs of a sink's name and a line.
async fn notes(place: &ProcessArguments) -> Result<Vec<(String, String)>, Failure> {
    let mut notes = Vec::new();
    for process in place.processes()? {
        // An older process lacks this route, and an unreachable one was already reported.
        let names = process.get::<Vec<String>>("/api/v1/dead-letters").await;
        let note = "has dead letters: some rows did not reach the target; see `dlq list`";
        notes.extend(names.into_iter().flatten().map(|name| (name, note.into())));
        let sinks = process.get::<Vec<Value>>("/api/v1/sinks").await;
        for (name, stale) in sinks.iter().flatten().filter_map(stale_of) {
            notes.extend(
                stale["text"]
                    .as_str()
                    .map(|it| (name, format!("stale: {it}"))),
            );
        }
        notes.extend(sinks.iter().flatten().filter_map(verification_note));
        notes.extend(sinks.iter().flatten().filter_map(|sink| {
            let why = sink["refused_change"]["summary"].as_str()?;
            let name = format!("{}/{}", sink["tenant"].as_str()?, sink["sink"].as_str()?);
            let note = format!(
                "runs a previous version until the process exits, because its files were \
                 refused: {why}; see `logs`"
            );
            Some((name, note))
        }));
    }
    Ok(notes)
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

fn table(sinks: &[Status], notes: &[(String, String)]) -> String {
    // The padding sets minimum widths, so that columns stay put between invocations.
    let mut table = format::table([["SINK", "STATE      ", " BEHIND", "   COMMITTED", "HISTORY"]]);
    for column in table.column_iter_mut().skip(2) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    for sink in sinks {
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
    for (sink, line) in sinks.iter().zip(lines) {
        text += &line;
        for (_, note) in notes.iter().filter(|(of, _)| *of == name(sink)) {
            text += &wrapped(&one_line(note));
        }
        for line in problem(sink) {
            text += &wrapped(&one_line(&line));
        }
    }
    text
}

/// Why a sink is stuck or retrying, and the next step.
fn problem(sink: &Status) -> Vec<String> {
    let label = match &sink.stuck {
        Some(stuck) => &stuck.code,
        None if sink.is_retrying() => "retrying",
        None => return Vec::new(),
    };
    let Some(diagnostic) = sink.diagnostic() else {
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
            table(&[sink], &[]),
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
            for line in table(
                std::slice::from_ref(&sink),
                &[(name(&sink), "a long note ".repeat(9))],
            )
            .lines()
            {
                assert!(line.chars().count() <= 80, "{line}");
            }
        }
    }
}
