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
    let running = || doing(Activity::Running);
    let unknown = || of(Process::Unknown);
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
        (Facts { differences: 1, is_damaged: true, ..running() }, "degraded target-differs", false),
        (Facts { differences: 1, is_damaged: true, ..of(Process::CaughtUp) }, "stopped caught-up", false),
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

/// The processes that report on a sink: a worker under `run` or `serve`, or a pair's standby.
const WORKERS: [Process; 2] = [
    Process::Reports(Activity::Running),
    Process::Reports(Activity::StandingBy),
];

/// `status --check` fails unless the sink is healthy, and `MzSinkStuck` fires while it is stuck.
#[test]
fn each_fault_decides_the_state_the_health_check_and_the_alert_until_it_is_fixed() {
    use State::{Degraded, Failed, Paused, Stopped, Stuck};
    use StuckReason::{Failing, HistoryLost};
    const FAILED: Process = Process::Reports(Activity::Failed);
    type Fault = fn(&mut Facts);
    #[rustfmt::skip]
    let faults: [(&str, Fault, State); 17] = [
        ("a dead letter", |facts| facts.dead_letters = 1, Degraded),
        ("a dead letter of an earlier worker", |facts| (facts.dead_letters, facts.is_new_worker) = (1, true), Degraded),
        ("a refused sink or tenant file", |facts| facts.is_change_refused = true, Degraded),
        ("rows of another writer", |facts| facts.differences = 1, Degraded),
        ("a wrong clock", |facts| facts.clock_skew_ms = 600_000, Degraded),
        ("a kill", |facts| facts.process = Process::Killed, Failed),
        ("a kill of the active process", |facts| facts.process = Process::Exited, Stuck),
        ("a frozen process", |facts| facts.process = Process::Unresponsive, Stuck),
        ("a stop", |facts| facts.process = Process::Stopped, Stopped),
        ("a pause", |facts| facts.process = Process::Reports(Activity::Paused), Paused),
        ("an error that ends `run`", |facts| facts.process = Process::Failed, Failed),
        ("an error that ends a served sink", |facts| facts.process = FAILED, Failed),
        ("a dropped view", |facts| facts.lacks_view = true, Stuck),
        ("lost history", |facts| (facts.process, facts.stuck) = (FAILED, Some(HistoryLost)), Failed),
        ("lost history after a restart", |facts| facts.stuck = Some(HistoryLost), Stuck),
        ("an outage", |facts| (facts.is_retrying, facts.stuck) = (true, Some(Failing)), Stuck),
        ("an outage across a takeover", |facts| (facts.is_retrying, facts.is_new_worker, facts.lag) = (true, true, Some(FAILING)), Stuck),
    ];
    let judge = |facts: &Facts| {
        let verdict = verdict(facts, MAX_LAG);
        (verdict.state, verdict.is_healthy, verdict.stuck().is_some())
    };
    for process in WORKERS {
        let fixed = Facts {
            process,
            checkpoint: CheckpointState::Advancing,
            lag: Some(Duration::from_secs(1)),
            ..Facts::default()
        };
        assert_eq!(judge(&fixed), (State::Running, true, false), "{process:?}");
        for (name, cause, state) in faults {
            let mut facts = fixed.clone();
            cause(&mut facts);
            let expected = (state, state == Degraded, matches!(state, Stuck | Failed));
            assert_eq!(judge(&facts), expected, "{name}, {process:?}");
        }
    }
}
