//! Sanitises and rate-limits a guest's log lines.

use std::collections::BTreeMap;
use std::time::Duration;

use mz_sink_message::Message;
use tokio::time::Instant;

use crate::bindings::materialize::sink::log::Level;
use crate::host::Hazard;
use crate::text::clean;

/// The longest message, and the longest list of fields, in bytes.
pub(crate) const TEXT: usize = 2 << 10;

/// The field that holds the remedy of a log line. In a line without a message, it holds the remedy
/// of the error that the call is about to return.
pub(crate) const REMEDY: &str = "mz:remedy";

/// About how many bytes a line has in addition to the guest's text: time, level, names.
const FRAME: u64 = 100;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The minimum interval between two reports of dropped lines, or two warnings about one hazard.
const TELL: Duration = Duration::from_secs(60);

/// Writes a sink's lines to the log under the target `sink`. All instances of a sink share it, so
/// that a new instance after a trap does not reset the counts.
#[derive(Debug)]
pub(crate) struct GuestLog {
    sink: String,
    lines: Allowance,
    bytes: Allowance,
    dropped: u64,
    told: Option<Instant>,
    warned: BTreeMap<&'static str, Instant>,
}

/// The default log drops every line until `limit` sets its quotas.
impl Default for GuestLog {
    fn default() -> Self {
        Self {
            sink: String::new(),
            lines: Allowance::new(SECOND),
            bytes: Allowance::new(DAY),
            dropped: 0,
            told: None,
            warned: BTreeMap::new(),
        }
    }
}

impl GuestLog {
    /// Sets the limits. What was used before still counts.
    pub(crate) fn limit(&mut self, sink: &str, lines_per_second: u32, bytes_per_day: u64) {
        self.sink = sink.to_owned();
        self.lines.allowed = lines_per_second.into();
        self.bytes.allowed = bytes_per_day;
    }

    pub(crate) fn emit(
        &mut self,
        now: Instant,
        level: Level,
        message: impl FnOnce() -> Message,
        fields: &[(String, String)],
    ) {
        // This comes before the text is processed, so that a dropped line costs almost nothing.
        if !self.has_room(now) {
            return;
        }
        let message = message();
        let fields = join(fields);
        self.count(message.to_string().len() + fields.as_ref().map_or(0, String::len));
        let sink = self.sink.as_str();
        match level {
            Level::Trace => tracing::trace!(target: "sink", sink, fields, "{message}"),
            Level::Debug => tracing::debug!(target: "sink", sink, fields, "{message}"),
            Level::Info => tracing::info!(target: "sink", message = message.logged(), sink, fields),
            Level::Warn => tracing::warn!(target: "sink", message = message.logged(), sink, fields),
            Level::Error => {
                tracing::error!(target: "sink", message = message.logged(), sink, fields)
            }
        }
        self.tell_dropped(now);
    }

    /// Logs a denial for the operator. It counts against the sink's log quotas, because the sink
    /// controls how often denials happen.
    pub(crate) fn denied(&mut self, now: Instant, code: &str, message: &Message) {
        if !self.has_room(now) {
            return;
        }
        let text = clean(message, TEXT);
        self.count(text.len());
        tracing::warn!(sink = self.sink, denied = %code, "{text}");
    }

    /// Warns about a hazard, at most once in [`TELL`]. The sink's own lines cannot crowd this out.
    pub(crate) fn warn(&mut self, now: Instant, hazard: Hazard, message: &str) {
        let code = hazard.code();
        let last = self.warned.get(code);
        if last.is_none_or(|last| now.duration_since(*last) >= TELL) {
            self.warned.insert(code, now);
            tracing::warn!(sink = self.sink, warning = %code, "{}", clean(message, TEXT));
        }
    }

    /// Whether the quotas allow another line now. If not, counts the line as dropped.
    fn has_room(&mut self, now: Instant) -> bool {
        let has_room = self.lines.has(now, 1) && self.bytes.has(now, FRAME);
        if !has_room {
            self.dropped += 1;
            self.tell_dropped(now);
        }
        has_room
    }

    /// Charges a line with `text` bytes of text to the quotas.
    fn count(&mut self, text: usize) {
        self.lines.used += 1;
        self.bytes.used += FRAME + text as u64;
    }

    /// Logs how many lines were dropped, if any, but at most once in [`TELL`].
    pub(crate) fn tell_dropped(&mut self, now: Instant) {
        let is_over = |told: Instant| now.duration_since(told) >= TELL;
        if self.dropped > 0 && self.told.is_none_or(is_over) {
            self.tell();
            self.told = Some(now);
        }
    }

    fn tell(&mut self) {
        tracing::warn!(
            target: "sink",
            sink = self.sink,
            dropped = self.dropped,
            "dropped log lines of the sink that exceed `limits.log_lines_per_second` or \
             `limits.log_per_day`"
        );
        self.dropped = 0;
    }
}

