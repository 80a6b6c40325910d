//! The limits of a running sink, and the error when it exceeds one.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use mz_sink_message::{Message, quoted_setting, text};

use crate::gate::Gate;
use crate::throttling::Throttling;
use crate::traffic::Traffic;

/// What one sink may use. Set by the operator under `limits`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Memory of the guest in bytes: all its linear memories and tables together.
    pub memory: usize,
    /// Memory of the guest in bytes above which it gets a new instance before its next write.
    pub renew_above: usize,
    /// Memory that the host holds for the guest, in bytes.
    pub host_memory: usize,
    /// CPU time of one call, in the guest's code and in the host's code for it.
    pub cpu_timeout: Duration,
    /// How long a call may take without progress. Progress is a row that the guest reads,
    /// acknowledges or rejects for the first time in this `write`. Rows that it reads again after a
    /// rewind also count, but only for the first 16 rewinds. Nothing else counts: not the end of
    /// the rows, responses of a server, log lines, clocks or random bytes. Time in the host's
    /// request queue is left out, and so are the guest's own pauses after a 429, up to this limit.
    pub idle_timeout: Duration,
    /// How long one call may take, apart from time in the host's request queue.
    pub call_timeout: Duration,
    /// HTTP exchanges that were started and not waited for.
    pub http_exchanges: usize,
    /// Batches, exchanges, transactions and resources of its own that the guest has not dropped.
    pub handles: usize,
    /// Random bytes for one call.
    pub random: u64,
    /// Lines per second that reach the log; the rest is counted and dropped.
    pub log_lines_per_second: u32,
    /// Bytes per day that reach the log.
    pub log_per_day: u64,
    /// Rows rejected in one `write`.
    pub reject_rows: u64,
    /// Bytes of dead letters that one `write` produces.
    pub reject_bytes: u64,
    /// Rows rejected by all instances of the sink.
    pub reject_rows_in_all: u64,
    /// The largest chunk handed to the guest at once, in bytes (about).
    pub pull_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory: 512 << 20,
            renew_above: 256 << 20,
            host_memory: 512 << 20,
            cpu_timeout: Duration::from_secs(60 * 60),
            idle_timeout: Duration::from_secs(10 * 60),
            call_timeout: Duration::from_secs(24 * 60 * 60),
            http_exchanges: 256,
            handles: 1_000_000,
            random: 16 << 20,
            log_lines_per_second: 100,
            log_per_day: 100 << 20,
            reject_rows: 100_000,
            reject_bytes: 256 << 20,
            reject_rows_in_all: 1_000_000,
            pull_bytes: 16 << 20,
        }
    }
}

/// A limit that a running sink can exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit {
    /// See [`Limits::memory`].
    Memory,
    /// See [`Limits::host_memory`].
    HostMemory,
    /// See [`Limits::cpu_timeout`].
    Cpu,
    /// See [`Limits::idle_timeout`].
    Idle,
    /// See [`Limits::call_timeout`].
    Call,
    /// See [`Limits::http_exchanges`].
    HttpExchanges,
    /// See `HttpOptions::request_bytes`.
    HttpRequest,
    /// See `HttpOptions::response_bytes`.
    HttpResponse,
    /// See `HttpOptions::header_bytes`.
    HttpHeaders,
    /// See `PostgresOptions::transactions`.
    PostgresTransactions,
    /// See `PostgresOptions::result_bytes`.
    PostgresResult,
    /// See [`Limits::handles`].
    Handles,
    /// See [`Limits::random`].
    Random,
    /// See [`Limits::reject_rows`].
    RejectRows,
    /// See [`Limits::reject_bytes`].
    RejectBytes,
    /// See [`Limits::reject_rows_in_all`].
    RejectRowsInAll,
    /// See [`ComponentLimits::table_elements`](crate::ComponentLimits::table_elements).
    TableElements,
}

#[derive(Clone, Copy)]
enum Unit {
    Bytes,
    Milliseconds,
    Number,
}

