//! Usage accounting that all instances of a sink share, so that a new instance after a trap does
//! not reset it. [`Counts`] also outlive a worker.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::time::Instant;

use super::Hazard;
use crate::bindings::materialize::sink::log::Level;
use crate::budget::Budget;
use crate::failed_call::GuestTrace;
use crate::findings::{
    COLUMN, FINDING, FindingLog, NULL_KEY, NullKeyRefusal, REQUESTED_REJECTIONS, RULES_OUT,
    SHARED_VIEW, SUSPICION, usable_sql,
};
use crate::interpose::Interposed;
use crate::limits::{Exceeded, Limit, Limits, Usage};
use crate::log::{GuestLog, REMEDY, TEXT};
use crate::mutex::lock;
use crate::text::clean;
use mz_sink_message::Message;
use mz_sink_scheduler::Share;

/// The floor of the limit on one host call's arguments, in bytes, even if requests must be smaller.
/// Log lines and pages of `read-back` need this much. Only `limits.host_memory` can lower it.
const LEAST_BROUGHT: usize = 16 << 20;

/// The field of a log line that holds an exception's message and traceback.
const TRACEBACK: &str = "mz:traceback";
const TRACEBACK_LINES: usize = 100;

/// The value of [`TRACEBACK`] in a line that holds the key of the row at which the call fails.
const ROW: &str = "row";

/// A sink's usage of the limits that outlive a worker: the log quotas, and the rows rejected since
/// the start. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    log: Arc<Mutex<GuestLog>>,
    refused: Arc<AtomicU64>,
}

impl Counts {
    /// Whether `self` and `other` are clones that share the same counters.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.refused, &other.refused)
    }
}

/// The limits of a sink and what its instances have used of them. Clones share the counts.
#[derive(Clone)]
pub(crate) struct Account {
    pub(crate) limits: Limits,
    pub(crate) usage: Arc<Usage>,
    pub(crate) budget: Budget,
    pub(crate) interposer: Interposed,
    pub(crate) trace: GuestTrace,
    pub(crate) failed_row: GuestTrace,
    pub(crate) findings: FindingLog,
    /// The tenant's share of the CPU permits, if the sink competes with other sinks for them.
    pub(crate) processor: Option<Share>,
    /// The maximum size of one host call's arguments, in bytes, before `brought_along` caps it at
    /// half of `limits.host_memory`.
    largest_call: usize,
    counts: Counts,
}

impl Account {
    /// Creates the account of a sink whose requests have at most `request_bytes` bytes.
    pub(crate) fn new(limits: Limits, request_bytes: usize, sink_id: &str) -> Self {
        let usage = Arc::<Usage>::default();
        let mut account = Self {
            limits,
            budget: Budget::new(limits.host_memory, usage.clone()),
            usage,
            // Allow twice the request limit, so that an oversized request gets an error, not a
            // trap.
            largest_call: request_bytes.saturating_mul(2).max(LEAST_BROUGHT),
            processor: None,
            interposer: None,
            trace: GuestTrace::default(),
            failed_row: GuestTrace::default(),
            findings: FindingLog::default(),
            counts: Counts::default(),
        };
        account.set_counts(sink_id, Counts::default());
        account
    }

    /// Continues with the `counts` of earlier workers, under this account's log limits.
    pub(crate) fn set_counts(&mut self, sink_id: &str, counts: Counts) {
        self.counts = counts;
        let limits = &self.limits;
        self.log()
            .limit(sink_id, limits.log_lines_per_second, limits.log_per_day);
    }

    /// Largest size of the arguments of one host call, in bytes.
    pub(crate) fn brought_along(&self) -> usize {
        self.largest_call.min(self.limits.host_memory / 2)
    }

    /// Locks the sink's log. Ignores poisoning, because no operation leaves the log inconsistent.
    pub(crate) fn log(&self) -> MutexGuard<'_, GuestLog> {
        lock(&self.counts.log)
    }

    /// Logs a line of the guest, unless one of its fields gives it another meaning.
    pub(crate) fn emit(&self, level: Level, message: &str, fields: &[(String, String)]) {
        let field = |wanted: &str| fields.iter().find(|(name, _)| name == wanted);
        if let Some((_, view)) = field(SHARED_VIEW) {
            return self.findings.add_shared_view(view);
        }
        if let Some((_, kind)) = field(SUSPICION) {
            return self.findings.add_suspicion(kind);
        }
        if let Some((_, categories)) = field(REQUESTED_REJECTIONS) {
            return self.findings.set_requested_rejections(categories);
        }
        // A traceback may quote rows, so it is never logged.
        if let Some((_, kind)) = field(TRACEBACK) {
            if kind == ROW {
                return self.failed_row.set(message);
            }
            self.trace.set(message);
            if let Some(interposer) = &self.interposer {
                let lines = message.lines().filter(|line| !line.trim().is_empty());
                let lines = lines.take(TRACEBACK_LINES).map(|line| clean(line, TEXT));
                interposer.traceback(lines.collect());
            }
            return;
        }
        let remedy = field(REMEDY).map_or("", |(_, remedy)| remedy);
        let line = || Message::new(clean(message, TEXT)).advise_as_guest(&clean(remedy, TEXT));
        if let (Some((_, view)), Some((_, column))) = (field(NULL_KEY), field(COLUMN)) {
            return self.findings.add_null_key(NullKeyRefusal {
                view: view.clone(),
                column: column.clone(),
                is_error: matches!(level, Level::Error),
                message: line(),
                rules_out: field(RULES_OUT).and_then(|(_, sql)| usable_sql(sql)),
                sql: field(FINDING).and_then(|(_, sql)| usable_sql(sql)),
            });
        }
        match &self.interposer {
            Some(interposer) if remedy.is_empty() => interposer.logged(message),
            Some(interposer) => interposer.logged(&line().to_string()),
            None => {}
        }
        match field(FINDING) {
            Some((_, sql)) => self.findings.add(level, line, sql),
            None => self.log().emit(Instant::now(), level, line, fields),
        }
    }

    pub(crate) fn warn(&self, hazard: Hazard, message: &str) {
        if let Some(interposer) = &self.interposer {
            interposer.warned(hazard, message);
        }
        self.log().warn(Instant::now(), hazard, message);
    }

    pub(crate) fn tell_dropped_lines(&self) {
        self.log().tell_dropped(Instant::now());
    }

    /// Counts a row that the sink rejects. Fails when there were too many.
    pub(crate) fn refuse(&self) -> Result<(), Exceeded> {
        let rows = self.counts.refused.fetch_add(1, Relaxed) + 1;
        let allowed = self.limits.reject_rows_in_all;
        self.usage.check(Limit::RejectRowsInAll, rows, allowed)
    }
}
