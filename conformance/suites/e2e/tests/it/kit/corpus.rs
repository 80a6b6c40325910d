//! The typical mistakes of a first sink, in `conformance/fixtures/guests/mistakes-javascript`.

use super::{Kit, dev, says};

const CONFIG: &str = r#"sink_id = "kit"
source = { object = "items", key = ["id"] }
checkpoint.store = "file:checkpoint"
grants.http = ["http://127.0.0.1:7070"]
secrets.key = { env = "NOT_SET", hosts = ["http://127.0.0.1:7070"] }
test.emulate = { "http://127.0.0.1:7070" = "kv" }
sink.url = "http://127.0.0.1:7070/stores/kit"
"#;

/// Declares how the target would report failed items.
const BULK: &str = r#"# A bulk API.
item-error /stores/kit {"errors": true}
view items (id bigint not null, name text) key (id)
batch
+ items [1, "tea"]
"#;

/// A correct sink sends a placeholder in a row like any other text.
const PLACEHOLDER: &str = r#"# A row names a secret.
view items (id bigint not null, name text) key (id)
batch
+ items [1, "{{secret:key}}"]
"#;

/// Each mistake, a test that catches it, the rule, and a part of the explanation.
#[rustfmt::skip]
const CORPUS: [(&str, &str, &str, &str); 18] = [
    ("returns-the-body", "snapshot/unauthorized", "check-answers", "`response.ok`"),
    ("logs-the-status", "snapshot/unauthorized", "check-answers", "clients do not throw"),
    ("empty-catch", "snapshot/unauthorized", "check-answers", "a `catch` must rethrow"),
    ("missing-await", "snapshot", "await", "missing `await`"),
    ("for-each-async", "snapshot", "await", "`forEach(async ...)` does not wait"),
    ("ignores-item-errors", "bulk/item-error", "item-errors", "200 even if items have failed"),
    ("first-row", "snapshot", "all-rows", "not only the first row"),
    ("first-page", "full-call", "full-call", "send every page"),
    ("empty-delete", "deletes", "deletes", "`delete` must remove"),
    ("deletes-another-id", "deletes", "deletes", "the same id that `put` wrote"),
    ("empty-clear", "reread", "snapshots", "the job of `clear`"),
    ("clears-by-prefix", "reread", "snapshots", "and of no other view"),
    ("unescaped-keys", "whole-key", "whole-key", "use the row's `id`"),
    ("rounds-ids", "numbers", "exact-values", "do not fit in a floating-point number"),
    ("assumes-not-null", "null-values", "no-crash", "any column can be NULL"),
    ("secret-in-query", "snapshot", "secrets", "a URL contains a `{{secret:NAME}}`"),
    ("secret-in-body", "snapshot", "secrets", "a request body contains"),
    ("secret-not-granted", "snapshot", "secrets", "in [secrets.other]"),
];

fn kit(mistake: &str) -> Kit {
    let config = format!("{CONFIG}sink.mistake = \"{mistake}\"\ntest.scenarios = \".\"\n");
    let kit = Kit::new("mistakes-javascript", &config);
    std::fs::write(kit.file("bulk.txt"), BULK).unwrap();
    std::fs::write(kit.file("placeholder.txt"), PLACEHOLDER).unwrap();
    kit
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn each_typical_mistake_is_caught_with_a_hint() {
    for (mistake, test, rule, hint) in e2e::share(CORPUS) {
        let ended = kit(mistake).run(&["--only", test]).await;
        says(&ended, 1, &[&format!("\n{rule}: "), hint]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_same_sink_without_a_mistake_passes() {
    let mut tests = Vec::from(CORPUS.map(|(_, test, _, _)| test));
    tests.extend(["placeholder", "snapshot/bad-gateway", "snapshot/lost"]);
    let arguments = Vec::from_iter(tests.into_iter().flat_map(|test| ["--only", test]));
    let ended = kit("basic-password").run(&arguments).await;
    says(&ended, 0, &["tests passed"]);
    assert!(!ended.output.contains("note:"), "{}", ended.output);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_ignored_503_loses_no_row_in_the_short_form_and_gets_a_note() {
    let arguments = ["--only", "snapshot/unavailable"];
    let ended = kit("returns-the-body").run(&arguments).await;
    says(&ended, 0, &["note: the sink returned success although"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_ignored_401_stops_the_short_form_and_loses_no_row() {
    let arguments = ["--only", "snapshot/unauthorized"];
    let ended = kit("ignores-the-response").run(&arguments).await;
    says(&ended, 0, &["passed"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn an_exception_after_a_400_is_permanent() {
    let findings = kit("invalid-request")
        .findings(&["--only", "snapshot"])
        .await;
    let trace = findings[0]["trace"].to_string();
    assert!(trace.contains("write returns permanent"), "{trace}");
    assert!(trace.contains("(http-400)"), "{trace}");
    assert!(!trace.contains("retries"), "{trace}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn exceptions_are_shown_only_for_invented_rows() {
    let kit = kit("quotes-a-row");
    let ended = kit.run(&["--only", "snapshot"]).await;
    says(&ended, 1, &["Error: cannot store ", "sink.js:"]);

    let header = serde_json::json!({
        "object": "items", "server": "v26", "envelope": "upsert", "key": ["name"], "as_of": "1",
        "object_columns": [
            { "name": "name", "type": "text", "type_oid": "25", "type_mod": "-1", "nullable": "f" },
        ],
        "result_columns": [
            { "name": "mz_timestamp" }, { "name": "mz_progressed" }, { "name": "mz_state" },
            { "name": "name" },
        ],
    });
    let rows = "[\"1\",\"f\",\"upsert\",\"ada\"]\n[\"2\",\"t\",null,null]";
    let stream = kit.file("recorded.jsonl");
    std::fs::write(&stream, format!("{header}\n{rows}\n")).unwrap();
    let ended = kit.run(&["--stream", &stream.to_string_lossy()]).await;
    says(&ended, 1, &["no-crash: "]);
    assert!(!ended.output.contains("ADA"), "{}", ended.output);

    let session = dev::start(&kit.component, &kit.file("kit.toml"), "items");
    let ended = dev::end(session).await;
    says(&ended, 1, &["TypeError: ", "sink.js:"]);
}
