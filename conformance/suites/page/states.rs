//! Every documented state, as the CLI, the API, the page, the metrics and a `Sink` resource show it.
//!
//! Some states take minutes to reach, so the sinks here get their workers' notices from the table, on
//! a paused clock. `admin::status` in the end-to-end tests covers real workers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use mz_sink_admin::{Access, Admin, Fleet, RecentLog, Record, Scope, SinkInfo, Token, serve_tcp};
use mz_sink_core::batch::{Failure, SinkError};
use mz_sink_core::ledger::GapCause;
use mz_sink_core::release::Start;
use mz_sink_core::session::{Notice, Outcome, SessionError};
use mz_sink_health::{Activity, StuckReason};
use mz_sink_message::Message;
use serde_json::Value;

use crate::{Hostile, TOKEN};

const MANUAL: &str = include_str!("../../../host/docs/operations.md");

/// How long before the test each sink last committed.
const LAG: Duration = Duration::from_secs(90 * 60);

/// The message of the target's error, and its advice.
const ERROR: &str = "the disk is full";
const ADVICE: &str = "free some space";

#[derive(Clone, Copy)]
enum Step {
    /// A worker starts.
    Begin,
    /// It resumes from a commit that is [`LAG`] old.
    Resume,
    /// The sink commits, without catching up.
    Commit,
    Snapshot,
    /// A quarter of the snapshot or batch is written.
    Load,
    Queue,
    StandBy,
    /// Changes wait.
    Buffer,
    Retry,
    /// The worker ends with the target's error.
    Fail,
    /// The worker ends after retrying an error that has no advice of its own.
    ExhaustRetries,
    /// The worker ends because it cannot resume.
    FailWithoutHistory,
    AutomaticRestart,
    OperatorRestart,
    /// The retained history no longer reaches the last commit.
    Expire,
    /// The sink can resync.
    CloseGaps,
    /// The supervisor sets a state.
    Is(Activity),
}

struct Case {
    name: &'static str,
    steps: &'static [Step],
    /// Seconds between the steps and the checks.
    age: u64,
    state: &'static str,
    stuck: Option<&'static str>,
    is_ready: bool,
    has_lag: bool,
    /// The state that people see.
    health: &'static str,
    /// The reason of `Ready`, and the other condition that is true besides `Accepted`.
    kubernetes: (&'static str, Option<&'static str>),
    /// The problem and the next step, which the CLI and the page show exactly once.
    says: &'static [&'static str],
}

const RECONCILING: Option<&str> = Some("Reconciling");
const STALLED: Option<&str> = Some("Stalled");

