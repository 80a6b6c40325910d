//! What readers see, and how they find out whether it is complete.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{API_KEY, PATIENCE, Search, World, edited, late};
use official_clients::Language;
use opensearch_sim::{Fault, FaultRule, Match};
use serde_json::{Value, json};

use super::{run, table};

#[tokio::test(flavor = "multi_thread")]
async fn readers_see_the_committed_rows_after_each_batch() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 9).await;
    let mut host = search.host(&table).unwrap();
    for statement in [
        "UPDATE t SET v = 'new'",
        "DELETE FROM t WHERE k = 3",
        "INSERT INTO t VALUES (3, 'back'), (9, 'first')",
        "DELETE FROM t WHERE k IS NOT NULL",
    ] {
        search.caught_up(&table, &mut host).await.unwrap();
        run(&search, &table, &[statement]).await;
    }
    search.caught_up(&table, &mut host).await.unwrap();
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
}

/// Runs the program of the README. Returns the result of a plain search, the result at one timestamp,
/// and whether that is exact.
async fn looked_up(search: &Search) -> [Value; 3] {
    let readme = include_str!("../../../../../../sinks/opensearch/README.md");
    let (_, readers) = readme.split_once("## For readers").unwrap();
    let blocks = readers.split("```python\n").skip(1);
    let blocks: Vec<_> = blocks
        .map(|rest| rest.split_once("```").unwrap().0)
        .collect();
    let [client, moment] = blocks.as_slice() else {
        panic!("{} blocks", blocks.len());
    };
    let header = format!("headers={{\"authorization\": \"Bearer {API_KEY}\"}}");
    let server = "\"https://search.example.com:9200\"";
    let client = edited(
        client,
        server,
        &format!("\"{}\", {header}", search.server.url()),
    );
    let print = "print(json.dumps([row['item'] for row in rows]))\n";
    let items = "print(json.dumps([hit['_source']['item'] for hit in found['hits']['hits']]))\n";
    let program =
        format!("import json\n{client}{print}{moment}{items}print(json.dumps(is_exact))\n");
    let program = program.replace("\"auctions", "\"e2e");
    let program = edited(&program, "my-sink-id", "e2e");
    let run = move || Language::Python.run(&program, &[]);
    let output = tokio::task::spawn_blocking(run).await.unwrap().unwrap();
    let lines = output
        .lines()
        .map(|line| serde_json::from_str(line).unwrap());
    lines.collect::<Vec<_>>().try_into().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the vendors' clients"]
async fn the_program_of_the_readme_leaves_out_what_is_newer_and_tells_whether_there_is_any() {
    let search = Search::emulated().await.unwrap();
    let columns = [("auction_id", "int"), ("item", "text"), ("bids", "int")];
    let table = search.world.table(&columns).await.unwrap();
    let rows = "INSERT INTO t VALUES (1, 'lamp', 5), (2, 'chair', 9), (3, 'clock', 7)";
    run(&search, &table, &[rows]).await;
    let mut host = search.host(&table).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
    let all = json!(["chair", "clock", "lamp"]);
    assert_eq!(looked_up(&search).await, [all.clone(), all, json!(true)]);

    // The rows of a batch are there, and its checkpoint is not.
    let rows = late("POST", "/e2e-", "\"bids\"");
    search.server.add_faults([rows]);
    run(
        &search,
        &table,
        &[
            "DELETE FROM t WHERE auction_id = 2",
            "UPDATE t SET bids = 10 WHERE auction_id = 1",
        ],
    )
    .await;
    search.held(1, &mut host).await.unwrap();
    host.pause(true).unwrap();
    search.server.clear_faults();
    search.server.add_faults([late("PUT", "/e2e-control", "")]);
    e2e::until("the release of the rows", async || {
        search.server.held() == 0
    })
    .await;
    host.pause(false).unwrap();
    search.held(1, &mut host).await.unwrap();
    // On a busy machine, the held request would time out and be repeated during the lookup.
    host.pause(true).unwrap();
    let [early, older, is_exact] = looked_up(&search).await;
    host.pause(false).unwrap();
    assert_eq!(early, json!(["lamp", "clock"]));
    assert_eq!((older, is_exact), (json!(["clock"]), json!(false)));

    search.server.clear_faults();
    search.caught_up(&table, &mut host).await.unwrap();
    assert_eq!(looked_up(&search).await[2], json!(true));
}

/// A server that is full refuses writes until somebody makes room.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_stops_the_sink_with_the_remedy_and_a_start_goes_on() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 3).await;
    let config = search.config(&table).unwrap();
    let config = edited(&config, "attempts = 10", "attempts = 2");
    let mut host = search.host_with(&config).unwrap();
    let committed = search.caught_up(&table, &mut host).await.unwrap();
    let settings = format!("/{}/_settings", committed.namespace);
    let block = |value: Value| json!({ "index.blocks.read_only_allow_delete": value });
    search
        .ask("PUT", &settings, &block(json!(true)))
        .await
        .unwrap();
    run(&search, &table, &["UPDATE t SET v = 'new'"]).await;
    let ended = host.end(PATIENCE).await.unwrap();
    ended.assert(3, &["flood-stage", "free some space", "(index-blocked)"]);
    search
        .ask("PUT", &settings, &block(json!(null)))
        .await
        .unwrap();
    let mut host = search.host_with(&config).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_and_a_taken_alias_are_told_at_the_start() {
    let search = Search::emulated().await.unwrap();
    let table = table(&search, 3).await;
    let config = search.config(&table).unwrap();
    let other = edited(&config, "env = \"TURBOPUFFER_API_KEY\"", "env = \"PATH\"");
    let ended = search
        .host_with(&other)
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap();
    ended.assert(1, &["(unauthorized)", "Check `headers`"]);
    search
        .ask("PUT", "/archive", &json!({ "aliases": { "e2e": {} } }))
        .await
        .unwrap();
    let ended = search
        .host_with(&config)
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap();
    ended.assert(
        1,
        &["(alias-taken)", "`archive`", "set `index` to another name"],
    );
}

/// One of all rows is refused, some items are sent again, and everything else arrives once.
#[tokio::test(flavor = "multi_thread")]
async fn failed_items_cost_only_themselves() {
    let search = Search::emulated().await.unwrap();
    let table = table(&search, 50).await;
    let config = search.config(&table).unwrap();
    let config = format!("{config}fields = {{ v = {{ type = \"keyword\" }} }}\n");
    let busy = |status, skip| FaultRule {
        matches: Match {
            path_prefix: Some("/e2e-".into()),
            body: Some("\"index\"".into()),
            ..Match::default()
        },
        ..FaultRule::next(Fault {
            items: Some(opensearch_sim::ItemFault {
                status,
                skip,
                count: 3,
            }),
            ..Fault::default()
        })
    };
    search.server.add_faults([busy(429, 5), busy(503, 0)]);
    let mut host = search.host_with(&config).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
    let long = format!("UPDATE t SET v = '{}' WHERE k = 7", "x".repeat(40_000));
    run(
        &search,
        &table,
        &[&long, "UPDATE t SET v = 'new' WHERE k = 8"],
    )
    .await;
    let time = search.world.now(&table).await.unwrap();
    host.until("a commit", async |_| {
        search
            .committed()
            .await
            .unwrap()
            .is_some_and(|committed| committed.frontier > time)
    })
    .await;
    let found = search.documents().await.unwrap().unwrap();
    assert_eq!(found.len(), 49);
    assert!(found.iter().all(|document| document["k"] != 7));
    assert!(!host.output().contains("xxxx"), "{}", host.output());
    // Another value that fits brings the row back.
    run(&search, &table, &["UPDATE t SET v = 'short' WHERE k = 7"]).await;
    search.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn elasticsearch_gets_the_same_rows() {
    let world = World::start().await.unwrap();
    let search = Search::with(world, opensearch_sim::Product::Elasticsearch);
    let search = search.await.unwrap();
    let table = table(&search, 9).await;
    let mut host = search.host(&table).unwrap();
    search.caught_up(&table, &mut host).await.unwrap();
    run(&search, &table, &["DELETE FROM t WHERE k = 5"]).await;
    search.caught_up(&table, &mut host).await.unwrap();
}
