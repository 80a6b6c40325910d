//! Failed entries, failed requests and crashes.

use std::collections::{BTreeMap, BTreeSet};

use emulator::{Fault, FaultRule, Match};
use queue_sim::Service;
use serde_json::{Value, json};

use super::{FIFO, SOURCE, STANDARD, Site, TOPIC, stop};

fn next(fault: &Value) -> FaultRule {
    FaultRule::next(serde_json::from_value::<Fault>(fault.clone()).unwrap())
}

/// Twelve keys, which are more than one SQS batch.
async fn populated(target: (Service, &'static str)) -> Site {
    let site = Site::new(target).await;
    let rows: Vec<_> = (0..12).map(|key| format!("('{key}', '0')")).collect();
    site.sql(&format!("INSERT INTO a VALUES {}", rows.join(",")))
        .await;
    site.configure("one", SOURCE);
    site
}

/// Checks that each key has the versions up to `last` in order, and returns the number of repeats.
fn assert_history(site: &Site, last: u64) -> usize {
    let mut seen = BTreeSet::new();
    let mut repeats = 0;
    let mut versions = BTreeMap::<_, Vec<u64>>::new();
    for event in site.events() {
        if seen.insert(event["idempotency_key"].to_string()) {
            let version = event["row"]["v"].as_str().unwrap().parse().unwrap();
            versions
                .entry(event["row"]["k"].to_string())
                .or_default()
                .push(version);
        } else {
            repeats += 1;
        }
    }
    let expected = vec![(0..=last).collect::<Vec<_>>(); 12];
    assert_eq!(Vec::from_iter(versions.into_values()), expected);
    repeats + site.server.deduplicated(site.queue)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_unconfirmed_messages_are_sent_again_and_each_key_stays_in_order() {
    // Each fault, and whether the service has stored the request's messages.
    let faults = [
        (json!({ "items": { "status": 500 } }), false),
        (
            json!({ "items": { "status": 429, "skip": 1, "count": 4 } }),
            false,
        ),
        (json!({ "status": 429 }), false),
        (json!({ "status": 503 }), false),
        (json!({ "reset": true }), false),
        (json!({ "garbage": true }), false),
        (json!({ "drop_after_apply": true }), true),
        (json!({ "status": 500, "after_apply": true }), true),
    ];
    for target in [FIFO, STANDARD, TOPIC] {
        let site = populated(target).await;
        let mut host = site.run("one").await;
        let mut version = 0;
        let mut repeats = 0;
        let mut injected = 0;
        for (fault, is_stored) in &faults {
            if target == TOPIC && fault.get("items").is_some() {
                continue;
            }
            // The sink then gets several changes of each key at once.
            host.pause(true).unwrap();
            for _ in 0..3 {
                version += 1;
                site.sql(&format!("UPDATE a SET v = '{version}'")).await;
            }
            site.server.add_faults([next(fault)]);
            injected += 1;
            host.pause(false).unwrap();
            site.caught_up("one", &mut host).await;
            let before = std::mem::replace(&mut repeats, assert_history(&site, version));
            assert_eq!(repeats > before, *is_stored, "{target:?}: {fault}");
        }
        stop(host).await;
        let requests = site.server.requests();
        assert_eq!(
            requests.iter().filter(|request| request.faulted).count(),
            injected
        );
        assert_eq!(
            site.messages().len() as u64 == 12 * (version + 1),
            target == FIFO
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_crash_a_repeat_is_identical_and_a_fifo_queue_drops_it() {
    for target in [FIFO, TOPIC] {
        let site = populated(target).await;
        let mut host = site.run("one").await;
        site.server
            .add_faults([next(&json!({ "hold_answer": true }))]);
        site.sql("UPDATE a SET v = '1'").await;
        host.until("a held request", async |_| site.server.held() == 1)
            .await;
        host.kill_9().unwrap();
        site.server.clear_faults();
        site.sql("UPDATE a SET v = '2'").await;
        stop(site.run("one").await).await;

        assert!(assert_history(&site, 2) > 0);
        let messages = site.messages();
        let distinct: BTreeSet<_> = messages
            .iter()
            .map(|message| (&message.body, &message.group))
            .collect();
        assert_eq!(distinct.len(), 36);
        assert_eq!(messages.len() == 36, target == FIFO);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_was_in_flight_keeps_its_deduplication_id_in_the_resync_after_a_swap() {
    let site = Site::new(FIFO).await;
    site.sql("INSERT INTO a VALUES ('1', 'new')").await;
    let source = "source = { object = 'a', key = ['k'], on_schema_change = 'follow' }";
    site.configure(
        "one",
        &format!("{source}\nsink.event_format = 'before-after'"),
    );
    let mut host = site.run("one").await;
    site.server
        .add_faults([next(&json!({ "hold_answer": true }))]);
    site.sql("UPDATE a SET v = 'paid'").await;
    host.until("a held request", async |_| site.server.held() == 1)
        .await;
    host.kill_9().unwrap();
    site.server.clear_faults();
    site.sql("DROP TABLE a").await;
    site.sql("CREATE TABLE a (k text, v text) WITH (RETAIN HISTORY FOR '1h')")
        .await;
    site.sql("INSERT INTO a VALUES ('1', 'shipped')").await;
    stop(site.run("one").await).await;

    let transition = |event: &Value| json!([event["before"]["v"], event["after"]["v"]]);
    assert_eq!(
        Value::from_iter(site.events().iter().map(transition)),
        json!([[null, "new"], ["new", "paid"], ["paid", "shipped"]])
    );
    assert_eq!(site.server.deduplicated(site.queue), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_queue_or_permission_stops_the_sink_and_loses_nothing() {
    for (target, code) in [(FIFO, "queue-not-found"), (TOPIC, "topic-not-found")] {
        let site = populated(target).await;
        site.server.delete(site.queue);
        site.command("run --config one.toml")
            .await
            .assert(1, &[code]);
        let check = site.command("check --config one.toml").await;
        assert!(
            check.code == Some(1) && check.says("create the"),
            "{check:?}"
        );

        site.server.create(site.queue);
        let times = u64::MAX;
        site.server.add_faults([FaultRule {
            times,
            ..next(&json!({ "status": 403 }))
        }]);
        site.command("run --config one.toml")
            .await
            .assert(1, &["responded with"]);
        site.server.clear_faults();
        stop(site.run("one").await).await;
        assert_history(&site, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_logs_the_warning_of_check_and_an_idle_one_sends_no_request() {
    const WARNING: &str = "cannot confirm that the queue exists";
    let site = populated(FIFO).await;
    site.server.add_faults([FaultRule {
        matches: Match {
            body: Some("QueueArn".into()),
            ..Match::default()
        },
        times: u64::MAX,
        ..next(&json!({ "status": 403 }))
    }]);
    for command in ["check", "run --once"] {
        let ended = site.command(&format!("{command} --config one.toml")).await;
        let output = ended.assert_clean();
        assert_eq!(output.matches(WARNING).count(), 1, "{output}");
    }
    assert_history(&site, 0);

    let requests = site.server.requests().len();
    let idle = site.command("run --once --config one.toml").await;
    idle.assert_clean();
    assert_eq!(site.server.requests().len(), requests);
}
