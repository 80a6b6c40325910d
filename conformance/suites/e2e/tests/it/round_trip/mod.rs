//! `verify` finds random values of every type equal, in every built-in sink that reads back.
//!
//! `E2E_SEED` selects other values.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod typed;
mod values;

use std::path::Path;

use e2e::{
    Ended, Host, PATIENCE, Postgres, Random, Redis, Search, Table, Wait, World, edited, guest,
};
use materialize_sim::Column;
use serde_json::{Value, json};

use crate::types::recorded;
use crate::verify::verify;

const ROWS: u64 = 200;

/// Arrays that the recorded table lacks, with their OIDs.
const ARRAYS: [(&str, u32); 11] = [
    ("boolean", 1000),
    ("bytea", 1001),
    ("bigint", 1016),
    ("real", 1021),
    ("double precision", 1022),
    ("date", 1182),
    ("timestamp with time zone", 1185),
    ("interval", 1187),
    ("numeric", 1231),
    ("uuid", 2951),
    ("jsonb", 3807),
];

/// A table of random rows whose key is a zero or a double that needs all its digits.
fn table(world: &World) -> Table {
    table_with(world, &[])
}

/// The same with further columns, each of which has one value in all rows.
fn table_with(world: &World, constants: &[(Column, &str)]) -> Table {
    let control = world.control().unwrap();
    let seed = std::env::var_os("E2E_SEED");
    let mut random = seed.map_or(Random::seeded(1), |_| Random::new());
    let mut columns = recorded().0;
    columns[0] = Column::new("n0", "double precision").unwrap();
    let array = |(ty, oid)| Column::exact(format!("a{oid}"), &format!("{ty}[]"), oid, -1);
    columns.extend(ARRAYS.map(array));
    let row = |number: u64| {
        let key = Some(match number {
            0 => "0".into(),
            1 => "-0".into(),
            _ => ((700 + number) as f64 / 3.0).to_string(),
        });
        let value = |column| (random.below(10) > 0).then(|| values::value(column, &mut random));
        let row = [key].into_iter().chain(columns[1..].iter().map(value));
        let constants = constants.iter().map(|(_, value)| Some((*value).into()));
        (row.chain(constants).collect(), 1)
    };
    let rows = (0..ROWS).map(row).collect();
    for column in &mut columns {
        // The recorded catalog lacks the element types.
        column.sql_type = match (column.sql_type.as_str(), column.name.as_str()) {
            ("list", "il") => "integer list",
            ("list", _) => "text list list",
            ("map", _) => "map[text=>integer]",
            _ => continue,
        }
        .into();
    }
    columns.extend(constants.iter().map(|(column, _)| column.clone()));
    let table = Table {
        name: "types".into(),
        columns: columns.iter().map(|column| column.name.clone()).collect(),
    };
    control
        .create_table(&table.name, columns, Some(3_600_000))
        .unwrap();
    control.apply(&table.name, rows).unwrap();
    table
}

/// Waits for the snapshot, which has all rows, and compares the target.
async fn assert_equal(world: &World, component: &Path, mut host: Host, rejected: u64) {
    let mut wait = Wait::new("the snapshot").within(3 * PATIENCE);
    let ended = loop {
        let ended = verify(world, component, &["--json"]).await;
        if !ended.output.contains("nothing-committed") {
            break ended;
        }
        wait.pending_on(&mut host, ()).await.unwrap();
    };
    assert_report(world, component, ended, &host.output(), rejected).await;
}

/// Checks the result of `verify --json`. `log` is the worker's output.
async fn assert_report(world: &World, component: &Path, ended: Ended, log: &str, rejected: u64) {
    let report: Value = serde_json::from_str(&ended.stdout).expect(&ended.output);
    let view = &report["views"][0];
    if ended.code != Some(0) {
        let shown = verify(world, component, &["--values", "--show", "2"]).await;
        println!("{}", shown.output);
    }
    let found = ["equal", "rejected", "not_compared"].map(|name| view[name].clone());
    let expected = [json!(ROWS - rejected), json!(rejected), json!([])];
    assert_eq!(found, expected, "{view}\n{log}");
    assert_eq!(ended.code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_reads_back_what_it_has_written() {
    let postgres = e2e::simulated(Postgres::start()).await.unwrap();
    let table = table(&postgres.world);
    let host = postgres.host(&[&table]).unwrap();
    // A primary key cannot hold both zeros.
    assert_equal(&postgres.world, &guest("postgres").unwrap(), host, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn turbopuffer_reads_back_what_it_has_written() {
    let world = e2e::simulated(World::start()).await.unwrap();
    let table = table(&world);
    let host = world.host(&table).unwrap();
    assert_equal(&world, &guest("turbopuffer").unwrap(), host, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opensearch_reads_back_what_it_has_written() {
    let search = e2e::simulated(Search::emulated()).await.unwrap();
    let table = table(&search.world);
    let host = search.host(&table).unwrap();
    assert_equal(&search.world, search.component(), host, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn redis_reads_back_what_it_has_written() {
    for format in ["json", "hash"] {
        let redis = e2e::simulated(Redis::start()).await.unwrap();
        let table = table(&redis.world);
        let format = format!("[sink]\nviews.types.format = '{format}'\n");
        let config = edited(&redis.config(&[&table]), "[sink]\n", &format);
        let host = redis.spawn("run", &config).unwrap();
        assert_equal(&redis.world, Path::new("builtin:redis"), host, 0).await;
    }
}
