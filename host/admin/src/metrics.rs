//! The metrics of all sinks, in the OpenMetrics format. They are computed when somebody asks.
//!
//! The format has no native histograms as text, so the times of commits are in fixed ranges.

use std::fmt;

use mz_sink_core::ledger::Gap;
use mz_sink_core::verification::Verdict;
use mz_sink_driver::Distribution;
use mz_sink_health::Activity;
use mz_sink_health::verdict::{Reason, State};
use mz_sink_sandbox::Limit;
use mz_sink_sandbox::RequestOutcome;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabelSet, LabelSetEncoder, MetricEncoder, NoLabelSet, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::access::Scope;
use crate::fleet::Fleet;
use crate::health::Evidence;
use crate::record::Record;
use crate::status::{lag, seen};

/// Sinks with their own time series. Those beyond it are counted together as the sink `other` of the
/// tenant `other`, so that the number of series is limited.
pub const SINKS: usize = 2000;

/// The name of what is counted together.
const OTHER: &str = "other";

/// What a family has for a sink.
enum Values {
    /// One number.
    One(fn(&Sample) -> Option<f64>),
    /// One number for each value of another label.
    Each(&'static str, fn(&Sample) -> Vec<(String, f64)>),
    /// The times of commits.
    Times,
}

/// A family of metrics.
struct Family {
    name: &'static str,
    is_counter: bool,
    help: &'static str,
    values: Values,
}

const fn gauge(name: &'static str, help: &'static str, of: fn(&Sample) -> Option<f64>) -> Family {
    Family {
        name,
        is_counter: false,
        help,
        values: Values::One(of),
    }
}

const fn counter(name: &'static str, help: &'static str, of: fn(&Sample) -> Option<f64>) -> Family {
    Family {
        name,
        is_counter: true,
        help,
        values: Values::One(of),
    }
}

const fn each(
    (name, label): (&'static str, &'static str),
    is_counter: bool,
    help: &'static str,
    of: fn(&Sample) -> Vec<(String, f64)>,
) -> Family {
    Family {
        name,
        is_counter,
        help,
        values: Values::Each(label, of),
    }
}

/// All metrics. The names have the prefix `mz_sink_`, and those of counters the suffix `_total`.
#[rustfmt::skip]
const FAMILIES: [Family; 41] = [
    each(("health", "state"), false, "Health of the sink, as `status` shows it: 1 for the current state, absent for the others", |s| s.health.iter().map(|state| (state.name().to_owned(), 1.0)).collect()),
    each(("state", "state"), false, "Activity of this process's worker: 1 for the current one, absent for the others", |s| s.state.iter().map(|state| (state.name().to_owned(), 1.0)).collect()),
    each(("stuck", "reason"), false, "1 if the sink is stuck or has failed, labeled with the reason; otherwise 0", |s| vec![(s.stuck.map_or("none", Reason::code).to_owned(), f64::from(s.stuck.is_some()))]),
    gauge("change_refused", "1 if the sink runs a previous version because its current files failed; otherwise 0", |s| Some(f64::from(s.is_change_refused))),
    gauge("undelivered_dead_letters", "Stored dead letters whose rows have not been delivered since; absent until they are counted", |s| s.undelivered),
    gauge("clock_skew_seconds", "How far the machine's clock is ahead of Materialize's; 0 if they differ by less than 15 seconds", |s| Some(s.clock_skew)),
    gauge("lag_seconds", "Lag of the committed frontier behind the wall clock", |s| s.lag),
    gauge("history_left_seconds", "How long the sink could be stopped and still resume from its last commit; negative if it could not resume", |s| s.history_left),
    gauge("snapshot_progress_ratio", "Fraction of a streamed snapshot that the sink has read; absent if none is in progress", |s| s.snapshot_unread.map(|unread| 1.0 - unread)),
    gauge("snapshot_remaining_seconds", "Estimated time remaining for a streamed snapshot; absent if none is in progress", |s| s.snapshot_remaining),
    gauge("hold_age_seconds", "Age of the oldest read transaction that holds history for the sink; absent if there is none", |s| s.hold_age),
    counter("gaps", "Gaps in the change stream that this process closed with a resync or a snapshot", |s| Some(s.gaps)),
    gauge("last_gap_timestamp_seconds", "End of the last gap, as Unix time; absent if there was none", |s| s.last_gap.as_ref().map(|gap| gap.upper as f64 / 1000.0)),
    gauge("last_gap_duration_seconds", "Length of the last gap; absent if there was none", |s| s.last_gap.as_ref().map(|gap| gap.upper.saturating_sub(gap.lower) as f64 / 1000.0)),
    gauge("last_gap_rows", "Rows written to close the last gap; absent if there was none", |s| s.last_gap.as_ref().map(|gap| gap.rows as f64)),
    gauge("verification_timestamp_seconds", "End of the worker's last comparison of its target, as Unix time; absent if there was none", |s| s.verified_at),
    gauge("verification_differences", "Keys that were found to differ in the target, and are not repaired; absent without a comparison", |s| s.differences),
    gauge("verification_failed", "1 if the last comparison or its repair could not run; otherwise 0, or absent without a comparison", |s| s.verification_failed),
    gauge("checkpoint_age_seconds", "Time since the last commit of this process", |s| s.since_commit),
    counter("commits", "Commits, including empty batches", |s| Some(s.commits)),
    Family { name: "commit_seconds", is_counter: false, help: "Time that the sink took per commit", values: Values::Times },
    counter("changes_read", "Changes received from Materialize", |s| Some(s.changes_read)),
    counter("changes_committed", "Changes committed", |s| Some(s.changes_committed)),
    counter("bytes_committed", "Size of the committed changes, as measured in host memory", |s| Some(s.bytes_committed)),
    counter("connects", "Connection attempts to Materialize; any beyond one per object plus one are reconnects", |s| Some(s.connects)),
    each(("retries", "error"), true, "Retries, by error code", |s| s.retries.clone()),
    each(("dead_letters", "category"), true, "Rows that did not reach the target, by category", |s| s.dead_letters.clone()),
    gauge("buffer_memory_bytes", "Size of the changes buffered in memory", |s| Some(s.buffers.0)),
    gauge("buffer_memory_limit_bytes", "Limit of the in-memory buffer; the rest is spilled to disk", |s| s.buffer_limits.0),
    gauge("buffer_disk_bytes", "Size of the changes spilled to disk", |s| Some(s.buffers.1)),
    gauge("buffer_disk_limit_bytes", "Limit of the on-disk buffer; reading pauses above it", |s| s.buffer_limits.1),
    counter("component_cpu_seconds", "CPU time of the component", |s| Some(s.cpu)),
    gauge("component_memory_bytes", "Peak memory of the component", |s| Some(s.component_memory.0)),
    gauge("component_memory_limit_bytes", "Memory limit of the component: limits.memory", |s| s.component_memory.1),
    gauge("host_memory_bytes", "Peak host memory held for the component", |s| Some(s.host_memory.0)),
    gauge("host_memory_limit_bytes", "Limit of the host memory held for the component: limits.host_memory", |s| s.host_memory.1),
    each(("http_requests", "outcome"), true, "HTTP requests of the sink, by outcome", |s| s.requests.clone()),
    counter("http_sent_bytes", "Bytes of request bodies", |s| Some(s.sent)),
    counter("http_received_bytes", "Bytes of response bodies", |s| Some(s.received)),
    counter("throttled_seconds", "Time that the sink has paused within its calls after a response with status 429", |s| Some(s.throttled)),
    counter("unconfirmed_commits", "Commits that may have lost rows, because an HTTP request was still open, or had failed and was not retried", |s| Some(s.unconfirmed_commits)),
];

/// The table of all metrics, as the documentation has it.
pub fn table() -> String {
    let mut text = String::from("| metric | labels | meaning |\n| --- | --- | --- |\n");
    for family in &FAMILIES {
        let suffix = if family.is_counter { "_total" } else { "" };
        let label = match family.values {
            Values::Each(label, _) => format!(", `{label}`"),
            Values::One(_) => String::new(),
            Values::Times => ", `le`".into(),
        };
        text += &format!(
            "| `mz_sink_{}{suffix}` | `tenant`, `sink`{label} | {} |\n",
            family.name, family.help
        );
    }
    text
}

/// The numbers of one sink, or of several together.
#[derive(Debug, Default)]
struct Sample {
    tenant: String,
    sink: String,
    /// `None` for several sinks.
    state: Option<Activity>,
    health: Option<State>,
    stuck: Option<Reason>,
    undelivered: Option<f64>,
    clock_skew: f64,
    is_change_refused: bool,
    lag: Option<f64>,
    history_left: Option<f64>,
    hold_age: Option<f64>,
    gaps: f64,
    last_gap: Option<Gap>,
    verified_at: Option<f64>,
    differences: Option<f64>,
    verification_failed: Option<f64>,
    snapshot_unread: Option<f64>,
    snapshot_remaining: Option<f64>,
    since_commit: Option<f64>,
    commits: f64,
    times: Distribution,
    changes_read: f64,
    changes_committed: f64,
    bytes_committed: f64,
    connects: f64,
    retries: Vec<(String, f64)>,
    dead_letters: Vec<(String, f64)>,
    buffers: (f64, f64),
    buffer_limits: (Option<f64>, Option<f64>),
    cpu: f64,
    component_memory: (f64, Option<f64>),
    host_memory: (f64, Option<f64>),
    requests: Vec<(String, f64)>,
    sent: f64,
    received: f64,
    throttled: f64,
    unconfirmed_commits: f64,
}

fn counts<K: ToString>(counts: impl IntoIterator<Item = (K, u64)>) -> Vec<(String, f64)> {
    let counts = counts.into_iter();
    counts
        .map(|(label, count)| (label.to_string(), count as f64))
        .collect()
}

/// Adds numbers by label.
fn add(to: &mut Vec<(String, f64)>, more: Vec<(String, f64)>) {
    for (label, count) in more {
        match to.iter_mut().find(|(known, _)| *known == label) {
            Some((_, sum)) => *sum += count,
            None => to.push((label, count)),
        }
    }
}

/// The larger of two numbers, or the only one.
fn largest(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    a.into_iter().chain(b).reduce(f64::max)
}

/// The sum of two numbers, or the only one.
fn sum(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    a.into_iter().chain(b).reduce(|a, b| a + b)
}

impl Sample {
    fn of(record: &Record) -> Self {
        let progress = &record.progress;
        let worker = progress.snapshot();
        let seen = seen(record, &worker);
        let evidence = Evidence::gather(record, &worker, &seen);
        let (verdict, facts) = (evidence.verdict(), &evidence.facts);
        let is_counted = record.dead_letters().is_some() || facts.dead_letters > 0;
        let (about, usage) = record.component();
        let limit = |limit| {
            let allowed = Some(usage.allowed(limit)).filter(|allowed| *allowed > 0);
            (usage.most(limit) as f64, allowed.map(|bytes| bytes as f64))
        };
        let buffer = |bytes: u64| (bytes > 0).then_some(bytes as f64);
        let traffic = &usage.traffic;
        let verified = progress.verification();
        let verified = verified
            .as_deref()
            .filter(|it| it.verdict != Verdict::Skipped);
        let requests = RequestOutcome::ALL.map(|ending| (ending.name(), traffic.requests(ending)));
        Self {
            tenant: record.name.tenant.clone(),
            sink: record.name.sink.clone(),
            state: Some(seen.activity),
            health: Some(verdict.state),
            stuck: verdict.stuck(),
            undelivered: is_counted.then_some(facts.dead_letters as f64),
            clock_skew: facts.clock_skew_ms as f64 / 1000.0,
            is_change_refused: facts.is_change_refused,
            lag: lag(record, worker.committed, seen.activity)
                .filter(|_| evidence.has_own_lag(seen.activity))
                .map(|lag| lag.as_secs_f64()),
            history_left: seen.margin_ms.map(|ms| ms as f64 / 1000.0),
            snapshot_unread: progress.loading().map(|loading| 1.0 - loading.ratio()),
            snapshot_remaining: progress
                .loading()
                .and_then(|loading| Some(loading.remaining()?.as_secs_f64())),
            hold_age: progress.hold_age().map(|age| age.as_secs_f64()),
            gaps: progress.gaps() as f64,
            last_gap: progress.last_gap(),
            verified_at: verified.map(|it| it.time as f64 / 1000.0),
            differences: verified.map(|it| it.differences() as f64),
            verification_failed: verified.map(|it| f64::from(it.verdict == Verdict::Failed)),
            since_commit: worker.since_commit.map(|time| time.as_secs_f64()),
            commits: worker.batches as f64,
            times: progress.commits(),
            changes_read: worker.rows_read as f64,
            changes_committed: worker.rows_committed as f64,
            bytes_committed: worker.bytes_committed as f64,
            connects: worker.connects as f64,
            retries: counts(progress.retries()),
            dead_letters: counts(progress.dead_letters()),
            buffers: (worker.memory as f64, worker.spilled as f64),
            buffer_limits: (buffer(about.buffers.0), buffer(about.buffers.1)),
            cpu: usage.computed().as_secs_f64(),
            component_memory: limit(Limit::Memory),
            host_memory: limit(Limit::HostMemory),
            // Many sinks use no HTTP.
            requests: counts(requests.into_iter().filter(|(_, count)| *count > 0)),
            sent: traffic.sent() as f64,
            received: traffic.received() as f64,
            throttled: usage.throttled_time().as_secs_f64(),
            unconfirmed_commits: traffic.unconfirmed_commits() as f64,
        }
    }

