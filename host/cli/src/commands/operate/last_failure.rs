//! `mz-wasm-sink status --failure`.

use std::time::{Duration, UNIX_EPOCH};

use mz_sink_message::{Audience, Message};
use mz_sink_runtime::Failure;
use mz_sink_runtime::last_failure::LastFailure;
use serde_json::json;

use super::table;
use crate::format::duration;
use crate::output::{self, one_line};
use crate::reader;

pub(super) fn print(
    failure: Option<LastFailure>,
    as_json: bool,
    audience: &Audience,
) -> Result<(), Failure> {
    output::print(&match failure {
        _ if as_json => output::json(&format!("{}\n", json!(failure))),
        Some(failure) => text(&failure, audience),
        None => {
            "no failure is recorded for this sink with these settings. Only failed calls of the \
 component and errors of sources are kept; `status` shows why a run has ended\n"
                .into()
        }
    })
}

fn when(time: u64) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let ago = now.saturating_sub(Duration::from_millis(time));
    let ago = duration(ago);
    format!("{} ({ago} ago)", output::time(time))
}

fn text(failure: &LastFailure, audience: &Audience) -> String {
    let recovered = failure.recovered_at.map_or("not yet".into(), when);
    let error = failure.parts.clone();
    let error = error.unwrap_or_else(|| Message::new(&failure.message));
    let error = error.append(format!(" ({})", failure.code));
    let mut rows = vec![
        ("failed", when(failure.time)),
        ("recovered", recovered),
        ("call", one_line(&failure.call)),
        ("error", reader::line(&error, audience)),
    ];
    if let Some(origin) = &failure.origin {
        rows.push(match &failure.method {
            Some(method) => ("request", one_line(&format!("{method} to {origin}"))),
            None => ("from", one_line(origin)),
        });
        let status = failure.status.as_deref().unwrap_or("no response");
        rows.push(("status", one_line(status)));
    }
    let title = if failure.is_truncated {
        "start of the response"
    } else {
        "response"
    };
    let mut text = table(&rows);
    for (title, block) in [(title, &failure.response), ("trace", &failure.trace)] {
        if let Some(block) = block.as_deref().filter(|block| !block.trim().is_empty()) {
            text += &format!("\n{title}:\n");
            text.extend(block.lines().map(|line| format!("  {}\n", one_line(line))));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_keeps_its_lines_and_cannot_control_the_terminal() {
        let failure = LastFailure {
            origin: Some("http://h\u{7}".into()),
            response: Some("a\u{1b}[2J\r\n  b\u{202e}".into()),
            ..LastFailure::default()
        };
        let shown = text(&failure, &Audience::default());
        let end = "\nresponse:\n  a\\u{1b}[2J\n    b\\u{202e}\n";
        assert!(shown.ends_with(end), "{shown}");
        assert!(!shown.contains(|c: char| c.is_control() && c != '\n'));
    }
}
