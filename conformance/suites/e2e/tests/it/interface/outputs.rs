//! Takes a sink through its states, and records what the program prints and serves in them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use turbopuffer_sim::{Fault, FaultRule};

use super::record::Record;
use super::{Site, commands_with};

/// The samples of each output.
#[derive(Default)]
struct Samples(BTreeMap<String, Vec<Value>>);

/// Whether the program is a release, which may lack some of today's commands and flags.
fn is_recording() -> bool {
    std::env::var_os("E2E_RECORD").is_some()
}

impl Samples {
    /// Adds the output of `COMMAND ARGUMENTS --json`, and returns its first value.
    async fn command(&mut self, site: &Site, command: &str, arguments: &str) -> Value {
        let ended = site.run(&format!("{command} {arguments} --json")).await;
        if is_recording() && ended.output.contains("try '--help'") {
            site.run(&format!("{command} {arguments}")).await;
            return Value::Null;
        }
        let values = ended
            .stdout
            .lines()
            .map(|line| line.parse::<Value>().expect(&ended.output));
        let values = Vec::from_iter(values);
        assert!(
            !values.is_empty(),
            "{command} {arguments}: {}",
            ended.output
        );
        for value in &values {
            // The first field that a line of `plan` has tells its kind.
            let mut kinds = ["warning", "mistake", "change"].into_iter();
            let kind = kinds.find(|kind| command == "plan" && value.get(kind).is_some());
            let kind = kind.map_or_else(String::new, |kind| format!("({kind}) "));
            self.add(format!("{command} --json {kind}"), value.clone());
        }
        values[0].clone()
    }

    fn add(&mut self, output: String, sample: Value) {
        self.0.entry(output).or_default().push(sample);
    }

    /// Adds what a running process shows of its sink.
    async fn state(&mut self, site: &Site) {
        for arguments in ["acme/s", "acme/s --server $SERVER"] {
            self.command(site, "status", arguments).await;
        }
        self.command(site, "sinks", "").await;
        let status = site.get("/api/v1/sinks/acme/s").await;
        let mut status: Value = status.parse().unwrap();
        // The schema describes the other fields, some of which depend on timing.
        let parts = status["parts"].take();
        self.add("response parts ".into(), parts);
    }
}

