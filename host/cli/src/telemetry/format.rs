//! Formats log events. Each is one bounded line, whatever a server or a component has put into it, and a
//! [`Message`] in it is worded for its reader.

use std::error::Error;
use std::fmt::{self, Debug};
use std::sync::atomic::{AtomicBool, Ordering};

use mz_sink_message::excerpt::{MAX_MESSAGE, excerpt};
use mz_sink_message::{Audience, Form, Message};
use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::registry::LookupSpan;

use crate::output::{json, one_line};
use crate::reader;

static IS_SERVER: AtomicBool = AtomicBool::new(false);

/// Says whether the log is that of many sinks.
pub fn name_sinks_in_log(is_server: bool) {
    IS_SERVER.store(is_server, Ordering::Relaxed);
}

/// The fields of an event.
#[derive(Default)]
struct Fields {
    /// Set instead of a `message` in `plain`.
    typed: Option<Message>,
    sink_id: Option<String>,
    plain: Vec<(&'static str, String)>,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let value = format!("{value:?}");
        if matches!(field.name(), "sink" | "sink_id") {
            self.sink_id = Some(value.trim_matches('"').to_owned());
        }
        self.plain.push((field.name(), value));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        match value.downcast_ref::<Message>() {
            Some(message) if field.name() == "message" => self.typed = Some(message.clone()),
            _ => self.record_debug(field, &format_args!("{value}")),
        }
    }
}

impl Fields {
    /// The typed message for its reader. A server has no arguments that select a sink, so it names the
    /// sink by its id.
    fn worded(&self, is_server: bool) -> Option<String> {
        let message = self.typed.as_ref()?;
        let served = if is_server {
            self.sink_id.as_deref()
        } else {
            None
        };
        let audience = served.map_or_else(reader::log_audience, |id| {
            Audience::of_named(Form::File, id)
        });
        Some(reader::line(message, &audience))
    }

    fn text(&self, is_server: bool) -> String {
        let bounded = |value: &str| excerpt(&one_line(value), MAX_MESSAGE).into_owned();
        let plain = self.plain.iter().map(|(name, value)| match *name {
            "message" => bounded(value),
            _ => format!("{name}={}", bounded(value)),
        });
        let typed = self.worded(is_server).map(|message| bounded(&message));
        Vec::from_iter(typed.into_iter().chain(plain)).join(" ")
    }
}

/// Writes the message and `name=value` pairs.
pub(super) struct TextFields;

impl<'writer> FormatFields<'writer> for TextFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, event: R) -> fmt::Result {
        let mut fields = Fields::default();
        event.record(&mut fields);
        writer.write_str(&fields.text(IS_SERVER.load(Ordering::Relaxed)))
    }
}

/// Edits the lines of the JSON formatter, which has no hook for the fields of events.
pub(super) struct JsonEvents<F>(pub(super) F);

impl<S, N, F> FormatEvent<S, N> for JsonEvents<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        let mut fields = Fields::default();
        self.0
            .format_event(context, Writer::new(&mut line), event)?;
        event.record(&mut fields);
        let message = fields.worded(IS_SERVER.load(Ordering::Relaxed));
        writer.write_str(&json(&edited(line, message)))
    }
}

/// Bounds the fields of a JSON line, and replaces its message.
fn edited(line: String, message: Option<String>) -> String {
    if line.len() <= MAX_MESSAGE && message.is_none() {
        return line;
    }
    let Ok(Value::Object(mut fields)) = serde_json::from_str(&line) else {
        return excerpt(&line, MAX_MESSAGE).into_owned();
    };
    if let Some(message) = message {
        fields.insert("message".into(), message.into());
    }
    for value in fields.values_mut() {
        if let Value::String(text) = value {
            *text = excerpt(text, MAX_MESSAGE).into();
        }
    }
    format!("{}\n", Value::Object(fields))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Mutex;

    use mz_sink_message::command;

    use super::*;

    fn advice() -> Message {
        Message::new("it\nfailed").advise_with("run {}", [command("resnapshot")])
    }

    #[test]
    fn a_server_names_the_sink_in_a_command() {
        let fields = Fields {
            typed: Some(advice()),
            sink_id: Some("a.b".into()),
            plain: vec![("sink_id", "a.b".into())],
        };
        let expected = "it failed; run `mz-wasm-sink resnapshot a.b` sink_id=a.b";
        assert_eq!(fields.text(true), expected);
    }

    #[test]
    fn a_json_line_is_worded_and_bounded() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .json()
            .flatten_event(true)
            .map_event_format(JsonEvents)
            .with_writer(Mutex::new(file.reopen().unwrap()))
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            let message = advice();
            tracing::warn!(code = "c", message = message.logged());
            tracing::warn!(code = "c", "{}", "x".repeat(1 << 20));
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert!(text.len() < MAX_MESSAGE + 1000, "{}", text.len());
        let lines: Vec<Value> = text
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        assert_eq!(
            lines[0]["message"],
            "it failed; run `mz-wasm-sink resnapshot`"
        );
        assert_eq!(lines[1]["code"], "c");
    }
}
