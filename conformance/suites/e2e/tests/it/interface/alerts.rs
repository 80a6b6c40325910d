//! The alert rules and the dashboard, with one Prometheus for two deployments. Each is a failover
//! pair, and both run the same sink.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::{Value, json};

use super::record::Record;
use crate::admin::prometheus::{ALERTS, panels};

type Labels = BTreeMap<String, String>;

/// The labels that an operator's scrape configuration gives to the processes of production.
const PRODUCTION: [(&str, &str); 3] = [
    ("job", "sinks"),
    ("namespace", "production"),
    ("team", "shop"),
];

/// The metrics of a process, with their values while it is healthy and while everything is wrong.
/// `paused` needs a sink of its own, because it silences other alerts.
#[rustfmt::skip]
const METRICS: [(&str, &str, &str); 20] = [
    ("health{sink='s',state='running'", "1x180", ""),
    ("health{sink='s',state='stuck'", "", "1x180"),
    ("stuck{sink='s',reason='none'", "0x180", ""),
    ("stuck{sink='s',reason='failing'", "", "1x180"),
    ("state{sink='p',state='paused'", "", "1x180"),
    ("lag_seconds{sink='s'", "1x180", "3600x180"),
    ("history_left_seconds{sink='s'", "7200x180", "600x180"),
    ("undelivered_dead_letters{sink='s'", "0x180", "3x180"),
    ("change_refused{sink='s'", "0x180", "1x180"),
    ("verification_differences{sink='s'", "0x180", "2x180"),
    ("verification_failed{sink='s'", "0x180", "1x180"),
    ("clock_skew_seconds{sink='s'", "0x180", "60x180"),
    ("component_memory_bytes{sink='s'", "10x180", "95x180"),
    ("component_memory_limit_bytes{sink='s'", "100x180", "100x180"),
    ("component_cpu_seconds_total{sink='s'", "0+1x180", "0+2x180"),
    ("changes_committed_total{sink='s'", "0+1x180", "0+2x180"),
    ("commit_seconds_bucket{sink='s',le='+Inf'", "0+1x180", "0+2x180"),
    ("commits_total{sink='s'", "1x180", "1x180"),
    ("buffer_memory_bytes{sink='s'", "1x180", "2x180"),
    ("buffer_disk_bytes{sink='s'", "1x180", "2x180"),
];

/// The series of a pair. Its second process takes over after 80 minutes, and both end after 90.
fn pair(namespace: &str, is_broken: bool) -> Vec<Value> {
    let mut input = Vec::new();
    for (process, active, standby) in [
        ("a", "1x159 stale", "_x160 1x20"),
        ("b", "_x160 1x20", "1x159 stale"),
    ] {
        let target = format!(
            "job='sinks',namespace='{namespace}',team='shop',instance='{namespace}-{process}',pod='{process}'"
        );
        let mut add = |series: String, values: &str| {
            input.push(json!({ "series": series, "values": values }))
        };
        add(format!("up{{{target}}}"), "1x180");
        let states = [
            ("state{sink='s',state='running'", active, active),
            ("state{sink='s',state='standing-by'", standby, standby),
        ];
        for (metric, healthy, broken) in METRICS.into_iter().chain(states) {
            let values = if is_broken { broken } else { healthy };
            if !values.is_empty() {
                add(format!("mz_sink_{metric},tenant='acme',{target}}}"), values);
            }
        }
    }
    input
}

