//! Collects the problems that a sink reports about its target, because a call can return only one error.
//!
//! A finding is a log line with the field `mz:finding`. It is not logged at once: the host may open the
//! sink again with other views, and `check` prints findings in its own way.

use std::sync::{Arc, Mutex};

use mz_sink_core::batch::SinkError;
use mz_sink_message::{Message, command};
use tokio::time::Instant;

use crate::bindings::materialize::sink::log::Level;
use crate::host::Account;
use crate::mutex::lock;
use crate::text::clean;

/// The field that makes a log line a finding. Its value is SQL that fixes the problem, or empty.
pub(crate) const FINDING: &str = "mz:finding";

/// The field with which `open` reports that other writers may have rows in the table of a view. Its
/// value is the view's name.
pub(crate) const SHARED_VIEW: &str = "mz:shared-view";

/// The field with which a sink asks for a comparison of its target. Its value is `standing` or `once`.
pub(crate) const SUSPICION: &str = "mz:suspicion";

/// The field with which `open` lists the dead-letter categories that the sink's settings have asked
/// for, separated by spaces.
pub(crate) const REQUESTED_REJECTIONS: &str = "mz:requested-rejections";

/// The field with which a sink reports that it cannot store NULL in a key column. Its value is the name
/// of the view, and the field [`COLUMN`] names the column.
pub(crate) const NULL_KEY: &str = "mz:null-key";

/// The log field that has [`NullKeyRefusal::rules_out`].
pub(crate) const RULES_OUT: &str = "mz:rules-out";
pub(crate) const COLUMN: &str = "mz:column";

const MAX_CATEGORY_BYTES: usize = 16 << 10;
const MAX_FINDINGS: usize = 500;
const MAX_SQL_BYTES: usize = 8 << 10;

/// A problem that a sink has found in its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkFinding {
    /// Whether the problem stops the sink.
    pub is_error: bool,
    /// The problem and its remedy, in the guest's words.
    pub message: Message,
    /// Statements that fix the problem without changing the user's data.
    pub sql: Option<String>,
    /// Whether the user sees the text elsewhere: in the log, or as the error of a call.
    pub is_shown: bool,
}

/// A problem of the target that matters only if a view has NULL in a key column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NullKeyRefusal {
    /// The name of the view.
    pub view: String,
    /// The name of the key column.
    pub column: String,
    /// Whether such a row stops the sink.
    pub is_error: bool,
    /// The problem and its remedy, in the guest's words.
    pub message: Message,
    /// The [SQL](SinkFinding::sql) of a finding that such a row makes wrong.
    pub rules_out: Option<String>,
    /// The statements that then take its place.
    pub sql: Option<String>,
}

/// Returns a guest's statements if they can go into a script.
pub(crate) fn usable_sql(sql: &str) -> Option<String> {
    // A statement that was cut could do something else, and psql runs commands after a backslash.
    let is_usable = !sql.is_empty() && clean(sql, MAX_SQL_BYTES) == sql && !sql.contains('\\');
    is_usable.then(|| sql.to_owned())
}

/// A sink's reason to doubt that its target matches its views.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspicion {
    /// Something has happened that one comparison can clear up.
    Once,
    /// The target can lose rows at any time without the sink noticing.
    Standing,
}

type SuspicionHandler = Arc<dyn Fn(Suspicion) + Send + Sync>;

#[derive(Default)]
struct Lists {
    /// The findings of the running call.
    pending: Vec<SinkFinding>,
    /// The findings of `open` and of the calls since.
    current: Vec<SinkFinding>,
    /// The shared views that the running call has reported.
    pending_shared: Vec<String>,
    /// The shared views that `open` has reported.
    shared: Vec<String>,
    /// The last refusal that the sink has reported for each key column.
    null_keys: Vec<NullKeyRefusal>,
    /// The last value of [`REQUESTED_REJECTIONS`].
    requested_rejections: String,
    on_suspicion: Option<SuspicionHandler>,
}

/// The findings of one sink. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct FindingLog(Arc<Mutex<Lists>>);

impl FindingLog {
    pub(crate) fn add(&self, level: Level, message: impl FnOnce() -> Message, sql: &str) {
        let mut lists = lock(&self.0);
        if lists.pending.len() == MAX_FINDINGS {
            return;
        }
        lists.pending.push(SinkFinding {
            is_error: matches!(level, Level::Error),
            message: message(),
            sql: usable_sql(sql),
            is_shown: false,
        });
    }

    pub(crate) fn add_null_key(&self, refusal: NullKeyRefusal) {
        let refusals = &mut lock(&self.0).null_keys;
        refusals.retain(|other| other.view != refusal.view || other.column != refusal.column);
        let bytes = refusal.view.len() + refusal.column.len();
        if refusals.len() < MAX_FINDINGS && bytes <= MAX_SQL_BYTES {
            refusals.push(refusal);
        }
    }

    pub(crate) fn add_shared_view(&self, name: &str) {
        let names = &mut lock(&self.0).pending_shared;
        if names.len() < MAX_FINDINGS && name.len() <= MAX_SQL_BYTES {
            names.push(name.into());
        }
    }

    /// Passes a suspicion on at once, so that it is stored before the sink's call commits.
    pub(crate) fn add_suspicion(&self, kind: &str) {
        let suspicion = match kind {
            "standing" => Suspicion::Standing,
            _ => Suspicion::Once,
        };
        let handler = lock(&self.0).on_suspicion.clone();
        if let Some(handler) = handler {
            handler(suspicion);
        }
    }