#[rustfmt::skip]
fn cases() -> Vec<Case> {
    use Activity::{Failed, Finished, Paused, Restarting, Starting};
    use Step::*;
    let base = Case { name: "", steps: &[], age: 0, state: "", stuck: None, is_ready: false, has_lag: true, health: "", kubernetes: ("", None), says: &[] };
    vec![
        Case { name: "waiting", state: "waiting", has_lag: false, health: "behind", kubernetes: ("Waiting", RECONCILING), ..base },
        Case { name: "crowded", age: 60, state: "waiting", stuck: Some("crowded"), has_lag: false, health: "stuck", kubernetes: ("Crowded", STALLED), says: &["no capacity", "in serve.toml"], ..base },
        Case { name: "starting", steps: &[Is(Starting)], state: "starting", has_lag: false, health: "behind", kubernetes: ("Starting", RECONCILING), ..base },
        Case { name: "queued", steps: &[Begin, Resume, Queue], age: 3600, state: "queued", health: "behind", kubernetes: ("Queued", RECONCILING), ..base },
        Case { name: "snapshot", steps: &[Begin, Snapshot, Load], state: "snapshot", has_lag: false, health: "behind", kubernetes: ("Snapshot", RECONCILING), ..base },
        Case { name: "running", steps: &[Begin, Resume], state: "running", is_ready: true, health: "behind", kubernetes: ("Ready", None), ..base },
        Case { name: "retrying", steps: &[Begin, Resume, Commit, Load, Retry], age: 59, state: "running", is_ready: true, health: "behind", kubernetes: ("Ready", None), says: &[ERROR, ADVICE], ..base },
        Case { name: "failing", steps: &[Begin, Resume, Commit, Retry], age: 60, state: "running", stuck: Some("failing"), health: "stuck", kubernetes: ("Failing", STALLED), says: &[ERROR, ADVICE], ..base },
        Case { name: "inherited", steps: &[Begin, Resume, Retry], state: "running", stuck: Some("failing"), health: "stuck", kubernetes: ("Failing", STALLED), says: &[ERROR, ADVICE], ..base },
        Case { name: "taken-over", steps: &[Begin, Resume, Commit, Retry, StandBy], age: 60, state: "standing-by", stuck: Some("failing"), health: "stuck", kubernetes: ("Failing", STALLED), says: &[ERROR, ADVICE], ..base },
        Case { name: "silent", steps: &[Begin, Resume], age: 300, state: "running", stuck: Some("silent"), health: "stuck", kubernetes: ("Silent", STALLED), says: &["sent nothing", "has a replica"], ..base },
        Case { name: "slow", steps: &[Begin, Resume, Buffer], age: 600, state: "running", stuck: Some("slow"), health: "stuck", kubernetes: ("Slow", STALLED), says: &["committed nothing", "check its target"], ..base },
        Case { name: "standing-by", steps: &[Begin, Resume, StandBy], age: 3600, state: "standing-by", health: "running", kubernetes: ("StandingBy", RECONCILING), ..base },
        Case { name: "paused", steps: &[Begin, Resume, Is(Paused)], age: 3600, state: "paused", health: "paused", kubernetes: ("Paused", None), ..base },
        Case { name: "restarting", steps: &[Begin, Resume, Fail, Is(Restarting)], state: "restarting", stuck: Some("failing"), health: "stuck", kubernetes: ("Restarting", STALLED), says: &[ERROR, ADVICE], ..base },
        Case { name: "exhausted", steps: &[Begin, Resume, ExhaustRetries, Is(Restarting)], state: "restarting", stuck: Some("failing"), health: "stuck", kubernetes: ("Restarting", STALLED), says: &[ERROR, "recovers by itself"], ..base },
        Case { name: "restarted", steps: &[Begin, Resume, Fail, Is(Restarting), AutomaticRestart, Begin, Resume], state: "running", stuck: Some("failing"), health: "stuck", kubernetes: ("Failing", STALLED), says: &[ERROR, ADVICE], ..base },
        Case { name: "failed", steps: &[Begin, Resume, Fail, Is(Failed)], state: "failed", stuck: Some("failed"), health: "failed", kubernetes: ("Failed", STALLED), says: &[ERROR, ADVICE, "restart it"], ..base },
        Case { name: "failed-snapshot", steps: &[Begin, Snapshot, Load, Fail, Is(Failed)], state: "failed", stuck: Some("failed"), has_lag: false, health: "failed", kubernetes: ("Failed", STALLED), says: &[ERROR, ADVICE], ..base },
        Case { name: "lost", steps: &[Begin, Resume, FailWithoutHistory, Is(Failed)], state: "failed", stuck: Some("history-lost"), health: "failed", kubernetes: ("HistoryLost", STALLED), says: &["has lost its history", "mz-wasm-sink resnapshot acme/lost"], ..base },
        Case { name: "lost-restarted", steps: &[Begin, Resume, FailWithoutHistory, Is(Failed), OperatorRestart, Begin, Resume], state: "running", stuck: Some("history-lost"), health: "stuck", kubernetes: ("HistoryLost", STALLED), says: &["has lost its history", "resnapshot acme/lost-restarted"], ..base },
        Case { name: "lost-snapshot", steps: &[Begin, Resume, Expire, FailWithoutHistory, Is(Failed), OperatorRestart, Begin, Snapshot], age: 120, state: "snapshot", health: "behind", kubernetes: ("Snapshot", RECONCILING), ..base },
        Case { name: "expired", steps: &[Begin, Resume, Expire, Is(Paused)], state: "paused", stuck: Some("history-lost"), health: "stuck", kubernetes: ("HistoryLost", STALLED), says: &["last commit is lost", "resnapshot acme/expired"], ..base },
        Case { name: "expired-resyncs", steps: &[CloseGaps, Begin, Resume, Expire, Is(Paused)], state: "paused", health: "paused", kubernetes: ("Paused", None), ..base },
        Case { name: "finished", steps: &[Begin, Resume, Is(Finished)], age: 3600, state: "finished", is_ready: true, has_lag: false, health: "stopped", kubernetes: ("Ready", None), ..base },
    ]
}