/// Returns the labels of the results of each query at a minute. promtool prints results only if they
/// are unexpected, so this expects none.
fn evaluate(rules: &str, input: &[Value], queries: &[(&str, u32)]) -> Vec<Vec<Labels>> {
    let check =
        |(query, minute): &(&str, u32)| json!({ "expr": query, "eval_time": format!("{minute}m") });
    let checks = Vec::from_iter(queries.iter().map(check));
    let report = test_rules(rules, input, "promql_expr_test", json!(checks))
        .err()
        .unwrap_or_default();
    let results = |(query, _): &(&str, u32)| {
        let Some((_, rest)) = report.split_once(&format!("expr: {query:?}")) else {
            return Vec::new();
        };
        let got = rest
            .split_once("got: ")
            .expect(&report)
            .1
            .lines()
            .next()
            .unwrap();
        let samples = got.split('{').skip(1).map(|sample| {
            let pairs = sample.split_once('}').unwrap().0.split(", ");
            let pairs = pairs.filter_map(|pair| pair.split_once('='));
            pairs
                .map(|(name, value)| (name.into(), value.trim_matches('"').into()))
                .collect()
        });
        samples.collect()
    };
    queries.iter().map(results).collect()
}

/// Runs `promtool test rules`, and returns its report if that fails.
fn test_rules(rules: &str, input: &[Value], kind: &str, checks: Value) -> Result<(), String> {
    let folder = e2e::folder().unwrap();
    let test = json!({
        "rule_files": ["rules.yaml"],
        "tests": [{ "interval": "30s", "input_series": input, kind: checks }],
    });
    std::fs::write(folder.path().join("rules.yaml"), rules).unwrap();
    std::fs::write(folder.path().join("test.json"), test.to_string()).unwrap();
    let mut promtool = Command::new("promtool");
    let output = promtool
        .args(["test", "rules", "test.json"])
        .current_dir(&folder)
        .output();
    let output = output.expect("promtool is missing: run `cargo xtask setup`");
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    output.status.success().then_some(()).ok_or(report)
}

const FIRING: &str = "ALERTS{alertstate='firing'}";
const DOWN: &str = "ALERTS{alertstate='firing',alertname='MzSinkDown'}";

/// The alerts that fire just after production's takeover, and once its processes are gone.
fn firing(rules: &str, others: &[Value]) -> Vec<Labels> {
    let input = [&pair("production", true), others].concat();
    evaluate(rules, &input, &[(FIRING, 81), (DOWN, 100)]).concat()
}

/// Staging is healthy, and outlives production.
fn staging() -> Vec<Value> {
    let mut input = pair("staging", false);
    for series in &mut input {
        series["values"] = series["values"]
            .as_str()
            .unwrap()
            .replace("x180", "x240")
            .replace("x20", "x80")
            .into();
    }
    input
}