    pub(crate) fn set_requested_rejections(&self, categories: &str) {
        if categories.len() <= MAX_CATEGORY_BYTES {
            lock(&self.0).requested_rejections = categories.into();
        }
    }

    /// Takes over the findings of a call that has ended. Those of `open` replace all earlier ones.
    pub(crate) fn end_call(&self, is_open: bool, error: Option<&SinkError>) {
        let lists = &mut *lock(&self.0);
        let shared = std::mem::take(&mut lists.pending_shared);
        if is_open {
            lists.shared = shared;
        }
        let Lists {
            pending, current, ..
        } = lists;
        let found = std::mem::take(pending);
        let mut earlier = Vec::new();
        if is_open {
            // If the host tries other keys in vain, it reports the error of its first attempt.
            if error.is_some() && current.iter().any(|finding| finding.is_error) {
                return;
            }
            earlier = std::mem::take(current);
        }
        for mut finding in found {
            let is_same = |other: &SinkFinding| other.message == finding.message;
            if current.len() < MAX_FINDINGS && !current.iter().any(is_same) {
                let is_logged =
                    |other: &SinkFinding| !other.is_error && other.is_shown && is_same(other);
                finding.is_shown = earlier.iter().any(is_logged);
                current.push(finding);
            }
        }
        if let Some(SinkError::Permanent(failure)) = error {
            let shown = failure.message.to_string();
            for finding in current {
                finding.is_shown |= shown.starts_with(&finding.message.to_string());
            }
        }
    }
}

/// Gives access to the findings of a sink, also after the sink was dropped.
pub struct SinkFindings(pub(crate) Account);

impl SinkFindings {
    /// Returns the findings in the order in which the sink has reported them.
    pub fn all(&self) -> Vec<SinkFinding> {
        lock(&self.0.findings.0).current.clone()
    }

    /// Returns the key columns in which the sink has reported that it cannot store NULL.
    pub fn null_keys(&self) -> Vec<NullKeyRefusal> {
        lock(&self.0.findings.0).null_keys.clone()
    }

    /// Returns the names of the views that the sink reported as shared when it was last opened.
    pub fn shared_views(&self) -> Vec<String> {
        lock(&self.0.findings.0).shared.clone()
    }

    /// Calls `handler` with each suspicion that the sink reports. The sink waits for it.
    pub fn on_suspicion(&self, handler: impl Fn(Suspicion) + Send + Sync + 'static) {
        lock(&self.0.findings.0).on_suspicion = Some(Arc::new(handler));
    }

    /// Returns the dead-letter categories that the sink's settings have asked for.
    pub fn requested_rejections(&self) -> Vec<String> {
        let lists = lock(&self.0.findings.0);
        let categories = lists.requested_rejections.split_whitespace();
        categories.map(String::from).collect()
    }

    /// Logs the warnings that have not been shown yet.
    pub(crate) fn log_warnings(&self) {
        self.log(|finding| !finding.is_error);
    }

    /// Logs all findings that have not been shown yet, for a sink that has stopped.
    pub fn log_all(&self) {
        self.log(|_| true);
        let fixes = self
            .all()
            .into_iter()
            .filter(|finding| finding.is_error && finding.sql.is_some());
        if let count @ 2.. = fixes.count() {
            let message = Message::new(format!("one SQL script fixes {count} errors"))
                .advise_with("to print it, run {}", [command("check")]);
            self.0
                .log()
                .emit(Instant::now(), Level::Error, || message, &[]);
        }
    }

    fn log(&self, is_wanted: impl Fn(&SinkFinding) -> bool) {
        for finding in &mut lock(&self.0.findings.0).current {
            if is_wanted(finding) && !std::mem::replace(&mut finding.is_shown, true) {
                let level = if finding.is_error {
                    Level::Error
                } else {
                    Level::Warn
                };
                self.0
                    .log()
                    .emit(Instant::now(), level, || finding.message.clone(), &[]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::host_failure;

    fn open(log: &FindingLog, errors: &[(&str, &str)]) -> Vec<SinkFinding> {
        for (text, sql) in errors {
            log.add(Level::Error, || Message::new(text), sql);
        }
        let first = errors.first().map(|(text, _)| host_failure("code", *text));
        log.end_call(true, first.map(SinkError::Permanent).as_ref());
        lock(&log.0).current.clone()
    }

    #[test]
    fn the_findings_of_a_failed_open_stay_until_an_open_succeeds() {
        let log = FindingLog::default();
        let first = open(&log, &[("a", ""), ("b", ""), ("b", "")]);
        assert_eq!(
            Vec::from_iter(first.iter().map(|finding| finding.is_shown)),
            [true, false]
        );
        assert_eq!(open(&log, &[("c", "")]), first);
        assert_eq!(open(&log, &[]), []);
    }

    #[test]
    fn sql_is_kept_only_if_it_can_be_printed_as_it_is() {
        let long = "x".repeat(MAX_SQL_BYTES + 1);
        let errors = [
            ("a", "GRANT x"),
            ("b", ""),
            ("c", "x\u{1b}[2J"),
            ("d", "\\! ls"),
            ("e", &long),
        ];
        let kept = open(&FindingLog::default(), &errors)
            .into_iter()
            .filter_map(|finding| finding.sql);
        assert_eq!(Vec::from_iter(kept), ["GRANT x"]);
    }
}
