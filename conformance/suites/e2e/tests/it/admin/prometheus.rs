//! The metrics, the alert rules and the dashboard in a real Prometheus.

use std::process::{Child, Command, Stdio};

use e2e::{Directory, Wait};
use serde_json::Value;

use super::{TOKEN, address, client};

pub(crate) const ALERTS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../host/deploy/monitoring/alerts.yaml"
);
const DASHBOARD: &str = include_str!("../../../../../../host/deploy/monitoring/grafana.json");
const GUIDE: &str = include_str!("../../../../../../host/docs/operations.md");

/// Ends Prometheus.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) fn promtool(arguments: &[&str]) -> String {
    let output = Command::new("promtool").args(arguments).output();
    let output = output.expect("promtool is missing: run `cargo xtask setup`");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {text}{errors}");
    text
}

/// Starts Prometheus on a free port. Another test can take the port in between.
async fn start(directory: &Directory) -> (String, Server) {
    let config = directory.path("prometheus.yaml");
    let storage = directory.path("data");
    let mut wait = Wait::new("Prometheus to be ready");
    loop {
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = port.local_addr().unwrap().to_string();
        drop(port);
        let child = Command::new("prometheus")
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", storage.display()))
            .arg(format!("--web.listen-address={address}"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let mut server = Server(child.unwrap());
        while server.0.try_wait().unwrap().is_none() {
            let ready = client().get(format!("http://{address}/-/ready")).send();
            if ready.await.is_ok_and(|answer| answer.status().is_success()) {
                return (address, server);
            }
            wait.pending(()).await.unwrap();
        }
    }
}

/// The queries of the dashboard, for all sinks.
pub(crate) fn panels() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries = targets.map(|target| target["expr"].as_str().unwrap());
    let for_all = |query: &str| {
        let variables = ["$job", "$namespace", "$tenant", "$sink"].iter();
        variables.fold(query.to_owned(), |query, name| query.replace(name, ".*"))
    };
    queries.map(for_all).collect()
}

/// The names and the queries of the alerts.
fn alerts() -> Vec<(String, String)> {
    let text = std::fs::read_to_string(ALERTS).unwrap();
    let value = |line: &str, name: &str| Some(line.trim().strip_prefix(name)?.trim().to_owned());
    let names = text.lines().filter_map(|line| value(line, "- alert:"));
    let queries = text.lines().filter_map(|line| value(line, "expr:"));
    names.zip(queries).collect()
}

#[test]
#[ignore = "needs Prometheus"]
fn every_alert_has_a_part_in_the_guide() {
    let alerts = alerts();
    assert!(alerts.len() >= 6);
    for (name, _) in alerts {
        assert!(GUIDE.contains(&format!("### {name}\n")), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn every_query_has_an_answer_in_a_real_prometheus() {
    promtool(&["check", "rules", ALERTS]);
    let directory = Directory::new(2).await.unwrap();
    directory.write("token", TOKEN).unwrap();
    let settings = "[admin]\nlisten = '127.0.0.1:0'\ntokens.prometheus.file = 'token'";
    directory.write("serve.toml", settings).unwrap();
    directory.write("sinks/acme/bad.toml", "sour").unwrap();
    let mut host = directory.serve(&[]).unwrap();
    for sink in 0..4 {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    let address = address(&host).await;
    let address = address.strip_prefix("http://").unwrap();

    let token = directory.path("token");
    let config = format!(
        "global: {{ scrape_interval: 200ms, scrape_timeout: 200ms }}\n\
         scrape_configs:\n\
         - job_name: sinks\n\
         \x20 authorization: {{ credentials_file: '{}' }}\n\
         \x20 static_configs: [{{ targets: ['{address}'] }}]\n",
        token.display()
    );
    directory.write("prometheus.yaml", &config).unwrap();
    let (server, _running) = start(&directory).await;

    let url = format!("http://{server}");
    let ask = async |query: &str, time: &str| {
        let query = [("query", query), ("time", time)];
        let url = reqwest::Url::parse_with_params(&format!("{url}/api/v1/query"), query).unwrap();
        let answer = client()
            .get(url)
            .send()
            .await
            .ok()?
            .json::<Value>()
            .await
            .ok()?;
        assert_eq!(answer["status"], "success", "{query:?}: {answer}");
        answer["data"]["result"].as_array().cloned()
    };
    // Rates need several readings. A scrape that times out makes all series stale, so the queries
    // below are evaluated at the time of one that has succeeded.
    let scraped =
        "timestamp(mz_sink_commits_total) and count_over_time(mz_sink_commits_total[1m]) >= 5";
    let mut wait = Wait::new("five scrapes of each sink");
    let time = loop {
        match ask(scraped, "").await {
            Some(sinks) if sinks.len() >= 4 => break sinks[0]["value"][1].clone(),
            sinks => wait.pending_on(&mut host, sinks).await.unwrap(),
        }
    };
    let time = time.as_str().unwrap();
    // These are about what has not happened here.
    let may_be_empty = ["retries", "dead_letters", "history_left"];
    for query in panels() {
        let found = ask(&query, time).await.unwrap().len();
        let is_sure = !may_be_empty.iter().any(|part| query.contains(part));
        assert!(found > 0 || !is_sure, "{query} finds nothing");
    }
    for (name, query) in alerts() {
        let found = ask(&query, time).await.unwrap().len();
        // The file with a mistake is the only trouble.
        assert_eq!(found, usize::from(name == "MzSinkStuck"), "{name}: {query}");
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn an_alert_fires_when_the_processes_are_gone() {
    let folder = e2e::folder().unwrap();
    let series = |name: &str, job: &str, instance: &str, values: &str| {
        let series = format!("{name}{{job='{job}',instance='{instance}'}}");
        serde_json::json!({ "series": series, "values": values })
    };
    let mut input = vec![series("up", "unrelated", "a", "0x60")];
    for (job, instance, up) in [
        ("deleted", "a", "1x5 stale"),
        ("crashed", "a", "1x5 0x60"),
        ("crashed", "b", "1x60"),
        ("replaced", "a", "1x5 stale"),
        ("replaced", "b", "1x60"),
    ] {
        input.push(series("up", job, instance, up));
        input.push(series("mz_sink_commits_total", job, instance, "1x5 stale"));
    }
    let firing = ["crashed", "deleted"]
        .map(|job| serde_json::json!({ "labels": format!("{{job='{job}'}}"), "value": 1 }));
    let check = serde_json::json!({
        "expr": "count by (job) (ALERTS{alertname='MzSinkDown',alertstate='firing'})",
        "eval_time": "30m",
        "exp_samples": firing,
    });
    let test = serde_json::json!({
        "rule_files": [ALERTS],
        "tests": [{ "interval": "1m", "input_series": input, "promql_expr_test": [check] }],
    });
    let path = folder.path().join("test.json");
    std::fs::write(&path, test.to_string()).unwrap();
    promtool(&["test", "rules", path.to_str().unwrap()]);
}
