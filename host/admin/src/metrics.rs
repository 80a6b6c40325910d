//! The metrics of all sinks, in the OpenMetrics format. They are computed when somebody asks.
//!
//! The format has no native histograms as text, so the times of commits are in fixed ranges.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_compare::verification::{self, Verification};
use mz_sink_core::ledger::Gap;
use mz_sink_driver::{Distribution, Snapshot};
use mz_sink_health::Observation;
use mz_sink_health::verdict::{Facts, Reason, Verdict};
use mz_sink_sandbox::{Limit, RequestOutcome, Usage};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::access::Scope;
use crate::fleet::Fleet;
use crate::health::Evidence;
use crate::record::{Record, SinkInfo};
use crate::status::{lag, seen};

/// Sinks with their own time series. Those beyond it are counted together as the sink `other` of the
/// tenant `other`, so that the number of series is limited.
pub const SINKS: usize = 2000;

/// The name of what is counted together.
const OTHER: &str = "other";

/// What a family has for a sink.
enum Values {
    /// One number.
    One(fn(&Group) -> Option<f64>),
    /// One number for each value of another label.
    Each(&'static str, fn(&Group) -> Vec<(String, f64)>),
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

const fn gauge(name: &'static str, help: &'static str, of: fn(&Group) -> Option<f64>) -> Family {
    Family {
        name,
        is_counter: false,
        help,
        values: Values::One(of),
    }
}

const fn counter(name: &'static str, help: &'static str, of: fn(&Group) -> Option<f64>) -> Family {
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
    of: fn(&Group) -> Vec<(String, f64)>,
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
    each(("health", "state"), false, "Health of the sink, as `status` shows it: 1 for the current state, absent for the others", |g| g.single().map(|s| (s.verdict.state.name().to_owned(), 1.0)).into_iter().collect()),
    each(("state", "state"), false, "Activity of this process's worker: 1 for the current one, absent for the others", |g| g.single().map(|s| (s.seen.activity.name().to_owned(), 1.0)).into_iter().collect()),
    each(("stuck", "reason"), false, "1 if the sink is stuck or has failed, labeled with the reason; otherwise 0", |g| vec![g.stuck().map_or(("none".to_owned(), 0.0), |reason| (reason.code().to_owned(), 1.0))]),
    gauge("change_refused", "1 if the sink runs a previous version because its current files failed; otherwise 0", |g| g.max(|s| Some(f64::from(s.facts.is_change_refused)))),
    gauge("undelivered_dead_letters", "Stored dead letters whose rows have not been delivered since; absent until they are counted", |g| g.sum(Sample::undelivered)),
    gauge("clock_skew_seconds", "How far the machine's clock is ahead of Materialize's; 0 if they differ by less than 15 seconds", |g| Some(g.single().map_or(0.0, |s| s.facts.clock_skew_ms as f64 / 1000.0))),
    gauge("lag_seconds", "Lag of the committed frontier behind the wall clock", |g| g.max(|s| Some(s.lag?.as_secs_f64()))),
    gauge("history_left_seconds", "How long the sink could be stopped and still resume from its last commit; negative if it could not resume", |g| g.min(|s| Some(s.seen.margin_ms? as f64 / 1000.0))),
    gauge("snapshot_progress_ratio", "Fraction of a streamed snapshot that the sink has read; absent if none is in progress", |g| g.min(|s| Some(s.record.progress.loading()?.ratio()))),
    gauge("snapshot_remaining_seconds", "Estimated time remaining for a streamed snapshot; absent if none is in progress", |g| g.max(|s| Some(s.record.progress.loading()?.remaining()?.as_secs_f64()))),
    gauge("hold_age_seconds", "Age of the oldest read transaction that holds history for the sink; absent if there is none", |g| g.max(|s| Some(s.record.progress.hold_age()?.as_secs_f64()))),
    counter("gaps", "Gaps in the change stream that this process closed with a resync or a snapshot", |g| g.sum(|s| Some(s.record.progress.gaps() as f64))),
    gauge("last_gap_timestamp_seconds", "End of the last gap, as Unix time; absent if there was none", |g| g.last_gap().map(|gap| gap.upper as f64 / 1000.0)),
    gauge("last_gap_duration_seconds", "Length of the last gap; absent if there was none", |g| g.last_gap().map(|gap| gap.upper.saturating_sub(gap.lower) as f64 / 1000.0)),
    gauge("last_gap_rows", "Rows written to close the last gap; absent if there was none", |g| g.last_gap().map(|gap| gap.rows as f64)),
    gauge("verification_timestamp_seconds", "End of the worker's last comparison of its target, as Unix time; absent if there was none", |g| g.max(|s| Some(s.verified.as_ref()?.time as f64 / 1000.0))),
    gauge("verification_differences", "Keys that were found to differ in the target, and are not repaired; absent without a comparison", |g| g.sum(|s| Some(s.verified.as_ref()?.differences() as f64))),
    gauge("verification_failed", "1 if the last comparison or its repair could not run; otherwise 0, or absent without a comparison", |g| g.max(|s| Some(f64::from(s.verified.as_ref()?.verdict == verification::Verdict::Failed)))),
    gauge("checkpoint_age_seconds", "Time since the last commit of this process", |g| g.max(|s| Some(s.worker.since_commit?.as_secs_f64()))),
    counter("commits", "Commits, including empty batches", |g| g.sum(|s| Some(s.worker.batches as f64))),
    Family { name: "commit_seconds", is_counter: false, help: "Time that the sink took per commit", values: Values::Times },
    counter("changes_read", "Changes received from Materialize", |g| g.sum(|s| Some(s.worker.rows_read as f64))),
    counter("changes_committed", "Changes committed", |g| g.sum(|s| Some(s.worker.rows_committed as f64))),
    counter("bytes_committed", "Size of the committed changes, as measured in host memory", |g| g.sum(|s| Some(s.worker.bytes_committed as f64))),
    counter("connects", "Connection attempts to Materialize; any beyond one per object plus one are reconnects", |g| g.sum(|s| Some(s.worker.connects as f64))),
    each(("retries", "error"), true, "Retries, by error code", |g| g.sum_by_label(|s| s.record.progress.retries())),
    each(("dead_letters", "category"), true, "Rows that did not reach the target, by category", |g| g.sum_by_label(|s| s.record.progress.dead_letters())),
    gauge("buffer_memory_bytes", "Size of the changes buffered in memory", |g| g.sum(|s| Some(s.worker.memory as f64))),
    gauge("buffer_memory_limit_bytes", "Limit of the in-memory buffer; the rest is spilled to disk", |g| g.sum(|s| limit(s.about.buffers.0))),
    gauge("buffer_disk_bytes", "Size of the changes spilled to disk", |g| g.sum(|s| Some(s.worker.spilled as f64))),
    gauge("buffer_disk_limit_bytes", "Limit of the on-disk buffer; reading pauses above it", |g| g.sum(|s| limit(s.about.buffers.1))),
    counter("component_cpu_seconds", "CPU time of the component", |g| g.sum(|s| Some(s.usage.computed().as_secs_f64()))),
    gauge("component_memory_bytes", "Peak memory of the component", |g| g.sum(|s| Some(s.usage.most(Limit::Memory) as f64))),
    gauge("component_memory_limit_bytes", "Memory limit of the component: limits.memory", |g| g.sum(|s| limit(s.usage.allowed(Limit::Memory)))),
    gauge("host_memory_bytes", "Peak host memory held for the component", |g| g.sum(|s| Some(s.usage.most(Limit::HostMemory) as f64))),
    gauge("host_memory_limit_bytes", "Limit of the host memory held for the component: limits.host_memory", |g| g.sum(|s| limit(s.usage.allowed(Limit::HostMemory)))),
    each(("http_requests", "outcome"), true, "HTTP requests of the sink, by outcome", |g| g.sum_by_label(Sample::requests)),
    counter("http_sent_bytes", "Bytes of request bodies", |g| g.sum(|s| Some(s.usage.traffic.sent() as f64))),
    counter("http_received_bytes", "Bytes of response bodies", |g| g.sum(|s| Some(s.usage.traffic.received() as f64))),
    counter("throttled_seconds", "Time that the sink has paused within its calls after a response with status 429", |g| g.sum(|s| Some(s.usage.throttled_time().as_secs_f64()))),
    counter("unconfirmed_commits", "Commits that may have lost rows, because an HTTP request was still open, or had failed and was not retried", |g| g.sum(|s| Some(s.usage.traffic.unconfirmed_commits() as f64))),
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

/// The state of one sink at the time of a request.
#[derive(Debug)]
struct Sample {
    record: Arc<Record>,
    worker: Snapshot,
    seen: Observation,
    facts: Facts,
    verdict: Verdict,
    lag: Option<Duration>,
    last_gap: Option<Gap>,
    /// The last comparison, unless it was skipped.
    verified: Option<Arc<Verification>>,
    about: Arc<SinkInfo>,
    usage: Arc<Usage>,
}

impl Sample {
    fn of(record: &Arc<Record>) -> Self {
        let worker = record.progress.snapshot();
        let seen = seen(record, &worker);
        let evidence = Evidence::gather(record, &worker, &seen);
        let (about, usage) = record.component();
        let verified = record.progress.verification();
        Self {
            record: record.clone(),
            verdict: evidence.verdict(),
            lag: if evidence.has_own_lag(seen.activity) {
                lag(record, worker.committed, seen.activity)
            } else {
                None
            },
            last_gap: record.progress.last_gap(),
            verified: verified.filter(|last| last.verdict != verification::Verdict::Skipped),
            facts: evidence.facts,
            worker,
            seen,
            about,
            usage,
        }
    }

    fn undelivered(&self) -> Option<f64> {
        let is_counted = self.record.dead_letters().is_some() || self.facts.dead_letters > 0;
        is_counted.then_some(self.facts.dead_letters as f64)
    }

    fn requests(&self) -> Vec<(&'static str, u64)> {
        let traffic = &self.usage.traffic;
        let all = RequestOutcome::ALL.map(|outcome| (outcome.name(), traffic.requests(outcome)));
        // Many sinks use no HTTP.
        all.into_iter().filter(|(_, count)| *count > 0).collect()
    }
}

/// Returns a limit, or `None` for 0, which means that no worker has reported one.
fn limit(bytes: u64) -> Option<f64> {
    (bytes > 0).then_some(bytes as f64)
}

/// The sinks that share a time series: one sink, or all those beyond [`SINKS`].
#[derive(Debug)]
struct Group {
    samples: Vec<Sample>,
    is_other: bool,
}

impl Group {
    /// Returns the sink that the series is named after, if there is one.
    fn single(&self) -> Option<&Sample> {
        if self.is_other {
            None
        } else {
            self.samples.first()
        }
    }

    fn labels(&self) -> Vec<(&str, &str)> {
        match self.single().map(|sample| &sample.record.name) {
            Some(name) => vec![("tenant", &*name.tenant), ("sink", &*name.sink)],
            None => vec![("tenant", OTHER), ("sink", OTHER)],
        }
    }

    fn sum(&self, of: fn(&Sample) -> Option<f64>) -> Option<f64> {
        self.samples.iter().filter_map(of).reduce(|a, b| a + b)
    }

    fn min(&self, of: fn(&Sample) -> Option<f64>) -> Option<f64> {
        self.samples.iter().filter_map(of).reduce(f64::min)
    }

    fn max(&self, of: fn(&Sample) -> Option<f64>) -> Option<f64> {
        self.samples.iter().filter_map(of).reduce(f64::max)
    }

    fn sum_by_label<K: ToString, I: IntoIterator<Item = (K, u64)>>(
        &self,
        of: impl Fn(&Sample) -> I,
    ) -> Vec<(String, f64)> {
        let mut sums: Vec<(String, f64)> = Vec::new();
        for (label, count) in self.samples.iter().flat_map(of) {
            let label = label.to_string();
            match sums.iter_mut().find(|(known, _)| *known == label) {
                Some((_, sum)) => *sum += count as f64,
                None => sums.push((label, count as f64)),
            }
        }
        sums
    }

    fn stuck(&self) -> Option<Reason> {
        self.samples.iter().find_map(|s| s.verdict.stuck())
    }

    fn last_gap(&self) -> Option<&Gap> {
        let gaps = self.samples.iter().filter_map(|s| s.last_gap.as_ref());
        gaps.max_by_key(|gap| gap.upper)
    }
}

#[derive(Debug)]
struct Groups(Vec<Group>);

impl Family {
    fn encode(&self, groups: &[Group], mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for group in groups {
            let mut one = |other: Option<(&'static str, &str)>, value: f64| {
                let mut labels = group.labels();
                labels.extend(other);
                let mut encoder = encoder.encode_family(&labels)?;
                match self.is_counter {
                    true => encoder.encode_counter::<NoLabelSet, _, f64>(&value, None),
                    false => encoder.encode_gauge(&value),
                }
            };
            match &self.values {
                Values::One(of) => {
                    if let Some(value) = of(group) {
                        one(None, value)?;
                    }
                }
                Values::Each(label, of) => {
                    for (name, value) in of(group) {
                        one(Some((label, &name)), value)?;
                    }
                }
                Values::Times => {
                    let mut times = Distribution::default();
                    let labels = group.labels();
                    for sample in &group.samples {
                        times.add(&sample.record.progress.commits());
                    }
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

impl Collector for Groups {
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
    let group = |records: &[Arc<Record>], is_other| Group {
        samples: records.iter().map(Sample::of).collect(),
        is_other,
    };
    let mut groups: Vec<_> = own.chunks(1).map(|one| group(one, false)).collect();
    // Also a single one has no name, so that the series does not change with their number.
    groups.extend((!others.is_empty()).then(|| group(others, true)));
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Groups(groups)));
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
