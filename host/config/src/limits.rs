//! The limits of the sandbox: settings, defaults and checks.

use std::time::Duration;

use bytesize::{GIB, MIB};
use mz_sink_message::{Message, setting};
use schemars::JsonSchema;
use serde::Deserialize;

use super::component::ComponentLimits;
use super::rate::SinkRate;
use super::values::{bytes, duration};

/// Most HTTP exchanges at one time.
const MOST_IN_FLIGHT: usize = 1000;
/// Most exchanges that a sink has started and not waited for.
const MOST_EXCHANGES: usize = 100_000;
/// Most PostgreSQL transactions at the same time. Each takes a connection.
const MOST_TRANSACTIONS: usize = 100;
/// Most handles: each takes some bytes in the host.
const MOST_HANDLES: usize = 10_000_000;

/// Resource and time limits for a running sink.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Limits {
    /// The sink's memory in bytes: its linear memories and tables.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub memory: u64,
    /// If the sink's memory exceeds this many bytes, it gets a new instance before its next write.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub renew_above: u64,
    /// Host memory for the sink in bytes: requests, responses, and rows in transit.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub host_memory: u64,
    /// CPU time per call, including the host's work on behalf of the sink.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub cpu_timeout: Duration,
    /// Timeout for a call that reads no new rows.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub idle_timeout: Duration,
    /// Timeout for one call.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub call_timeout: Duration,
    /// How long the host waits for the sink to finish after a stop request.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub stop_within: Duration,
    /// Timeout for an HTTP exchange.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub http_timeout: Duration,
    /// Rate limits for the sink's HTTP traffic.
    #[serde(deserialize_with = "crate::rate::sink_rate")]
    pub http_rate: SinkRate,
    /// Concurrent HTTP exchanges. Additional ones are queued.
    pub http_in_flight: usize,
    /// HTTP exchanges that the sink has started but not awaited.
    pub http_exchanges: usize,
    /// Size of a request body, in bytes.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub http_request: u64,
    /// Size of a response body, in bytes.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub http_response: u64,
    /// Size of a request's URL and headers, or of a response's headers, in bytes.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub http_headers: u64,
    /// Concurrent PostgreSQL transactions.
    pub postgres_transactions: usize,
    /// Size of one statement's result, in bytes.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub postgres_result: u64,
    /// Open resource handles.
    pub handles: usize,
    /// Random bytes per call.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub random: u64,
    /// Log lines per second.
    pub log_lines_per_second: u32,
    /// Bytes of log output per day.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub log_per_day: u64,
    /// Rows that the sink may reject in one write.
    pub reject_rows: u64,
    /// Bytes of dead letters that one write may produce.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub reject_bytes: u64,
    /// Rows that the sink may reject over the lifetime of the process.
    pub reject_rows_in_all: u64,
    /// Size of the dead-letter file, or of the sink's rows in the dead-letter table, in bytes.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub dead_letter_file: u64,
    /// Limits on the component's structure and compilation.
    pub component: ComponentLimits,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory: 512 * MIB,
            renew_above: 256 * MIB,
            host_memory: 512 * MIB,
            cpu_timeout: Duration::from_secs(60 * 60),
            idle_timeout: Duration::from_secs(10 * 60),
            call_timeout: Duration::from_secs(24 * 60 * 60),
            stop_within: Duration::from_secs(20),
            http_timeout: Duration::from_secs(60),
            http_rate: SinkRate::default(),
            http_in_flight: 16,
            http_exchanges: 256,
            http_request: 64 * MIB,
            http_response: 64 * MIB,
            http_headers: MIB / 16,
            postgres_transactions: 4,
            postgres_result: 64 * MIB,
            handles: 1_000_000,
            random: 16 * MIB,
            log_lines_per_second: 100,
            log_per_day: 100 * MIB,
            reject_rows: 100_000,
            reject_bytes: 256 * MIB,
            reject_rows_in_all: 1_000_000,
            dead_letter_file: GIB,
            component: ComponentLimits::default(),
        }
    }
}

impl Limits {
    /// Checks what serde cannot see. The error is the setting and what is wrong with it.
    pub(super) fn check(&self) -> Result<(), (String, Message)> {
        let wrong =
            |setting: &str, message: String| Err((format!("limits.{setting}"), message.into()));
        for (setting, value) in [
            ("memory", self.memory),
            ("host_memory", self.host_memory),
            ("http_request", self.http_request),
            ("http_response", self.http_response),
            ("http_headers", self.http_headers),
            ("postgres_result", self.postgres_result),
        ] {
            if value == 0 {
                return wrong(setting, "must be greater than 0".into());
            }
        }
        for (setting, value) in [
            ("cpu_timeout", self.cpu_timeout),
            ("idle_timeout", self.idle_timeout),
            ("call_timeout", self.call_timeout),
            ("http_timeout", self.http_timeout),
        ] {
            if value.is_zero() {
                return wrong(setting, "must be greater than 0s".into());
            }
        }
        for (setting, value, most) in [
            ("http_in_flight", self.http_in_flight, MOST_IN_FLIGHT),
            ("http_exchanges", self.http_exchanges, MOST_EXCHANGES),
            (
                "postgres_transactions",
                self.postgres_transactions,
                MOST_TRANSACTIONS,
            ),
            ("handles", self.handles, MOST_HANDLES),
        ] {
            if !(1..=most).contains(&value) {
                return wrong(setting, format!("must be 1 to {most}"));
            }
        }
        self.component.check()
    }

    /// Settings that are valid but probably a mistake, on a machine with `machine` bytes of memory.
    /// Each text names the setting and says what to do.
    pub fn warnings(&self, machine: u64) -> Vec<Message> {
        let mut warnings = Vec::new();
        let mut warn = |is_unwise: bool, text: Message| warnings.extend(is_unwise.then_some(text));
        warn(
            self.memory.saturating_add(self.host_memory) > machine,
            Message::new(format!(
                "limits.memory and limits.host_memory exceed this machine's {} MiB of memory, so \
                 the system may kill the process before a limit applies",
                machine / MIB
            ))
            .advise("lower one of them"),
        );
        warn(
            self.component.compile_memory > machine,
            Message::new(format!(
                "limits.component.compile_memory exceeds this machine's {} MiB of memory, so the \
                 system may kill the process before the limit applies",
                machine / MIB
            ))
            .advise("lower it"),
        );
        warn(
            self.renew_above >= self.memory,
            Message::new(
                "limits.renew_above is not below limits.memory: a sink that never releases memory \
                 is stopped before it can get a new instance",
            )
            .advise("lower it"),
        );
        warn(
            // The body is in the host twice for a moment: as the sink hands it over, and as it is
            // sent.
            self.http_request > self.host_memory / 2,
            Message::new(
                "limits.http_request is more than half of limits.host_memory: a request of that \
                 size is refused",
            )
            .advise_with("raise {}", [setting("limits.host_memory")]),
        );
        warn(
            self.idle_timeout <= self.http_timeout,
            Message::new(
                "limits.idle_timeout is not above limits.http_timeout: one slow response aborts \
                 the whole call",
            )
            .advise("raise it"),
        );
        warn(
            self.call_timeout < self.idle_timeout,
            Message::new(
                "limits.call_timeout is below limits.idle_timeout, which then has no effect",
            )
            .advise("raise it"),
        );
        warnings
    }
}
