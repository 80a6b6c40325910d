//! Asks each interface about a sink at one moment, and checks which alerts its metrics fire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use e2e::{Ended, Wait};
use serde_json::{Value, json};

use super::Fault;
use super::site::Site;
use crate::admin::prometheus::{ALERTS, promtool};
use crate::admin::{TOKEN, client};

/// The states that a sink may be in, and its alert.
#[derive(Clone, Copy)]
pub(super) struct Expected(pub(super) &'static [&'static str], pub(super) &'static str);

pub(super) const GREEN: Expected = Expected(&["running"], "");

#[derive(Debug)]
pub(super) struct Look {
    check: Ended,
    strict: Ended,
    sinks: Ended,
    /// The state that each responding process shows in `status --server`, the API and its metrics.
    states: Vec<String>,
    responding: usize,
    has_frozen: bool,
    /// The samples that Prometheus would store, by series.
    samples: Samples,
}

#[derive(Default)]
struct Samples(BTreeMap<String, String>);

impl std::fmt::Debug for Samples {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} samples", self.0.len())
    }
}

/// The first word of the line of `status` that precedes the route.
fn state_in(status: &Ended) -> &str {
    let lines: Vec<_> = status.stdout.lines().collect();
    let first = lines.windows(2).find(|pair| pair[1].starts_with("from "));
    first.map_or("", |pair| pair[0].split([' ', ':']).next().unwrap())
}

impl Look {
    pub(super) fn agrees(&self, Expected(states, alert): Expected) -> bool {
        let json: Value = serde_json::from_str(&self.strict.stdout).unwrap_or_default();
        let rows = self
            .sinks
            .stdout
            .lines()
            .filter(|line| line.starts_with("run/s ") || line.starts_with("acme/s "));
        let rows: Vec<_> = rows
            .filter_map(|row| row.split_whitespace().nth(1))
            .collect();
        let mut all = [
            state_in(&self.check),
            json["health"]["state"].as_str().unwrap_or_default(),
        ]
        .into_iter()
        .chain(rows.iter().copied())
        .chain(self.states.iter().map(String::as_str));
        let is_green = states == GREEN.0;
        let is_only_warning = states == ["degraded"] && alert != "MzSinkTargetDiffers";
        all.all(|state| states.contains(&state))
            && self.check.code == Some(i32::from(!is_green && !is_only_warning))
            && self.strict.code == Some(i32::from(!is_green))
            && self.sinks.code == Some(i32::from(self.has_frozen))
            && rows.len() == self.responding
    }
}

impl Site {
    pub(super) async fn look(&self) -> Look {
        let ask = async |address: &str| {
            let get = async |path: &str| {
                let request = client().get(format!("{address}{path}")).bearer_auth(TOKEN);
                request
                    .timeout(Duration::from_secs(5))
                    .send()
                    .await?
                    .text()
                    .await
            };
            let metrics = get("/metrics").await?;
            let sinks = get("/api/v1/sinks").await?;
            let status = self
                .command(&format!("status NAME --server {address}"))
                .await;
            Ok::<_, reqwest::Error>((metrics, sinks, status))
        };
        let responses = self
            .hosts
            .iter()
            .map(async |host| Some(ask(&host.as_ref()?.1).await));
        let (check, strict, sinks, responses) = tokio::join!(
            self.command("status SINK --check"),
            self.command("status SINK --check --strict --json"),
            self.command("sinks"),
            futures::future::join_all(responses),
        );
        let can_freeze = matches!(self.fault, Fault::Frozen | Fault::ActiveFrozen);
        let mut look = Look {
            check,
            strict,
            sinks,
            states: Vec::new(),
            responding: 0,
            has_frozen: can_freeze
                && responses
                    .iter()
                    .any(|response| matches!(response, Some(Err(_)))),
            samples: Samples::default(),
        };
        for (instance, response) in responses.into_iter().enumerate() {
            let labels = format!("job=\"sinks\",instance=\"{instance}\"");
            let response = response.and_then(Result::ok);
            let up = u8::from(response.is_some()).to_string();
            look.samples.0.insert(format!("up{{{labels}}}"), up);
            let Some((metrics, sinks, status)) = response else {
                continue;
            };
            look.responding += 1;
            let sinks: Value = serde_json::from_str(&sinks).unwrap();
            let metric = metrics
                .lines()
                .find(|line| line.starts_with("mz_sink_health{"));
            let metric = metric.and_then(|line| line.rsplit('"').nth(1));
            let states = [
                sinks[0]["health"]["state"].as_str(),
                metric,
                Some(state_in(&status)),
            ];
            look.states
                .extend(states.map(|state| state.unwrap_or_default().to_owned()));
            for line in metrics.lines().filter(|line| !line.starts_with('#')) {
                let (series, value) = line.rsplit_once(' ').unwrap();
                look.samples.0.insert(
                    series.replacen('{', &format!("{{{labels},"), 1),
                    value.into(),
                );
            }
        }
        look
    }

