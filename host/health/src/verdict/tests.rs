use super::*;

#[test]
fn the_facts_decide_the_state_its_reason_and_the_health_check() {
    use CheckpointState::{Advancing, Idle, Missing};
    let lag = |seconds| Some(Duration::from_secs(seconds));
    let of = |process| Facts {
        process,
        lag: lag(1),
        ..Facts::default()
    };
    let doing = |activity| of(Process::Reports(activity));
    let (running, unknown) = (|| doing(Activity::Running), || of(Process::Unknown));
    let lost = Some(StuckReason::HistoryLost);
    #[rustfmt::skip]
    let cases = [
        (running(), "running up-to-date", true),
        (doing(Activity::StandingBy), "running up-to-date", true),
        (Facts { lag: lag(61), ..running() }, "behind lagging", false),
        (Facts { lag: None, ..doing(Activity::Snapshot) }, "behind snapshot", false),
        (Facts { is_stale: true, ..running() }, "behind stale", true),
        (Facts { is_retrying: true, is_new_worker: true, ..running() }, "behind retrying", true),
        (Facts { is_retrying: true, lag: lag(600), ..running() }, "behind retrying", false),
        (Facts { is_retrying: true, is_new_worker: true, lag: lag(60), ..running() }, "stuck failing", false),
        (Facts { is_new_worker: true, lag: lag(600), ..running() }, "behind lagging", false),
        (Facts { lacks_view: true, ..running() }, "stuck view-missing", false),
        (Facts { dead_letters: 1, ..running() }, "degraded dead-letters", true),
        (Facts { dead_letters: 1, differences: 1, ..running() }, "degraded target-differs", true),
        (Facts { is_change_refused: true, ..running() }, "degraded change-refused", true),
        (Facts { clock_skew_ms: -60_000, ..running() }, "degraded clock-skew", true),
        (Facts { is_unreadable: true, ..running() }, "unknown unreadable", false),
        (Facts { dead_letters: 1, ..doing(Activity::Paused) }, "paused paused", false),
        (Facts { stuck: lost, ..doing(Activity::Paused) }, "stuck history-lost", false),
        (Facts { stuck: lost, ..doing(Activity::Failed) }, "failed history-lost", false),
        (Facts { lag: None, ..doing(Activity::Finished) }, "stopped finished", true),
        (of(Process::Unresponsive), "stuck unresponsive", false),
        (of(Process::Exited), "stuck exited", false),
        (of(Process::Killed), "failed killed", false),
        (of(Process::Stopped), "stopped stopped", false),
        (of(Process::CaughtUp), "stopped caught-up", true),
        (Facts { lag: lag(61), ..of(Process::CaughtUp) }, "stopped caught-up", false),
        (Facts { lacks_view: true, ..of(Process::CaughtUp) }, "stopped caught-up", false),
        (unknown(), "unknown unreadable", false),
        (Facts { checkpoint: Missing, ..unknown() }, "stopped never-started", false),
        (Facts { checkpoint: Advancing, ..unknown() }, "running elsewhere", true),
        (Facts { checkpoint: Idle, ..unknown() }, "stopped no-worker", false),
        (Facts { checkpoint: Idle, may_run_once: true, ..unknown() }, "stopped no-worker", true),
    ];
    for (facts, expected, is_healthy) in cases {
        let verdict = verdict(&facts, MAX_LAG);
        let found = format!("{} {}", verdict.state.name(), verdict.reason.code());
        assert_eq!((&*found, verdict.is_healthy), (expected, is_healthy));
        let has_letters = verdict.warnings.contains(&Warning::DeadLetters);
        assert_eq!(has_letters, facts.dead_letters > 0, "{expected}");
    }
}
