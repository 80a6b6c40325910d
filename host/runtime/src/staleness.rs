//! Diagnoses why the frontier of a sink's object is not current: the object has stopped advancing,
//! or this machine's clock is wrong.
//!
//! The diagnosis never affects delivery: it uses a separate connection, and its errors are ignored.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::catalog::{self, ObjectName, Table, is_allowed};
use mz_sink_core::statements::literal;
use mz_sink_core::types::CLOSED;
use mz_sink_driver::{Progress, Source as _, Staleness, StoppedSource, clock_skew, look_up};
use mz_sink_message::{Message, command_with, text};
use mz_sink_sandbox::{CallFailure, FailureRecorder as _, TargetResponse};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::Deployment;
use crate::escape::one_line;
use crate::last_failure::{FailureFile, SOURCE, now_ms};
use crate::materialize::Materialize;

/// The age at which a frontier counts as stale. Frontiers normally advance every second.
const STALE_AFTER: Duration = Duration::from_secs(15);

/// How long a worker's frontier must stand still before the first check. This exceeds
/// `STALE_AFTER`, because a frontier can be slightly ahead of the clock.
const FIRST_CHECK: Duration = Duration::from_secs(20);

/// The initial interval between checks of a frontier that stays stale. It doubles after each check,
/// up to `MAX_INTERVAL`.
pub const MIN_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(5 * 60);

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_SOURCES: usize = 3;

/// Reads Materialize's clock. Without a table, `mz_now()` can be the maximum timestamp.
const CLOCK_QUERY: &str = "SELECT mz_now() FROM mz_catalog.mz_databases LIMIT 1";

/// Limits the concurrent checks in this process, because one paused source can make all its sinks
/// stale at once.
static CONNECTIONS: Semaphore = Semaphore::const_new(2);

/// Returns whether a write frontier is old enough to need a diagnosis.
fn is_stale(frontier: u64) -> bool {
    frontier < now_ms() && is_suspect(frontier)
}

/// Returns whether a frontier is far enough from this machine's clock, in either direction, to need
/// a diagnosis.
pub fn is_suspect(frontier: u64) -> bool {
    frontier != 0
        && frontier != CLOSED
        && Duration::from_millis(now_ms().abs_diff(frontier)) >= STALE_AFTER
}

/// Checks once whether the sink's objects are stale, and how many milliseconds this machine's clock
/// is ahead of Materialize's. A check that fails finds nothing.
pub async fn diagnose(deployment: &Deployment) -> (Option<Staleness>, i64) {
    let Some(mut probe) = Probe::new(deployment) else {
        return (None, 0);
    };
    let finding = probe.run().await.flatten();
    (finding.map(|finding| finding.staleness), probe.skew_ms)
}

/// Spawns a task that reports when the worker's objects become stale. Dropping the returned set
/// cancels the task.
pub(crate) fn watch(deployment: &Deployment, progress: Arc<Progress>) -> JoinSet<()> {
    let mut task = JoinSet::new();
    if let Some(mut probe) = Probe::new(deployment) {
        probe.skew_ms = progress.clock_skew_ms();
        let watcher = Watcher {
            sink_id: deployment.config.sink_id.clone(),
            failures: deployment.failures(),

            probe,
            progress,
        };
        task.spawn(watcher.run());
    }
    task
}

struct Finding {
    staleness: Staleness,
    /// The error of a stopped source in Materialize. It can quote rows, so it must not be logged.
    error: Option<TargetResponse>,
}

struct Probe {
    source: Materialize,
    names: Vec<ObjectName>,
    cluster: Option<String>,
    /// How far this machine's clock was ahead of Materialize's at the last check, or 0.
    skew_ms: i64,
}

impl Probe {
    fn new(deployment: &Deployment) -> Option<Self> {
        Some(Self {
            source: deployment.source(),
            names: deployment.spec().object_names().ok()?,
            cluster: deployment.config.materialize.cluster.clone(),
            skew_ms: 0,
        })
    }

    /// Runs one check. Returns `None` if the check fails, and `Some(None)` if nothing is stale.
    async fn run(&mut self) -> Option<Option<Finding>> {
        let _permit = CONNECTIONS.acquire().await.ok()?;
        let mut source = self.source.unconnected();
        let found = timeout(TIMEOUT, self.ask(&mut source)).await.ok()?;
        let _ = timeout(POLL_INTERVAL, source.disconnect()).await;
        found
    }

