//! Changes: conditions, order, all or nothing.

use kv_sim::Options;

use crate::{Answer, World, answer, done};

#[tokio::test]
async fn a_change_is_made_for_one_version() {
    let world = World::start().await;
    let first = world.change(None, r#"{"set": {"a": 1}}"#).await;
    assert_eq!(first, done("\"1\""));
    assert_eq!(world.change(Some("\"1\""), "{}").await, done("\"2\""));
    // The store has another version, or exists already.
    for tag in [Some("\"1\""), Some("\"3\""), Some("2"), None] {
        let refused = world.change(tag, r#"{"set": {"a": null}}"#).await;
        assert_eq!(refused.status, 412, "{refused:?}");
        assert_eq!(refused.tag.as_deref(), Some("\"2\""));
    }
    assert_eq!(world.get("/stores/s/a").await.body, "1");
}

#[tokio::test]
async fn a_store_that_does_not_exist_has_no_version() {
    let world = World::start().await;
    let refused = world.change(Some("\"1\""), "{}").await;
    assert_eq!((refused.status, refused.tag), (412, None));
    let refused = answer(world.request("PATCH", "/stores/s").body("{}")).await;
    assert_eq!(refused.expect("an answer").status, 428);
    assert!(world.server.contents("s").is_none());
}

#[tokio::test]
async fn a_posted_change_needs_no_version() {
    let world = World::start().await;
    for version in 1..=2 {
        let body = format!(r#"{{"set": {{"a": {version}}}}}"#);
        let posted = answer(world.request("POST", "/stores/s").body(body)).await;
        assert_eq!(posted.expect("an answer"), done(&format!("\"{version}\"")));
    }
    assert_eq!(world.get("/stores/s/a").await.body, "2");
}

#[tokio::test]
async fn the_parts_of_a_change_are_applied_in_order() {
    let world = World::start().await;
    let body = r#"{"set": {"v/1": 1, "v/2": 2, "w/1": 3, "checkpoint": "a"}}"#;
    world.change(None, body).await;
    let body = r#"{"set": {"v/3": 3, "w/1": null, "x": null}, "delete_prefix": ["v/"]}"#;
    world.change(Some("\"1\""), body).await;
    let contents = world.server.contents("s").expect("a store");
    let values = contents.values.iter();
    let values: Vec<_> = values.map(|(key, value)| (&**key, value.get())).collect();
    assert_eq!(values, [("checkpoint", "\"a\""), ("v/3", "3")]);
    assert_eq!(contents.version, 2);
}

#[tokio::test]
async fn a_bad_body_changes_nothing_and_is_told() {
    let world = World::with(Options {
        body_bytes: 64,
        ..Options::default()
    })
    .await;
    let long = format!(r#"{{"set": {{"a": "{}"}}}}"#, "x".repeat(64));
    for (body, status, says) in [
        ("", 400, "EOF"),
        (r#"{"set": {"a": 01}}"#, 400, "column 16"),
        (r#"{"add": {}}"#, 400, "unknown field `add`"),
        (&long, 413, "the limit is 64"),
    ] {
        let refused = world.change(None, body).await;
        assert_eq!(refused.status, status, "{refused:?}");
        assert!(refused.body.contains(says), "{refused:?}");
    }
    assert!(world.server.contents("s").is_none());
}

#[tokio::test]
async fn of_changes_at_the_same_time_one_wins() {
    let world = World::start().await;
    world.change(None, "{}").await;
    let mut changes = tokio::task::JoinSet::new();
    for n in 0..8 {
        let body = format!(r#"{{"set": {{"{n}": 0}}}}"#);
        changes.spawn(answer(world.changing(Some("\"1\""), &body)));
    }
    let answers = changes.join_all().await.into_iter();
    let answers: Vec<Answer> = answers.map(|a| a.expect("an answer")).collect();
    let won = answers.iter().filter(|answer| **answer == done("\"2\""));
    assert_eq!(won.count(), 1, "{answers:?}");
    let contents = world.server.contents("s").expect("a store");
    assert_eq!((contents.version, contents.values.len()), (2, 1));
}
