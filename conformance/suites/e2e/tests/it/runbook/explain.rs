//! `explain` gives each verdict for a keyed sink, a custom sink and an event sink.

use e2e::{Postgres, Redis, Search, Table, World, edited};
use serde_json::{Value, json};

use super::Site;

impl Site {
    /// Explains the row with the key `k`, which must get `verdict`.
    async fn explains(&self, k: i32, verdict: &str) -> Value {
        let explanation = self.json(&format!("explain --row k={k}")).await;
        assert_eq!(explanation["verdict"], verdict, "{explanation}");
        explanation
    }
}

/// Checks the verdicts about a target that can be read back.
async fn compares_the_row(site: &mut Site) {
    site.catch_up().await;
    site.skip(&[
        "UPDATE $ SET v = 'new' WHERE k = 2",
        "DELETE FROM $ WHERE k = 3",
        "INSERT INTO $ VALUES (6, 8, 'f')",
    ])
    .await;
    site.sql("UPDATE $ SET v = 'later' WHERE k = 4").await;
    let epoch = site.json("status").await["epoch"].clone();
    let (equal, different, extra, pending, missing, _) = tokio::join!(
        site.explains(1, "equal"),
        site.explains(2, "different"),
        site.explains(3, "extra"),
        site.explains(4, "pending"),
        site.explains(6, "missing"),
        site.explains(9, "not-in-view"),
    );
    let row = json!([{ "values": { "k": "1", "customer": "7", "v": "a" }, "count": 1 }]);
    assert_eq!((&equal["view_rows"], &equal["target_rows"]), (&row, &row));
    assert_eq!(different["columns"], json!(["v"]));
    assert_eq!(different["target_rows"][0]["values"]["v"], "b");
    assert_eq!(pending["view_rows"][0]["values"]["v"], "later");
    assert!(extra["help"].as_str().unwrap().contains("--repair"));
    assert!(
        missing["help"]
            .as_str()
            .unwrap()
            .contains("--where 'k = 6'")
    );
    assert_eq!(site.json("status").await["epoch"], epoch, "it has claimed");
}

