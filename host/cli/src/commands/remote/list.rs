//! `mz-wasm-sink sinks`.

use comfy_table::CellAlignment;
use mz_sink_admin::Status;
use mz_sink_admin::health::Health;
use mz_sink_message::Audience;
use mz_sink_runtime::Failure;

use super::{ProcessArguments, name};
use crate::commands::runtime::block_on;
use crate::format;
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
/// Returns an error if a process does not respond, after listing the sinks of the others.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (sinks, unresponsive) = block_on(arguments.place.sinks())?;
    let rows = sinks.into_iter().map(|(_, report)| {
        let audience = arguments.place.selector(&name(&report)).audience();
        let evidence = &report.parts.evidence;
        let health = evidence.health(&evidence.verdict(), &audience);
        let notes = notes(&report, &health, &audience);
        (report, health, notes)
    });
    let rows: Vec<_> = rows.collect();
    if arguments.json {
        let lines = rows.iter().map(|(report, health, _)| {
            let mut line = report.counters();
            line["stale"] = serde_json::json!(report.stale);
            line["last_verification"] = serde_json::json!(report.last_verification);
            line["process"] = serde_json::json!(report.process);
            line["health"] = serde_json::json!(health);
            line.to_string() + "\n"
        });
        output::print(&output::json(&lines.collect::<String>()))?;
    } else if !rows.is_empty() {
        let rows = rows.into_iter();
        let rows = rows.map(|(report, health, notes)| (report, health.state, notes));
        output::print(&table(&rows.collect::<Vec<_>>()))?;
    } else if unresponsive.is_none() {
        output::print("no sink is running\n")?;
    }
    unresponsive.map_or(Ok(()), Err)
}

/// The lines below a sink's row.
fn notes(report: &Status, health: &Health, audience: &Audience) -> Vec<String> {
    let mut notes = Vec::from_iter(
        report
            .standby_note()
            .map(|note| format!("standby: it {note}")),
    );
    let reason = if health.state != "running" || report.parts.evidence.is_throttled {
        Some(&health.reason)
    } else {
        None
    };
    for problem in reason.into_iter().chain(&health.warnings) {
        notes.push(format!("{}: {}", problem.code, problem.summary));
        notes.extend(problem.details.iter().cloned());
        let is_cause = matches!(
            &*problem.code,
            "retrying" | "failing" | "failed" | "history-lost"
        );
        let error = report.last_error.as_ref();
        if let Some(error) =
            error.filter(|error| is_cause && error.code == report.parts.code && !health.is_standby)
        {
            let ago = format::span(error.ago_ms);
            notes.push(format!("last error {ago} ago, with code {}", error.code));
        }
        notes.extend(problem.help.iter().map(|help| format!("help: {help}")));
    }
    // A bad result is a warning above, and a standby's result may be outdated.
    let facts = &report.parts.evidence.facts;
    if let Some(last) = report.last_verification_for(audience)
        && !(health.is_standby || facts.differences > 0 || facts.is_unverified)
    {
        notes.push(format!(
            "verified {}: {}",
            output::time(last.time),
            last.text
        ));
    }
    notes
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

fn table(sinks: &[(Status, String, Vec<String>)]) -> String {
    let short = |millis: Option<u64>| millis.map_or("-".into(), format::span);
    // The padding sets minimum widths, so that columns stay put between invocations.
    let mut table = format::table([["SINK", "STATE      ", " BEHIND", "   COMMITTED", "HISTORY"]]);
    for column in table.column_iter_mut().skip(2) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    for (sink, state, _) in sinks {
        let history = match sink.history_left_ms {
            Some(..0) => "gone".into(),
            _ if sink.is_history_held => "held".into(),
            left => short(left.map(i64::unsigned_abs)),
        };
        let mut shown = one_line(&name(sink));
        if shown.chars().count() > NAME {
            shown = shown.chars().take(NAME - 1).chain(['…']).collect();
        }
        table.add_row([
            shown,
            state.clone(),
            short(sink.lag_ms),
            sink.changes_committed.to_string(),
            history,
        ]);
    }
    let mut lines = table.lines().map(|line| format!("{}\n", line.trim_end()));
    let mut text = lines.next().unwrap_or_default();
    for ((.., notes), line) in sinks.iter().zip(lines) {
        text += &line;
        text.extend(notes.iter().map(|note| wrapped(&one_line(note))));
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use mz_sink_admin::Record;
    use mz_sink_health::verdict::Process;
    use mz_sink_health::{Activity, StuckReason};
    use mz_sink_message::Message;

    use super::*;

    #[test]
    fn columns_are_aligned() {
        let sink = Status::of(&Record::new("acme/a".parse().unwrap(), "i".into(), false));
        assert_eq!(
            table(&[(sink, "behind".into(), Vec::new())]),
            "SINK    STATE         BEHIND     COMMITTED  HISTORY\n\
             acme/a  behind             -             0        -\n"
        );
    }

    /// The response for a running sink whose last attempt has failed with `error`.
    fn retrying(name: &str, error: &str) -> Status {
        let mut report = Status::of(&Record::new(name.parse().unwrap(), "i".into(), false));
        report.last_error = Some(mz_sink_admin::Failure {
            code: "sink-retryable".into(),
            text: error.into(),
            ago_ms: 1,
        });
        report.parts.code = "sink-retryable".into();
        let evidence = &mut report.parts.evidence;
        evidence.facts.process = Process::Reports(Activity::Running);
        evidence.facts.is_retrying = true;
        evidence.error = Some(Message::new(error));
        evidence.is_error_current = true;
        report
    }

    fn notes_of(report: &Status) -> Vec<String> {
        let evidence = &report.parts.evidence;
        let audience = Audience::default();
        let health = evidence.health(&evidence.verdict(), &audience);
        notes(report, &health, &audience)
    }

    #[test]
    fn the_reason_for_a_retry_does_not_repeat_its_code() {
        assert_eq!(
            notes_of(&retrying("acme/a", "the server is busy"))[0],
            "retrying: the last attempt failed: the server is busy"
        );
    }

    #[test]
    fn the_table_fits_a_terminal_with_80_columns() {
        let long = format!("{}/{}", "t".repeat(63), "s".repeat(63));
        let error = "the server says again and again that it cannot ".repeat(5);
        for millis in [0, 59_999, 3_599_999, 359_999_999, 3_600_000_000] {
            let mut report = retrying(&long, &error);
            report.parts.evidence.facts.stuck = Some(StuckReason::Failing);
            report.changes_committed = 999_999_999_999;
            report.lag_ms = Some(millis);
            report.history_left_ms = Some(millis as i64);
            report.parts.evidence.facts.lag = Some(Duration::from_millis(millis));
            let notes = notes_of(&report);
            let row = (report, "degraded".into(), notes);
            for line in table(&[row]).lines() {
                assert!(line.chars().count() <= 80, "{line}");
            }
        }
    }
}