/// The texts of a limit: its setting, its unit, what is limited, and what to do.
type About = (&'static str, Unit, &'static str, &'static str);

impl Limit {
    /// Every limit.
    pub const ALL: [Self; 17] = [
        Self::Memory,
        Self::HostMemory,
        Self::Cpu,
        Self::Idle,
        Self::Call,
        Self::HttpExchanges,
        Self::HttpRequest,
        Self::HttpResponse,
        Self::HttpHeaders,
        Self::PostgresTransactions,
        Self::PostgresResult,
        Self::Handles,
        Self::Random,
        Self::RejectRows,
        Self::RejectBytes,
        Self::RejectRowsInAll,
        Self::TableElements,
    ];

    #[rustfmt::skip]
    fn about(self) -> About {
        use Unit::{Bytes, Milliseconds, Number};
        match self {
            Self::Memory => ("memory", Bytes, "sink memory", "raise it, or have the sink pull smaller chunks"),
            Self::HostMemory => ("host_memory", Bytes, "host memory for the sink", "raise it, or have the sink send less at a time"),
            Self::Cpu => ("cpu_timeout", Milliseconds, "CPU time of one call", "raise it if the sink needs more for a snapshot"),
            Self::Idle => ("idle_timeout", Milliseconds, "time without reading, acknowledging or rejecting a new row", "raise it if the target is slow"),
            Self::Call => ("call_timeout", Milliseconds, "duration of one call", "raise it if a snapshot takes longer"),
            Self::HttpExchanges => ("http_exchanges", Number, "HTTP exchanges that the sink has not awaited", "await some first, or raise it"),
            Self::HttpRequest => ("http_request", Bytes, "request body", "have the sink send smaller ones, or raise it"),
            Self::HttpResponse => ("http_response", Bytes, "response body", "have the sink request less data, or raise it"),
            Self::HttpHeaders => ("http_headers", Bytes, "URL and headers of a request or a response", "send fewer or shorter ones, or raise it"),
            Self::PostgresTransactions => ("postgres_transactions", Number, "concurrent PostgreSQL transactions", "have the sink finish some first, or raise it"),
            Self::PostgresResult => ("postgres_result", Bytes, "statement result", "have the sink request less data, or raise it"),
            Self::Handles => ("handles", Number, "batches, exchanges, transactions and resources that the sink has not dropped", "have the sink drop them after use, or raise it"),
            Self::Random => ("random", Bytes, "random bytes in one call", "have the sink seed its own generator, or raise it"),
            Self::RejectRows => ("reject_rows", Number, "rows rejected in one batch", "check why the sink rejects so many, or raise it"),
            Self::RejectBytes => ("reject_bytes", Bytes, "dead letters of one write", "check why the sink rejects so many rows, or raise it"),
            Self::RejectRowsInAll => ("reject_rows_in_all", Number, "rows rejected since the start", "check why the sink rejects so many, or raise it"),
            Self::TableElements => ("component.table_elements", Number, "elements of the sink's tables", "raise it if you trust the component"),
        }
    }

    /// The name of the setting under `limits`.
    pub fn setting(self) -> &'static str {
        self.about().0
    }

    /// The name of the setting without the prefix of its TOML table, such as `component.`.
    fn name(self) -> &'static str {
        let setting = self.setting();
        setting.rsplit_once('.').map_or(setting, |(_, name)| name)
    }

    /// The name of the setting with dashes: the code of the error.
    pub(crate) fn code(self) -> String {
        self.name().replace('_', "-")
    }

    /// The name of the metric for the largest amount that was used, with its unit.
    pub fn metric(self) -> String {
        let name = self.name().trim_end_matches("_timeout");
        match self.about().1 {
            Unit::Bytes => format!("sink_{}_bytes", name.trim_end_matches("_bytes")),
            Unit::Milliseconds => format!("sink_{name}_milliseconds"),
            Unit::Number => format!("sink_{name}"),
        }
    }

    fn shown(self, amount: u64) -> String {
        match self.about().1 {
            Unit::Bytes => format!("{amount} bytes"),
            Unit::Milliseconds => format!("{:?}", Duration::from_millis(amount)),
            Unit::Number => amount.to_string(),
        }
    }
}

/// The error when a sink exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub struct Exceeded {
    /// The limit.
    pub limit: Limit,
    /// The total that the sink requested: bytes, milliseconds or a count.
    pub wanted: u64,
    /// The limit's value, in the same unit.
    pub allowed: u64,
}

impl Exceeded {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        let (setting, _, what, remedy) = self.limit.about();
        let parts = [
            text(what),
            text(self.limit.shown(self.wanted)),
            quoted_setting(&format!("limits.{setting}")),
            text(self.limit.shown(self.allowed)),
        ];
        Message::with("{}: {} requested, but {} allows {}", parts).advise(remedy)
    }
}

/// The peak amount of each limit that a sink has used or requested since it was created.
#[derive(Debug, Default)]
pub struct Usage {
    most: [AtomicU64; Limit::ALL.len()],
    allowed: [AtomicU64; Limit::ALL.len()],
    /// Nanoseconds.
    waited: AtomicU64,
    /// Nanoseconds.
    computed: AtomicU64,
    /// How often a limit on the size of data or on CPU time was exceeded.
    overruns: AtomicU64,
    pub(crate) throttling: Throttling,
    /// The time during which a request was waiting in the host's queue.
    pub(crate) queued: Throttling,
    pub(crate) gate: Gate,
    /// The HTTP requests.
    pub traffic: Traffic,
}

