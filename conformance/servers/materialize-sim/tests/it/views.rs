//! Queries of views and digests of rows, beyond the recorded cases.

use materialize_sim::BenchOptions;

use crate::support::{code, data, fetch_past, prepared, rows, server, subscribed, time};

const T: &str = "CREATE TABLE t (k int, n int, x float8)";
const INSERT: &str = "INSERT INTO t VALUES (1, 9, 0.5), (1, 10, -0.4), (1, 11, 2.5), (2, NULL, 0)";

#[tokio::test]
async fn a_filtered_maximum_follows_retractions() {
    let server = server().await;
    let writer = prepared(&server, &[T, INSERT]).await;
    let sql = "SUBSCRIBE (SELECT k, max(n) FROM t WHERE n < 11 GROUP BY k) WITH (PROGRESS)";
    let (client, seen) = subscribed(&server, sql).await;
    assert_eq!(data(&seen), [["1", "1", "10"]]);
    writer
        .batch_execute("DELETE FROM t WHERE n = 10")
        .await
        .unwrap();
    let deleted = server.control().frontier("t").unwrap().unwrap() - 1;
    let seen = fetch_past(&client, deleted.max(time(seen.last().unwrap()) - 1)).await;
    assert_eq!(data(&seen), [["1", "1", "9"], ["-1", "1", "10"]]);
}

#[tokio::test]
async fn the_slices_of_digests_add_up_to_those_of_a_select() {
    let server = server().await;
    let client = prepared(&server, &[T, INSERT]).await;
    let all = rows(&client, "SELECT md5(r::text) FROM t AS r ORDER BY 1").await;
    let mut sliced = Vec::new();
    for index in 0..3 {
        let sql = format!(
            "SUBSCRIBE (SELECT md5(r::text) FROM t r \
             WHERE crc32(ROW(n)::text) % 3::uint4 = {index}::uint4) WITH (PROGRESS)"
        );
        let (_client, seen) = subscribed(&server, &sql).await;
        sliced.extend(data(&seen).iter().map(|row| vec![Some(row[1].to_owned())]));
    }
    sliced.sort();
    assert_eq!(sliced.len(), 4);
    assert_eq!(sliced, all.unwrap());
}

#[tokio::test]
async fn invalid_and_unsupported_queries_are_refused() {
    let server = server().await;
    let client = prepared(&server, &[T]).await;
    for (query, expected) in [
        ("SELECT x FROM t GROUP BY round(x)", "42803"),
        ("SELECT k FROM t GROUP BY 2", "XX000"),
        ("SELECT k FROM t WHERE missing = 1", "42703"),
        ("SELECT k, max(n) FROM t", "42803"),
        ("SELECT k, max(x) FROM t GROUP BY k", "0A000"),
        ("SELECT md5(k::text) FROM t r", "0A000"),
        ("SELECT md5(k::text) FROM t k", "0A000"),
    ] {
        let created = client
            .batch_execute(&format!("CREATE VIEW v AS {query}"))
            .await;
        let error = code(&created.unwrap_err());
        assert!(error.starts_with(expected), "{query}: {error}");
    }
}

#[tokio::test]
async fn a_cheap_hold_does_not_load_a_generated_table() {
    let server = server().await;
    let options = BenchOptions {
        rows: 1_000_000_000,
        ..BenchOptions::default()
    };
    let client = prepared(&server, &[T, "BEGIN"]).await;
    server.control().create_bench("big", options).unwrap();
    // The other table's first time can be a few milliseconds ahead of the clock.
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    let sql = "SELECT mz_now() FROM big WHERE true OR EXISTS (SELECT FROM t) LIMIT 1";
    assert_eq!(rows(&client, sql).await.unwrap().len(), 1);
    assert_eq!(server.control().holds(), 1);
}

#[tokio::test]
async fn a_filter_selects_the_parts_that_it_did_in_the_recording_key_ranges() {
    let server = server().await;
    let statements = [
        "CREATE TABLE t (id int NOT NULL, v text)",
        "INSERT INTO t VALUES (1, 'a'), (2, 'b')",
        "INSERT INTO t SELECT g, md5(g::text) FROM generate_series(1000, 2999) g",
        "CREATE VIEW v AS SELECT * FROM t",
    ];
    let client = prepared(&server, &statements).await;
    for (query, selected) in [
        ("t WHERE id < 10", "1"),
        ("t WHERE id >= 1500 AND id < 1600", "2"),
        ("v WHERE id < 10", "1"),
    ] {
        let sql = format!("EXPLAIN FILTER PUSHDOWN FOR SELECT * FROM {query}");
        let row = rows(&client, &sql).await.unwrap().remove(0);
        assert_eq!(
            [0, 3, 4].map(|at| row[at].clone().unwrap()),
            ["materialize.public.t", "2", selected]
        );
    }
}
