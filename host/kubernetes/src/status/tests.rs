use super::*;

/// The report of a sink whose spec is version 2.
fn report(state: &str, started: Option<u64>, failure: Option<(&str, &str)>) -> SinkReport<'static> {
    let failed = failure.map(|(code, message)| FailedVersion {
        content: 2,
        code: code.into(),
        message: message.into(),
    });
    SinkReport {
        generation: 7,
        pod: "a",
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
    let (config, outage) = (Some(("config", "why")), Some(("sink-retryable", "why")));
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
        let (accepted, ready) = (&status.conditions[0], &status.conditions[1]);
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