/// Checks the verdicts that need no target. The sink rejects a row with the value `bad`.
async fn explains_the_delivery(site: &Site, bad: &str) {
    site.explains(1, "not-loaded").await;
    site.catch_up().await;
    site.sql(&format!("UPDATE $ SET v = '{bad}' WHERE k = 1"))
        .await;
    site.sql("INSERT INTO $ VALUES (2, 7, 'twin')").await;
    assert!(matches!(site.run("run --once").await.code, Some(0 | 4)));
    site.sql("UPDATE $ SET v = 'later' WHERE k = 4").await;
    let (rejected, duplicated, ..) = tokio::join!(
        site.explains(1, "rejected"),
        site.explains(2, "duplicated"),
        site.explains(4, "pending"),
        site.explains(9, "not-in-view"),
    );
    let id = &rejected["dead_letters"][0]["id"].as_str().unwrap()[..12];
    assert!(
        rejected["help"].as_str().unwrap().contains(id),
        "{rejected}"
    );
    site.run(&format!("dlq show {id}")).await.assert(0, &[]);
    assert_eq!(duplicated["view_rows"].as_array().unwrap().len(), 2);

    site.lose_history().await;
    site.explains(4, "undetermined").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_keyed_sink_compares_the_row() {
    let mut site = Site::keyed().await;
    compares_the_row(&mut site).await;
    let ended = site.run("explain --row k=2").await;
    let lines = Vec::from_iter(ended.stdout.lines());
    assert_eq!(lines[0], "the row is committed, but differs in the target");
    assert!(lines.contains(&"target      v=b"), "{}", ended.stdout);
    assert!(lines.last().unwrap().starts_with("help: write it again"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_keyed_sink_explains_why_a_row_is_not_delivered() {
    let mut site = Site::keyed().await;
    site.config += "filterable = ['v']";
    explains_the_delivery(&site, &"x".repeat(5000)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_custom_sink_gives_every_verdict_by_listing_its_target() {
    compares_the_row(&mut Site::custom().await).await;
    explains_the_delivery(&Site::custom().await, &"x".repeat(300 << 10)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_event_sink_says_that_its_receiver_is_unknown() {
    let site = Site::events("").await;
    site.catch_up().await;
    let committed = site.explains(1, "committed").await;
    assert!(committed["target_rows"].is_null());
    assert!(
        committed["unknown"][0]
            .as_str()
            .unwrap()
            .contains("receiver")
    );

    let site = Site::events("").await;
    site.refuse("\"bad\"", 422);
    explains_the_delivery(&site, "bad").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_needs_exactly_the_key_of_its_view() {
    let site = Site::keyed().await;
    for (arguments, error) in [
        ("--row customer=7", "pass --row COLUMN=VALUE for each"),
        ("--row k=1'--", "does not have the type of its column"),
        ("--row k=1 --view other", "pass one of them with --view"),
        ("--row k=1 --row k=2", "names a column twice"),
    ] {
        let ended = site.run(&format!("explain {arguments}")).await;
        ended.assert(2, &[error]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_secret_in_a_row_and_a_pause_are_named() {
    let site = Site::keyed().await;
    let secret = format!("UPDATE $ SET v = 'my {}' WHERE k = 1", e2e::API_KEY);
    site.sql(&secret).await;
    site.catch_up().await;
    let masked = site.explains(1, "committed").await;
    assert!(
        masked["unknown"].to_string().contains("a secret"),
        "{masked}"
    );

    site.run("pause").await.assert(0, &[]);
    site.sql("UPDATE $ SET v = 'new' WHERE k = 2").await;
    let pending = site.run("explain --row k=2").await;
    pending.assert(0, &["and the sink is paused", "mz-wasm-sink resume"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_routed_row_is_found_by_the_key_of_its_view() {
    let search = Search::emulated().await.unwrap();
    let config = |_: &World, table: &Table| {
        let config = search.config(table).unwrap();
        let index = config
            .lines()
            .find(|line| line.starts_with("index ="))
            .unwrap();
        edited(&config, index, "index = 'orders-{customer}'")
    };
    let site = Site::with(
        search.world.clone(),
        search.component(),
        config,
        Box::new(()),
    )
    .await;
    site.catch_up().await;
    site.explains(4, "equal").await;
    let elsewhere = site.json("explain --row k=4 --row customer=7").await;
    assert_eq!(elsewhere["verdict"], "not-in-view");
    site.sql("UPDATE $ SET customer = 7 WHERE k = 4").await;
    site.explains(4, "pending").await;
    let absent = site.run("explain --row k=9").await;
    absent.assert(2, &["the row is not in the view", "--row for \"customer\""]);
}

/// Returns the number of rows that the sink reads back for one key.
async fn rows_read_for_one_key(site: &Site) -> u64 {
    let rows = (10..1500).map(|k| format!("({k}, 9, 'many')"));
    let rows = Vec::from_iter(rows).join(",");
    site.sql(&format!("INSERT INTO $ VALUES {rows}")).await;
    site.run("run --once").await.assert(0, &[]);
    site.json("explain --row k=999").await["listed_rows"]
        .as_u64()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_search_sinks_read_by_key() {
    assert_eq!(rows_read_for_one_key(&Site::keyed().await).await, 1);
    let search = Search::emulated().await.unwrap();
    let config = |_: &World, table: &Table| search.config(table).unwrap();
    let world = search.world.clone();
    let mut site = Site::with(world, search.component(), config, Box::new(())).await;
    compares_the_row(&mut site).await;
    assert_eq!(rows_read_for_one_key(&site).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_postgres_sink_reads_by_key() {
    let postgres = Postgres::start().await.unwrap();
    let config = |_: &World, table: &Table| postgres.config(&[table]).unwrap();
    let component = e2e::guest("postgres").unwrap();
    let mut site = Site::with(postgres.world.clone(), &component, config, Box::new(())).await;
    compares_the_row(&mut site).await;
    assert_eq!(rows_read_for_one_key(&site).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_redis_sink_reads_by_key() {
    let redis = Redis::start().await.unwrap();
    let config = |_: &World, table: &Table| redis.config(&[table]);
    let component = e2e::guest("redis").unwrap();
    let mut site = Site::with(redis.world.clone(), &component, config, Box::new(())).await;
    compares_the_row(&mut site).await;
    assert_eq!(rows_read_for_one_key(&site).await, 1);
}
