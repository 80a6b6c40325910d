//! The recent lag and throughput of each sink, so that the page opens with its charts filled.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use serde::Serialize;
use utoipa::ToSchema;

use crate::access::Scope;
use crate::audit::lock;
use crate::fleet::Fleet;
use crate::record::{Name, Record};
use crate::status::{lag, seen};

const STEP: Duration = Duration::from_secs(2);

/// 15 minutes, which take 3.5 KiB for each sink.
const SAMPLES: usize = 450;

/// The page continues the recent lags with the same step and length.
const RECENT_SAMPLES: usize = 60;

/// What happened to a sink since this process started, as far as it is kept.
#[derive(Serialize, ToSchema)]
pub(crate) struct SinkHistory {
    /// One sample every two seconds, oldest first.
    samples: Vec<SampleResponse>,
    /// Up to 20 events, oldest first.
    events: Vec<EventResponse>,
}

#[derive(Debug, PartialEq, Serialize, ToSchema)]
struct SampleResponse {
    /// Milliseconds since the Unix epoch.
    time: u64,
    /// The sink's `lag_ms` at that time.
    lag_ms: Option<u64>,
    /// Changes committed per second since the previous sample. The rows of a streamed snapshot count
    /// when the sink reads them.
    changes_per_second: f32,
}

#[derive(Serialize, ToSchema)]
struct EventResponse {
    /// When it last happened, in milliseconds since the Unix epoch.
    time: u64,
    /// A category such as `started`, `snapshot`, `retry` or `gap`.
    kind: String,
    /// Whether it may need attention.
    is_warning: bool,
    /// What happened.
    message: String,
    /// How often it happened.
    count: u32,
}

#[derive(Clone, Copy)]
struct Sample {
    /// NaN if unknown, which takes less space than an `Option`.
    lag_ms: f32,
    changes_per_second: f32,
}

impl Sample {
    fn lag_ms(self) -> Option<u64> {
        (!self.lag_ms.is_nan()).then_some(self.lag_ms as u64)
    }
}

struct Series {
    samples: VecDeque<Sample>,
    /// The counter at the last sample.
    changes: u64,
}

#[derive(Default)]
struct Samples {
    /// Oldest first. The last sample of every series has the last of these times.
    times: VecDeque<u64>,
    sinks: BTreeMap<Name, Series>,
}

#[derive(Default)]
pub(crate) struct History(Mutex<Samples>);

impl History {
    /// Samples the fleet on the current runtime, if there is one, until the result is dropped.
    pub fn start(fleet: Fleet) -> Arc<Self> {
        let history = Arc::new(Self::default());
        let weak = Arc::downgrade(&history);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                while let Some(history) = weak.upgrade() {
                    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
                    history.sample(&fleet, now.as_millis() as u64);
                    tokio::time::sleep(STEP).await;
                }
            });
        }
        history
    }

    fn sample(&self, fleet: &Fleet, now: u64) {
        let mut all = lock(&self.0);
        let elapsed = now.saturating_sub(*all.times.back().unwrap_or(&0));
        // The wall clock can step back.
        let seconds = Duration::from_millis(elapsed).max(STEP).as_secs_f32();
        push(&mut all.times, now);
        all.sinks.retain(|name, _| fleet.get(name).is_some());
        for sink in fleet.seen_by(&Scope::Operator) {
            let worker = sink.progress.snapshot();
            let series = all.sinks.entry(sink.name.clone());
            let series = series.or_insert_with(|| Series {
                samples: VecDeque::with_capacity(SAMPLES),
                changes: 0,
            });
            // A large snapshot would otherwise show as hours of nothing and one spike.
            let loaded = sink.progress.sending().map_or(0, |sending| sending.rows);
            let written = worker.rows_committed + loaded;
            let changes = written.saturating_sub(series.changes);
            series.changes = written;
            let activity = seen(&sink, &worker).activity;
            let lag = lag(&sink, sink.progress.current_frontier(), activity);
            let sample = Sample {
                lag_ms: lag.map_or(f32::NAN, |lag| lag.as_millis() as f32),
                changes_per_second: changes as f32 / seconds,
            };
            push(&mut series.samples, sample);
        }
    }

    /// The known lags of the last two minutes by sink, oldest first.
    pub fn recent_lags(&self, scope: &Scope) -> BTreeMap<String, Vec<u64>> {
        let recent = |Series { samples, .. }: &Series| {
            let recent = samples.range(samples.len().saturating_sub(RECENT_SAMPLES)..);
            recent.filter_map(|sample| sample.lag_ms()).collect()
        };
        let all = lock(&self.0);
        let visible = all.sinks.iter().filter(|(name, _)| scope.has(name));
        visible
            .map(|(name, series)| (name.to_string(), recent(series)))
            .collect()
    }

    pub(crate) fn of(&self, sink: &Record) -> SinkHistory {
        let events = sink.progress.events().into_iter();
        let events = events.map(|event| EventResponse {
            time: event.time,
            kind: event.kind.into(),
            is_warning: event.is_warning,
            message: event.message.into(),
            count: event.count,
        });
        let all = lock(&self.0);
        let samples = all.sinks.get(&sink.name).map(|Series { samples, .. }| {
            let times = all.times.range(all.times.len() - samples.len()..);
            let samples = times.zip(samples).map(|(time, sample)| SampleResponse {
                time: *time,
                lag_ms: sample.lag_ms(),
                changes_per_second: sample.changes_per_second,
            });
            samples.collect()
        });
        SinkHistory {
            samples: samples.unwrap_or_default(),
            events: events.collect(),
        }
    }
}

fn push<T>(series: &mut VecDeque<T>, value: T) {
    if series.len() == SAMPLES {
        series.pop_front();
    }
    series.push_back(value);
}

#[cfg(test)]
mod tests {
    use mz_sink_core::session::Notice;

    use super::*;

    fn add(fleet: &Fleet, name: &str) -> Arc<Record> {
        let record = Record::new(name.parse().expect("a name"), name.into(), false);
        fleet.add(record.clone());
        record
    }

    #[test]
    fn a_tenant_sees_only_its_own_current_sinks() {
        let fleet = Fleet::default();
        let history = History::default();
        for name in ["a/kept", "a/removed", "b/other"] {
            add(&fleet, name);
        }
        history.sample(&fleet, 0);
        fleet.retain(|name| name.sink != "removed");
        history.sample(&fleet, 2000);
        let lags = history.recent_lags(&Scope::Tenant("a".into()));
        assert!(lags.keys().eq(["a/kept"]));
    }

    #[test]
    fn samples_are_limited_and_keep_their_times() {
        let fleet = Fleet::default();
        let history = History::default();
        let early = add(&fleet, "a/early");
        for step in 0..1000 {
            history.sample(&fleet, step * 2000);
        }
        let late = add(&fleet, "a/late");
        history.sample(&fleet, 2_000_000);
        late.progress.told(&Notice::Committed {
            rows: 100,
            bytes: 1,
            frontier: 1,
        });
        history.sample(&fleet, 2_004_000);
        assert_eq!(history.of(&early).samples.len(), SAMPLES);
        let sample = |time, changes_per_second| SampleResponse {
            time,
            lag_ms: None,
            changes_per_second,
        };
        let expected = [sample(2_000_000, 0.0), sample(2_004_000, 25.0)];
        assert_eq!(history.of(&late).samples, expected);
    }
}
