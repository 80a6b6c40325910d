//! An application keeps keys of its own that match the sink's template.

use e2e::{Redis, Table};

use super::sink::{Sink, cli};
use super::{contains, sql};

const JSON: &str = "";
const HASH: &str = "format = 'hash'";
const COLUMN: &str = "views.$t.column = 'age'";

/// Commands that write keys which are no rows in any format.
const OTHER_TYPES: [&[&str]; 3] = [
    &["SADD", "users:ann:sessions", "a"],
    &["HSET", "users:ann:profile", "name", "ann"],
    &["HSET", "users:settings", "theme", "dark"],
];

/// Commands that write strings which only a view with `column` could have written.
const STRINGS: [&[&str]; 3] = [
    &["SET", "users:count", "2"],
    &["SET", "users:newest", r#"{"name":"bob","age":2}"#],
    &["SET", "users:options", r#"{"theme":"dark"}"#],
];

async fn users(redis: &Redis) -> Table {
    let columns = [("name", "text"), ("age", "int")];
    let table = redis.world.table(&columns).await.unwrap();
    let insert = r#"INSERT INTO $t VALUES ('ann', 1), ('bob', 2), ('c"é:', 3)"#;
    sql(redis, &table, insert).await;
    table
}

fn sink<'a>(redis: &'a Redis, table: &'a Table, format: &str) -> Sink<'a> {
    Sink::cache(redis, "e2e", table, "users:{name}").with(format)
}

/// Runs the commands, and returns their keys.
async fn add<'a>(redis: &Redis, commands: &[&[&'a str]]) -> Vec<&'a str> {
    for command in commands {
        cli(redis, command).await;
    }
    commands.iter().map(|command| command[1]).collect()
}

/// Deletes all rows but Ann's while the sink is stopped, and lets a snapshot find out.
async fn shrink(redis: &Redis, table: &Table, sink: &Sink<'_>) {
    sql(redis, table, "DELETE FROM $t WHERE age > 1").await;
    sink.succeeds("resnapshot --yes").await;
    drop(sink.start().await);
}

async fn assert_keys(redis: &Redis, foreign: &[&str], rows: &[&str]) {
    let mut expected = [foreign, rows].concat();
    expected.sort_unstable();
    assert_eq!(redis.keys("users:*").await.unwrap(), expected);
}

