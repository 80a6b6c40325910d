//! `mz-wasm-sink logs`.

use mz_sink_admin::Line;
use mz_sink_message::Message;
use mz_sink_runtime::Failure;
use reqwest::Method;
use serde::Deserialize as _;
use serde_json::Value;

use super::client::{Process, part};
use super::{ProcessArguments, name, resolve_name};
use crate::commands::runtime::block_on;
use crate::output::{self, one_line};

/// Arguments of `logs`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The sink: TENANT/NAME, its name or id, or its .toml or .wasm file. Default: the log of the
    /// whole process.
    sink: Option<String>,
    #[command(flatten)]
    place: ProcessArguments,
    /// Keep printing new lines as they are logged.
    #[arg(long, short)]
    follow: bool,
    /// The number of earlier lines to print first.
    #[arg(long, short = 'n', default_value_t = 100)]
    lines: usize,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Shows the log of a running process.
///
/// # Errors
/// When it cannot be reached.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    block_on(async {
        let mut path = format!(
            "/api/v1/logs?lines={}&follow={}",
            arguments.lines, arguments.follow
        );
        let process = match &arguments.sink {
            Some(wanted) => {
                let mut found = arguments
                    .place
                    .find(&resolve_name(Some(wanted), None)?)
                    .await?;
                let (process, sink) = found.swap_remove(0);
                path += &format!("&sink={}", part(&name(&sink)));
                process
            }
            None => one(arguments.place.processes()?)?,
        };
        let mut answer = process.send(process.request(Method::GET, &path)).await?;
        let mut rest = Vec::new();
        loop {
            let piece = match answer.chunk().await {
                Ok(Some(piece)) => piece,
                Ok(None) => return Ok(()),
                Err(_) if arguments.follow => {
                    output::tell("the process has exited");
                    return Ok(());
                }
                Err(_) => {
                    let problem = "the process has exited before it had sent all lines";
                    return Err(Failure::failed("unreachable", problem));
                }
            };
            rest.extend_from_slice(&piece);
            while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<_> = rest.drain(..=end).collect();
                show(&String::from_utf8_lossy(&line), arguments)?;
            }
        }
    })
}

fn one(mut processes: Vec<Process>) -> Result<Process, Failure> {
    match (processes.pop(), processes.len()) {
        (Some(process), 0) => Ok(process),
        (None, _) => Err(Failure::usage("arguments", "no process is running")),
        _ => Err(Failure::usage("arguments", "several processes are running")
            .advise("name a sink, or pass --socket or --url")),
    }
}

/// Shows a line of the stream, if it has a line of the log.
fn show(line: &str, arguments: &Arguments) -> Result<(), Failure> {
    let Some(data) = line.strip_prefix("data:") else {
        return Ok(());
    };
    let fields: Value = serde_json::from_str(data).unwrap_or_default();
    let text = match Line::deserialize(&fields) {
        Ok(_) if arguments.json => {
            return output::print(&output::json(&format!("{}\n", data.trim())));
        }
        Err(_) if arguments.json => {
            output::tell(&format!("lines skipped: {}", data.trim()));
            return Ok(());
        }
        Ok(line) => text(line, &fields["parts"], &arguments.place),
        Err(_) => format!("lines skipped: {}", data.trim()),
    };
    output::print(&format!("{}\n", one_line(&text)))
}

/// The commands in a sink's line get the arguments that select the sink and its process.
fn text(line: Line, parts: &Value, place: &ProcessArguments) -> String {
    let text = match line.sink {
        Some(sink) => {
            let message = Message::deserialize(parts).unwrap_or_else(|_| Message::new(&line.text));
            format!(
                "{sink}: {}",
                message.text(&place.selector(&sink).audience())
            )
        }
        None => line.text,
    };
    let level = line.level.to_ascii_uppercase();
    format!("{} {level:5} {text}", output::time(line.time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_a_line_selects_its_sink_and_server() {
        let place = ProcessArguments {
            url: Some("https://h".into()),
            token_env: super::super::TOKEN_VARIABLE.into(),
            ca_file: None,
            socket: None,
        };
        let line = Line {
            time: 0,
            level: "warn".into(),
            sink: Some("a/s".into()),
            text: "it failed; run `mz-wasm-sink pause`".into(),
        };
        let message =
            Message::new("it failed").advise_with("run {}", [mz_sink_message::command("pause")]);
        assert!(text(line.clone(), &Value::Null, &place).ends_with(&line.text));
        assert_eq!(
            text(line, &serde_json::json!(message), &place),
            "1970-01-01T00:00:00.000Z WARN  a/s: it failed; run `mz-wasm-sink pause a/s --server \
             https://h`"
        );
    }
}