    async fn ask(&mut self, source: &mut Materialize) -> Option<Option<Finding>> {
        let cluster = look_up::connect(source, self.cluster.as_deref()).await;
        let cluster = cluster.ok()?;
        let asked = now_ms();
        let clock = source.run(CLOCK_QUERY).await.ok();
        if let Some(time) = clock.and_then(|table| catalog::timestamp(&table).ok()) {
            // A slow response is no skew, so take the moment of the query that is closest.
            let skew_ms = time.clamp(asked, now_ms().max(asked)).wrapping_sub(time) as i64;
            let is_wrong =
                time != CLOSED && Duration::from_millis(skew_ms.unsigned_abs()) >= STALE_AFTER;
            self.skew_ms = if is_wrong { skew_ms } else { 0 };
        }
        let objects = look_up::look_up_all(source, &self.names, &cluster).await;
        let mut stale = Vec::new();
        for found in objects.ok()?.into_iter().flatten() {
            if let Some(frontiers) = found.object.frontiers
                && frontiers.write != 0
                && frontiers.write != CLOSED
                && let write = frontiers.write.saturating_add_signed(self.skew_ms)
                && is_stale(write)
                && !found.is_scheduled()
                && !found.object.has_own_timeline
            {
                stale.push((write, found));
            }
        }
        let Some((frontier, oldest)) = stale.into_iter().min_by_key(|(write, _)| *write) else {
            return Some(None);
        };
        let query = statuses_query(oldest.frontier_ids());
        let statuses = timeout(TIMEOUT / 2, source.run(&query)).await;
        let statuses = statuses.ok().and_then(Result::ok).unwrap_or_default();
        let (sources, error) = stopped_sources(&statuses, source.allowed_objects.as_deref());
        let staleness = Staleness {
            object: one_line(&oldest.object.name()),
            frontier,
            sources,
        };
        Some(Some(Finding { staleness, error }))
    }
}

/// Builds a query for the statuses of the objects `ids` and of the sources that they depend on. The
/// query needs no privileges; see the recorded test session `paused_source`.
fn statuses_query<'a>(ids: impl Iterator<Item = &'a str>) -> String {
    let ids = ids.map(literal).collect::<Vec<_>>().join(", ");
    format!(
        "SELECT n.database_name, n.schema_name, n.name, s.type, s.status, s.error \
         FROM mz_internal.mz_source_statuses s \
         JOIN mz_internal.mz_object_fully_qualified_names n ON n.id = s.id \
         WHERE s.id IN ({ids}) OR s.id IN (SELECT d.referenced_object_id \
         FROM mz_internal.mz_object_transitive_dependencies d WHERE d.object_id IN ({ids}))"
    )
}

/// Returns the sources that are not running, and the first source error. The names and errors of
/// sources outside the `allowed` patterns are withheld.
fn stopped_sources(
    statuses: &Table,
    allowed: Option<&[String]>,
) -> (Vec<StoppedSource>, Option<TargetResponse>) {
    let mut stopped = Vec::new();
    for row in &statuses.rows {
        let [
            Some(database),
            Some(schema),
            Some(item),
            kind,
            Some(status),
            error,
        ] = &row[..]
        else {
            continue;
        };
        if status == "running" {
            continue;
        }
        let name = [database.clone(), schema.clone(), item.clone()];
        let is_visible = allowed.is_none_or(|patterns| is_allowed(patterns, Some(&name)));
        let name = is_visible.then(|| one_line(&name.join(".")));
        let is_part = matches!(kind.as_deref(), Some("table" | "subsource" | "progress"));
        stopped.push((is_part, name, one_line(status), error.as_ref()));
    }
    // Collect the statuses of the sources that are listed by name. Tables and subsources with one
    // of these statuses are left out below, because they only repeat the status of their source.
    let named = stopped
        .iter()
        .filter(|(is_part, name, ..)| !*is_part && name.is_some());
    let explained: Vec<_> = named.map(|(_, _, status, _)| status.clone()).collect();
    stopped.sort();
    let error = stopped.iter().find_map(|(_, name, status, error)| {
        let name = name.clone()?;
        let error = (*error)?;
        let status = Some(status.clone());
        Some(TargetResponse::new(name, status, error.as_bytes()))
    });
    let mut sources = Vec::new();
    for (is_part, name, status, _) in stopped {
        let source = StoppedSource { name, status };
        let is_repeat =
            sources.contains(&source) || (is_part && explained.contains(&source.status));
        if !is_repeat && sources.len() < MAX_SOURCES {
            sources.push(source);
        }
    }
    (sources, error)
}

struct Watcher {
    sink_id: String,
    probe: Probe,
    progress: Arc<Progress>,
    failures: Arc<FailureFile>,
}

impl Watcher {
    /// Returns a value that changes whenever data arrives: the read frontier, and the number of
    /// rows read during a snapshot, which has no frontier until it ends.
    fn position(&self) -> (u64, u64) {
        let now = self.progress.snapshot();
        (now.read, if now.read == 0 { now.rows_read } else { 0 })
    }

    fn is_reading(&self) -> bool {
        let activity = self.progress.snapshot().seen.activity;
        !["standing-by", "queued"].contains(&activity.name())
    }

