//! What cannot be tested is told before anything is written.

use e2e::edited;

use super::{KV, Kit};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_target_that_is_in_use_is_left_alone() {
    let server = kv_sim::Server::start(kv_sim::Options::default())
        .await
        .unwrap();
    let real = KV.replace("http://127.0.0.1:7070", &server.url());
    let real = edited(
        &real,
        &format!("emulate = {{ \"{}\" = \"kv\" }}", server.url()),
        "",
    );
    // The first run is in an empty store, and the second one is not.
    let kit = Kit::new("kv-rust", &real);
    let ended = kit.run(&["--only", "snapshot"]).await;
    assert_eq!(ended.code, Some(0), "{}", ended.output);
    let stored = server.contents("kit").unwrap();
    assert!(stored.values.is_empty(), "it leaves {:?}", stored.values);

    // Another test may have chosen it already.
    let _ = mz_sink_connect::tls::crypto_provider().install_default();
    let client = reqwest::Client::new();
    let change = client.patch(format!("{}/stores/kit", server.url()));
    let change = change.header("if-match", format!("\"{}\"", stored.version));
    let change = change.json(&serde_json::json!({ "set": { "checkpoint": "of somebody" } }));
    assert!(change.send().await.unwrap().status().is_success());
    let ended = kit.run(&["--only", "snapshot"]).await;
    ended.assert(2, &["the target is in use", "wrote nothing", "{{run}}"]);
    let after = server.contents("kit").unwrap();
    assert_eq!(after.version, stored.version + 1);

    let own = edited(&real, "store = \"kit\"", "store = \"kit-{{run}}\"");
    let ended = Kit::new("kv-rust", &own).run(&["--only", "snapshot"]).await;
    assert_eq!(ended.code, Some(0), "{}", ended.output);
    assert_eq!(server.contents("kit").unwrap().version, after.version);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_target_that_cannot_be_reached_or_read_is_told() {
    let nobody = KV.replace("emulate = { \"http://127.0.0.1:7070\" = \"kv\" }", "");
    let nobody = nobody.replace("127.0.0.1:7070", "127.0.0.1:9");
    let ended = Kit::new("kv-rust", &nobody).run(&[]).await;
    ended.assert(2, &["the target cannot be reached", "127.0.0.1:9"]);
    let unread = KV.replace("= \"kv\" }", "= \"turbopuffer\" }");
    let ended = Kit::new("kv-rust", &unread).run(&[]).await;
    assert_ne!(ended.code, Some(0), "{}", ended.output);
    let no_grant = edited(KV, "http = [\"http://127.0.0.1:7070\"]", "http = []");
    let ended = Kit::new("kv-rust", &no_grant)
        .run(&["--target", "kv"])
        .await;
    ended.assert(2, &["grants.http", "add the URL"]);
    // The message does not blame the sink, whatever it promises.
    let events = edited(&nobody, "store = \"kit\"", "");
    let ended = Kit::new("events", &events).run(&[]).await;
    ended.assert(2, &["the target cannot be reached", "127.0.0.1:9"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn what_cannot_be_selected_is_told_with_what_there_is() {
    let kit = Kit::new("kv-rust", KV);
    for (id, says) in [
        ("nothing", "the scenarios are snapshot, empty-batches"),
        (
            "changes/lost@999",
            "there is no call 999; in this run, the sink makes calls 1 to ",
        ),
        ("random/lost", "random-7"),
    ] {
        let ended = kit.run(&["--only", id]).await;
        ended.assert(2, &["error[arguments]", says]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_server_that_would_be_the_real_one_is_told() {
    let grants = "http = [\"http://127.0.0.1:7070\", \"https://example.com\"]";
    let more = edited(KV, "http = [\"http://127.0.0.1:7070\"]", grants);
    let ended = Kit::new("kv-rust", &more).run(&[]).await;
    ended.assert(2, &["test.emulate", "does not cover https://example.com"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn what_a_sink_cannot_remove_is_listed() {
    let server = kv_sim::Server::start(kv_sim::Options::default());
    let server = server.await.unwrap();
    let real = edited(KV, "emulate = { \"http://127.0.0.1:7070\" = \"kv\" }", "");
    let real = real.replace("http://127.0.0.1:7070", &server.url());
    let real = edited(&real, "store = \"kit\"", "store = \"{{run}}\"");
    let only = ["--only", "snapshot", "--only", "inserts"];
    let retired = Kit::new("kv-rust", &real).run(&only).await;
    assert!(!retired.output.contains("left in"), "{}", retired.output);

    let kit = Kit::new("broken", &format!("{real}mistake = \"none\""));
    let listed = [
        "left in the target: the data of 2 views from 2 runs",
        "_items\n",
    ];
    super::says(&kit.run(&only).await, 0, &listed);
    let ended = kit.run(&[&only[..], &["--json"]].concat()).await;
    let json: serde_json::Value = serde_json::from_str(&ended.stdout).expect(&ended.output);
    let left = json["left"].as_array().unwrap();
    assert_eq!(left.len(), 2);
    for run in left {
        let view = run["views"][0].as_str().unwrap();
        let stored = server.contents(view.strip_suffix("_items").unwrap());
        assert!(
            stored
                .unwrap()
                .values
                .keys()
                .any(|key| key.starts_with(view))
        );
    }
}

/// The starter's configuration for a real store.
fn starter(server: &kv_sim::Server) -> Kit {
    let url = server.url();
    let config = format!(
        "sink_id = 'kit'\nsource = {{ object = 'materialize.public.items', key = ['id'] }}\n\
         checkpoint.store = 'file:checkpoint'\ngrants.http = ['{url}']\nsink.url = '{url}/stores/s'\n"
    );
    Kit::new("minimal-typescript", &config)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_short_form_on_a_real_target_explains_its_list_and_its_cleanup() {
    let server = kv_sim::Server::start(kv_sim::Options::default());
    let server = server.await.unwrap();
    let kit = starter(&server);
    let ended = kit.run(&["--only", "snapshot"]).await;
    super::says(&ended, 0, &["may only empty a table", "`test.clean`"]);

    // The body has no items, so `list` throws.
    server.add_faults([kv_sim::FaultRule {
        method: Some("GET".into()),
        times: u64::MAX,
        ..kv_sim::FaultRule::next_change(kv_sim::Fault::Status {
            code: 200,
            retry_after_s: None,
        })
    }]);
    let ended = kit.run(&["--only", "snapshot"]).await;
    let says = ["`list` failed", "/stores/s?… -> 200", "TypeError"];
    super::says(&ended, 2, &says);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_reason_of_an_error_response_is_shown_unless_the_rows_are_recorded() {
    const REASON: &str = "responded with 500: no such column";
    let receiver = event_receiver::Server::start().await.unwrap();
    receiver.order((0..2000).map(|_| event_receiver::Fault::Refuse {
        status: 500,
        header: ("retry-after", "0"),
        body: "no such\ncolumn",
    }));
    let url = receiver.url();
    let config = format!(
        "sink_id = 'kit'\nsource = {{ object = 'items', key = ['id'] }}\ngrants.http = ['{url}']\n\
         sink.url = '{url}/hook'\n"
    );
    let kit = Kit::new("events", &config);
    let scenario = "view items (id bigint) key (id)\nbatch\n+ items [1]\n";
    std::fs::write(kit.file("one.txt"), scenario).unwrap();
    let folder = kit.folder.path().to_string_lossy();
    let findings = kit.findings(&["--scenarios", &folder, "--only=one"]).await;
    let details = findings[0]["details"].to_string();
    assert!(details.contains(REASON), "{findings:?}");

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
    super::says(&ended, 1, &["500"]);
    assert!(!ended.output.contains(REASON), "{}", ended.output);
}
