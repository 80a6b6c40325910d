//! The sink for OpenSearch and Elasticsearch, in the whole path.

mod crashes;
mod operate;
mod readers;
mod routes;
mod stale_workers;

use e2e::{Search, Table};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// A table with rows `0..count`.
async fn table(search: &Search, count: u32) -> Table {
    let table = search.world.table(&COLUMNS).await.expect("a table");
    let rows: Vec<_> = (0..count).map(|k| format!("({k}, 'old')")).collect();
    let insert = format!("INSERT INTO {} VALUES {}", table.name, rows.join(", "));
    search.world.sql(&[&insert]).await.expect("rows");
    table
}

/// Runs statements about a table, which is called `t` in them.
async fn run(search: &Search, table: &Table, statements: &[&str]) {
    let named = |sql: &&str| sql.replace(" t ", &format!(" {} ", table.name));
    let statements: Vec<_> = statements.iter().map(named).collect();
    let statements: Vec<_> = statements.iter().map(String::as_str).collect();
    search.world.sql(&statements).await.expect("changes");
}
