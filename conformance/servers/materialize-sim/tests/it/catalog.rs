//! The parts of the catalog that a consumer uses.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::support::{Raw, code, prepared, rows, server};

const OBJECTS: &[&str] = &[
    "CREATE TABLE ct (id int NOT NULL, name varchar(10), amount numeric(12,2), at timestamptz, tags text list, m map[text=>int], a int[], r int4range, j jsonb, u uint8, b bytea) WITH (RETAIN HISTORY FOR '1h')",
    "CREATE VIEW cv AS SELECT id FROM ct",
    "CREATE MATERIALIZED VIEW cmv AS SELECT id FROM ct",
    "CREATE DEFAULT INDEX ON cv",
];

#[tokio::test]
async fn a_consumer_finds_everything_about_an_object_in_one_join() {
    let server = server().await;
    let client = prepared(&server, OBJECTS).await;
    let sql = "SELECT o.id, n.object_type, n.database_name, n.schema_name, h.value::text,
                      f.read_frontier <= f.write_frontier AS readable, s.shard_id IS NOT NULL AS stored
               FROM mz_catalog.mz_objects o
               JOIN mz_internal.mz_object_fully_qualified_names n ON n.id = o.id
               JOIN mz_internal.mz_object_global_ids g ON g.id = o.id
               LEFT JOIN mz_internal.mz_frontiers f ON f.object_id = g.global_id
               LEFT JOIN mz_internal.mz_storage_shards s ON s.object_id = g.global_id
               LEFT JOIN mz_internal.mz_history_retention_strategies h ON h.id = o.id
               WHERE o.name = 'ct' AND n.schema_name = 'public'";
    let found = rows(&client, sql).await.unwrap();
    let found: Vec<_> = found[0]
        .iter()
        .map(|v| v.as_deref().unwrap_or("NULL"))
        .collect();
    assert_eq!(
        found,
        ["u1", "table", "materialize", "public", "3600000", "1", "1"]
    );
    let count = rows(
        &client,
        "SELECT count(*) FROM mz_indexes WHERE on_id = 'u2'",
    )
    .await
    .unwrap();
    assert_eq!(count, [[Some("1".to_owned())]]);
}

#[tokio::test]
async fn what_the_catalog_does_not_have_is_an_unknown_item() {
    let server = server().await;
    let client = prepared(&server, &[]).await;
    for (sql, expected) in [
        (
            "SELECT * FROM mz_timeline_since LIMIT 1",
            "XX000 unknown catalog item 'mz_timeline_since'",
        ),
        (
            "SELECT nope FROM mz_objects",
            "42703 column \"nope\" does not exist",
        ),
        ("SELECT nope()", "42883 function \"nope\" does not exist"),
    ] {
        assert_eq!(code(&rows(&client, sql).await.unwrap_err()), expected);
    }
}

#[tokio::test]
async fn what_a_transaction_has_read_stays_readable_at_its_timestamp_until_it_ends() {
    let server = server().await;
    let tables = ["CREATE TABLE a1 (id int)", "CREATE TABLE a2 (id int)"];
    let holder = prepared(&server, &tables).await;
    // The clock is stopped, so that the one second of history does not pass on a busy machine.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now = u64::try_from(now.as_millis()).unwrap();
    server.control().set_clock(Some(now + 10));
    holder
        .batch_execute("BEGIN READ ONLY ISOLATION LEVEL SERIALIZABLE")
        .await
        .unwrap();
    for table in ["a1", "a2"] {
        rows(&holder, &format!("SELECT mz_now() FROM {table} LIMIT 1"))
            .await
            .unwrap();
    }
    let at = rows(&holder, "SELECT mz_now()").await.unwrap()[0][0]
        .clone()
        .unwrap();
    let much_later = at.parse::<u64>().unwrap() + 60_000;
    server.control().set_clock(Some(much_later));
    let declare =
        |table| format!("BEGIN; DECLARE c CURSOR FOR SUBSCRIBE {table} WITH (PROGRESS) AS OF {at}");
    for table in ["a1", "a2"] {
        let client = prepared(&server, &[&declare(table)]).await;
        let seen = rows(&client, "FETCH ALL c").await.unwrap();
        assert_eq!(seen[0][0].as_ref(), Some(&at), "{table}");
    }
    holder.batch_execute("COMMIT").await.unwrap();
    let client = prepared(&server, &[&declare("a1")]).await;
    let error = rows(&client, "FETCH ALL c").await.unwrap_err();
    assert_eq!(
        code(&error),
        "22000 could not find a valid timestamp for the query"
    );
}

