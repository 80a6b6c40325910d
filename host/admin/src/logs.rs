//! The last lines of the log, and new ones as they come, for people who look at a sink.

use std::collections::VecDeque;
use std::fmt::{Debug, Write as _};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use mz_sink_message::excerpt::{MAX_MESSAGE, excerpt};
use mz_sink_message::{Audience, Form, Message, Part};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use utoipa::ToSchema;

use crate::audit::lock;

/// Lines that are kept.
const LINES: usize = 2000;

/// Bytes of their texts that are kept.
const BYTES: usize = 2 << 20;

/// Lines that a slow reader may be behind. It misses what is older.
const BEHIND: usize = 1000;

/// A log line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Line {
    /// Milliseconds since the Unix epoch.
    pub time: u64,
    /// `error`, `warn`, `info`, `debug` or `trace`.
    pub level: String,
    /// The sink: `TENANT/NAME` or the sink id. `null` if the line is about the process.
    pub sink: Option<String>,
    /// The message, followed by `name=value` pairs.
    pub text: String,
}

/// A log line whose message advises a command has that message as data, too.
#[derive(Debug, Serialize)]
pub(crate) struct TypedLine {
    #[serde(flatten)]
    pub(crate) line: Line,
    /// `null` if there is no command.
    parts: Option<Message>,
}

/// The last lines of the log. Clones share them.
#[derive(Clone, Debug)]
pub struct RecentLog {
    kept: Arc<Mutex<Kept>>,
    news: broadcast::Sender<Arc<TypedLine>>,
}

#[derive(Debug, Default)]
struct Kept {
    lines: VecDeque<Arc<TypedLine>>,
    bytes: usize,
}

impl Default for RecentLog {
    fn default() -> Self {
        Self {
            kept: Arc::default(),
            news: broadcast::Sender::new(BEHIND),
        }
    }
}

impl RecentLog {
    /// The lines so far for which `is_wanted` is true, at most the last `most`, and those that follow.
    pub(crate) fn read(
        &self,
        most: usize,
        is_wanted: impl Fn(&Line) -> bool,
    ) -> (Vec<Arc<TypedLine>>, broadcast::Receiver<Arc<TypedLine>>) {
        let kept = lock(&self.kept);
        // Nothing comes between the two, because the lock is held.
        let news = self.news.subscribe();
        let wanted = kept
            .lines
            .iter()
            .rev()
            .filter(|typed| is_wanted(&typed.line));
        let mut lines: Vec<_> = wanted.take(most).cloned().collect();
        lines.reverse();
        (lines, news)
    }

    fn add(&self, line: Line, parts: Option<Message>) {
        let line = Arc::new(TypedLine { line, parts });
        let mut kept = lock(&self.kept);
        kept.bytes += line.line.text.len();
        kept.lines.push_back(line.clone());
        while kept.lines.len() > LINES || kept.bytes > BYTES {
            let Some(old) = kept.lines.pop_front() else {
                break;
            };
            kept.bytes -= old.line.text.len();
        }
        // Most of the time, nobody looks.
        let _ = self.news.send(line);
    }
}

/// The parts of an event.
#[derive(Default)]
struct Parts {
    sink: Option<String>,
    message: String,
    fields: String,
    typed: Option<Message>,
}

impl Parts {
    fn add(&mut self, field: &Field, value: &str) {
        let value = excerpt(value, MAX_MESSAGE);
        // Writing to a text cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value}"),
            "sink" | "sink_id" => {
                self.sink = Some(value.into());
                Ok(())
            }
            name => write!(self.fields, " {name}={value}"),
        };
    }
}

impl Visit for Parts {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.add(field, &format!("{value:?}"));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        let has_command = |message: &&Message| {
            message
                .parts()
                .any(|part| matches!(part, Part::Command { .. }))
        };
        match value.downcast_ref::<Message>().filter(has_command) {
            Some(message) if field.name() == "message" => {
                self.typed = Some(message.clone().bounded(MAX_MESSAGE))
            }
            _ => self.add(field, &value.to_string()),
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }
}

impl<S: Subscriber> Layer<S> for RecentLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut parts = Parts::default();
        event.record(&mut parts);
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        if let Some(message) = &parts.typed {
            let audience = parts
                .sink
                .as_deref()
                .map(|name| Audience::of_named(Form::File, name));
            parts.message = message.text(&audience.unwrap_or_default());
        }
        let line = Line {
            time: now.unwrap_or_default().as_millis() as u64,
            level: event.metadata().level().as_str().to_ascii_lowercase(),
            sink: parts.sink,
            text: parts.message + &parts.fields,
        };
        self.add(
            line,
            parts.typed.map(|message| message.append(parts.fields)),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn lines_are_kept_by_sink_up_to_a_limit() {
        let log = RecentLog::default();
        let subscriber = tracing_subscriber::registry().with(log.clone());
        tracing::subscriber::with_default(subscriber, || {
            for at in 0..LINES {
                tracing::info!(sink_id = %"a.b", at, "did {}", "something");
            }
            tracing::warn!(sink = "x", "{}", "y".repeat(BYTES / 2));
        });
        let (lines, mut news) = log.read(2, |line| line.sink.as_deref() == Some("a.b"));
        let texts: Vec<_> = lines.iter().map(|typed| typed.line.text.as_str()).collect();
        assert_eq!(
            texts,
            ["did something at=1998", "did something at=1999"],
            "the order is that of the log"
        );
        assert!(news.try_recv().is_err());
        let (all, _) = log.read(usize::MAX, |_| true);
        assert_eq!(all.len(), LINES);
        assert!(all.iter().all(|typed| typed.line.text.len() <= MAX_MESSAGE));
        log.add(
            Line {
                text: "z".repeat(BYTES),
                ..all[0].line.clone()
            },
            None,
        );
        assert_eq!(log.read(usize::MAX, |_| true).0.len(), 1);
        assert!(news.try_recv().is_ok());
    }
}