fn apply(record: &Record, step: Step) {
    let progress = &record.progress;
    let object = "orders".to_owned();
    let error = SinkError::Retryable(Failure {
        code: "full".into(),
        message: Message::new(ERROR).advise(ADVICE),
        retry_after_ms: None,
    });
    let error = SessionError::of_sink("write", error);
    let committed = (UNIX_EPOCH.elapsed().unwrap() - LAG).as_millis() as u64;
    match step {
        Step::Begin => {
            record.works(SinkInfo::default(), Arc::default());
            record.rollout_started(0);
        }
        Step::Resume => {
            progress.set(Some(committed), None, 0, 0);
            let start = Start::Resume(committed);
            progress.told(&Notice::Subscribing { object, start });
        }
        Step::Commit => progress.told(&Notice::Committed {
            rows: 0,
            bytes: 0,
            frontier: committed,
        }),
        Step::Snapshot => {
            let start = Start::Snapshot;
            progress.told(&Notice::Subscribing { object, start });
        }
        Step::Load => progress.set_loading(Some((250, 1000))),
        Step::Queue => std::mem::forget(progress.queue()),
        Step::StandBy => progress.told(&Notice::StandingBy {
            epoch: 2,
            // The lag grows with the wall clock, which is not paused.
            patience: 2 * LAG,
        }),
        Step::Buffer => progress.set(None, None, 100, 0),
        Step::Retry => progress.told(&Notice::Retrying {
            error,
            wait: Duration::ZERO,
            failures: 1,
            is_first: false,
        }),
        Step::Fail => progress.end(&Outcome::Failed(error)),
        Step::ExhaustRetries => progress.end(&Outcome::Failed(SessionError::RetriesSpent {
            last: Box::new(SessionError::CheckpointStore(ERROR.into())),
            tries: 3,
            committed: Some(committed),
        })),
        Step::FailWithoutHistory => {
            let cause = GapCause::HistoryLost;
            progress.end(&Outcome::Failed(SessionError::NoLedger { object, cause }));
        }
        Step::AutomaticRestart => progress.restarts_automatically(false),
        Step::OperatorRestart => progress.forget_failures(),
        Step::Expire => progress.told(&Notice::Margin {
            object,
            margin_ms: -1000,
            is_low: true,
        }),
        Step::CloseGaps => progress.set_closes_gaps(true),
        Step::Is(activity) => record.is(activity),
    }
}

/// The first column of the table in a section of the manual.
fn documented(heading: &str) -> BTreeSet<&'static str> {
    let (_, section) = MANUAL.split_once(&format!("## {heading}\n")).unwrap();
    let lines = section.lines().take_while(|line| !line.starts_with('#'));
    let names = lines.filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    names.collect()
}

/// What each interface shows of all sinks.
struct Shown {
    api: Value,
    /// The status code of each sink's readiness check.
    probes: Vec<u16>,
    metrics: String,
    table: String,
    json_lines: String,
    page: Value,
}

