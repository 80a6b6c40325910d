//! A sink that declares `v text not null` and `total numeric`, on views that change around them.

use e2e::{Host, PATIENCE};
use mz_sink_core::dead_letter::Letters;
use serde_json::{Value, json};

use super::{FAST, ORDERS, Site};

async fn start(columns: &str, rows: &str) -> (Site, kv_sim::Server) {
    let site = Site::with_stock_flags(false).await;
    let store = kv_sim::Server::start(kv_sim::Options::default())
        .await
        .unwrap();
    let component = json!(e2e::guest("declared").unwrap());
    let url = store.url();
    let config = format!(
        "version = 2\nsink_id = 's'\ncomponent.file = {component}\ncheckpoint.store = 'file:s.checkpoint'\n\
         grants.http = ['{url}']\nsink.url = '{url}/stores/s'\nsource.object = '{ORDERS}'\n\
         source.key = 'k'\ndead_letter.path = 's.jsonl'\n{FAST}"
    );
    std::fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
    deploy(&site, "first", columns, rows).await;
    (site, store)
}

/// Replaces `orders` with a view of a new table.
async fn deploy(site: &Site, table: &str, columns: &str, rows: &str) {
    let create = format!("CREATE TABLE data.{table} ({columns})");
    site.sql(&[&create, &format!("INSERT INTO data.{table} VALUES {rows}")])
        .await;
    site.recreate(&format!(
        "WITH (RETAIN HISTORY FOR '1h') AS SELECT * FROM data.{table}"
    ))
    .await;
}

fn stored(store: &kv_sim::Server) -> Value {
    let rows = store.contents("s").unwrap_or_default().values.into_values();
    rows.map(|row| serde_json::from_str::<Value>(row.get()).unwrap())
        .collect()
}

async fn holds(host: &mut Host, store: &kv_sim::Server, rows: &Value) {
    host.until("the rows", async |_| stored(store) == *rows)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn other_columns_may_change_but_a_declared_one_stops_the_sink_before_it_writes() {
    let columns = "k int NOT NULL, secret text, v text NOT NULL, total bigint";
    let (site, store) = start(columns, "(1, 'x', 'a', 5), (2, 'y', 'b', 6)").await;
    let mut host = site.start("run");
    let first = json!({"k": 1, "v": "a", "total": "5"});
    holds(
        &mut host,
        &store,
        &json!([first, {"k": 2, "v": "b", "total": "6"}]),
    )
    .await;
    host.until("an equal target", async |_| {
        site.start("verify").end(PATIENCE).await.unwrap().code == Some(0)
    })
    .await;

    let writes = store.contents("s").unwrap().version;
    let columns = "total smallint, other date, v varchar NOT NULL, k int NOT NULL";
    deploy(&site, "fits", columns, "(5, NULL, 'a', 1)").await;
    host.until_logged("resynced").await;
    assert_eq!(
        store.contents("s").unwrap().version,
        writes + 1,
        "only the delete is written"
    );

    deploy(&site, "broken", "k int NOT NULL, total text", "(3, 'many')").await;
    let stopped = host.end(PATIENCE).await.unwrap();
    assert!(
        stopped.output.contains("schema-mismatch"),
        "{}",
        stopped.output
    );
    for output in [
        stopped.output,
        site.start("check").end(PATIENCE).await.unwrap().output,
    ] {
        for expected in [
            "the column \"v\" is missing",
            "\"total\" is text, but the sink declares numeric",
        ] {
            assert!(output.contains(expected), "{output}");
        }
    }
    assert_eq!(stored(&store), json!([first]));

    deploy(
        &site,
        "fixed",
        "k int NOT NULL, v text NOT NULL, total numeric",
        "(3, 'c', 0.5)",
    )
    .await;
    site.command("run --once", 0).await;
    assert_eq!(stored(&store), json!([{"k": 3, "v": "c", "total": "0.5"}]));

    deploy(&site, "gone", "k int NOT NULL", "(3)").await;
    site.command("retire --yes", 0).await;
    assert_eq!(stored(&store), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_possible_null_is_a_warning_and_an_actual_one_a_dead_letter() {
    let rows =
        "(1, NULL, 1), (2, 'b', NULL), (3, NULL, 3), (4, 'refused', 4), (5, 'e', 5), (6, NULL, 6)";
    let (site, store) = start("k int NOT NULL, v text, total int", rows).await;
    for (command, code) in [("check", 0), ("run --once", 4)] {
        let output = site.command(command, code).await;
        assert!(
            output.contains("the sink declares \"v\" not null"),
            "{output}"
        );
    }
    site.sql(&[
        "DELETE FROM data.first WHERE k = 5",
        "UPDATE data.first SET v = NULL WHERE k = 2",
    ])
    .await;
    site.command("run --once", 4).await;
    assert_eq!(stored(&store), json!([{"k": 2, "v": "b", "total": null}]));

    let letters = std::fs::read_to_string(site.file("jsonl")).unwrap();
    let letters = Letters::parse(&letters).unwrap().entries.into_iter();
    let letters = letters.map(|letter| {
        format!(
            "{} {}",
            letter.text.unwrap()["k"].as_ref().unwrap(),
            letter.category
        )
    });
    let mut letters: Vec<_> = letters.collect();
    letters.sort();
    let expected = "1 mz-unexpected-null, 2 mz-unexpected-null, 3 mz-unexpected-null, 4 refused, 6 mz-unexpected-null";
    assert_eq!(letters.join(", "), expected);
    site.command("verify", 0).await;
    assert!(
        site.command("inspect", 0)
            .await
            .contains("  v text not null\n")
    );

    site.sql(&["UPDATE data.first SET v = 'fixed'"]).await;
    site.command("run --once", 0).await;
    assert_eq!(stored(&store).as_array().unwrap().len(), 5);
}
