//! Logs: to standard error, as text or as one JSON object a line.

mod format;

use std::io::IsTerminal;

use clap::ValueEnum;
use mz_sink_admin::RecentLog;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

use crate::output::Log;
use crate::traces;
pub use format::name_sinks_in_log;
use format::{JsonEvents, TextFields};

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// JSON lines, for log collectors.
    Json,
}

/// Starts logging. `RUST_LOG` chooses what; `info` is the default.
pub fn start(format: LogFormat) {
    start_with(format, None);
}

/// The same, and keeps the last lines for operators.
pub fn start_with_recent(format: LogFormat) -> RecentLog {
    let recent = RecentLog::default();
    start_with(format, Some(recent.clone()));
    recent
}

fn start_with(format: LogFormat, recent: Option<RecentLog>) {
    let filter = std::env::var(EnvFilter::DEFAULT_ENV)
        .ok()
        .and_then(|directives| EnvFilter::try_new(expand_directives(&directives)).ok())
        .unwrap_or_else(|| EnvFilter::new("info,tokio_postgres=warn,reqsign=off"));
    // It logs each statement at the debug level, and a statement can contain keys.
    let filter = "tokio_postgres::simple_query=off"
        .parse()
        .into_iter()
        .fold(filter, EnvFilter::add_directive);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| Log)
        .with_ansi(has_colours())
        .with_target(false);
    let lines = match format {
        LogFormat::Text => lines.fmt_fields(TextFields).boxed(),
        LogFormat::Json => lines
            .json()
            .flatten_event(true)
            .map_event_format(JsonEvents)
            .boxed(),
    };
    // Spans are for traces. In lines, they would only repeat what is there.
    let lines = lines.with_filter(filter_fn(|about| about.is_event()));
    let filters_by_span = filter.to_string().contains('[');
    let registry = tracing_subscriber::registry().with(filter);
    let registry = registry.with(lines).with(recent);
    let traces = traces::layer();
    // The registry would also record spans that nothing reads, which slows every commit.
    let needs_spans = traces.is_some() || filters_by_span;
    let events_only = (!needs_spans).then(|| filter_fn(|about| !about.is_span()));
    registry.with(traces).with(events_only).init();
}

/// Makes the `RUST_LOG` targets `mz_wasm_sink` and `mz_sink_plugin` cover the crates behind them.
fn expand_directives(directives: &str) -> String {
    let own = directives
        .split(',')
        .filter_map(|d| d.strip_prefix("mz_wasm_sink"));
    let added = own.map(|rest| format!("mz_sink_runtime{rest},mz_sink_supervisor{rest},"));
    let plugin = directives
        .split(',')
        .filter_map(|d| d.strip_prefix("mz_sink_plugin"));
    let plugin = plugin
        .map(|rest| format!("mz_sink_sandbox{rest},mz_sink_http{rest},mz_sink_postgres{rest},"));
    added.chain(plugin).chain([directives.to_owned()]).collect()
}

/// Whether standard error is a terminal with colours, and nobody has switched them off.
fn has_colours() -> bool {
    let is_set = |name, value: Option<&str>| {
        std::env::var(name).is_ok_and(|set| value.map_or(!set.is_empty(), |value| set == value))
    };
    std::io::stderr().is_terminal() && !is_set("NO_COLOR", None) && !is_set("TERM", Some("dumb"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use mz_sink_message::excerpt::MAX_MESSAGE;

    use super::*;

    #[test]
    fn a_filter_for_the_program_covers_its_libraries() {
        assert_eq!(
            expand_directives("warn,mz_wasm_sink=info"),
            "mz_sink_runtime=info,mz_sink_supervisor=info,warn,mz_wasm_sink=info"
        );
    }

    #[test]
    fn a_log_line_is_one_line_whatever_is_in_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let writer = std::sync::Mutex::new(file.reopen().unwrap());
        let subscriber = tracing_subscriber::fmt()
            .fmt_fields(TextFields)
            .with_writer(writer)
            .with_ansi(false)
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            let said = "one\ntwo\u{1b}[2J";
            tracing::info!(name = %said, quoted = said, absent = None::<u64>, "said: {said}");
            tracing::info!("{}", "\u{1b}".repeat(1 << 20));
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert!(text.len() < MAX_MESSAGE + 500, "{}", text.len());
        assert_eq!(text.lines().count(), 2, "{text}");
        let safe = "one two\\u{1b}[2J";
        assert!(
            text.contains(&format!("said: {safe} name={safe}")),
            "{text}"
        );
        assert!(!text.contains("absent"), "{text}");
    }
}
