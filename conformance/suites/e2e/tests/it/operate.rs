//! What an operator does to a deployed sink, while its worker runs and while it does not.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::path::Path;

use e2e::{Ended, Host, Kv, PATIENCE, Postgres, Table, Wait, World, guest};
use serde_json::{Value, json};

use crate::turbopuffer_targets::asked;

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// Runs a command for the configuration that was written last.
pub async fn command(world: &World, component: &Path, words: &str) -> Ended {
    let file = world.file("mz-wasm-sink.toml");
    let (name, more) = words.split_once(" -- ").unwrap_or((words, ""));
    let mut arguments: Vec<&std::ffi::OsStr> = name.split(' ').map(AsRef::as_ref).collect();
    arguments.extend([component.as_os_str(), "--config".as_ref(), file.as_os_str()]);
    arguments.extend(
        more.split_whitespace()
            .map(AsRef::<std::ffi::OsStr>::as_ref),
    );
    let command = Host::start_with(&arguments, file.parent().unwrap()).unwrap();
    command.end(PATIENCE).await.unwrap()
}

/// A sink for PostgreSQL with three rows.
async fn postgres() -> (Postgres, Table, Host) {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let insert = format!(
        "INSERT INTO {} VALUES (1, 'a'), (2, 'b'), (3, 'c')",
        table.name
    );
    postgres.world.sql(&[&insert]).await.unwrap();
    let mut host = postgres.host(&[&table]).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    (postgres, table, host)
}