    pub(super) fn report(&self, look: &Look) -> String {
        let logs = self.hosts.iter().flatten().map(|(host, _)| {
            let log = host.output();
            log[log.ceil_char_boundary(log.len().saturating_sub(2500))..].to_owned()
        });
        let logs = logs.collect::<Vec<_>>().join("\n");
        format!("{:?} under {:?}: {look:#?}\n{logs}", self.fault, self.mode)
    }

    pub(super) async fn await_agreement(&self, expected: Expected) -> Look {
        let mut wait = Wait::new(format!("agreement on {:?}", expected.0));
        loop {
            let look = self.look().await;
            let is_complete = expected.0 != GREEN.0 || look.responding == self.hosts.len();
            if look.agrees(expected) && is_complete {
                return look;
            }
            wait.pending(self.report(&look)).await.unwrap();
        }
    }

    /// Stretches the looks to an hour of scrapes, and runs the shipped rules on them. Exactly the
    /// expected alert must fire, without a break, from its delay until the fault is fixed.
    pub(super) async fn check_alerts(
        &self,
        before: Option<&Look>,
        during: &[Look],
        after: &Look,
        expected: Expected,
    ) {
        const LONGEST_DELAY: usize = 31;
        let mut minutes = vec![before.unwrap_or(after); 5];
        minutes.extend([&during[0]; LONGEST_DELAY]);
        let firing_from = minutes.len();
        minutes.extend(during.iter().flat_map(|look| [look; 3]));
        let firing = firing_from..minutes.len();
        minutes.extend([after; 5]);

        let series: BTreeSet<_> = minutes
            .iter()
            .flat_map(|look| look.samples.0.keys())
            .collect();
        let input = series.into_iter().map(|series| {
            let values = minutes.iter().map(|look| look.samples.0.get(series));
            let values: Vec<_> = values
                .map(|value| value.map_or("stale", String::as_str))
                .collect();
            json!({ "series": series, "values": values.join(" ") })
        });
        let alert = if during[0].responding == 0 {
            "MzSinkDown"
        } else {
            expected.1
        };
        let check = |minute: usize| {
            let sample = json!({ "labels": format!("{{alertname='{alert}'}}"), "value": 1 });
            json!({
                "expr": "group by (alertname) (ALERTS{alertstate='firing'})",
                "eval_time": format!("{minute}m"),
                "exp_samples": Vec::from_iter(firing.contains(&minute).then_some(sample)),
            })
        };
        let checks = [4, minutes.len() - 1]
            .into_iter()
            .chain(firing.clone())
            .map(check);
        let test = json!({
            "name": format!("{:?} under {:?}", self.fault, self.mode),
            "interval": "1m",
            "input_series": input.collect::<Vec<_>>(),
            "promql_expr_test": checks.collect::<Vec<_>>(),
        });
        let path = self.world.file("alerts.json");
        std::fs::write(
            &path,
            json!({ "rule_files": [ALERTS], "tests": [test] }).to_string(),
        )
        .unwrap();
        let test = move || promtool(&["test", "rules", path.to_str().unwrap()]);
        tokio::task::spawn_blocking(test).await.unwrap();
    }
}
