//! A resync that reads only some buckets sends what a full one does.

use e2e::Random;
use materialize_sim::{Column, Failure, Row};
use serde_json::{Value, json};

use super::{GAP, ORDERS, Site};

const LARGE: u64 = 32 << 20;
const PARTIAL: &str = "reading only the buckets that differ";

/// Every kind of column, with values as the server writes them.
const TYPES: &[(&str, &[&str])] = &[
    (
        "text",
        &["", " ", "NULL", "a,b", "\"", "\\", "(é)", "{", "\n"],
    ),
    ("varchar(9)", &["", ",", "'"]),
    ("char(2)", &["a ", "ab"]),
    ("bool", &["t", "f"]),
    ("int2", &["0", "-32768"]),
    ("int4", &["1", "-1"]),
    ("int8", &["0", "-9223372036854775808"]),
    ("uint2", &["0", "65535"]),
    ("uint4", &["0", "4294967295"]),
    ("uint8", &["0", "18446744073709551615"]),
    ("oid", &["0", "26"]),
    (
        "float4",
        &["0.1", "123456790", "3.4028235e+38", "-Infinity"],
    ),
    ("float8", &["0", "-0", "100", "1e+20", "5e-324", "NaN"]),
    ("numeric", &["1.5", "-0.001", "NaN"]),
    ("bytea", &["\\x", "\\x00ff"]),
    ("uuid", &["00000000-0000-0000-0000-000000000001"]),
    ("jsonb", &["null", "\"\"", "{}", "{\"a\":[1,null]}"]),
    ("date", &["2024-02-29", "0044-03-15 BC"]),
    ("time", &["00:00:00", "23:59:59.999999"]),
    (
        "timestamp",
        &["1969-12-31 23:59:59.5", "2024-01-01 00:00:00"],
    ),
    ("timestamptz", &["2019-12-31 23:02:03.456+00"]),
    ("interval", &["1 day", "00:00:01"]),
    ("mz_timestamp", &["0", "1700000000000"]),
    ("text[]", &["{}", "{NULL}", "{\"NULL\"}", "{\"},{\",a}"]),
    ("int[]", &["{{1,2},{3,4}}", "[0:1]={7,7}"]),
    ("int list", &["{}", "{1,NULL}"]),
    ("map[text=>int]", &["{}", "{\"a b\"=>1,c=>NULL}"]),
    ("int4range", &["empty", "[1,5)"]),
];

fn value(column: usize, random: &mut Random) -> Option<String> {
    let (_, values) = TYPES[column];
    values
        .get(random.below(values.len() as u64 + 1) as usize)
        .map(ToString::to_string)
}

fn random_row(id: usize, random: &mut Random) -> Row {
    (0..TYPES.len())
        .map(|column| value(column, random))
        .chain([Some(id.to_string())])
        .collect()
}

/// Changes a value of each type, swaps values between keys, deletes and inserts.
fn mutate(rows: &mut [Row], new_id: usize, random: &mut Random) {
    rows.rotate_left(random.below(rows.len() as u64) as usize);
    let (changed, rest) = rows.split_at_mut(TYPES.len());
    for (column, row) in changed.iter_mut().enumerate() {
        row[column] = value(column, random);
    }
    let [a, b, c] = rest.first_chunk_mut().unwrap();
    a[..TYPES.len()].swap_with_slice(&mut b[..TYPES.len()]);
    *c = random_row(new_id, random);
}

