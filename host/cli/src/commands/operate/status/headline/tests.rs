use mz_sink_admin::{Record, Status};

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
fn the_report_of_an_older_server_decides_the_state() {
    let error = |code| json!({ "code": code, "text": "it broke; fix it", "ago_ms": 1 });
    let stuck = |code| json!({ "code": code, "text": "" });
    #[rustfmt::skip]
    let cases = [
        (json!({ "last_error": error("past") }), "running", "within 0.5s", true),
        (json!({ "lag_ms": 90_000, "memory_bytes": 1 }), "behind for 1m30s", "waiting for the target", false),
        (json!({ "lag_ms": 90_000, "stale": { "text": "s is paused" } }), "behind", "s is paused", false),
        (json!({ "state": "snapshot", "lag_ms": null, "is_throttled": true }), "behind", "throttled", false),
        (json!({ "state": "snapshot", "lag_ms": null, "snapshot_rows": 1, "snapshot_total_rows": 2 }), "behind", "50%", false),
        (json!({ "failures": 1, "last_error": error("c") }), "behind", "the last attempt failed: it broke", true),
        (json!({ "last_error": error("object-dropped") }), "stuck", "it broke", false),
        (json!({ "lag_ms": 0, "last_error": error("object-dropped") }), "running", "up to date", true),
        (json!({ "stuck": stuck("failing"), "last_error": error("c") }), "stuck", "it broke", false),
        (json!({ "stuck": stuck("slow"), "last_error": error("past") }), "stuck", "committed nothing", false),
        (json!({ "state": "paused", "stuck": stuck("history-lost") }), "stuck", "is lost", false),
        (json!({ "state": "failed", "stuck": stuck("failed"), "last_error": error("c") }), "failed", "it broke", false),
        (json!({ "state": "finished" }), "stopped", "has ended", true),
        (json!({ "state": "standing-by", "lag_ms": null }), "behind", "nothing is committed", false),
    ];
    for (changes, start, reason, is_healthy) in cases {
        let mut status = Status::of(&Record::new("a/s".parse().unwrap(), "s".into(), false));
        status.state = "running".into();
        status.lag_ms = Some(500);
        let mut fields = json!(status);
        for (name, value) in changes.as_object().unwrap() {
            fields[name] = value.clone();
        }
        let report = WorkerReport::try_from(fields).unwrap();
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
