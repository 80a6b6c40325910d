//! `resend --where` sends the current rows that match, and nothing else.

use std::sync::Arc;

use e2e::{Host, PATIENCE};
use serde_json::json;
use turbopuffer_sim::{Fault, FaultRule};

use super::Site;

const RESEND: &str = "resend --where \"customer = 7\" --yes";

/// A part of the statement that reads the whole view, which a resend of many rows runs after its claim.
const CLAIMED_READ: &str = "(KEY (\"k\")) WITH (PROGRESS) AS OF";

impl Site {
    /// Starts `line`, and returns once Materialize holds its statement that contains `part`.
    async fn start_held(&self, line: &str, part: &str) -> Host {
        let count = || {
            let statements = self.control.statements();
            statements.iter().filter(|sql| sql.contains(part)).count()
        };
        let before = count();
        self.control.hold_statements(Some(part));
        let mut command = self.start(line);
        command
            .until("a held read", async |_| count() > before)
            .await;
        command
    }

    /// Adds rows of a customer, whose keys begin at `first`.
    async fn insert_many(&self, first: u32, count: u32, customer: u32) {
        let rows = (first..first + count).map(|k| format!("({k}, {customer}, 'many')"));
        let rows = Vec::from_iter(rows).join(",");
        self.sql(&format!("INSERT INTO $ VALUES {rows}")).await;
    }
}

async fn writes_only_the_matching_rows(mut site: Site) {
    site.catch_up().await;
    site.skip(&[
        "UPDATE $ SET v = 'new' WHERE k IN (1, 4)",
        "INSERT INTO $ VALUES (6, 7, 'f')",
    ])
    .await;
    let counted = site.json("resend --where \"customer = 7\" --dry-run").await;
    assert_eq!(
        (&counted["selected"], &counted["sent"]),
        (&json!(4), &json!(0))
    );
    let unconfirmed = site.run("resend --where \"customer = 7\"").await;
    assert_ne!(unconfirmed.code, Some(0));
    assert_eq!(site.json("explain --row k=6").await["verdict"], "missing");

    site.run(RESEND).await.assert(0, &["sent 4 rows"]);
    let verified = site.run("verify --json").await;
    let verified: serde_json::Value = serde_json::from_str(&verified.stdout).unwrap();
    let view = &verified["views"][0];
    assert_eq!(view["equal"], 5, "{verified}");
    assert_eq!(
        view["differences"][0]["key"],
        json!({ "k": "4" }),
        "{verified}"
    );
    let period = site.run("resend --since 1h --yes").await;
    period.assert(2, &["--since needs an event sink"]);
}

/// Changes the selected keys before a resend's claim and during it, and kills it with that claim.
async fn survives_changes_and_a_kill(site: &Site) -> Host {
    site.insert_many(100, 120, 7).await;
    let mut worker = site.start("run");
    site.committed(&mut worker).await;

    let resend = site.start_held(RESEND, "\"customer\" = 7").await;
    site.sql("UPDATE $ SET v = 'changed' WHERE k = 1").await;
    site.sql("DELETE FROM $ WHERE k = 2").await;
    site.committed(&mut worker).await;
    site.control.hold_statements(None);
    let ended = resend.end(PATIENCE).await.unwrap();
    ended.assert(0, &["sent 122 rows"]);

    site.committed(&mut worker).await;
    let resend = site.start_held(RESEND, CLAIMED_READ).await;
    site.sql("UPDATE $ SET v = 'again' WHERE k = 1").await;
    site.sql("DELETE FROM $ WHERE k = 3").await;
    resend.kill_9().unwrap();
    site.control.hold_statements(None);
    site.run(RESEND).await.assert(0, &["sent 122 rows"]);
    site.committed(&mut worker).await;
    worker
}