/// Returns the record of all JSON outputs, routes and metrics. `metrics` is the generated table of
/// metrics, which has the labels of those without a sample.
pub(super) async fn observe(metrics: &str) -> Record {
    let mut site = Site::new().await;
    let mut samples = Samples::default();
    let mut record = Record::default();
    let stopped = "acme/s --config-dir d";
    without_process(&site, &mut samples).await;
    let verified = format!("verify.interval = '1s'\n{}", site.sink("s"));
    site.write("d/sinks/acme/s.toml", &verified);
    samples.command(&site, "status", stopped).await;

    let host = site.serve().await;
    site.sql(&format!(
        "INSERT INTO t SELECT g, {} FROM generate_series(3, 3) g",
        Site::TOO_LARGE
    ))
    .await;
    site.tamper(
        "s",
        json!({ "patch_rows": [{ "id": "1", "v": "tampered" }] }),
    )
    .await;
    site.until("a dead letter and a difference", |status| {
        status["stored_dead_letters"]["stored"] == 1
            && status["last_verification"]["result"] == "differs"
    })
    .await;
    samples.state(&site).await;
    samples.command(&site, "status", "acme/s --rows").await;
    for command in ["verify", "logs", "checkpoint show"] {
        samples.command(&site, command, "acme/s").await;
    }
    for arguments in ["acme/s --row k=1", "acme/s --row k=3"] {
        samples.command(&site, "explain", arguments).await;
    }
    let resend = "acme/s --where k=2 --dry-run";
    samples.command(&site, "resend", resend).await;
    samples.command(&site, "resume", "acme/s").await;
    let letter = samples.command(&site, "dlq list", "acme/s").await;
    let shown = site.run(&format!("dlq show acme/s {}", letter["id"])).await;
    samples.add(
        "dlq show ".into(),
        shown.stdout.parse().expect(&shown.output),
    );
    record.add_routes(&site.get("/openapi.json").await.parse().unwrap());
    add_metrics(&mut record, &site.get("/metrics").await, metrics);

    site.write(
        "x2.toml",
        &format!("{}retired_grace = '2h'", site.sink("x")),
    );
    for (command, arguments) in [
        ("deploy", "--config x.toml --name acme/x"),
        ("deploy", "--config x2.toml --name acme/x"),
        ("rollback", "acme/x"),
        ("remove", "acme/x"),
    ] {
        samples
            .command(&site, command, &format!("{arguments} --server $SERVER"))
            .await;
    }

    site.write("d/sinks/acme/s.toml", "=");
    site.until("a refusal", |status| status["refused_change"].is_object())
        .await;
    samples.state(&site).await;
    site.write("d/sinks/acme/s.toml", &verified);
    site.until("an accepted file", |status| {
        status["refused_change"].is_null()
    })
    .await;

    let refusal = Fault {
        status: Some(403),
        ..Fault::default()
    };
    let mut rule = FaultRule {
        times: u64::MAX,
        ..FaultRule::next(refusal)
    };
    rule.matches.body = Some("refuse this".into());
    site.world.turbopuffer.add_faults([rule]);
    site.sql("INSERT INTO t VALUES (4, 'refuse this')").await;
    site.until("a failure", |status| status["stuck"].is_object())
        .await;
    samples.command(&site, "pause", "acme/s").await;
    samples.command(&site, "status --failure", "acme/s").await;
    samples.state(&site).await;

    host.kill_9().unwrap();
    samples.command(&site, "status", stopped).await;
    site.world.control().unwrap().stop();
    samples.command(&site, "status", stopped).await;

    let sampled = samples
        .0
        .keys()
        .filter_map(|output| output.split_once(" --"));
    let sampled = BTreeSet::from_iter(sampled.map(|(command, _)| command));
    if !is_recording() {
        assert_eq!(
            sampled,
            commands_with("--json"),
            "each JSON output needs a sample"
        );
    }
    for (output, samples) in &samples.0 {
        record.add_samples(output, &Vec::from_iter(samples));
    }
    record
}

async fn without_process(site: &Site, samples: &mut Samples) {
    site.shell("cp -r d new && mv new/sinks/acme/s.toml new/sinks/acme/added.toml")
        .await
        .assert_clean();
    site.write("d/sinks/acme/c.toml", &site.sink("c"));
    let changed = format!("{}id_type = 'uint'", site.sink("c"));
    site.write("new/sinks/acme/c.toml", &changed);
    site.write("new/sinks/acme/bad.toml", "=");
    for arguments in ["--config-dir d", "--config-dir d --from new"] {
        samples.command(site, "plan", arguments).await;
    }
    std::fs::remove_file(site.world.file("d/sinks/acme/c.toml")).unwrap();
    for (command, arguments) in [
        ("check", ""),
        ("inspect", "turbopuffer --config mz-wasm-sink.toml"),
        (
            "test",
            "turbopuffer --config mz-wasm-sink.toml --target turbopuffer --only changes/lost@1",
        ),
        ("demo", ""),
    ] {
        samples.command(site, command, arguments).await;
    }
}

fn add_metrics(record: &mut Record, exposition: &str, table: &str) {
    for family in exposition.split("# TYPE ").skip(1) {
        let (name, ty) = family.lines().next().unwrap().split_once(' ').unwrap();
        record.add(&format!("metric {name}"), ty);
        let series = family.lines().filter_map(|line| line.split_once('{'));
        let pairs = series.flat_map(|(_, labels)| labels.split(','));
        let mut labels = Vec::from_iter(pairs.filter_map(|pair| Some(pair.split_once('=')?.0)));
        if labels.is_empty() {
            let starts = ["", "_total"].map(|suffix| format!("| `{name}{suffix}` |"));
            let row = table
                .lines()
                .find(|row| starts.iter().any(|start| row.starts_with(start)));
            labels.extend(
                row.expect(name)
                    .split('|')
                    .nth(2)
                    .unwrap()
                    .split('`')
                    .skip(1)
                    .step_by(2),
            );
        }
        for label in labels {
            record.add(&format!("metric {name} {label}"), "label");
        }
    }
}