/// Leaves the state as release 0.1.9 stores it.
async fn forget_layouts(redis: &Redis, sink: &Sink<'_>) {
    let record = cli(redis, &["HGET", &sink.state, "ownership"]).await;
    let mut record: serde_json::Map<_, _> = serde_json::from_str(&record).unwrap();
    record.remove("layouts").unwrap();
    let record = serde_json::to_string(&record).unwrap();
    cli(redis, &["HSET", &sink.state, "ownership", &record]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_snapshot_verify_and_retire_spare_keys_that_the_sink_cannot_have_written() {
    for (format, stale) in [
        (JSON, &["SET", "users:eve", r#"{"name":"eve","age":5}"#][..]),
        (HASH, &["HSET", "users:eve", "name", "eve", "age", "5"]),
        (COLUMN, &["SET", "users:eve", "anything"]),
    ] {
        let redis = Redis::start().await.unwrap();
        let table = users(&redis).await;
        let sink = sink(&redis, &table, format).with_printed_acl().await;
        drop(sink.start().await);
        let mut foreign = add(&redis, &OTHER_TYPES).await;
        if format != COLUMN {
            foreign.extend(add(&redis, &STRINGS).await);
        }
        shrink(&redis, &table, &sink).await;
        assert_keys(&redis, &foreign, &["users:ann"]).await;

        let host = sink.start().await;
        sink.succeeds("verify").await;
        cli(&redis, stale).await;
        contains(&sink.succeeds("verify --repair --yes").await, "1 row");
        assert_keys(&redis, &foreign, &["users:ann"]).await;
        drop(host);

        sink.succeeds("retire --yes").await;
        assert_keys(&redis, &foreign, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_rows_of_a_former_format_are_deleted_and_that_format_is_then_forgotten() {
    for (former, current) in [(JSON, HASH), (HASH, JSON), (COLUMN, JSON)] {
        let redis = Redis::start().await.unwrap();
        let table = users(&redis).await;
        drop(sink(&redis, &table, former).start().await);
        let mut foreign = add(&redis, &OTHER_TYPES).await;
        let mut sink = sink(&redis, &table, current);
        if current == JSON {
            sink.succeeds("resnapshot --yes").await;
            sink = sink.with_printed_acl().await;
        }
        shrink(&redis, &table, &sink).await;
        assert_keys(&redis, &foreign, &["users:ann"]).await;
        foreign.extend(add(&redis, &STRINGS).await);
        shrink(&redis, &table, &sink).await;
        assert_keys(&redis, &foreign, &["users:ann"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_sink_that_may_not_read_its_former_strings_names_the_rule() {
    let redis = Redis::start().await.unwrap();
    let table = users(&redis).await;
    drop(sink(&redis, &table, JSON).start().await);
    let sink = sink(&redis, &table, HASH);
    sql(&redis, &table, "DELETE FROM $t WHERE age > 1").await;
    sink.succeeds("resnapshot --yes").await;
    let sink = sink.with_printed_acl().await;
    sink.fails("run", "it also needs `+get`").await;
    cli(&redis, &["ACL", "SETUSER", "mz-wasm-sink-e2e", "+get"]).await;
    drop(sink.start().await);
    assert_keys(&redis, &[], &["users:ann"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_state_without_recorded_layouts_continues_and_spares_the_same_keys() {
    for (former, current) in [(JSON, JSON), (HASH, HASH), (COLUMN, COLUMN), (HASH, JSON)] {
        let redis = Redis::start().await.unwrap();
        let table = users(&redis).await;
        drop(sink(&redis, &table, former).start().await);
        let mut sink = sink(&redis, &table, current);
        if former == current {
            sink = sink.with_printed_acl().await;
        }
        forget_layouts(&redis, &sink).await;
        let mut foreign = add(&redis, &OTHER_TYPES).await;
        if current != COLUMN {
            foreign.extend(add(&redis, &STRINGS).await);
        }
        shrink(&redis, &table, &sink).await;
        assert_keys(&redis, &foreign, &["users:ann"]).await;
        forget_layouts(&redis, &sink).await;
        sink.succeeds("retire --yes").await;
        assert_keys(&redis, &foreign, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn replace_deletes_foreign_keys_only_in_the_first_snapshot() {
    let redis = Redis::start().await.unwrap();
    let table = users(&redis).await;
    sql(&redis, &table, "DELETE FROM $t WHERE age > 1").await;
    add(&redis, &OTHER_TYPES).await;
    let sink = sink(&redis, &table, JSON).replacing();
    drop(sink.start().await);
    assert_keys(&redis, &[], &["users:ann"]).await;
    let foreign = add(&redis, &OTHER_TYPES).await;
    shrink(&redis, &table, &sink).await;
    assert_keys(&redis, &foreign, &["users:ann"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_sink_recognises_its_rows_for_every_type_of_key() {
    let redis = Redis::start().await.unwrap();
    let keys = [
        ("bigint", "9007199254740993"),
        ("bool", "true"),
        ("numeric", "1.50"),
        ("float8", "'-0'"),
        ("bytea", r"'\x61'"),
        ("uuid", "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"),
        ("date", "'2024-02-29'"),
        ("time", "'12:00:00.25'"),
        ("timestamptz", "'2024-02-29 12:00:00+00'"),
        ("interval", "'1 day'"),
        ("jsonb", r#"'"a"'"#),
        ("text", r#"'"a\"'"#),
    ];
    let mut tables = Vec::new();
    for (ty, value) in keys {
        let table = redis.world.table(&[("k", ty)]).await.unwrap();
        sql(&redis, &table, &format!("INSERT INTO $t VALUES ({value})")).await;
        tables.push(table);
    }
    let config = redis.config(&Vec::from_iter(&tables));
    for is_typed in [false, true] {
        for format in [JSON, HASH] {
            let config = format!("source.typed_values = {is_typed}\n{config}{format}");
            let mut host = redis.spawn("run", &config).unwrap();
            redis.committed(&tables[0], &mut host).await.unwrap();
            assert_eq!(redis.keys("*").await.unwrap().len(), keys.len() + 1);
            redis.ends("verify", &config, 0).await.unwrap();
            drop(host);
            redis.ends("retire --yes", &config, 0).await.unwrap();
            assert_eq!(redis.keys("*").await.unwrap(), ["mz-wasm-sink:e2e"]);
        }
    }
}
