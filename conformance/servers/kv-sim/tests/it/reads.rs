//! Reads: exact values, keys with any text, and pages.

use crate::{Answer, World, answer};

#[tokio::test]
async fn a_value_is_the_text_that_was_sent() {
    let world = World::start().await;
    let values = [
        "123456789012345678901234567890.10",
        "-0.0",
        "1E+2",
        r#""\u0000\ud83d\ude00""#,
        r#"{"b": 1, "a": [null], "b": 2}"#,
    ];
    for (n, value) in values.into_iter().enumerate() {
        let tag = (n > 0).then(|| format!("\"{n}\""));
        let body = format!(r#"{{"set": {{"k": {value}}}}}"#);
        world.change(tag.as_deref(), &body).await;
        let found = world.get("/stores/s/k").await;
        let expected = Answer {
            status: 200,
            tag: Some(format!("\"{}\"", n + 1)),
            body: value.into(),
        };
        assert_eq!(found, expected);
    }
}

#[tokio::test]
async fn a_key_may_have_any_character() {
    let world = World::start().await;
    let body = r#"{"set": {"orders/[\"a/b?é%\",1]": true}}"#;
    world.change(None, body).await;
    for path in [
        "/stores/s/orders%2F%5B%22a%2Fb%3F%C3%A9%25%22%2C1%5D",
        "/stores/s/orders/%5B%22a/b%3F%C3%A9%25%22,1%5D",
    ] {
        assert_eq!(world.get(path).await.body, "true", "{path}");
    }
}

#[tokio::test]
async fn what_is_not_there_is_told() {
    let world = World::start().await;
    for path in ["/", "/stores/", "/stores/s", "/stores/s/k"] {
        let found = world.get(path).await;
        assert_eq!((found.status, &found.tag), (404, &None), "{path}");
    }
    world.change(None, "{}").await;
    let found = world.get("/stores/s/k").await;
    assert_eq!((found.status, found.tag.as_deref()), (404, Some("\"1\"")));
    let found = answer(world.request("PATCH", "/stores/s/k")).await;
    assert_eq!(found.expect("an answer").status, 405);
}

#[tokio::test]
async fn a_store_is_read_in_pages() {
    let world = World::start().await;
    let body = r#"{"set": {"v/1": 1, "v/2": 2, "v/3": 3, "w": 4}}"#;
    world.change(None, body).await;
    for (query, expected) in [
        (
            "?prefix=v%2F&limit=2",
            r#"{"items":[{"key":"v/1","value":1},{"key":"v/2","value":2}],"next":"v/2"}"#,
        ),
        (
            "?prefix=v%2F&limit=2&after=v%2F2",
            r#"{"items":[{"key":"v/3","value":3}],"next":null}"#,
        ),
        (
            "?after=v%2F3",
            r#"{"items":[{"key":"w","value":4}],"next":null}"#,
        ),
        ("?prefix=x", r#"{"items":[],"next":null}"#),
    ] {
        let found = world.get(&format!("/stores/s{query}")).await;
        assert_eq!((found.status, &*found.body), (200, expected));
    }
    for query in ["?limit=0", "?limit=x", "?to=v"] {
        assert_eq!(world.get(&format!("/stores/s{query}")).await.status, 400);
    }
}