/// Records the labels of each alert, and whether another deployment hides it.
pub(super) fn add_to(record: &mut Record, rules: &str) {
    for alert in firing(rules, &[]) {
        let name = &alert["alertname"];
        record.add(&format!("alert {name}"), &alert["severity"]);
        for label in alert
            .keys()
            .filter(|label| !label.starts_with("alert") && *label != "__name__")
        {
            record.add(&format!("alert {name} {label}"), "label");
        }
    }
    for alert in firing(rules, &staging()) {
        record.add(
            &format!("alert {} beside a healthy deployment", alert["alertname"]),
            "fires",
        );
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn each_alert_fires_once_across_a_takeover_with_the_labels_of_its_deployment() {
    let rules = std::fs::read_to_string(ALERTS).unwrap();
    let alerts = firing(&rules, &staging());
    let mut expected = Vec::from_iter(
        rules
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- alert: ")),
    );
    let mut names = Vec::from_iter(alerts.iter().map(|alert| &*alert["alertname"]));
    expected.sort_unstable();
    names.sort_unstable();
    assert_eq!(names, expected);
    for alert in &alerts {
        let has =
            |(name, value): &(&str, &str)| alert.get(*name).is_some_and(|found| found == value);
        assert!(
            PRODUCTION.iter().all(has) && !alert.contains_key("pod"),
            "{alert:?}"
        );
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn a_rollout_that_changes_copied_pod_labels_is_no_outage() {
    let mut input = Vec::new();
    for (version, values) in [("old", "1x20 stale"), ("new", "_x21 1x40 stale")] {
        let labels = [
            "instance",
            "pod",
            "pod_template_hash",
            "controller_revision_hash",
            "app_kubernetes_io_version",
            "helm_sh_chart",
        ];
        let labels = labels.map(|label| format!("{label}='{version}'")).join(",");
        for metric in ["up{", "mz_sink_commits_total{tenant='acme',sink='s',"] {
            let series = format!("{metric}job='sinks',{labels}}}");
            input.push(json!({ "series": series, "values": values }));
        }
    }
    let rules = std::fs::read_to_string(ALERTS).unwrap();
    // The new pod ends after half an hour, and nothing replaces it.
    let alerts = evaluate(&rules, &input, &[(FIRING, 25), (DOWN, 40)]);
    assert_eq!(Vec::from_iter(alerts.iter().map(Vec::len)), [0, 1]);
}

#[test]
#[ignore = "needs Prometheus"]
fn a_deleted_pod_of_a_stateful_set_is_an_outage_unless_another_has_its_sinks() {
    let rules = std::fs::read_to_string(ALERTS).unwrap();
    for (remaining_sink, pages) in [("t", 1), ("s", 0)] {
        let mut input = Vec::new();
        for (pod, sink, values) in [(0, "s", "1x20 stale"), (1, remaining_sink, "1x60")] {
            let labels = format!(
                "job='sinks',instance='{pod}',statefulset_kubernetes_io_pod_name='mz-{pod}',\
                 apps_kubernetes_io_pod_index='{pod}'"
            );
            let commits = format!("mz_sink_commits_total{{tenant='acme',sink='{sink}',{labels}}}");
            for series in [format!("up{{{labels}}}"), commits] {
                input.push(json!({ "series": series, "values": values }));
            }
        }
        assert_eq!(evaluate(&rules, &input, &[(DOWN, 25)])[0].len(), pages);
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn a_summary_has_only_the_reason_of_its_own_deployment() {
    let mut input = pair("production", true);
    let other =
        "mz_sink_stuck{job='sinks',namespace='staging',tenant='acme',sink='s',reason='slow'}";
    input.push(json!({ "series": other, "values": "_x19 1" }));
    let mut labels = json!({ "severity": "page", "tenant": "acme", "sink": "s" });
    PRODUCTION
        .iter()
        .for_each(|(name, value)| labels[name] = json!(value));
    let annotations = json!({
        "summary": "acme/s is not delivering: failing ",
        "runbook": "host/docs/operations.md#mzsinkstuck",
    });
    let alert = json!({ "exp_labels": labels, "exp_annotations": annotations });
    let check = json!([{ "eval_time": "10m", "alertname": "MzSinkStuck", "exp_alerts": [alert] }]);
    test_rules(
        &std::fs::read_to_string(ALERTS).unwrap(),
        &input,
        "alert_rule_test",
        check,
    )
    .unwrap();
}

#[test]
#[ignore = "needs Prometheus"]
fn the_dashboard_shows_a_sink_once_for_each_deployment() {
    let input = [pair("production", true), pair("staging", true)].concat();
    let panels = panels();
    let (totals, of_sinks): (Vec<_>, Vec<_>) = panels
        .iter()
        .partition(|query| query.starts_with("sum(") || query.contains(" by ("));
    let counts = Vec::from_iter(totals[..2].iter().map(|query| format!("{query} == 2")));
    let queries = Vec::from_iter(counts.iter().chain(of_sinks).map(|query| (&**query, 10)));
    for (index, results) in evaluate("groups: []", &input, &queries).iter().enumerate() {
        let namespaces = BTreeSet::from_iter(results.iter().map(|labels| labels.get("namespace")));
        let expected = if index < counts.len() { 1 } else { 2 };
        assert_eq!(
            (results.len(), namespaces.len()),
            (expected, expected),
            "{}",
            queries[index].0
        );
    }
}
