//! The limits of the sandbox: settings, defaults and checks.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::component::ComponentLimits;
use super::rate::HttpRate;
use super::values::{bytes, duration};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// Most HTTP exchanges at one time.
const MOST_IN_FLIGHT: usize = 1000;
/// Most exchanges that a sink has started and not waited for.
const MOST_EXCHANGES: usize = 100_000;
/// Most PostgreSQL transactions at the same time. Each takes a connection.
const MOST_TRANSACTIONS: usize = 100;
/// Most handles: each takes some bytes in the host.
const MOST_HANDLES: usize = 10_000_000;

/// What a sink may use while it runs, and how long. `limits.md` beside this file has a row for
/// each setting.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Limits {
    /// Bytes of memory of the sink: its linear memories and tables.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub memory: u64,
    /// Bytes of the sink's memory above which it gets a new instance before its next write.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub renew_above: u64,
    /// Bytes of the host's memory for the sink: requests, responses, and rows in transit.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub host_memory: u64,
    /// CPU time of one call, in the sink's code and in the host's code for it.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "String")]
    pub cpu_timeout: Duration,
    /// How long a call may take without new rows.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "String")]
    pub idle_timeout: Duration,
    /// How long one call may take.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "String")]
    pub call_timeout: Duration,
    /// How long the host waits for the sink to finish after a request to stop.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "String")]
    pub stop_within: Duration,
    /// How long an HTTP exchange may take.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "String")]
    pub http_timeout: Duration,
    /// How fast the sink may use HTTP.
    pub http_rate: HttpRate,
    /// HTTP exchanges at the same time. Further ones wait.
    pub http_in_flight: usize,
    /// HTTP exchanges that the sink has started and not waited for.
    pub http_exchanges: usize,
    /// Bytes of one request body.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub http_request: u64,
    /// Bytes of one response body.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub http_response: u64,
    /// Bytes of the URL and the headers of one request, and of the headers of one response.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub http_headers: u64,
    /// PostgreSQL transactions at the same time.
    pub postgres_transactions: usize,
    /// Bytes of the result of one statement.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub postgres_result: u64,
    /// Handles that the sink has not dropped.
    pub handles: usize,
    /// Random bytes that one call may take.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub random: u64,
    /// Log lines of the sink per second.
    pub log_lines_per_second: u32,
    /// Bytes of log text of the sink per day.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub log_per_day: u64,
    /// Rows that the sink may reject in one write.
    pub reject_rows: u64,
    /// Bytes of dead letters that one write may produce.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub reject_bytes: u64,
    /// Rows that the sink may reject until the program ends.
    pub reject_rows_in_all: u64,
    /// Bytes of the file of dead letters, or of the sink's rows in their table.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "String")]
    pub dead_letter_file: u64,
    /// What the component may be made of.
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
            http_rate: HttpRate::default(),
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
    pub(super) fn check(&self) -> Result<(), (String, String)> {
        let wrong = |setting: &str, message: String| Err((format!("limits.{setting}"), message));
        for (setting, value) in [
            ("memory", self.memory),
            ("host_memory", self.host_memory),
            ("http_request", self.http_request),
            ("http_response", self.http_response),
            ("http_headers", self.http_headers),
            ("postgres_result", self.postgres_result),
        ] {
            if value == 0 {
                return wrong(setting, "must be more than 0".into());
            }
        }
        for (setting, value) in [
            ("cpu_timeout", self.cpu_timeout),
            ("idle_timeout", self.idle_timeout),
            ("call_timeout", self.call_timeout),
            ("http_timeout", self.http_timeout),
        ] {
            if value.is_zero() {
                return wrong(setting, "must be more than 0s".into());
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
    pub fn warnings(&self, machine: u64) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut warn = |is_unwise: bool, text: String| warnings.extend(is_unwise.then_some(text));
        warn(
            self.memory.saturating_add(self.host_memory) > machine,
            format!(
                "limits.memory and limits.host_memory allow more than the {} MiB that this machine \
                 has: the system may end the process first; lower one of them",
                machine / MIB
            ),
        );
        warn(
            self.component.compile_memory > machine,
            format!(
                "limits.component.compile_memory allows more than the {} MiB that this machine \
                 has: the system may end the process first; lower it",
                machine / MIB
            ),
        );
        warn(
            self.renew_above >= self.memory,
            "limits.renew_above is not below limits.memory: a sink that never gives memory back is \
             stopped before it can get a new instance; lower it"
                .into(),
        );
        warn(
            // The body is in the host twice for a moment: as the sink hands it over, and as it is
            // sent.
            self.http_request > self.host_memory / 2,
            "limits.http_request is more than half of limits.host_memory: such a request is \
             refused; raise limits.host_memory"
                .into(),
        );
        warn(
            self.idle_timeout <= self.http_timeout,
            "limits.idle_timeout is not above limits.http_timeout: one slow answer ends the whole \
             call; raise it"
                .into(),
        );
        warn(
            self.call_timeout < self.idle_timeout,
            "limits.call_timeout is below limits.idle_timeout, which then has no effect; raise it"
                .into(),
        );
        warnings
    }
}