    /// Counts another sink together with this one.
    fn join(mut self, other: Self) -> Self {
        add(&mut self.retries, other.retries);
        add(&mut self.dead_letters, other.dead_letters);
        add(&mut self.requests, other.requests);
        self.times.add(&other.times);
        Self {
            tenant: OTHER.into(),
            sink: OTHER.into(),
            state: None,
            stuck: self.stuck.or(other.stuck),
            undelivered: sum(self.undelivered, other.undelivered),
            is_change_refused: self.is_change_refused || other.is_change_refused,
            lag: largest(self.lag, other.lag),
            history_left: self
                .history_left
                .into_iter()
                .chain(other.history_left)
                .reduce(f64::min),
            snapshot_unread: largest(self.snapshot_unread, other.snapshot_unread),
            snapshot_remaining: largest(self.snapshot_remaining, other.snapshot_remaining),
            hold_age: largest(self.hold_age, other.hold_age),
            gaps: self.gaps + other.gaps,
            last_gap: [&self.last_gap, &other.last_gap]
                .into_iter()
                .flatten()
                .max_by_key(|gap| gap.upper)
                .cloned(),
            verified_at: largest(self.verified_at, other.verified_at),
            differences: sum(self.differences, other.differences),
            verification_failed: largest(self.verification_failed, other.verification_failed),
            since_commit: largest(self.since_commit, other.since_commit),
            commits: self.commits + other.commits,
            changes_read: self.changes_read + other.changes_read,
            changes_committed: self.changes_committed + other.changes_committed,
            bytes_committed: self.bytes_committed + other.bytes_committed,
            connects: self.connects + other.connects,
            buffers: (
                self.buffers.0 + other.buffers.0,
                self.buffers.1 + other.buffers.1,
            ),
            buffer_limits: (
                sum(self.buffer_limits.0, other.buffer_limits.0),
                sum(self.buffer_limits.1, other.buffer_limits.1),
            ),
            cpu: self.cpu + other.cpu,
            component_memory: (
                self.component_memory.0 + other.component_memory.0,
                sum(self.component_memory.1, other.component_memory.1),
            ),
            host_memory: (
                self.host_memory.0 + other.host_memory.0,
                sum(self.host_memory.1, other.host_memory.1),
            ),
            sent: self.sent + other.sent,
            received: self.received + other.received,
            throttled: self.throttled + other.throttled,
            unconfirmed_commits: self.unconfirmed_commits + other.unconfirmed_commits,
            ..self
        }
    }
}

/// The labels of a time series.
struct Labels<'a> {
    sample: &'a Sample,
    other: Option<(&'static str, &'a str)>,
}

