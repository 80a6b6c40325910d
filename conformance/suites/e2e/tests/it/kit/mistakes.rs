//! `conformance/fixtures/guests/broken` has one mistake at a time. Each must be found, and be named.

use serde_json::Value;

use super::{EVENTS, KV, Kit, says};

/// Each mistake, and the line of the contract that it breaks.
const MISTAKES: [(&str, &str); 39] = [
    ("checkpoint-first", "checkpoint-last"),
    ("checkpoint-with-first-chunk", "checkpoint-last"),
    ("reads-version-again", "compare"),
    ("ignores-expected", "compare"),
    ("compares-beginning", "compare-all"),
    ("compares-frontier", "compare-all"),
    ("remembers-checkpoint", "read-again"),
    ("rewrites-checkpoint", "keeps-checkpoint"),
    ("skips-empty-batches", "keeps-checkpoint"),
    ("lost-is-success", "doubt"),
    ("ignores-status", "check-answers"),
    ("gives-up", "retryable"),
    ("tries-for-ever", "in-time"),
    ("drops-large-rows", "exact-values"),
    ("rejects-nulls", "rejects"),
    ("drops-null-keys", "null-keys"),
    ("rounds-numbers", "exact-values"),
    ("cuts-texts", "exact-values"),
    ("drops-emoji", "exact-values"),
    ("cuts-keys", "whole-key"),
    ("reads-one-page", "read-back"),
    ("reads-no-rows", "read-back"),
    ("forgets-views", "every-view"),
    ("mixes-views", "every-view"),
    ("joins-keys", "whole-key"),
    ("folds-case", "whole-key"),
    ("ignores-deletes", "deletes"),
    ("caches-deleted-rows", "deletes"),
    ("deletes-by-place", "by-key"),
    ("deletes-last", "order"),
    ("first-change-wins", "order"),
    ("one-chunk", "all-rows"),
    ("keeps-old-rows", "snapshots"),
    ("empties-on-open", "open-keeps"),
    ("new-name-each-time", "by-key"),
    ("writes-after-conflict", "late-writes"),
    ("never-opens", "accepts"),
    ("stops-at-uuids", "rejects"),
    ("crashes-on-null", "no-crash"),
];

/// The same for `conformance/fixtures/guests/broken-events`.
const OF_EVENTS: [(&str, &str); 8] = [
    ("sends-few", "events"),
    ("cuts-texts", "exact-values"),
    ("forgets-last", "events"),
    ("forgets-deletions", "events"),
    ("ignores-status", "check-answers"),
    ("lost-is-success", "doubt"),
    ("rounds-numbers", "exact-values"),
    ("sends-backwards", "events-in-order"),
];

fn kit(mistake: &str) -> Kit {
    // The endless call must not make the test long. On a busy machine, other calls can take as long.
    let limits = if mistake == "tries-for-ever" {
        "limits.call_timeout = \"3s\"\nlimits.cpu_timeout = \"2s\"\n"
    } else {
        ""
    };
    Kit::new("broken", &format!("{limits}{KV}mistake = \"{mistake}\"\n"))
}