/// Reports any dropped lines that are still unreported when the sink ends.
impl Drop for GuestLog {
    fn drop(&mut self) {
        if self.dropped > 0 {
            self.tell();
        }
    }
}

/// A fixed-window quota. A window begins with the first use after the previous one has ended.
#[derive(Debug)]
struct Allowance {
    allowed: u64,
    period: Duration,
    began: Option<Instant>,
    used: u64,
}

impl Allowance {
    fn new(period: Duration) -> Self {
        Self {
            allowed: 0,
            period,
            began: None,
            used: 0,
        }
    }

    /// Whether `wanted` more fits in the current window. Starts a new window if that has expired.
    fn has(&mut self, now: Instant, wanted: u64) -> bool {
        let is_over = |began: Instant| now.duration_since(began) >= self.period;
        if self.began.is_none_or(is_over) {
            self.began = Some(now);
            self.used = 0;
        }
        self.used.saturating_add(wanted) <= self.allowed
    }
}

/// `name=value` pairs in one text; `None` when there are none.
fn join(fields: &[(String, String)]) -> Option<String> {
    let mut out = String::new();
    for (name, value) in fields.iter().filter(|(name, _)| name != REMEDY) {
        if out.len() >= TEXT {
            break;
        }
        if !out.is_empty() {
            out.push(' ');
        }
        out.push_str(&clean(name, TEXT));
        out.push('=');
        out.push_str(&clean(value, TEXT));
    }
    (!out.is_empty()).then(|| clean(&out, TEXT))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is logged meanwhile, one JSON object in a line.
    fn logged(work: impl FnOnce()) -> Vec<String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let writer = file.reopen().expect("the file");
        let subscriber = tracing_subscriber::fmt()
            .json()
            .with_writer(std::sync::Mutex::new(writer))
            .finish();
        tracing::subscriber::with_default(subscriber, work);
        let text = std::fs::read_to_string(file.path()).expect("the lines");
        text.lines().map(Into::into).collect()
    }

    fn log(lines_per_second: u32, bytes_per_day: u64) -> GuestLog {
        let mut log = GuestLog::default();
        log.limit("s", lines_per_second, bytes_per_day);
        log
    }

    fn emit(log: &mut GuestLog, now: Instant, message: &str) {
        log.emit(now, Level::Info, || message.into(), &[]);
    }

    #[test]
    fn lines_beyond_the_rate_are_dropped_until_the_next_second() {
        let start = Instant::now();
        let lines = logged(|| {
            let mut log = log(2, 1 << 20);
            (0..5).for_each(|_| emit(&mut log, start, "first"));
            emit(&mut log, start + Duration::from_millis(999), "first");
            emit(&mut log, start + SECOND, "later");
        });
        let of = |word: &str| lines.iter().filter(|line| line.contains(word)).count();
        assert_eq!((of("first"), of("later")), (2, 1), "{lines:?}");
    }

    #[test]
    fn what_was_dropped_is_told_at_once_then_once_a_minute_and_at_the_end() {
        let start = Instant::now();
        let lines = logged(|| {
            let mut log = log(0, 1 << 20);
            (0..3 * 60).for_each(|second| emit(&mut log, start + SECOND * second, "line"));
        });
        let told = [1, 60, 60, 59].map(|dropped| format!("\"dropped\":{dropped}"));
        assert_eq!(lines.len(), told.len(), "{lines:?}");
        for (line, told) in lines.iter().zip(told) {
            assert!(line.contains(&told), "{line}: {told}");
        }
    }

    #[test]
    fn each_hazard_is_logged_once_a_minute() {
        let start = Instant::now();
        let lines = logged(|| {
            let mut log = log(0, 0);
            for second in 0..90 {
                log.warn(start + SECOND * second, Hazard::RequestOpen, "open");
            }
            log.warn(start + SECOND * 90, Hazard::RequestFailed, "failed");
        });
        let of = |word: &str| lines.iter().filter(|line| line.contains(word)).count();
        assert_eq!((of("request-open"), of("request-failed")), (2, 1));
    }

    #[test]
    fn a_day_has_so_many_bytes_however_slowly_they_come() {
        let start = Instant::now();
        let line = "x".repeat(900);
        let lines = logged(|| {
            let mut log = log(100, 10_000);
            (0..48).for_each(|hour| {
                // As a new worker does.
                log.limit("s", 100, 10_000);
                emit(&mut log, start + SECOND * 3600 * hour, &line);
            });
        });
        let written = lines.iter().filter(|text| text.contains(&line)).count();
        assert_eq!(written, 20, "{lines:?}");
    }

    #[test]
    fn fields_are_one_bounded_text() {
        assert_eq!(join(&[]), None);
        let pair = |n: &str, v: &str| (n.to_owned(), v.to_owned());
        assert_eq!(
            join(&[pair("a", "1\n"), pair("b", "2")]).as_deref(),
            Some("a=1 b=2")
        );
        let long = join(&vec![pair("name", &"v".repeat(300)); 100]);
        assert!(long.is_some_and(|text| text.len() <= TEXT));
    }
}
