use super::*;

/// The report of a sink whose spec is version 2.
fn report(state: &str, started: Option<u64>, failure: Option<(&str, &str)>) -> SinkReport {
    let failed = failure.map(|(code, message)| FailedVersion {
        content: 2,
        code: code.into(),
        message: message.into(),
    });
    SinkReport {
        generation: 7,
        lease: LeaseReference::default(),
        source: None,
        dead_letters: None,
        grants: None,
        sink_id: Some("acme.orders".into()),
        desired: Ok(2),
        worker: Some(WorkerState {
            state: state.into(),
            is_ready: state == "running",
            last_error: failure.map(|(code, message)| (code.into(), message.into())),
            started,
            failed,
            ..WorkerState::default()
        }),
    }
}

#[test]
fn a_sink_is_ready_only_when_the_version_in_its_spec_delivers() {
    let config = Some(("config", "why"));
    let outage = Some(("sink-retryable", "why"));
    for (state, started, failure, expected) in [
        ("running", Some(2), None, "running Accepted Ready"),
        ("running", Some(1), None, "running Accepted Updating"),
        (
            "running",
            Some(1),
            config,
            "running UpdateFailed UpdateFailed",
        ),
        ("failed", None, config, "rejected InvalidSpec InvalidSpec"),
        (
            "restarting",
            Some(2),
            outage,
            "restarting Accepted Restarting",
        ),
        (
            "standing-by",
            Some(2),
            None,
            "standing-by Accepted StandingBy",
        ),
        ("paused", None, None, "paused Accepted Paused"),
    ] {
        let status = SinkStatus::default().next(report(state, started, failure), "now");
        let accepted = &status.conditions[0];
        let ready = &status.conditions[1];
        let state = status.state.as_deref().unwrap_or_default();
        assert_eq!(
            format!("{state} {} {}", accepted.reason, ready.reason),
            expected
        );
        assert_eq!(ready.status == "True", ready.reason == "Ready");
        assert_eq!(ready.message == "why", failure.is_some());
        assert_eq!(status.rejects(7), accepted.reason != "Accepted");
        assert!(!status.rejects(8));
    }
}

#[test]
fn time_alone_changes_nothing_and_a_new_message_is_only_a_detail() {
    let failing = |message| report("restarting", Some(2), Some(("sink-retryable", message)));
    let first = SinkStatus::default().next(failing("a"), "first");
    let after = |report| first.difference(&first.next(report, "later"));
    assert_eq!(after(failing("a")), None);
    assert_eq!(after(failing("b")), Some(Urgency::Detail));
    assert_eq!(
        after(report("running", Some(2), None)),
        Some(Urgency::Transition)
    );
}

#[test]
fn long_messages_are_cut_between_characters() {
    let message = format!("a{}", "é".repeat(MAX_MESSAGE));
    let report = report("failed", Some(2), Some(("sink-permanent", &message)));
    let status = SinkStatus::default().next(report, "now");
    assert_eq!(status.conditions[1].message.len(), MAX_MESSAGE - 1);
}

/// The state, and each condition as `TYPE=STATUS/REASON`.
fn summary(status: &SinkStatus) -> String {
    let conditions = status.conditions.iter();
    let conditions = conditions.map(|condition| {
        format!(
            "{}={}/{}",
            condition.kind, condition.status, condition.reason
        )
    });
    let words: Vec<_> = status.state.iter().cloned().chain(conditions).collect();
    words.join(" ")
}

#[test]
fn only_a_sink_that_needs_attention_is_stalled() {
    for (state, stuck, expected) in [
        ("running", None, "Ready=True/Ready"),
        ("paused", None, "Ready=False/Paused"),
        (
            "snapshot",
            None,
            "Ready=False/Snapshot Reconciling=True/Snapshot",
        ),
        ("queued", None, "Ready=False/Queued Reconciling=True/Queued"),
        (
            "starting",
            Some("failing"),
            "Ready=False/Failing Stalled=True/Failing",
        ),
        (
            "paused",
            Some("history-lost"),
            "Ready=False/HistoryLost Stalled=True/HistoryLost",
        ),
        (
            "failed",
            Some("history-lost"),
            "Ready=False/HistoryLost Stalled=True/HistoryLost",
        ),
    ] {
        let mut report = report(state, Some(2), None);
        if let Some(worker) = &mut report.worker {
            worker.stuck = stuck.map(|code| (code.into(), "why".into()));
            worker.last_error = worker.stuck.clone();
        }
        let status = SinkStatus::default().next(report, "now");
        assert_eq!(
            summary(&status),
            format!("{state} Accepted=True/Accepted {expected}")
        );
        assert_eq!(
            summary(&status.stopped("later")),
            "stopped Accepted=True/Accepted Ready=False/Stopped Stalled=True/Stopped \
             Healthy=False/Stopped"
        );
    }
}

#[test]
fn a_sink_that_cannot_start_is_not_accepted() {
    for (state, started, code, has_frontier, is_accepted) in [
        ("failed", None, "component", false, false),
        ("failed", None, "grants", true, false),
        ("failed", Some(2), "no-key", true, false),
        ("restarting", Some(2), "sink-permanent", false, false),
        // It stays so during the next attempt, and recovers if that gets further.
        ("starting", Some(2), "sink-permanent", false, false),
        ("snapshot", Some(2), "sink-permanent", false, true),
        ("restarting", Some(2), "connection", false, true),
        ("restarting", Some(2), "unknown-object", false, true),
        ("failed", Some(2), "sink-permanent", true, true),
        ("failed", Some(2), "history-lost", false, true),
    ] {
        let mut report = report(state, started, Some((code, "why")));
        if let Some(worker) = &mut report.worker {
            worker.has_frontier = has_frontier;
        }
        let found = summary(&SinkStatus::default().next(report, "now"));
        let accepted = if is_accepted {
            "True/Accepted"
        } else {
            "False/StartFailed"
        };
        assert!(
            found.starts_with(&format!("{state} Accepted={accepted} ")),
            "{code}: {found}"
        );
    }
}

#[test]
fn fields_that_an_older_crd_prunes_are_only_a_detail() {
    let counted = |count| SinkReport {
        dead_letters: Some(count),
        ..report("running", Some(2), None)
    };
    let mut stored = SinkStatus::default().next(counted(1), "now");
    let after = |stored: &SinkStatus| stored.difference(&stored.next(counted(2), "later"));
    assert_eq!(after(&stored), Some(Urgency::Transition));
    stored.lease = None;
    stored.dead_letters = None;
    assert_eq!(after(&stored), Some(Urgency::Detail));
}