impl EncodeLabelSet for Labels<'_> {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        let own = [
            ("tenant", self.sample.tenant.as_str()),
            ("sink", &self.sample.sink),
        ];
        for label in own.into_iter().chain(self.other) {
            prometheus_client::encoding::EncodeLabel::encode(&label, encoder.encode_label())?;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct Samples(Vec<Sample>);

impl Family {
    fn encode(&self, samples: &[Sample], mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for sample in samples {
            let mut one = |other: Option<(&'static str, &str)>, value: f64| {
                let labels = Labels { sample, other };
                let mut encoder = encoder.encode_family(&labels)?;
                match self.is_counter {
                    true => encoder.encode_counter::<NoLabelSet, _, f64>(&value, None),
                    false => encoder.encode_gauge(&value),
                }
            };
            match &self.values {
                Values::One(of) => {
                    if let Some(value) = of(sample) {
                        one(None, value)?;
                    }
                }
                Values::Each(label, of) => {
                    for (name, value) in of(sample) {
                        one(Some((label, &name)), value)?;
                    }
                }
                Values::Times => {
                    let (times, labels) = (
                        &sample.times,
                        Labels {
                            sample,
                            other: None,
                        },
                    );
                    let mut encoder = encoder.encode_family(&labels)?;
                    encoder.encode_histogram::<NoLabelSet>(
                        times.sum,
                        times.count(),
                        &times.ranges,
                        None,
                    )?;
                }
            }
        }
        Ok(())
    }
}

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &FAMILIES {
            let kind = match (&family.values, family.is_counter) {
                (Values::Times, _) => MetricType::Histogram,
                (_, true) => MetricType::Counter,
                (_, false) => MetricType::Gauge,
            };
            let name = format!("mz_sink_{}", family.name);
            let help = format!("{}.", family.help);
            family.encode(
                &self.0,
                encoder.encode_descriptor(&name, &help, None, kind)?,
            )?;
        }
        Ok(())
    }
}

