use mz_sink_admin::Record;

use super::*;

const NOW: u64 = 1_000_000;

#[track_caller]
fn expect(mut facts: Sources, start: &str, reason: &str, is_healthy: bool) {
    facts.now = NOW;
    let headline = facts.headline(&Audience::default());
    let text = headline.text(&Route::default(), &Audience::default());
    let first = text.lines().next().unwrap();
    assert!(first.starts_with(start) && first.contains(reason), "{text}");
    assert_eq!(headline.check(false).is_ok(), is_healthy, "{text}");
}

#[test]
fn the_report_of_a_worker_decides_the_state() {
    let reports = |activity| json!({ "reports": activity });
    let late = json!(Duration::from_secs(90));
    let error = json!(Message::new("it broke").advise("fix it"));
    // Each case changes the facts, and then the rest of the evidence.
    #[rustfmt::skip]
    let cases = [
        (json!({}), json!({ "error": error }), "running", "within 0.5s", true),
        (json!({ "lag": late }), json!({ "has_pending_changes": true }), "behind for 1m30s", "waiting for the target", false),
        (json!({ "lag": late, "is_stale": true }), json!({ "stale": "s is paused" }), "behind", "s is paused", false),
        (json!({ "process": reports("snapshot"), "lag": null }), json!({ "is_throttled": true }), "behind", "throttled", false),
        (json!({ "process": reports("snapshot"), "lag": null }), json!({ "load": [1, 2] }), "behind", "50%", false),
        (json!({ "is_retrying": true }), json!({ "error": error, "is_error_current": true }), "behind", "the last attempt failed: it broke", true),
        (json!({ "lacks_view": true }), json!({ "error": error }), "stuck", "it broke", false),
        (json!({ "stuck": "failing" }), json!({ "error": error }), "stuck", "it broke", false),
        (json!({ "stuck": "slow" }), json!({}), "stuck", "committed nothing", false),
        (json!({ "process": reports("paused"), "stuck": "history-lost" }), json!({}), "stuck", "is lost", false),
        (json!({ "process": reports("failed"), "stuck": "failed" }), json!({ "error": error }), "failed", "it broke", false),
        (json!({ "process": reports("finished") }), json!({}), "stopped", "has ended", true),
        (json!({ "process": reports("standing-by"), "lag": null }), json!({ "is_standby": true }), "behind", "nothing is committed", false),
    ];
    for (facts, mut evidence, start, reason, is_healthy) in cases {
        evidence["facts"] =
            json!({ "process": reports("running"), "lag": Duration::from_millis(500) });
        for (name, value) in facts.as_object().unwrap() {
            evidence["facts"][name] = value.clone();
        }
        let record = Record::new("a/s".parse().unwrap(), "s".into(), false);
        let mut response = json!(Status::of(&record));
        response["parts"]["evidence"] = evidence;
        let report = serde_json::from_value(response).unwrap();
        expect(
            Sources::new(Some(&report), None, Duration::from_secs(60)),
            start,
            reason,
            is_healthy,
        );
    }
}

#[test]
fn the_last_run_counts_until_a_later_worker_commits() {
    let failed = || Some(RunOutcome::from(&Failure::failed("c", "it broke")));
    // The run had epoch 1, and ended 100 s ago.
    #[rustfmt::skip]
    let cases = [
        (failed(), 1, 101, "failed for 1m40s", "it broke", false),
        (failed(), 2, 101, "failed", "it broke", false),
        (failed(), 2, 5, "running: presumably", "elsewhere", true),
        (failed(), 2, 70, "stopped for 1m10s", "no worker runs", false),
        (None, 1, 1, "failed", "killed", false),
        (Some(RunOutcome::CaughtUp), 1, 100, "stopped", "--once", false),
    ];
    for (outcome, epoch, age, start, reason, is_healthy) in cases {
        let mut run = LastRun::default();
        run.epoch = Some(1);
        run.end = outcome.map(|outcome| (NOW - 100_000, outcome));
        let mut facts = Sources::new(None, Some(run), Duration::from_secs(60));
        facts.position = Some(Position {
            epoch: Some(epoch),
            frontier: Some(NOW - 1000 * age),
            lag: Some(Duration::from_secs(age)),
            idle_interval: Duration::from_secs(10),
            ..Position::default()
        });
        expect(facts, start, reason, is_healthy);
    }
}

#[test]
fn a_process_that_is_killed_before_it_records_its_claim_has_no_successor() {
    let mut run = LastRun::default();
    run.started_at = NOW - 100_000;
    run.touched_at = NOW - 2_000;
    let mut facts = Sources::new(None, Some(run), Duration::from_secs(60));
    facts.position = Some(Position {
        epoch: Some(1),
        frontier: Some(NOW - 1_500),
        lag: Some(Duration::from_secs(1)),
        idle_interval: Duration::from_secs(10),
        ..Position::default()
    });
    expect(facts, "failed", "killed", false);
}