impl Usage {
    /// Returns the peak usage of `limit`: bytes, milliseconds or a count.
    pub fn most(&self, limit: Limit) -> u64 {
        self.most[limit as usize].load(Relaxed)
    }

    /// Returns each limit whose peak usage exceeds half of its value, with the peak and the value.
    pub fn near_limit(&self) -> Vec<(Limit, u64, u64)> {
        let used = Limit::ALL.map(|limit| (limit, self.most(limit), self.allowed(limit)));
        let is_near = |&(_, most, allowed): &(Limit, u64, u64)| most > allowed / 2;
        used.into_iter().filter(is_near).collect()
    }

    /// Returns the value of `limit`, or 0 if it has not been checked yet.
    pub fn allowed(&self, limit: Limit) -> u64 {
        self.allowed[limit as usize].load(Relaxed)
    }

    /// Returns how often a size or CPU limit was exceeded, which less data could have avoided.
    pub(crate) fn overruns(&self) -> u64 {
        self.overruns.load(Relaxed)
    }

    /// The CPU time of all calls so far.
    pub fn computed(&self) -> Duration {
        Duration::from_nanos(self.computed.load(Relaxed))
    }

    /// Adds `nanos` nanoseconds to the sink's CPU time.
    pub(crate) fn has_computed(&self, nanos: u64) {
        self.computed.fetch_add(nanos, Relaxed);
    }

    /// Returns the total length of the pauses after a 429, and of long waits for a rate limit.
    pub fn throttled_time(&self) -> Duration {
        self.throttling.total()
    }

    /// Returns whether the sink is pausing after a 429, or has done so within the last minute.
    pub fn is_throttled(&self) -> bool {
        self.throttling.is_throttled()
    }

    /// Returns the time since the sink last acknowledged a row or finished a write, if it is
    /// throttled.
    pub fn since_throttled_progress(&self) -> Option<Duration> {
        self.throttling.since_progress()
    }

    /// Records that a request starts to wait in the host's queue, which stops the clocks of its call.
    pub fn record_queue_wait(&self, wait: Duration, is_throttled: bool) {
        self.queued.record_pause(wait);
        if is_throttled {
            self.throttling.record_pause(wait);
        }
    }

    /// Returns the total nanoseconds of the sink's own backoff after a 429. Overlapping waits each
    /// count in full.
    pub fn waited(&self) -> u64 {
        self.waited.load(Relaxed)
    }

    /// Records that the sink backs off for `time` after a 429.
    pub fn has_waited(&self, time: Duration) {
        self.waited.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    /// Records `wanted` in the peak usage of `limit`, and checks it against `allowed`.
    ///
    /// # Errors
    /// Returns the exceeded limit.
    pub fn check(&self, limit: Limit, wanted: u64, allowed: u64) -> Result<(), Exceeded> {
        self.most[limit as usize].fetch_max(wanted, Relaxed);
        self.allowed[limit as usize].store(allowed, Relaxed);
        if wanted > allowed {
            if limit == Limit::Cpu || matches!(limit.about().1, Unit::Bytes) {
                self.overruns.fetch_add(1, Relaxed);
            }
            return Err(Exceeded {
                limit,
                wanted,
                allowed,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_setting_and_both_amounts() {
        let usage = Usage::default();
        assert_eq!(usage.check(Limit::Cpu, 1500, 1500), Ok(()));
        let error = usage.check(Limit::Cpu, 1501, 1500).expect_err("too much");
        assert_eq!(
            error.to_string(),
            "CPU time of one call: 1.501s requested, but `limits.cpu_timeout` allows 1.5s; raise it \
             if the sink needs more for a snapshot"
        );
        assert_eq!(error.limit.code(), "cpu-timeout");
        assert_eq!(usage.most(Limit::Cpu), 1501);
        assert_eq!(usage.most(Limit::Idle), 0);
        assert_eq!(usage.check(Limit::Idle, 50, 100), Ok(()));
        assert_eq!(usage.near_limit(), [(Limit::Cpu, 1501, 1500)]);
    }

    #[test]
    fn all_limits_are_in_their_place() {
        for (place, limit) in Limit::ALL.into_iter().enumerate() {
            assert_eq!(limit as usize, place);
        }
    }
}