/// Runs on a runtime of its own, whose clock is not paused.
#[tokio::main(flavor = "current_thread")]
async fn look(url: &str, names: &[&str]) -> Shown {
    let _ = mz_sink_connect::tls::crypto_provider().install_default();
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let get = async |path: &str| {
        let request = client.get(format!("{url}{path}")).bearer_auth(TOKEN);
        request.send().await.unwrap()
    };
    let folder = e2e::folder().unwrap();
    let sinks = async |flags: &[&str]| {
        let words = ["sinks", "--url", url]
            .into_iter()
            .chain(flags.iter().copied());
        let words: Vec<_> = words.map(AsRef::as_ref).collect();
        let command = e2e::Host::start_in(&words, folder.path(), &[("MZ_WASM_SINK_TOKEN", TOKEN)]);
        let ended = command.unwrap().end(e2e::PATIENCE).await.unwrap();
        ended.assert_clean()
    };
    let mut probes = Vec::new();
    for name in names {
        let response = get(&format!("/sinks/acme/{name}/readyz")).await;
        probes.push(response.status().as_u16());
    }
    let page = crate::browse("states.mjs", &[url, TOKEN]).await;
    Shown {
        api: get("/api/v1/sinks").await.json().await.unwrap(),
        probes,
        metrics: get("/metrics").await.text().await.unwrap(),
        table: sinks(&[]).await,
        json_lines: sinks(&["--json"]).await,
        page: serde_json::from_str(&page).unwrap(),
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Node and Chromium"]
async fn every_documented_state_reads_the_same_everywhere() {
    let mut cases = cases();
    let states: BTreeSet<_> = cases.iter().map(|case| case.state).collect();
    assert_eq!(states, documented("Activities"));
    let activities = Activity::ALL.into_iter();
    assert_eq!(states, activities.map(Activity::name).collect());
    assert!(
        cases
            .iter()
            .all(|case| documented("States").contains(case.health))
    );
    let reasons: BTreeSet<_> = cases.iter().filter_map(|case| case.stuck).collect();
    assert!(reasons.is_subset(&documented("When a sink is stuck")));
    assert_eq!(reasons, StuckReason::ALL.map(StuckReason::code).into());

    cases.sort_by_key(|case| std::cmp::Reverse(case.age));
    let fleet = Fleet::default();
    let mut records = Vec::new();
    for (index, case) in cases.iter().enumerate() {
        let name = format!("acme/{}", case.name).parse().unwrap();
        let record = Record::new(name, case.name.into(), false);
        case.steps.iter().for_each(|step| apply(&record, *step));
        fleet.add(record.clone());
        records.push(record);
        let next_age = cases.get(index + 1).map_or(0, |next| next.age);
        tokio::time::advance(Duration::from_secs(case.age - next_age)).await;
    }
    let resources = records
        .iter()
        .map(|record| mz_sink_kubernetes::sink_status(record));
    let resources: Vec<_> = resources.collect();

    let access = Access::default();
    access.set(vec![Token::new("ops", Scope::Operator, TOKEN).unwrap()]);
    let log = RecentLog::default();
    let admin = Admin::new(fleet, access, log, Vec::new(), Arc::new(Hostile));
    let server = serve_tcp(admin, "127.0.0.1:0".parse().unwrap());
    let server = server.await.unwrap();
    let url = server.address.clone();
    let names: Vec<_> = cases.iter().map(|case| case.name).collect();
    // The paused clock does not advance by itself while a blocking task runs.
    let shown = tokio::task::spawn_blocking(move || look(&url, &names));
    let shown = shown.await.unwrap();

    for (index, case) in cases.iter().enumerate() {
        println!("checking {}", case.name);
        let lines = shown.json_lines.lines();
        let lines = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
        case.check_json(&lines.collect());
        case.check_json(&shown.api);
        let is_current = case.is_ready && case.health != "behind";
        assert_eq!(shown.probes[index], if is_current { 200 } else { 503 });
        case.check_table(&shown.table);
        case.check_metrics(&shown.metrics);
        case.check_page(&shown.page[format!("acme/{}", case.name)]);
        case.check_resource(&resources[index]);
    }
}

impl Case {
    fn is_lost(&self) -> bool {
        self.stuck == Some("history-lost")
    }

    fn check_json(&self, sinks: &Value) {
        let mut sinks = sinks.as_array().unwrap().iter();
        let sink = sinks.find(|sink| sink["sink"] == self.name).unwrap();
        assert_eq!(sink["state"], self.state);
        assert_eq!(sink["health"]["state"], self.health);
        assert_eq!(sink["stuck"]["code"].as_str(), self.stuck);
        assert_eq!(sink["is_ready"], self.is_ready);
        self.check_lag(sink["lag_ms"].as_f64().map(|ms| ms / 1000.0));
        if self.is_lost() {
            assert!(sink["history_left_ms"].as_i64().unwrap() < 0, "{sink}");
        }
    }

    fn check_lag(&self, seconds: Option<f64>) {
        let is_true = seconds.map(|seconds| seconds >= LAG.as_secs_f64());
        assert_eq!(is_true, self.has_lag.then_some(true), "{seconds:?}");
    }

    fn check_text(&self, text: &str) {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in self.says {
            assert_eq!(text.matches(part).count(), 1, "{part:?} in {text}");
        }
    }

    fn check_table(&self, table: &str) {
        let mut entries = table.split("\nacme/");
        let entry = entries.find(|entry| entry.starts_with(&format!("{} ", self.name)));
        let entry = entry.unwrap();
        let (row, problem) = entry.split_once('\n').unwrap_or((entry, ""));
        let cells: Vec<_> = row.split_whitespace().collect();
        assert_eq!(cells[1], self.health);
        assert_eq!(cells[2] != "-", self.has_lag, "{row}");
        self.check_text(problem);
        if self.name == "retrying" {
            assert_eq!(problem.matches("retrying").count(), 1, "{entry}");
        }
        if let Some(reason) = self.stuck {
            assert!(problem.contains(&format!("  {reason}: ")), "{entry}");
        }
        if self.is_lost() {
            let advice = problem.replace(self.name, "");
            assert!(
                row.ends_with("gone") && !advice.contains("restart"),
                "{entry}"
            );
        }
    }

    fn check_metrics(&self, metrics: &str) {
        let series = |family: &str| -> Vec<&str> {
            let prefix = format!("mz_sink_{family}{{tenant=\"acme\",sink=\"{}\"", self.name);
            let lines = metrics.lines();
            lines
                .filter_map(|line| line.strip_prefix(&prefix))
                .collect()
        };
        assert_eq!(
            series("state"),
            [format!(",state=\"{}\"}} 1.0", self.state)]
        );
        assert_eq!(
            series("health"),
            [format!(",state=\"{}\"}} 1.0", self.health)]
        );
        let (reason, value) = self.stuck.map_or(("none", 0), |reason| (reason, 1));
        assert_eq!(
            series("stuck"),
            [format!(",reason=\"{reason}\"}} {value}.0")]
        );
        let value = |family| Some(series(family).first()?.strip_prefix("} ")?.parse().unwrap());
        self.check_lag(value("lag_seconds"));
        let ratio = matches!(self.name, "snapshot" | "retrying").then_some(0.25);
        assert_eq!(value("snapshot_progress_ratio"), ratio);
    }

    fn check_page(&self, page: &Value) {
        assert_eq!(page["label"], self.health);
        assert_eq!(page["look"] == "bad", self.stuck.is_some());
        assert_eq!(page["behind"], if self.has_lag { "1 h" } else { "–" });
        let dialog = page["dialog"].as_str().unwrap();
        self.check_text(dialog);
        if self.stuck.is_some() {
            assert_eq!(dialog.matches("Next step: ").count(), 1, "{dialog}");
        }
        for (label, case) in [("Snapshot", "snapshot"), ("Batch", "retrying")] {
            let has_progress = dialog.contains(&format!("{label}: 250 of 1,000 rows"));
            assert_eq!(has_progress, self.name == case, "{dialog}");
        }
        if self.is_lost() {
            assert_eq!(page["advised"], "New snapshot");
            assert_eq!(page["history"], "gone");
        }
    }

    fn check_resource(&self, status: &Value) {
        assert_eq!(status["state"], self.state);
        let conditions = status["conditions"].as_array().unwrap();
        let ready = conditions
            .iter()
            .find(|condition| condition["type"] == "Ready")
            .unwrap();
        assert_eq!(ready["reason"], self.kubernetes.0, "{status}");
        let holding = conditions
            .iter()
            .filter(|condition| condition["status"] == "True");
        let holding: BTreeSet<_> = holding
            .filter_map(|condition| condition["type"].as_str())
            .collect();
        let ready = self.is_ready.then_some("Ready");
        let healthy = conditions
            .iter()
            .find(|condition| condition["type"] == "Healthy")
            .unwrap();
        assert_eq!(
            healthy["reason"].as_str().unwrap().to_lowercase(),
            self.health
        );
        let healthy = (self.health == "running").then_some("Healthy");
        let expected = [Some("Accepted"), ready, healthy, self.kubernetes.1];
        assert_eq!(
            holding,
            expected.into_iter().flatten().collect(),
            "{status}"
        );
    }
}
