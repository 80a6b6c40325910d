//! Consumers of `tail` and `subscribe()` keep their tokens, and their readers of `parts-v1`.

use std::fs;

use e2e::component;
use e2e::release::{BEFORE_UPGRADE, fixtures};
use serde_json::{Value, json};

use super::start;

/// The line and the payload of each part that has rows, and the last token.
fn parse(mut output: &[u8]) -> (Vec<(Value, &[u8])>, String) {
    let mut parts = Vec::new();
    let mut token = String::new();
    while let Some(end) = output.iter().position(|&byte| byte == b'\n') {
        let mut line: Value = serde_json::from_slice(&output[..end]).unwrap();
        let length = line["payload"].as_u64().unwrap_or_default() as usize;
        let (payload, rest) = output[end + 1..].split_at(length);
        output = rest;
        if let Value::String(last) = line["token"].take() {
            token = last;
        }
        if line["changes"].get(0).is_some() {
            parts.push((line, payload));
        }
    }
    (parts, token)
}

pub async fn token_and_parts(commit: &str) {
    let released = fs::read(fixtures(commit).join("tail.parts-v1")).unwrap();
    let (snapshot, token) = parse(&released);
    assert_eq!(snapshot.len(), 1);
    let mut deployment = start(&component().unwrap()).await;
    assert_eq!(parse(&deployment.tail(&[]).await.unwrap()).0, snapshot);

    deployment.execute(BEFORE_UPGRADE).await.unwrap();
    let resumed = deployment.tail(&["--resume", &token]).await.unwrap();
    let (changes, _) = parse(&resumed);
    assert!(!changes.is_empty());
    assert!(
        changes.iter().all(|(line, _)| line["replace"] == json!([])),
        "{changes:?}"
    );
}
