//! Turning typed values on, for a new sink and for an existing one.

use serde_json::{Value, json};

use super::{CONFIG, Shell};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_event_sink_switches_with_a_snapshot_and_keeps_its_keys_and_dead_letters() {
    let shell = Shell::new().await;
    let statements = [
        "CREATE TABLE docs (at timestamptz NOT NULL, ids int list, meta jsonb, note text) \
         WITH (RETAIN HISTORY FOR '1h')",
        r#"INSERT INTO docs VALUES ('2026-02-01 15:00:00+00', '{1,2}', '{"a":1}', 'first')"#,
    ];
    shell.world.sql(&statements).await.unwrap();
    let receiver = event_receiver::Server::start().await.unwrap();
    let last = || {
        let received = receiver.received();
        let body = received
            .last()
            .map(|request| serde_json::from_slice::<Value>(request.body.as_ref()).unwrap());
        body.unwrap_or_default()
    };
    let sink = format!(
        "webhook --from docs --key at,note --to {}/{{{{row.note}}}}",
        receiver.url()
    );
    let init = format!("init {sink} --force");
    shell.expect(&init, 0, "0 errors").await;
    assert!(shell.read(CONFIG).contains("typed_values = true"));

    let warning = r#"gets "at", "ids", "meta" in Materialize's text form"#;
    shell
        .expect(&format!("run {sink} --once"), 0, warning)
        .await;
    let text = last();
    assert_eq!(text["row"]["ids"], "{1,2}");
    shell.expect(&init, 0, warning).await;
    assert!(!shell.read(CONFIG).contains("typed_values"));

    // A blank note makes the URL invalid, so this change becomes a dead letter.
    let insert = "INSERT INTO docs VALUES ('2026-02-02 15:00:00+00', '{3}', NULL, '')";
    shell.world.sql(&[insert]).await.unwrap();
    shell
        .expect("run --once", 4, "1 row is a dead letter")
        .await;

    let refusal = "source.typed_values changed";
    shell
        .world
        .sql(&["DELETE FROM docs WHERE at = '2026-02-02 15:00:00+00'"])
        .await
        .unwrap();
    shell.expect("run --typed-values", 1, refusal).await;
    shell.expect("resnapshot --typed-values --yes", 0, "").await;
    let mut host = shell.start("run --typed-values");
    host.until("a typed event", async |_| last() != text).await;
    host.kill_9().unwrap();
    shell
        .start("run --typed-values --once")
        .end(e2e::PATIENCE)
        .await
        .unwrap()
        .assert(4, &["dead letter"]);
    let row =
        json!({ "at": "2026-02-01T15:00:00Z", "ids": [1, 2], "meta": { "a": 1 }, "note": "first" });
    assert_eq!(last()["row"], row);
    assert_eq!(
        last()["correlation_key"].as_str().unwrap(),
        text["correlation_key"]
    );
    shell.expect("run", 1, refusal).await;

    shell.expect(&init, 0, "0 errors").await;
    shell.write(CONFIG, &shell.read(CONFIG).replace("{{row.note}}", "all"));
    shell.expect("dlq replay --all --yes", 0, "").await;
    let has_row = |body: &[u8]| String::from_utf8_lossy(body).contains(r#""ids":[3]"#);
    assert!(
        receiver
            .received()
            .iter()
            .any(|request| has_row(request.body.as_ref()))
    );
}