/// The first finding of each mistake, one after another in each of two tasks.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn each_mistake_is_found_and_named() {
    let (first, second) = MISTAKES.split_at(MISTAKES.len() / 2);
    let tasks = [first, second].map(|mistakes| {
        tokio::spawn(async move {
            let mut wrong = Vec::new();
            for (mistake, rule) in e2e::share(mistakes) {
                let findings = kit(mistake)
                    .findings(&["--fail-fast", "--random", "0"])
                    .await;
                let found = findings.first().map(|finding| &finding["rule"]);
                if found.is_none_or(|found| found != rule) {
                    wrong.push(format!("{mistake} is {found:?}, and not {rule}"));
                }
            }
            wrong
        })
    });
    for task in tasks {
        let wrong = task.await.unwrap();
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn each_mistake_of_a_sink_for_events_is_found_and_named() {
    let kit = |mistake| {
        let settings = format!("url = \"https://example.com\"\nmistake = \"{mistake}\"\n");
        Kit::new("broken-events", &format!("{EVENTS}{settings}"))
    };
    for (mistake, rule) in e2e::share(OF_EVENTS) {
        let findings = kit(mistake)
            .findings(&["--fail-fast", "--random", "0"])
            .await;
        let found = findings.first().map(|finding| &finding["rule"]);
        assert!(
            found.is_some_and(|found| found == rule),
            "{mistake}: {found:?}"
        );
    }
    for (mistake, notes) in [("none", 0), ("omits-deletions", 1)] {
        let ended = kit(mistake).run(&["--calls", "5", "--random", "50"]).await;
        assert_eq!(ended.code, Some(0), "{mistake}: {}", ended.output);
        let told = ended.output.matches("note: no event reports a deleted row");
        assert_eq!(told.count(), notes, "{mistake}: {}", ended.output);
    }
}

/// The rules that are broken in these tests.
async fn rules(kit: &Kit, only: &[&str]) -> Vec<String> {
    let only: Vec<_> = only.iter().flat_map(|id| ["--only", id]).collect();
    let findings = kit.findings(&only).await;
    let rules = findings.iter().map(|finding| finding["rule"].as_str());
    rules.map(|rule| rule.unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_mistake_has_one_name_and_a_small_repeatable_finding() {
    let faults = [
        "changes/crash-before",
        "changes/lost",
        "changes/unavailable",
    ];
    let broken = kit("checkpoint-first");
    let findings = broken
        .findings(&faults.map(|id| ["--only", id]).concat())
        .await;
    let found: Vec<_> = findings.iter().map(|finding| &finding["rule"]).collect();
    assert_eq!(found, ["checkpoint-last"; 3]);
    let is_crash = |finding: &&Value| finding["id"].as_str().unwrap().starts_with(faults[0]);
    is_small_and_repeatable(&broken, findings.iter().find(is_crash).unwrap()).await;
    // The sink may refuse some of these rows, and not all.
    let found = rules(&kit("never-opens"), &["null-key", "all-types"]).await;
    assert_eq!(found, ["accepts"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn one_mistake_is_not_told_under_other_names() {
    for (mistake, rule) in [
        // A stale worker brings back a checkpoint with which the host cannot go on.
        ("reads-version-again", "compare"),
        ("checkpoint-with-first-chunk", "checkpoint-last"),
    ] {
        let all = ["changes", "new-snapshot"];
        let mut found = rules(&kit(mistake), &all).await;
        found.dedup();
        assert_eq!(found, [rule], "{mistake}");
    }
    // Nothing can be right if the simplest scenario is not.
    let ended = kit("never-opens").run(&[]).await;
    says(
        &ended,
        1,
        &["accepts: ", "were skipped", "\n1 of 1 test failed"],
    );
    // Faults lead to conflicts, so this sink fails with them, too.
    let found = kit("gives-up-at-conflicts").findings(&[]).await;
    let found: Vec<_> = found.iter().map(|finding| &finding["rule"]).collect();
    assert_eq!(found, ["compare"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_sink_may_stop_at_a_row_that_its_target_cannot_hold_and_the_author_is_told() {
    let ended = kit("stops-at-null-keys").run(&["--only", "null-key"]).await;
    let note =
        "note: null-key: the sink fails on a row instead of rejecting it: a key has no value";
    says(&ended, 0, &[note]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_crash_is_told_with_what_the_sink_has_logged() {
    let findings = kit("crashes-on-null")
        .findings(&["--only", "null-values"])
        .await;
    assert_eq!(findings[0]["rule"], "no-crash");
    let details = findings[0]["details"].to_string();
    assert!(details.contains("the sink logs: ") && details.contains("a value is missing"));
    // SDKs with exceptions report them as errors.
    for (component, trouble) in [("trouble-javascript", "mistake"), ("trouble-go", "panic")] {
        let (start, _) = KV.split_once("[sink]").unwrap();
        let config = format!("{start}[sink]\nin = \"write\"\ntrouble = \"{trouble}\"\n");
        let kit = Kit::new(component, &config);
        assert_eq!(
            rules(&kit, &["snapshot"]).await,
            ["no-crash"],
            "{component}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_same_sink_without_a_mistake_is_right() {
    let findings = kit("none")
        .findings(&["--calls", "10", "--random", "20"])
        .await;
    assert!(findings.is_empty(), "{findings:#?}");
}

async fn is_small_and_repeatable(kit: &Kit, finding: &Value) {
    let scenario = finding["scenario"].as_str().unwrap();
    let changes = scenario
        .lines()
        .filter(|line| line.starts_with(['+', '=', '-']));
    assert_eq!(changes.count(), 1, "{scenario}");
    let trace = finding["trace"].to_string();
    for says in [
        "killed before this request is sent",
        "PATCH http://",
        "write returns",
    ] {
        assert!(trace.contains(says), "{trace}");
    }
    let id = finding["id"].as_str().unwrap();
    let again = kit.run(&["--only", id]).await;
    let config = format!(" --config {}", kit.file("kit.toml").display());
    again.assert(
        1,
        &[
            "checkpoint-last",
            "  to reproduce: mz-wasm-sink test",
            &config,
            id,
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_stale_cache_is_also_found_at_random_and_each_reason_is_printed_at_once() {
    let only = ["--only", "deletes", "--only", "random"];
    let ended = kit("caches-deleted-rows").run(&only).await;
    let (before, _) = ended.output.split_once("FAIL random").expect(&ended.output);
    for reason in ["1 row is missing in the target (deletes)", "id=5: missing"] {
        assert!(before.contains(reason), "{}", ended.output);
    }
}