    async fn run(mut self) {
        let mut position = self.position();
        let mut due = Instant::now() + FIRST_CHECK;
        let mut interval = MIN_INTERVAL;
        let mut clock_due = due;
        loop {
            sleep(POLL_INTERVAL).await;
            let previous = std::mem::replace(&mut position, self.position());
            if position != previous {
                due = Instant::now() + FIRST_CHECK;
                interval = MIN_INTERVAL;
                // Clear the staleness report only if the read frontier has advanced. A changed
                // position is not enough, because a reconnect resets the read frontier to 0.
                if previous.0 != 0 && position.0 > previous.0 {
                    self.report(None);
                    // A frontier that advances far from the clock means a backlog, or a wrong clock.
                    if !is_suspect(position.0) {
                        self.probe.skew_ms = 0;
                        clock_due = Instant::now() + FIRST_CHECK;
                    } else if Instant::now() >= clock_due {
                        self.probe.run().await;
                        clock_due = Instant::now() + MAX_INTERVAL;
                    }
                    self.report_clock();
                }
            } else if Instant::now() >= due && self.is_reading() {
                let found = self.probe.run().await;
                self.report_clock();
                if let Some(finding) = found {
                    self.report(finding);
                }
                due = Instant::now() + interval;
                interval = (interval * 2).min(MAX_INTERVAL);
            }
        }
    }

    fn report_clock(&self) {
        let skew_ms = self.probe.skew_ms;
        if self.progress.set_clock_skew_ms(skew_ms) == 0 && skew_ms != 0 {
            tracing::warn!(message = clock_skew(skew_ms).logged(), sink_id = %self.sink_id);
        }
    }

    fn report(&self, finding: Option<Finding>) {
        let sink_id = &self.sink_id;
        let Some(Finding { staleness, error }) = finding else {
            self.failures.recovered(&[SOURCE]);
            if let Some(past) = self.progress.set_staleness(None) {
                tracing::info!(%sink_id, "{} advances again", past.object);
            }
            return;
        };
        let command = error.and_then(|error| {
            self.failures.failed(CallFailure {
                call: SOURCE,
                code: "source-stalled".into(),
                message: Message::new(&staleness),
                response: Some(error),
                trace: None,
            })
        });
        let previous = self.progress.set_staleness(Some(staleness.clone()));
        if previous.as_ref() != Some(&staleness) {
            let message = if command.is_some() {
                Message::with(
                    "{}; its error is shown by {}",
                    [text(&staleness), command_with("status", ["--failure"])],
                )
            } else {
                Message::new(&staleness)
            };
            tracing::warn!(message = message.logged(), %sink_id);
            let event = format!("{} stopped advancing", staleness.object);
            self.progress.record_warning("stale", event);
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.progress.set_staleness(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the staleness message and the source error for status `rows` of the form `[schema,
    /// name, type, status]`. Each stalled row is given an error.
    fn describe(rows: &[[&str; 4]], allowed: Option<&str>) -> (String, Option<String>) {
        let row = |row: &[&str; 4]| -> Vec<Option<String>> {
            let error = (row[3] == "stalled").then(|| format!("error of {}", row[1]));
            let values = ["db"]
                .iter()
                .chain(row)
                .map(|value| Some((*value).to_owned()));
            values.chain([error]).collect()
        };
        let rows = rows.iter().map(row).collect();
        let allowed = allowed.map(|pattern| vec![pattern.to_owned()]);
        let (sources, error) = stopped_sources(&Table { rows }, allowed.as_deref());
        let staleness = Staleness {
            object: "m".into(),
            frontier: now_ms() - 630_000,
            sources,
        };
        (staleness.to_string(), error.map(|response| response.body))
    }

    #[test]
    fn a_paused_source_is_named_without_its_tables() {
        let rows = [
            ["rb", "bids", "table", "paused"],
            ["rb", "src", "load-generator", "paused"],
            ["rb", "other", "kafka", "running"],
        ];
        let text = "the data in m is 10 minutes old, because the source db.rb.src is paused";
        assert_eq!(describe(&rows, None), (text.into(), None));
        assert!(describe(&rows[2..], None).0.contains("old; check its"));
    }

    #[test]
    fn a_tenant_sees_neither_names_nor_errors_outside_its_objects() {
        let rows = [
            ["raw", "a", "postgres", "stalled"],
            ["raw", "b", "table", "stalled"],
        ];
        let hidden = "the data in m is 10 minutes old, because a source outside the tenant's \
                      objects is stalled";
        assert_eq!(describe(&rows, Some("db.acme.*")), (hidden.into(), None));
        let (text, error) = describe(&rows, Some("db.raw.*"));
        assert!(text.ends_with("the source db.raw.a is stalled"), "{text}");
        assert_eq!(error.as_deref(), Some("error of a"));
    }

    #[test]
    fn only_an_old_open_frontier_is_stale() {
        assert!(is_stale(now_ms() - 60_000));
        for frontier in [0, CLOSED, now_ms() + 3_600_000] {
            assert!(!is_stale(frontier));
        }
    }
}
