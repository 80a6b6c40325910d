//! Counts a sink's stored dead letters. The worker's own counter would restart with each move, and
//! never fall after a replay.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use mz_sink_admin::Record;
use mz_sink_config::Config;
use mz_sink_runtime::dead_letters;
use tokio::task::JoinHandle;

/// The shortest time between two counts.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// How often they are counted while there may be any, because any process can discard them.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// A count reads every dead letter, so the next one waits this many times as long as it took.
const COST_FACTOR: u32 = 20;

/// The rows that the worker has rejected, and its epoch, which a replay changes.
type Version = (u64, Option<u64>);

fn version(record: &Record) -> Version {
    let progress = record.progress.snapshot();
    (progress.dead_letters, progress.epoch)
}

#[derive(Default)]
pub struct DeadLetterCount {
    /// The result of the last successful count.
    pub count: Option<usize>,
    /// When the last count started, and for which version.
    started: Option<(Instant, Version)>,
    took: Duration,
    task: Option<JoinHandle<(Option<usize>, Duration)>>,
}

impl DeadLetterCount {
    /// Collects the result of a count. Returns whether one is still running.
    pub fn poll(&mut self) -> bool {
        if let Some(outcome) = self.task.as_mut().and_then(FutureExt::now_or_never) {
            self.task = None;
            let (count, took) = outcome.unwrap_or_default();
            (self.count, self.took) = (count.or(self.count), took);
        }
        self.task.is_some()
    }

    pub fn is_due(&self, record: &Record) -> bool {
        let Some((at, counted)) = self.started else {
            return true;
        };
        let current = version(record);
        if self.count == Some(0) && current == counted && current.0 == 0 {
            return false;
        }
        let interval = if current == counted {
            REFRESH_INTERVAL
        } else {
            MIN_INTERVAL
        };
        at.elapsed() >= interval.max(COST_FACTOR * self.took)
    }

    pub fn start(&mut self, record: &Record, config: Arc<Config>) {
        let started = Instant::now();
        self.started = Some((started, version(record)));
        self.task = Some(tokio::task::spawn_blocking(move || {
            let letters = dead_letters::list(&config).unwrap_or_else(|error| {
                tracing::debug!(sink = %config.sink_id, "cannot count dead letters: {error}");
                None
            });
            (letters.map(|letters| letters.len()), started.elapsed())
        }));
    }
}
