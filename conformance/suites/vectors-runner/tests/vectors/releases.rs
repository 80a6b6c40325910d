//! Every checkpoint in `conformance/fixtures/releases` is encoded again to the bytes that were stored.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::renewal;
use serde::de::IgnoredAny;
use serde_json::Value;

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fixtures/releases");

/// The text with which every encoded checkpoint begins.
const CHECKPOINT_START: &str = r#"{"component":"sha256:"#;

/// Returns the distinct checkpoints of all releases.
fn released_checkpoints() -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for entry in fs::read_dir(RELEASES).unwrap() {
        let release = entry.unwrap().path();
        if release.is_dir() {
            let mut found = BTreeSet::new();
            search_path(&release, &mut found);
            assert!(!found.is_empty(), "{} has no checkpoint", release.display());
            all.extend(found);
        }
    }
    all
}

fn search_path(path: &Path, found: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            search_path(&entry.unwrap().path(), found);
        }
    } else if let Ok(text) = fs::read_to_string(path) {
        search_text(&expand_digests(text), found);
    }
}

/// Replaces the placeholders `$DIGEST1` to `$DIGEST99` by valid digests.
fn expand_digests(mut text: String) -> String {
    for number in (1..100).rev() {
        text = text.replace(&format!("$DIGEST{number}"), &format!("{number:016x}"));
    }
    text
}

/// Finds the checkpoints in `text`, including those in the strings of recorded JSON requests.
fn search_text(text: &str, found: &mut BTreeSet<String>) {
    for (start, _) in text.match_indices(CHECKPOINT_START) {
        let rest = &text[start..];
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next().unwrap().unwrap();
        found.insert(rest[..values.byte_offset()].to_owned());
    }
    for line in text.lines() {
        if let Ok(value) = serde_json::from_str(line) {
            search_json(&value, found);
        }
    }
}

fn search_json(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::String(text) => search_text(text, found),
        Value::Array(elements) => elements.iter().for_each(|value| search_json(value, found)),
        Value::Object(members) => members.values().for_each(|value| search_json(value, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn parse(text: &str) -> Checkpoint {
    let json: Value = serde_json::from_str(text).unwrap();
    let parsed = Checkpoint::parse(text, json["sink_id"].as_str().unwrap());
    parsed.unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[test]
fn a_released_checkpoint_is_encoded_to_the_same_bytes() {
    for text in released_checkpoints() {
        let mut checkpoint = parse(&text);
        assert_eq!(checkpoint.encode().unwrap(), text);
        // An edit encodes the annotations again from their fields.
        checkpoint.annotate(|_| {});
        assert_eq!(checkpoint.encode().unwrap(), text);
    }
}

#[test]
fn annotations_of_a_later_release_survive_encoding_and_the_end_of_a_lease() {
    for released in released_checkpoints() {
        let known = parse(&released);
        let id = known.nonce.id();
        // The unknown member is not in sorted order, so encoding the annotations again would show.
        let (old, new) = match known.nonce.as_str().split_once(" {") {
            Some(_) => (format!("{id} {{"), format!(r#"{id} {{\"zz\": [1.0],"#)),
            None => (id.to_owned(), format!(r#"{id} {{\"zz\": [1.0]}}"#)),
        };
        let text = released.replacen(&old, &new, 1);
        assert_ne!(text, released);

        let checkpoint = parse(&text);
        assert_eq!(checkpoint.annotations(), known.annotations());
        assert_eq!(checkpoint.encode().unwrap(), text);
        if !checkpoint.is_held() {
            let closed = text.replacen(id, &format!("{id}-closed"), 1);
            assert_eq!(renewal::closed(&text), Some(closed));
        }
    }
}
