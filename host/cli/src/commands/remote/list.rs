//! `mz-wasm-sink sinks`.

use comfy_table::CellAlignment;
use mz_sink_admin::Status;
use mz_sink_admin::health::Health;
use mz_sink_message::Audience;
use mz_sink_runtime::Failure;

use super::{ProcessArguments, WorkerReport, name};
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
        let audience = arguments.place.selector(&name(&report.status)).audience();
        let health = (report.evidence).health(&report.evidence.verdict(), &audience);
        let notes = notes(&report, &health, &audience);
        (report, health, notes)
    });
    let rows: Vec<_> = rows.collect();
    if arguments.json {
        let lines = rows.iter().map(|(report, health, _)| {
            let mut line = serde_json::json!(report.status);
            for field in ["stale", "last_verification", "process"] {
                line[field] = report.fields[field].clone();
            }
            line["health"] = serde_json::json!(health);
            line.to_string() + "\n"
        });
        output::print(&output::json(&lines.collect::<String>()))?;
    } else if !rows.is_empty() {
        let rows = rows.into_iter();
        let rows = rows.map(|(report, health, notes)| (report.status, health.state, notes));
        output::print(&table(&rows.collect::<Vec<_>>()))?;
    } else if unresponsive.is_none() {
        output::print("no sink is running\n")?;
    }
    unresponsive.map_or(Ok(()), Err)
}

/// The lines below a sink's row.
fn notes(report: &WorkerReport, health: &Health, audience: &Audience) -> Vec<String> {
    let mut notes = Vec::from_iter(
        report
            .standby_note()
            .map(|note| format!("standby: it {note}")),
    );
    let reason = if health.state != "running" || report.evidence.is_throttled {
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
        let error = report.status.last_error.as_ref();
        if let Some(error) =
            error.filter(|error| is_cause && error.code == report.parts.code && !health.is_standby)
        {
            let ago = format::span(error.ago_ms);
            notes.push(format!("last error {ago} ago, with code {}", error.code));
        }
        notes.extend(problem.help.iter().map(|help| format!("help: {help}")));
    }
    // A bad result is a warning above, and a standby's result may be outdated.
    let facts = &report.evidence.facts;
    if let Some(last) = report.last_verification(audience)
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

fn table(sinks: &[(Status, &str, Vec<String>)]) -> String {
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
            (*state).into(),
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
    use super::*;
    use mz_sink_admin::Record;

    #[test]
    fn columns_are_aligned() {
        let sink = Status::of(&Record::new("acme/a".parse().unwrap(), "i".into(), false));
        assert_eq!(
            table(&[(sink, "behind", Vec::new())]),
            "SINK    STATE         BEHIND     COMMITTED  HISTORY\n\
             acme/a  behind             -             0        -\n"
        );
    }

    #[test]
    fn the_reason_for_a_retry_does_not_repeat_its_code() {
        let mut sink = Status::of(&Record::new("acme/a".parse().unwrap(), "i".into(), false));
        sink.state = "running".into();
        sink.failures = 1;
        sink.last_error = Some(mz_sink_admin::Failure {
            code: "sink-retryable".into(),
            text: "the server is busy".into(),
            ago_ms: 1,
        });
        let report = WorkerReport::try_from(serde_json::json!(sink)).unwrap();
        let evidence = &report.evidence;
        let audience = Audience::default();
        let health = evidence.health(&evidence.verdict(), &audience);
        assert_eq!(
            notes(&report, &health, &audience)[0],
            "retrying: the last attempt failed: the server is busy"
        );
    }

    #[test]
    fn the_table_fits_a_terminal_with_80_columns() {
        let long = format!("{}/{}", "t".repeat(63), "s".repeat(63));
        let mut sink = Status::of(&Record::new(long.parse().unwrap(), "i".into(), false));
        sink.state = "running".into();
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
            let report = WorkerReport::try_from(serde_json::json!(sink)).unwrap();
            let evidence = &report.evidence;
            let audience = Audience::default();
            let notes = notes(
                &report,
                &evidence.health(&evidence.verdict(), &audience),
                &audience,
            );
            for line in table(&[(sink.clone(), "degraded", notes)]).lines() {
                assert!(line.chars().count() <= 80, "{line}");
            }
        }
    }
}
