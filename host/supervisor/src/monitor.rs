//! Connects each sink's status with the facts that outlive its workers: its stored dead letters,
//! and under `serve` its run record.
//!
//! The process that has claimed a sink publishes the sink's health in the run record, and touches
//! that record every second. `status` and a standby read the record, so they also know when the
//! process is frozen or gone.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use mz_sink_admin::health::{DeadLetterCount, Evidence, Health, process_name};
use mz_sink_admin::{Name, Record};
use mz_sink_config::Config;
use mz_sink_health::verdict::Process;
use mz_sink_health::{Activity, StuckReason};
use mz_sink_runtime::dead_letters::Counter;
use mz_sink_runtime::last_run::{LastRun, RunOutcome, RunRecorder};
use mz_sink_runtime::route::Route;
use serde::Deserialize as _;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::admin::SinkOperations;

const TICK: Duration = Duration::from_secs(1);

/// How often dead letters are counted while there are any, because any process can discard them.
/// Counting those in a table takes a connection.
const RECOUNT_FILE: Duration = Duration::from_secs(3);
const RECOUNT_TABLE: Duration = Duration::from_secs(30);

/// A count can read every dead letter, so the next one waits this many times as long as it took.
const COST_FACTOR: u32 = 20;

/// The thread that monitors the sinks of a process. Dropping it records that they have stopped.
pub(crate) struct Monitor {
    is_stopped: Arc<AtomicBool>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Monitor {
    /// Starts the thread. Must be called inside a runtime.
    pub(crate) fn start(operations: &Arc<SinkOperations>) -> Self {
        let is_stopped = Arc::<AtomicBool>::default();
        let watched = Arc::downgrade(operations);
        let stopped = is_stopped.clone();
        let runtime = Handle::current();
        let thread = std::thread::spawn(move || {
            let _runtime = runtime.enter();
            let mut sinks = Sinks::default();
            while !stopped.load(Relaxed) {
                sinks.tick(&watched);
                std::thread::park_timeout(TICK);
            }
        });
        let thread = Some(thread);
        Self { is_stopped, thread }
    }

    /// Looks at the sinks now, instead of at the next tick.
    pub(crate) fn wake(&self) {
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.is_stopped.store(true, Relaxed);
        self.wake();
        // This fails only after a panic of the thread, which was reported already.
        let _ = self.thread.take().map(std::thread::JoinHandle::join);
    }
}

#[derive(Default)]
struct Sinks {
    sinks: BTreeMap<Name, Watched>,
    /// Each tenant's running count. A tenant has one at a time, so that an unreachable store delays
    /// nobody else.
    counts: BTreeMap<String, JoinHandle<Vec<(Name, LastCount)>>>,
}

impl Sinks {
    fn tick(&mut self, operations: &Weak<SinkOperations>) {
        let Some(operations) = operations.upgrade() else {
            return;
        };
        operations.refresh_pauses();
        self.counts.retain(|_, task| {
            let Some(counts) = task.now_or_never() else {
                return true;
            };
            for (name, count) in counts.unwrap_or_default() {
                self.sinks.entry(name).or_default().last_count = count;
            }
            false
        });
        let mut known = std::mem::take(&mut self.sinks);
        let mut due = BTreeMap::new();
        for (record, spec) in operations.all() {
            let mut watched = known.remove(&record.name).unwrap_or_default();
            if operations.is_served() {
                watched.sync_run_record(&record, &spec.config);
            }
            let tenant = &record.name.tenant;
            if !self.counts.contains_key(tenant) && watched.starts_count(&record, &spec.config) {
                let sinks: &mut Vec<_> = due.entry(tenant.clone()).or_default();
                sinks.push((
                    record.clone(),
                    spec,
                    std::mem::take(&mut watched.last_count),
                ));
            }
            self.sinks.insert(record.name.clone(), watched);
        }
        for (tenant, sinks) in due {
            let counts = sinks.into_iter().map(|(record, spec, last)| {
                (record.name.clone(), count(&record, &spec.config, last))
            });
            let task = tokio::task::spawn_blocking(|| counts.collect());
            self.counts.insert(tenant, task);
        }
    }
}

#[derive(Default)]
struct LastCount {
    /// `None` before the first count.
    cost: Option<Duration>,
    counter: Counter,
    /// Whether the worker has done something since that changes the dead letters.
    is_outdated: bool,
}

/// Counts a sink's dead letters.
fn count(record: &Record, config: &Config, last: LastCount) -> LastCount {
    let started = Instant::now();
    let mut counter = last.counter;
    match counter.count(config, last.is_outdated) {
        Ok(Some(counts)) => record.set_dead_letters(DeadLetterCount {
            stored: counts.stored as usize,
            undelivered: counts.open as usize,
        }),
        Ok(None) => {}
        // A damaged line is a dead letter too, and `dlq list` names it.
        Err(_) if config.dead_letter.store.is_none() => {
            let known = record.dead_letters();
            record.set_dead_letters(DeadLetterCount {
                stored: known.map_or(0, |count| count.stored).max(1),
                undelivered: known.map_or(0, |count| count.undelivered).max(1),
            });
        }
        Err(error) => tracing::debug!(sink = %record.name, "cannot count dead letters: {error}"),
    }
    // The first count reads the whole store, which says nothing about the cost of the next one.
    let cost = Some(last.cost.map_or(Duration::ZERO, |_| started.elapsed()));
    LastCount {
        cost,
        counter,
        is_outdated: false,
    }
}

/// The facts that can change a sink's dead letters: the rows that it has rejected, its epoch, and
/// whether it stands by.
type Version = (u64, Option<u64>, bool);

#[derive(Default)]
struct Watched {
    /// The recorder for the sink's current epoch in this process.
    recorder: Option<RunRecorder>,
    publisher: HealthPublisher,
    /// When the last count started, and for which version.
    counted: Option<(Instant, Version)>,
    last_count: LastCount,
}

impl Watched {
    /// Returns whether a count is due, and if so notes that it has started.
    fn starts_count(&mut self, record: &Record, config: &Config) -> bool {
        let now = record.progress.snapshot();
        let is_standby = record.has_worker() && now.seen.activity == Activity::StandingBy;
        let version = (now.dead_letters, now.epoch, is_standby);
        let is_due = self.counted.is_none_or(|(at, counted)| {
            let interval = match record.dead_letters() {
                _ if counted != version => {
                    self.last_count.is_outdated = true;
                    Duration::ZERO
                }
                Some(DeadLetterCount { stored: 0, .. }) => return false,
                Some(_) if config.dead_letter.store.is_none() => RECOUNT_FILE,
                _ => RECOUNT_TABLE,
            };
            at.elapsed() >= interval.max(COST_FACTOR * self.last_count.cost.unwrap_or_default())
        });
        if is_due {
            self.counted = Some((Instant::now(), version));
        }
        is_due
    }

