//! Injected faults.

use std::time::{Duration, Instant};

use kv_sim::{Fault, FaultRule};

use crate::{World, answer, done};

#[tokio::test]
async fn a_lost_answer_is_applied_and_a_cut_request_is_not() {
    let world = World::start().await;
    world.change(None, "{}").await;
    world
        .server
        .add_faults([Fault::LoseAnswer, Fault::Cut].map(FaultRule::next_change));
    for (tag, body) in [
        ("\"1\"", r#"{"set": {"a": 1}}"#),
        ("\"2\"", r#"{"set": {"a": 2}}"#),
    ] {
        let lost = answer(world.changing(Some(tag), body)).await;
        assert!(lost.is_err(), "{lost:?}");
        let found = world.get("/stores/s/a").await;
        assert_eq!((&*found.body, found.tag.as_deref()), ("1", Some("\"2\"")));
    }
    assert_eq!(world.server.faulted(), 2);
    assert_eq!(world.change(Some("\"2\""), "{}").await, done("\"3\""));
}

#[tokio::test]
async fn faults_are_ordered_over_http_by_method_path_and_count() {
    let world = World::start().await;
    let rules = r#"[
        {"path": "/stores/t", "fault": "cut"},
        {"method": "GET", "path": "/stores/s", "skip": 1, "times": 2,
         "fault": {"status": {"code": 429, "retry_after_s": 3}}},
        {"method": "PATCH", "fault": {"delay": {"ms": 30}}}
    ]"#;
    let ordered = answer(world.request("POST", "/faults").body(rules)).await;
    assert_eq!(ordered.expect("an answer").status, 204);
    let started = Instant::now();
    world.change(None, r#"{"set": {"a": 1}}"#).await;
    assert!(started.elapsed() >= Duration::from_millis(30));
    for status in [200, 429, 429, 200] {
        let response = world.request("GET", "/stores/s/a").send().await;
        let response = response.expect("an answer");
        assert_eq!(response.status(), status);
        let pause = response.headers().get("retry-after");
        assert_eq!(pause.is_some_and(|pause| pause == "3"), status == 429);
    }
    let cleared = answer(world.request("DELETE", "/faults")).await;
    assert_eq!(cleared.expect("an answer").status, 204);
    assert_eq!(world.get("/stores/t").await.status, 404);
    let refused = answer(world.request("POST", "/faults").body("[{}]")).await;
    assert_eq!(refused.expect("an answer").status, 400);
}