/// Runs two sinks through the same gaps. Only one of them takes the table for large.
async fn matches_a_full_resync(flags: &str) {
    let site = Site::new().await;
    let mut random = Random::new();
    let columns = TYPES
        .iter()
        .zip(0..)
        .map(|((ty, _), at)| Column::declared(format!("c{at}"), ty));
    let columns = columns
        .chain([Column::declared("id", "int")])
        .map(Result::unwrap);
    site.control
        .create_table("t", columns.collect(), None)
        .unwrap();
    let run = async |name: &str, extra_size| {
        site.control.overstate_sizes(extra_size);
        site.world.lose_history("t").await.unwrap();
        let line = format!(
            "run webhook --once --from t --to {}/{name} {flags}",
            site.receiver.url()
        );
        let log = site.command(&line, 0).await;
        let events = site.receiver.take_received().into_iter().map(|request| {
            let event: Value = serde_json::from_slice(&request.body).unwrap();
            json!(["op", "count", "row", "before", "after", "resync"].map(|field| &event[field]))
                .to_string()
        });
        let mut events: Vec<_> = events.collect();
        events.sort();
        (events, log)
    };
    let mut rows: Vec<_> = (0..100).map(|id| random_row(id, &mut random)).collect();
    for round in 0..3 {
        let old = site
            .control
            .fold("t", u64::MAX)
            .unwrap()
            .into_iter()
            .map(|(row, count)| (row, -count));
        mutate(&mut rows, 100 + round, &mut random);
        site.control
            .apply(
                "t",
                old.chain(rows.iter().map(|row| (row.clone(), 1))).collect(),
            )
            .unwrap();
        let (expected, _) = run("full", 0).await;
        let (events, log) = run("partial", LARGE).await;
        assert!(
            !events.is_empty() && log.contains(PARTIAL) == (round > 0),
            "{log}"
        );
        assert_eq!(events, expected);
    }
    // A bucket would differ if the host wrote any value in another way than the server.
    let (events, log) = run("partial", LARGE).await;
    assert!(events.is_empty() && log.contains("buckets=0 "), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn random_changes_to_values_of_all_types_match_a_full_resync() {
    matches_a_full_resync("--key id").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn random_changes_to_keys_of_all_types_match_a_full_resync() {
    let key: Vec<_> = (0..TYPES.len()).map(|at| format!("c{at}")).collect();
    matches_a_full_resync(&format!("--key id,{}", key.join(","))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn random_changes_with_previous_rows_match_a_full_resync() {
    matches_a_full_resync("--key id --set sink.event_format=debezium").await;
}

/// A large view whose rows were delivered.
async fn delivered() -> Site {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.command("run --once", 0).await;
    site.new_events();
    site.control.overstate_sizes(LARGE);
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_takes_three_scans_and_a_swap_compares_the_new_object() {
    let mut site = delivered().await;
    site.gap().await;
    let earlier = site.control.statements().len();
    site.command("run --once --set source.key_check=trust", 0)
        .await;
    assert_eq!(site.new_events(), GAP);
    let mut scans = site.control.statements().split_off(earlier);
    scans.retain(|statement| {
        statement.contains("[u")
            && !statement.contains("SNAPSHOT = false")
            && !statement.starts_with("EXPLAIN")
    });
    assert!(
        scans.len() == 3 && scans[2].contains("get_bit"),
        "{scans:?}"
    );

    site.recreate("AS SELECT v, k FROM data.blue WHERE k <> 4")
        .await;
    let log = site.command("run --once", 0).await;
    assert!(log.contains("buckets=1 rows=0"), "{log}");
    assert_eq!(site.new_events(), [(4, true)]);

    site.recreate("AS SELECT v, k, k + 1 AS added FROM data.blue")
        .await;
    let log = site.command("run --once", 0).await;
    assert!(log.contains("because its columns differ"), "{log}");
    assert_eq!(site.new_events(), [(4, true)]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_failed_digest_query_or_filter_falls_back_to_a_full_read() {
    let mut site = delivered().await;
    for (key, part, code) in [
        (1, "sum(seahash", "42883"),
        (2, "sum(seahash", "08006"),
        (3, "get_bit", "42883"),
    ] {
        site.control
            .fail_statements(part, Some(Failure::new(code, "injected")));
        site.sql(&[&format!("UPDATE data.blue SET v = 'x' WHERE k = {key}")])
            .await;
        site.world.lose_history(ORDERS).await.unwrap();
        let log = site.command("run --once", 0).await;
        assert!(log.contains("injected"), "{log}");
        assert_eq!(site.new_events(), [(key, true)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and Redis"]
async fn init_selects_a_resync_for_a_view_that_needs_slices() {
    let site = Site::new().await;
    let database = postgres_server::database().await.unwrap();
    let redis = redis_server::Server::start(&[]).await.unwrap();
    let postgres = format!("postgres --to {}", database.url());
    for (sink, size, is_selected) in [
        (postgres.clone(), LARGE, false),
        (
            format!(
                "{postgres} --set source.on_history_loss=resnapshot --set source.hold_limit=15m"
            ),
            1 << 30,
            false,
        ),
        (postgres, 1 << 30, true),
        (format!("redis --to {}", redis.url()), 1 << 30, true),
    ] {
        site.control.overstate_sizes(size);
        let output = site
            .command(
                &format!("init {sink} --from public.orders --key k --force"),
                0,
            )
            .await;
        let file = std::fs::read_to_string(site.file("toml")).unwrap();
        assert_eq!(
            file.contains("on_history_loss = \"resync\""),
            is_selected,
            "{file}"
        );
        assert!(!output.contains("repeats this snapshot"), "{output}");
    }
}