    /// Publishes the sink's health if this process has claimed the sink last. A standby reads the
    /// health that the active process has published.
    fn sync_run_record(&mut self, record: &Record, config: &Config) {
        let now = record.progress.snapshot();
        if (self.recorder.as_ref()).is_none_or(|recorder| recorder.epoch() != now.epoch) {
            let mut route = Route::of(config, "");
            route.target = record.target().unwrap_or(route.target);
            // The previous recorder keeps its lock until now, so that the sink never looks killed.
            let mut recorder = RunRecorder::start(config, route, None);
            recorder.set_epoch(now.epoch);
            self.recorder = Some(recorder);
        }
        let Some(recorder) = &mut self.recorder else {
            return;
        };
        let is_standby = record.has_worker() && now.seen.activity == Activity::StandingBy;
        let other = (is_standby || !record.has_worker())
            .then(|| recorder.stored())
            .flatten();
        let active = other.filter(|run| run.epoch > now.epoch).map(|run| {
            let mut active = published(&run);
            active.facts.process = match run.process() {
                Process::Unknown => active.facts.process,
                Process::Unresponsive => Process::Unresponsive,
                _ => Process::Exited,
            };
            if matches!(
                active.facts.process,
                Process::Unresponsive | Process::Exited
            ) {
                active.facts.lag = active.facts.lag.max(Some(run.age));
            }
            active
        });
        let active = active.filter(|active| active.facts.process != Process::Unknown);
        if let Some(Evidence { facts, error, .. }) = &active {
            if facts.is_retrying || facts.stuck == Some(StuckReason::Failing) {
                (record.progress).other_worker_failed(error.clone().unwrap_or_default());
            } else if !facts.is_new_worker {
                record.progress.other_worker_delivered();
            }
        }
        record.set_active(active);
        recorder.heartbeat();
        self.publisher.publish(record, recorder);
    }
}

/// Stores a sink's health in its run record whenever that health changes.
#[derive(Default)]
pub struct HealthPublisher {
    /// The published health, the worker's epoch, and whether the worker had yet to deliver anything.
    published: Option<(Health, Option<u64>, bool)>,
}

impl HealthPublisher {
    /// Publishes the health of `record`, unless it is unchanged.
    pub fn publish(&mut self, record: &Record, recorder: &mut RunRecorder) {
        let mut evidence = Evidence::of(record);
        let health = evidence.health(&evidence.verdict(), &record.audience());
        let current = Some((health, recorder.epoch(), evidence.facts.is_new_worker));
        if self.published != current {
            evidence.active_process = Some(process_name().into());
            recorder.publish(serde_json::json!(evidence));
            self.published = current;
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        if let Some(recorder) = self.recorder.take() {
            recorder.end(RunOutcome::Stopped);
        }
    }
}

/// Waits until a process that has claimed the sink after this one is delivering it.
pub(crate) async fn other_process_delivers(record: &Record) {
    let delivers = |active: Evidence| !active.facts.is_new_worker && active.verdict().is_up_to_date;
    loop {
        tokio::time::sleep(2 * TICK).await;
        if record.active().is_some_and(delivers) {
            return;
        }
    }
}

/// Returns the evidence that the process of a run has published last, if any.
pub fn published(run: &LastRun) -> Evidence {
    Evidence::deserialize(&run.health).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_reads_only_the_new_lines_of_a_file_unless_that_was_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("letters");
        let text = format!(
            "sink_id = 'orders-search'\nmaterialize.url = 'postgres://u@h/d'\n\
             source.object = 'o'\ndead_letter.path = {path:?}"
        );
        let config = Config::parse(&text, &folder.path().join("sink.toml"), |_| None).unwrap();
        let record = Record::new("a/s".parse().unwrap(), "orders-search".into(), false);
        let golden = include_str!("../../core/src/dead_letter/golden/format2.jsonl");
        let lines = Vec::from_iter(golden.split_inclusive('\n'));
        let mut last = LastCount::default();
        let mut stored_after = |text: String| {
            std::fs::write(&path, text).unwrap();
            last = count(&record, &config, std::mem::take(&mut last));
            record.dead_letters().unwrap().stored
        };
        assert_eq!(stored_after(lines[0].into()), 1);
        // Another read of the first line would find no dead letter there.
        let blank = " ".repeat(lines[0].len() - 1) + "\n";
        assert_eq!(stored_after(blank + lines[1]), 2);
        assert_eq!(stored_after(lines[1].into()), 1);
        assert_eq!(stored_after(String::new()), 0);
    }
}