/// Somebody changes one row of the target, deletes one and adds one.
async fn edited(postgres: &Postgres, table: &Table) {
    let editor = postgres.connect().await.unwrap();
    let name = &table.name;
    let edit = format!(
        "UPDATE {name} SET v = 'edited' WHERE k = 1; DELETE FROM {name} WHERE k = 2;
         INSERT INTO {name} VALUES (4, 'foreign')"
    );
    editor.batch_execute(&edit).await.unwrap();
    postgres.look(&[table]).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_repair_writes_the_wrong_rows_and_the_worker_goes_on() {
    let (postgres, table, mut host) = postgres().await;
    let world = &postgres.world;
    let component = guest("postgres").unwrap();
    edited(&postgres, &table).await;
    let dry = command(world, &component, "verify -- --repair --dry-run").await;
    dry.assert(1, &["3 rows would be rewritten", "nothing was repaired"]);
    postgres.look(&[&table]).await.unwrap_err();

    let repaired = command(world, &component, "verify -- --repair --yes").await;
    let output = repaired.assert_clean();
    assert!(output.contains("3 rows were rewritten"), "{output}");
    postgres.look(&[&table]).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (5, 'e')", table.name);
    world.sql(&[&insert]).await.unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    command(world, &component, "verify").await.assert_clean();
    assert!(
        host.output().contains("resuming after it"),
        "{}",
        host.output()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_are_repaired_beside_a_running_worker() {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'one'), (2, 'two')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let component = guest("turbopuffer").unwrap();
    let mut host = world.host(&table).unwrap();
    let committed = world.caught_up(&table, &mut host).await.unwrap();
    let documents = world.target.documents(&committed.namespace, false).await;
    let documents = documents.unwrap();
    let edit = json!({
        "deletes": [documents[1]["id"]],
        "patch_rows": [{ "id": documents[0]["id"], "v": "edited" }],
    });
    asked(&world, "POST", &committed.namespace, &edit).await;
    let repaired = command(&world, &component, "verify -- --repair --yes").await;
    repaired.assert_clean();
    let insert = format!("INSERT INTO {} VALUES (3, 'three')", table.name);
    world.sql(&[&insert]).await.unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_new_snapshot_replaces_the_rows_at_once_or_at_the_next_start() {
    let (postgres, table, mut host) = postgres().await;
    let world = &postgres.world;
    let component = guest("postgres").unwrap();
    let no_view = command(world, &component, "resnapshot -- --yes --view other").await;
    no_view.assert(1, &["there is no view \"other\"", &table.name]);

    edited(&postgres, &table).await;
    let asked = command(world, &component, "resnapshot -- --yes").await;
    asked.assert_clean();
    right(&postgres, &table, &mut host).await;

    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
    edited(&postgres, &table).await;
    let asked = command(world, &component, "resnapshot -- --yes").await;
    asked.assert_clean();
    let status = command(world, &component, "status").await.assert_clean();
    assert!(
        status.contains(&format!("new snapshot  {}", table.name)),
        "{status}"
    );
    let mut host = postgres.host(&[&table]).unwrap();
    right(&postgres, &table, &mut host).await;
}

/// Waits until the target has the rows of the view again.
async fn right(postgres: &Postgres, table: &Table, host: &mut Host) {
    let mut wait = Wait::new("the rows of the view");
    while let Err(difference) = postgres.look(&[table]).await {
        wait.pending_on(host, difference.to_string()).await.unwrap();
    }
    postgres.caught_up(&[table], host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_damaged_checkpoint_is_reset_and_an_exported_one_can_come_back() {
    let (postgres, table, host) = postgres().await;
    let world = &postgres.world;
    let component = guest("postgres").unwrap();
    let shown = command(world, &component, "checkpoint show")
        .await
        .assert_clean();
    assert!(shown.contains("written by  a worker"), "{shown}");
    let exported = command(world, &component, "checkpoint export")
        .await
        .assert_clean();
    let line = exported.lines().find(|line| line.starts_with('{')).unwrap();
    std::fs::write(world.file("exported.json"), line).unwrap();
    host.kill_9().unwrap();

    let editor = postgres.connect().await.unwrap();
    let damage = "UPDATE mz_wasm_sink SET checkpoint = left(checkpoint, 30)";
    editor.batch_execute(damage).await.unwrap();
    let refused = postgres
        .host(&[&table])
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap();
    refused.assert(
        1,
        &[
            "error[checkpoint-unusable]",
            "mz-wasm-sink checkpoint reset",
        ],
    );
    let import = format!(
        "checkpoint import -- --yes --from {}",
        world.file("exported.json").display()
    );
    command(world, &component, &import).await.assert_clean();
    let insert = format!("INSERT INTO {} VALUES (5, 'e')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let mut host = postgres.host(&[&table]).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    host.kill_9().unwrap();

    edited(&postgres, &table).await;
    editor.batch_execute(damage).await.unwrap();
    command(world, &component, "checkpoint reset -- --yes")
        .await
        .assert_clean();
    let mut host = postgres.host(&[&table]).unwrap();
    right(&postgres, &table, &mut host).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_status_says_where_a_sink_is_while_it_runs_and_when_it_does_not() {
    let (postgres, table, host) = postgres().await;
    let world = &postgres.world;
    let component = guest("postgres").unwrap();
    let status = async || {
        let output = command(world, &component, "status -- --json --rows")
            .await
            .assert_clean();
        let line = output.lines().find(|line| line.starts_with('{')).unwrap();
        serde_json::from_str::<Value>(line).unwrap()
    };
    let running = status().await;
    assert_eq!(running["epoch"], 1, "{running}");
    assert_eq!(running["dead_letters"], 0, "{running}");
    assert_eq!(running["rows"][&table.name], 3, "{running}");
    assert_eq!(running["views"][0]["name"], json!(table.name), "{running}");
    assert!(
        running["history_margin_ms"].as_i64().unwrap() > 0,
        "{running}"
    );
    // The table is younger than its retention, so a stop may last longer than its history so far.
    assert!(
        running["history_left_ms"].as_i64() > running["history_margin_ms"].as_i64(),
        "{running}"
    );
    host.kill_9().unwrap();
    let insert = format!("INSERT INTO {} VALUES (4, 'd')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let stopped = status().await;
    assert!(stopped["lag_ms"].as_u64().unwrap() > 0, "{stopped}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_retired_sink_leaves_nothing_behind_and_its_worker_stops() {
    let (postgres, table, host) = postgres().await;
    let world = &postgres.world;
    let component = guest("postgres").unwrap();
    let kept = command(world, &component, "retire -- --yes --keep-data").await;
    kept.assert_clean();
    let ended = host.end(PATIENCE).await.unwrap();
    ended.assert(1, &["error[checkpoint-lost]"]);
    let editor = postgres.connect().await.unwrap();
    let count = format!("SELECT count(*) FROM {}", table.name);
    let rows: i64 = editor.query_one(&count, &[]).await.unwrap().get(0);
    assert_eq!(rows, 3);

    editor
        .batch_execute(&format!("DROP TABLE {}", table.name))
        .await
        .unwrap();
    let mut host = postgres.host(&[&table]).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    host.kill_9().unwrap();
    let retired = command(world, &component, "retire -- --yes")
        .await
        .assert_clean();
    assert!(
        retired.contains(&format!("table \"public\".\"{}\"", table.name)),
        "{retired}"
    );
    editor.query_one(&count, &[]).await.unwrap_err();
    let left: i64 = editor
        .query_one("SELECT count(*) FROM mz_wasm_sink", &[])
        .await
        .unwrap()
        .get(0);
    assert_eq!(left, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn documents_and_keys_can_be_verified_and_retired() {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'one'), (2, 'two')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let component = guest("turbopuffer").unwrap();
    let mut host = world.host(&table).unwrap();
    let committed = world.caught_up(&table, &mut host).await.unwrap();
    host.kill_9().unwrap();
    let retired = command(&world, &component, "retire -- --yes")
        .await
        .assert_clean();
    assert!(retired.contains(&committed.namespace), "{retired}");
    assert_eq!(world.target.committed().await.unwrap(), None);
    assert!(
        world
            .target
            .documents(&committed.namespace, false)
            .await
            .is_err()
    );

    let kv = Kv::with(world, "kv-rust").await.unwrap();
    let mut host = kv.host(&table).unwrap();
    kv.caught_up(&table, &mut host).await.unwrap();
    let verified = command(&kv.world, kv.component(), "verify")
        .await
        .assert_clean();
    assert!(verified.contains("2 rows are equal"), "{verified}");
    host.kill_9().unwrap();
    command(&kv.world, kv.component(), "retire -- --yes")
        .await
        .assert_clean();
    assert!(kv.stored().unwrap().is_none());
}