/// Kills a resend whose write the target has received, and changes its keys before that is applied.
/// `delay` makes the target wait with the next write of rows, and `is_waiting` tells when it does.
async fn survives_a_kill_within_its_write(
    site: &Site,
    delay: impl FnOnce(),
    is_waiting: impl Fn() -> bool,
) {
    site.insert_many(100, 120, 7).await;
    site.catch_up().await;
    let mut resend = site.start_held(RESEND, CLAIMED_READ).await;
    delay();
    site.control.hold_statements(None);
    resend.until("its write", async |_| is_waiting()).await;
    resend.kill_9().unwrap();
    site.sql("UPDATE $ SET v = 'changed' WHERE k = 1").await;
    site.sql("DELETE FROM $ WHERE k = 2").await;
    // A command takes the sink from the killed one at once, while a worker would wait for a minute.
    let other = site.run("resend --where \"customer = 8\" --yes").await;
    other.assert(0, &["sent 2 rows"]);
    site.catch_up().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_late_write_of_a_killed_resend_undoes_no_change_in_a_keyed_sink() {
    let site = Site::keyed().await;
    let target = &site.world.turbopuffer;
    let mut rule = FaultRule::next(Fault {
        hold: true,
        ..Fault::default()
    });
    rule.matches.body = Some("many".into());
    survives_a_kill_within_its_write(&site, || target.add_faults([rule]), || target.held() > 0)
        .await;
    target.clear_faults();
    test_wait::until("the late write", async || target.held() == 0).await;
    site.catch_up().await;
    site.run("verify").await.assert(0, &["matches"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_late_write_of_a_killed_resend_undoes_no_change_in_a_custom_sink() {
    let site = Site::custom().await;
    let target: &Arc<kv_sim::Server> = site.target.downcast_ref().unwrap();
    let rule = kv_sim::FaultRule::next_change(kv_sim::Fault::Delay { ms: 3000 });
    survives_a_kill_within_its_write(&site, || target.add_faults([rule]), || target.faulted() > 0)
        .await;
    site.run("verify").await.assert(0, &["matches"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_keyed_sink_writes_only_the_matching_rows() {
    writes_only_the_matching_rows(Site::keyed().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_keyed_sink_survives_changes_and_a_kill() {
    let site = Site::keyed().await;
    let _worker = survives_changes_and_a_kill(&site).await;
    site.run("verify").await.assert(0, &["matches"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_custom_sink_writes_only_the_matching_rows_and_survives_a_kill() {
    writes_only_the_matching_rows(Site::custom().await).await;
    let site = Site::custom().await;
    let _worker = survives_changes_and_a_kill(&site).await;
    site.run("verify").await.assert(0, &["matches"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_event_sink_survives_changes_and_a_kill() {
    let site = Site::events("").await;
    let _worker = survives_changes_and_a_kill(&site).await;
    let mut changes = Vec::from_iter(site.take_events().into_iter().map(|event| event.change));
    changes.retain(|change| !change.ends_with("many"));
    let of_key = |key: char| Vec::from_iter(changes.iter().filter(|change| change.contains(key)));
    assert_eq!(
        of_key('1'),
        ["1=a", "1=changed", "1=changed", "1=changed", "1=again"]
    );
    assert_eq!(of_key('2'), ["2=b", "-2"]);
    assert_eq!(of_key('3'), ["3=c", "3=c", "3=c", "-3"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_receiver_gets_one_request_for_each_matching_row() {
    for settings in ["", "sink.event_format = 'before-after'"] {
        let site = Site::events(settings).await;
        site.insert_many(100, 97, 7).await;
        site.insert_many(1000, 400, 9).await;
        site.catch_up().await;
        site.take_events();
        assert_eq!(site.json(RESEND).await["sent"], 100);
        let events = site.take_events();
        assert_eq!(events.len(), 100);
        assert!(
            events
                .iter()
                .all(|event| event.body.contains("\"customer\":7"))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_row_fails_the_command_and_a_quota_ends_it() {
    let mut site = Site::events("").await;
    site.catch_up().await;
    site.take_events();
    site.refuse("\"v\":\"b\"", 422);
    let ended = site.run(RESEND).await;
    ended.assert(1, &["sent 2 rows", "1 row left: the sink rejected it"]);
    assert_eq!(site.take_changes(), ["1=a", "3=c"]);

    site.config += "limits.http_rate = '1/day'";
    site.run(RESEND).await.assert(1, &["sent 1 of 3 rows"]);
    assert_eq!(site.take_changes(), ["1=a"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_signal_ends_the_selection_and_nothing_is_sent() {
    let site = Site::events("").await;
    site.catch_up().await;
    site.take_events();
    let resend = site.start_held(RESEND, "\"customer\" = 7").await;
    resend.terminate().unwrap();
    let ended = resend.end(PATIENCE).await.unwrap();
    ended.assert(1, &["the resend was interrupted"]);
    assert_eq!(site.take_events(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_reads_no_other_object_and_adds_no_statement() {
    let site = Site::keyed().await;
    site.catch_up().await;
    for (condition, error) in [
        ("k IN (SELECT k FROM other)", "the condition needs a number"),
        (
            "k = 1; DROP TABLE other",
            "the condition needs AND, OR or its end",
        ),
        ("k = 'secret'", "Materialize cannot read these rows"),
    ] {
        let ended = site
            .run(&format!("resend --yes --where \"{condition}\""))
            .await;
        ended.assert(2, &[error]);
        assert!(!ended.output.contains("secret'"), "{}", ended.output);
    }
    let statements = site.control.statements();
    assert!(!statements.iter().any(|sql| sql.contains("other")));
    site.run("resend --yes")
        .await
        .assert(2, &["no rows are selected"]);
}
