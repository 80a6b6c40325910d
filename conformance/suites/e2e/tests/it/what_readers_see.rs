//! Tests each sentence of `host/docs/guarantees.md` about what readers see.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use e2e::{
    API_KEY, Host, Kv, Look, PATIENCE, Random, Table, Traffic, Wait, World, change, differences,
    edited, late,
};
use official_clients::Language;
use serde_json::{Value, json};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// A transactional sink whose table changes continuously.
struct Transactional {
    kv: Kv,
    table: Table,
    host: Host,
    traffic: Arc<Traffic>,
}

impl Transactional {
    async fn start() -> Self {
        let kv = Kv::start("transactional").await.unwrap();
        let table = kv.world.table(&COLUMNS).await.unwrap();
        let traffic = Arc::new(Traffic::default());
        let world = kv.world.clone();
        let name = table.name.clone();
        tokio::spawn(change(world, name, Random::new(), traffic.clone()));
        let mut host = kv.host(&table).unwrap();
        let now = kv.world.now(&table).await.unwrap();
        kv.committed(now, &mut host).await.unwrap();
        Self {
            kv,
            table,
            host,
            traffic,
        }
    }

    /// Reads the store at many random moments, and checks each result. Returns the last epoch.
    async fn is_exact(&self, looks: usize) -> u64 {
        let mut epoch = 0;
        for _ in 0..looks {
            let stored = self.kv.stored().unwrap().unwrap();
            let as_of = stored.frontier - 1;
            let sql = format!("SELECT * FROM {} AS OF {as_of}", self.table.name);
            let rows = self.kv.world.sql(&[&sql]).await.unwrap();
            let found = stored.rows(&self.table.name).unwrap();
            let differences = differences(&self.table.columns, &rows, &found);
            assert!(differences.is_empty(), "AS OF {as_of}: {differences:#?}");
            epoch = stored.epoch;
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        epoch
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn readers_of_a_transactional_sink_see_the_committed_frontier_also_while_a_batch_is_written()
{
    let sink = Transactional::start().await;
    sink.is_exact(100).await;
    sink.traffic.stop();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_replaced_worker_of_a_transactional_sink_changes_nothing() {
    let mut sink = Transactional::start().await;
    for _ in 0..3 {
        // The worker is paused at an arbitrary point.
        sink.host.pause(true).unwrap();
        let mut new = sink.kv.host(&sink.table).unwrap();
        let now = sink.kv.world.now(&sink.table).await.unwrap();
        let epoch = sink.kv.committed(now, &mut new).await.unwrap().epoch;
        let old = std::mem::replace(&mut sink.host, new);
        old.pause(false).unwrap();
        assert_eq!(sink.is_exact(20).await, epoch);
        let ended = old.end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(3), "{}", ended.output);
        assert_eq!(sink.is_exact(5).await, epoch);
    }
    sink.traffic.stop();
}

/// The turbopuffer sink with nine rows. Each request has four of them.
async fn convergent() -> (World, Table, String) {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let rows: Vec<_> = (0..9).map(|k| format!("({k}, 'old')")).collect();
    let insert = format!("INSERT INTO {} VALUES {}", table.name, rows.join(", "));
    world.sql(&[&insert]).await.unwrap();
    let config = world.config(&table).unwrap();
    let config = edited(&config, "[sink]", "[sink]\nmax_request_rows = 4");
    (world, table, config)
}

/// Returns the values of everything that a plain search finds.
async fn searched(world: &World) -> Vec<Value> {
    let namespace = world.target.committed().await.unwrap().unwrap().namespace;
    let documents = world.target.documents(&namespace, false).await.unwrap();
    let mut values: Vec<_> = documents.iter().map(|d| d["v"].clone()).collect();
    values.sort_by_key(Value::to_string);
    values
}

/// Waits until the rows of a batch are written and the request with the checkpoint is delayed.
async fn before_the_commit(world: &World, host: &mut Host, statement: &str) {
    let rows = late("POST", "/v2/namespaces/e2e-", "\"upsert_columns\"");
    world.turbopuffer.add_faults([rows]);
    world.sql(&[statement]).await.unwrap();
    world.held(1, host).await.unwrap();
    world.turbopuffer.clear_faults();
    let commit = late("POST", "/v2/namespaces/checkpoints", "\"patch_rows\"");
    world.turbopuffer.add_faults([commit]);
    world.held(1, host).await.unwrap();
}

#[tokio::test]
async fn after_each_completed_batch_readers_see_exactly_the_committed_frontier() {
    let (world, table, config) = convergent().await;
    let t = &table.name;
    let mut host = world.host_with(&config).unwrap();
    for statement in [
        format!("UPDATE {t} SET v = 'new'"),
        format!("DELETE FROM {t} WHERE k = 3"),
        format!("INSERT INTO {t} VALUES (3, 'back'), (9, 'first')"),
        format!("DELETE FROM {t}"),
    ] {
        world.sql(&[&statement]).await.unwrap();
        // The target is read with a plain search, and with the frontier.
        world.caught_up(&table, &mut host).await.unwrap();
        world.exact_look(&table, &mut host).await.unwrap();
    }
}

#[tokio::test]
async fn while_a_batch_is_written_readers_can_see_some_of_its_rows_and_not_others() {
    let (world, table, config) = convergent().await;
    let mut host = world.host_with(&config).unwrap();
    let before = world.exact_look(&table, &mut host).await.unwrap();
    let rows = late("POST", "/v2/namespaces/e2e-", "\"upsert_columns\"");
    world.turbopuffer.add_faults([rows]);
    let update = format!("UPDATE {} SET v = 'new'", table.name);
    world.sql(&[&update]).await.unwrap();
    world.held(1, &mut host).await.unwrap();
    // Now the other two requests of the batch arrive.
    let mut wait = Wait::new("five newer rows");
    let look = loop {
        let look = world.look(&table).await.unwrap();
        if look.newer.len() >= 5 {
            break look;
        }
        wait.pending_on(&mut host, look.newer).await.unwrap();
    };
    assert!(look.frontier >= before.frontier);
    let values = searched(&world).await;
    assert_eq!(values.len(), 9);
    assert!(values.contains(&json!("old")) && values.contains(&json!("new")));
    // Each request was applied as a whole, so 5 or 8 rows are new.
    assert!([5, 8].contains(&look.newer.len()), "{look:?}");
    world.turbopuffer.clear_faults();
    world.exact_look(&table, &mut host).await.unwrap();
    assert_eq!(searched(&world).await, vec![json!("new"); 9]);
}

#[tokio::test]
async fn a_row_that_is_rejected_right_at_the_frontier_is_newer_like_any_other_change() {
    let (world, control) = World::controlled().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let t = &table.name;
    let config = edited(
        &world.config(&table).unwrap(),
        "[sink]",
        "[sink]\nfilterable = [\"v\"]",
    );
    let mut host = world.host_with(&config).unwrap();
    let insert = format!("INSERT INTO {t} VALUES (1, 'old'), (2, 'old')");
    world.sql(&[&insert]).await.unwrap();
    let now = world.now(&table).await.unwrap();
    control.set_clock(Some(now));
    let update = format!("UPDATE {t} SET v = 'committed'");
    world.sql(&[&update]).await.unwrap();
    let before = world.exact_look(&table, &mut host).await.unwrap();

    // This change has the timestamp `F`.
    let long = "x".repeat(5000);
    let update = format!("UPDATE {t} SET v = '{long}' WHERE k = 1");
    before_the_commit(&world, &mut host, &update).await;
    let look = world.look(&table).await.unwrap();
    assert_eq!(look.frontier, before.frontier);
    assert_eq!(look.newer, ["1".to_owned()].into());
}

#[tokio::test]
async fn a_replaced_worker_can_write_rows_of_one_more_batch_early_and_changes_nothing_committed() {
    let (world, table, config) = convergent().await;
    let t = &table.name;
    let mut old = world.host_with(&config).unwrap();
    world.exact_look(&table, &mut old).await.unwrap();
    let update = format!("UPDATE {t} SET v = 'early' WHERE k = 1");
    before_the_commit(&world, &mut old, &update).await;
    old.pause(true).unwrap();
    let rows = late("POST", "/v2/namespaces/e2e-", "\"upsert_columns\"");
    world.turbopuffer.add_faults([rows]);
    let mut new = world.host_with(&config).unwrap();
    world.held(2, &mut new).await.unwrap();
    // The new worker has taken over, but has not written anything yet.
    let look: Look = world.look(&table).await.unwrap();
    assert_eq!(look.newer, ["1".to_owned()].into());
    assert!(searched(&world).await.contains(&json!("early")));

    world.turbopuffer.clear_faults();
    let update = format!("UPDATE {t} SET v = 'later' WHERE k = 1");
    world.sql(&[&update]).await.unwrap();
    let committed = world.exact_look(&table, &mut new).await.unwrap();
    old.pause(false).unwrap();
    let ended = old.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    let after = world.exact_look(&table, &mut new).await.unwrap();
    assert!(after.frontier >= committed.frontier);
    assert!(searched(&world).await.contains(&json!("later")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the tools of `cargo xtask setup`"]
async fn the_look_ups_of_the_readme_leave_out_what_is_newer_and_tell_whether_there_is_any() {
    let world = World::start().await.unwrap();
    let columns = [("auction_id", "int"), ("item", "text"), ("bids", "int")];
    let table = world.table(&columns).await.unwrap();
    let t = &table.name;
    let insert = format!("INSERT INTO {t} VALUES (1, 'lamp', 5), (2, 'chair', 9), (3, 'clock', 7)");
    world.sql(&[&insert]).await.unwrap();
    let mut host = world.host(&table).unwrap();
    world.exact_look(&table, &mut host).await.unwrap();
    let all = json!(["chair", "clock", "lamp"]);
    assert_eq!(looked_up(&world).await, vec![(all.clone(), all, true); 2]);

    let update = format!("UPDATE {t} SET bids = 10 WHERE auction_id = 1");
    before_the_commit(&world, &mut host, &update).await;
    let early = json!(["lamp", "chair", "clock"]);
    let older = json!(["chair", "clock"]);
    // On a busy machine, the held request would time out and be repeated during the lookup.
    host.pause(true).unwrap();
    let found = looked_up(&world).await;
    assert_eq!(found, vec![(early.clone(), older, false); 2]);
    host.pause(false).unwrap();

    world.turbopuffer.clear_faults();
    world.exact_look(&table, &mut host).await.unwrap();
    let found = looked_up(&world).await;
    assert_eq!(found, vec![(early.clone(), early, true); 2]);
}

/// Runs the programs of the README. Returns for each language the result of a plain search, the
/// result at one timestamp, and whether that is exact.
async fn looked_up(world: &World) -> Vec<(Value, Value, bool)> {
    let programs = Language::ALL.map(|language| {
        let url = world.turbopuffer.url();
        tokio::task::spawn_blocking(move || {
            let environment = [
                ("TURBOPUFFER_BASE_URL", &*url),
                ("TURBOPUFFER_API_KEY", API_KEY),
            ];
            language.run(&readme_program(language)?, &environment)
        })
    });
    let mut found = Vec::new();
    for program in programs {
        let output = program.await.unwrap().unwrap();
        let lines: Vec<Value> = output
            .lines()
            .map(|l| serde_json::from_str(l).unwrap())
            .collect();
        let [plain, exact, is_exact] = lines.try_into().unwrap();
        found.push((plain, exact, is_exact.as_bool().unwrap()));
    }
    found
}

/// Returns the code of the sink's README with the names of this test, and with additional lines
/// that print the results.
fn readme_program(language: Language) -> anyhow::Result<String> {
    let readme = include_str!("../../../../../sinks/turbopuffer/README.md");
    let (_, readers) = readme.split_once("## For readers").context("no section")?;
    let (fence, region, print) = match language {
        Language::Python => (
            "```python\n",
            "region=\"aws-us-east-1\"",
            [
                "import json\nprint(json.dumps([row.item for row in rows]))\n",
                "print(json.dumps([row.item for row in search.rows]))\nprint(json.dumps(is_exact))\n",
            ],
        ),
        Language::TypeScript => (
            "```typescript\n",
            "{ region: \"aws-us-east-1\" }",
            [
                "console.log(JSON.stringify(rows!.map((row) => row.item)));\n",
                "console.log(JSON.stringify(search.rows!.map((row) => row.item)));\n\
                 console.log(isExact);\n",
            ],
        ),
    };
    let blocks = readers.split(fence).skip(1);
    let blocks: Vec<_> = blocks
        .filter_map(|rest| Some(rest.split_once("```")?.0))
        .collect();
    anyhow::ensure!(blocks.len() == print.len(), "{} blocks", blocks.len());
    let program: String = blocks
        .into_iter()
        .zip(print)
        .flat_map(|(code, print)| [code, print])
        .collect();
    let program = edited(&program, region, "");
    let program = edited(&program, "auctions-control", "checkpoints");
    Ok(edited(&program, "my-sink-id", "e2e"))
}