/// The metrics of all sinks that somebody may see.
pub(crate) fn text(fleet: &Fleet, scope: &Scope) -> Result<String, fmt::Error> {
    let records = fleet.seen_by(scope);
    let (own, others) = records.split_at(records.len().min(SINKS));
    let mut samples: Vec<_> = own.iter().map(|record| Sample::of(record)).collect();
    let others = others.iter().map(|record| Sample::of(record));
    // Also a single one has no name, so that the series does not change with their number.
    samples.extend(others.fold(None, |sum: Option<Sample>, sample| {
        Some(sum.unwrap_or_default().join(sample))
    }));
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Samples(samples)));
    let mut text = String::new();
    text::encode(&mut text, &registry)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn fleet(sinks: usize) -> Fleet {
        let fleet = Fleet::default();
        for sink in 0..sinks {
            let name = format!("tenant-{}/orders-and-more-{sink}", sink % 10);
            fleet.add(Record::new(name.parse().unwrap(), name, false));
        }
        fleet
    }

    #[test]
    fn the_documentation_has_the_table_of_all_metrics() {
        let documented = include_str!("../../deploy/monitoring/README.md");
        assert!(
            documented.contains(&table()),
            "put this there:\n{}",
            table()
        );
    }

    #[test]
    fn a_thousand_sinks_fit_into_five_megabytes() {
        let text = text(&fleet(1000), &Scope::Operator).unwrap();
        assert!(text.len() < 5_000_000, "{}", text.len());
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn the_number_of_series_is_limited() {
        let text = text(&fleet(SINKS + 5), &Scope::Operator).unwrap();
        let series = text
            .lines()
            .filter(|line| line.starts_with("mz_sink_commits_total{"));
        assert_eq!(series.count(), SINKS + 1);
        let other = "mz_sink_commits_total{tenant=\"other\",sink=\"other\"} 0";
        assert!(text.contains(other));
    }

    #[test]
    fn a_tenant_sees_its_own_sinks() {
        let text = text(&fleet(20), &Scope::Tenant("tenant-3".into())).unwrap();
        assert!(text.contains("tenant=\"tenant-3\""));
        assert!(!text.contains("tenant=\"tenant-4\""));
    }

    #[test]
    fn a_name_cannot_add_lines() {
        let fleet = Fleet::default();
        let name = crate::record::Name {
            tenant: "run".into(),
            sink: "a\"} 1\nmz_sink_x{b=\"\\".into(),
        };
        fleet.add(Record::new(name, "a".into(), false));
        let text = text(&fleet, &Scope::Operator).unwrap();
        assert!(!text.contains("\nmz_sink_x"), "{text}");
    }
}