#[tokio::test]
async fn contents_of_objects_can_be_selected_as_they_are_sent() {
    let server = server().await;
    let client = prepared(
        &server,
        &[
            "CREATE TABLE s (id int, amount numeric, ok bool) WITH (RETAIN HISTORY FOR '1h')",
            "INSERT INTO s VALUES (2, 12345678901234567890.5, false), (1, 1.50, true)",
        ],
    )
    .await;
    let now = rows(&client, "SELECT mz_now() FROM s LIMIT 1")
        .await
        .unwrap();
    let now = now[0][0].clone().unwrap();
    client.batch_execute("DELETE FROM s").await.unwrap();
    let sql = format!("SELECT * FROM public.s AS OF {now}");
    let mut found = rows(&client, &sql).await.unwrap();
    found.sort();
    let text = |values: [&str; 3]| values.map(|v| Some(v.to_owned())).to_vec();
    assert_eq!(
        found,
        [
            text(["1", "1.5", "t"]),
            text(["2", "12345678901234567890.5", "f"])
        ]
    );
    let error = rows(&client, "SELECT * FROM s AS OF 5").await.unwrap_err();
    assert_eq!(
        code(&error),
        "22000 could not find a valid timestamp for the query"
    );
}

#[tokio::test]
async fn names_that_need_quotes_have_them_in_notices_and_errors() {
    let server = server().await;
    let mut raw = Raw::connect(&server).await;
    let told = |answer: &[Value]| {
        let texts = answer.iter().flat_map(|m| {
            let kinds = ["NoticeResponse", "ErrorResponse"];
            kinds.map(|kind| m[kind]["M"].as_str().map(str::to_owned))
        });
        texts.flatten().collect::<Vec<_>>().join("; ")
    };
    for (sql, expected) in [
        (
            r#"DROP TABLE IF EXISTS plain"#,
            r#"TABLE "plain" does not exist, skipping"#,
        ),
        (
            r#"DROP TABLE IF EXISTS public."Order ""Lines""""#,
            r#"TABLE "public.\"Order \"\"Lines\"\"\"" does not exist, skipping"#,
        ),
        (
            r#"SELECT * FROM "Order Lines""#,
            r#"unknown catalog item 'Order Lines'"#,
        ),
        (r#"CREATE TABLE "Order ""Lines""" ("The ""Id""" int)"#, ""),
        (r#"INSERT INTO "Order ""Lines""" VALUES (1)"#, ""),
        (
            r#"INSERT INTO "Order ""Lines""" ("No ""Id""") VALUES (1)"#,
            r#"column "No \"Id\"" does not exist"#,
        ),
        ("BEGIN", ""),
        (
            r#"DECLARE "My ""C""" CURSOR FOR SUBSCRIBE "Order ""Lines""" ENVELOPE UPSERT (KEY ("The ""Id""")) WITH (PROGRESS)"#,
            "",
        ),
        (r#"FETCH 0 "My ""C""""#, ""),
    ] {
        assert_eq!(told(&raw.query(sql).await), expected, "{sql}");
    }
    let mut other = Raw::connect(&server).await;
    other.query(r#"DROP TABLE "Order ""Lines""""#).await;
    let answer = raw.query(r#"FETCH ALL "My ""C""""#).await;
    let expected = r#"subscribe has been terminated because underlying relation "materialize.public.Order \"Lines\"" was dropped"#;
    assert_eq!(told(&answer), expected);
}

#[tokio::test]
async fn a_delay_holds_up_only_queries_of_the_catalog() {
    let server = server().await;
    let client = prepared(&server, OBJECTS).await;
    server.control().delay_catalog(Duration::from_secs(3600));
    rows(&client, "SELECT id FROM ct").await.unwrap();
    let delayed = rows(&client, "SELECT id FROM mz_catalog.mz_objects");
    assert!(
        tokio::time::timeout(Duration::from_millis(200), delayed)
            .await
            .is_err()
    );
}
