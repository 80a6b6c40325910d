//! `mz-wasm-sink verify` finds every difference between a target and its view, and no other.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use e2e::{Ended, Host, PATIENCE, Postgres, Random, Table, Traffic, World, change, edited, guest};
use serde_json::{Value, json};

use crate::turbopuffer_targets::asked;
use crate::types::recorded;

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// Runs `verify` for the configuration that was written last.
pub async fn verify(world: &World, component: &Path, more: &[&str]) -> Ended {
    let file = world.file("mz-wasm-sink.toml");
    let mut arguments = vec!["verify".as_ref(), component.as_os_str()];
    arguments.extend(["--config".as_ref(), file.as_os_str()]);
    arguments.extend(more.iter().map(AsRef::<std::ffi::OsStr>::as_ref));
    let command = Host::start_with(&arguments, file.parent().unwrap()).unwrap();
    command.end(PATIENCE).await.unwrap()
}

/// The same with `--json`: the report for the only view.
async fn report(world: &World, component: &Path, more: &[&str]) -> Value {
    let ended = verify(world, component, &[&["--json"], more].concat()).await;
    let report: Value = serde_json::from_str(&ended.stdout).expect(&ended.output);
    let is_right = report["is_right"].as_bool().unwrap();
    assert_eq!(ended.code, Some(i32::from(!is_right)), "{}", ended.output);
    report["views"][0].clone()
}

/// The numbers of equal, missing, extra and different rows.
fn counts(report: &Value) -> [u64; 4] {
    ["equal", "missing", "extra", "different"].map(|name| report[name].as_u64().unwrap())
}

/// A table with every value that was recorded from a real Materialize.
fn all_types(world: &World) -> (Table, usize) {
    let (columns, rows) = recorded();
    let control = world.control().unwrap();
    let names = columns.iter().map(|column| column.name.clone()).collect();
    let hour = Some(3_600_000);
    control.create_table("types", columns, hour).unwrap();
    let changes: Vec<_> = rows.into_iter().map(|row| (row, 1)).collect();
    let count = changes.len();
    control.apply("types", changes).unwrap();
    let table = Table {
        name: "types".into(),
        columns: names,
    };
    (table, count)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn every_type_is_equal_in_postgresql_and_a_changed_value_is_found() {
    let postgres = e2e::simulated(Postgres::start()).await.unwrap();
    let (table, rows) = all_types(&postgres.world);
    let component = guest("postgres").unwrap();
    let config = postgres.config(&[&table]).unwrap();
    let mut host = postgres.host_with(&config).unwrap();
    let editor = postgres.connect().await.unwrap();
    host.until("the snapshot's rows", async |_| {
        let found = editor.query("SELECT 1 FROM types", &[]).await;
        found.is_ok_and(|found| !found.is_empty())
    })
    .await;
    let right = report(&postgres.world, &component, &[]).await;
    assert_eq!(counts(&right), [rows as u64, 0, 0, 0], "{right}");
    assert_eq!(right["not_compared"], json!([]));

    // The last row has a value in every column.
    let last = rows - 1;
    let others = &table.columns[2..];
    for column in others {
        let clear = format!("UPDATE types SET \"{column}\" = NULL WHERE n0 = {last}");
        editor.batch_execute(&clear).await.unwrap();
    }
    let wrong = report(&postgres.world, &component, &[]).await;
    assert_eq!(counts(&wrong), [rows as u64 - 1, 0, 0, 1], "{wrong}");
    let difference = &wrong["differences"][0];
    assert_eq!(difference["key"], json!({ "n0": last.to_string() }));
    assert_eq!(difference["columns"], json!(others));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_type_is_equal_in_turbopuffer() {
    let texts = "f4 = 'string', f8 = 'string', n = 'string', n2 = 'string'";
    for (types, not_compared) in [
        (texts.to_owned(), json!([])),
        // A float does not keep every integer.
        (format!("{texts}, i8 = \"float\""), json!(["i8"])),
    ] {
        let world = World::simulated(materialize_sim::Options::default());
        let world = world.await.unwrap();
        let (table, rows) = all_types(&world);
        let component = guest("turbopuffer").unwrap();
        let sink = "namespace = \"e2e\"\n";
        let config = world.config(&table).unwrap();
        let config = edited(&config, sink, &format!("{sink}types = {{ {types} }}\n"));
        let mut host = world.host_with(&config).unwrap();
        let time = world.now(&table).await.unwrap();
        world.committed(time, &mut host).await.unwrap();
        let right = report(&world, &component, &[]).await;
        assert_eq!(counts(&right), [rows as u64, 0, 0, 0], "{right}");
        assert_eq!(right["not_compared"], not_compared);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn what_is_missing_extra_or_different_is_told_without_values() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let table = world.table(&COLUMNS).await.unwrap();
    let name = &table.name;
    let insert = format!("INSERT INTO {name} VALUES (1, 'one'), (2, 'two'), (3, 'three')");
    world.sql(&[&insert]).await.unwrap();
    let component = guest("postgres").unwrap();
    let mut host = postgres.host(&[&table]).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let editor = postgres.connect().await.unwrap();
    let edit = format!(
        "UPDATE {name} SET v = 'edited' WHERE k = 1; DELETE FROM {name} WHERE k = 2;
         INSERT INTO {name} VALUES (4, 'foreign')"
    );
    editor.batch_execute(&edit).await.unwrap();
    let wrong = report(world, &component, &[]).await;
    assert_eq!(counts(&wrong), [1, 1, 1, 1], "{wrong}");

    let ended = verify(world, &component, &[]).await;
    ended.assert(
        1,
        &[
            "error[different]",
            "different: {\"k\":\"1\"}: different values in \"v\"",
        ],
    );
    assert!(!ended.output.contains("edited"), "{}", ended.output);
    let ended = verify(world, &component, &["--values"]).await;
    ended.assert(1, &["\"edited\"", "\"one\"", "\"foreign\"", "\"two\""]);

    let other = verify(world, &component, &["--view", "nobody"]).await;
    other.assert(2, &["there is no view \"nobody\"", name]);
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_that_were_edited_are_found() {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'one'), (2, 'two')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let component = guest("turbopuffer").unwrap();
    let mut host = world.host(&table).unwrap();
    let committed = world.caught_up(&table, &mut host).await.unwrap();
    let documents = world.target.documents(&committed.namespace, false).await;
    let delete = json!({ "deletes": [documents.unwrap()[1]["id"]] });
    asked(&world, "POST", &committed.namespace, &delete).await;
    let wrong = report(&world, &component, &[]).await;
    assert_eq!(counts(&wrong), [1, 1, 0, 0], "{wrong}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_in_the_view_has_advice_for_verify() {
    let world = World::simulated(materialize_sim::Options::default());
    let world = world.await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let mut host = world.host(&table).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
    let error = materialize_sim::Failure::new("XX000", "Evaluation error: division by zero");
    world.control().unwrap().poison(&table.name, error).unwrap();
    let ended = verify(&world, &guest("turbopuffer").unwrap(), &[]).await;
    ended.assert(
        3,
        &[
            "error[stream-poisoned]",
            "division by zero",
            "again once the sink has recovered",
        ],
    );
    assert!(!ended.output.contains("on_view_error"), "{}", ended.output);
}

/// A repair deletes a copy under another id, but no write of the sink replaces a newer document.
#[tokio::test(flavor = "multi_thread")]
async fn a_repair_that_does_not_reach_every_row_is_no_success() {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'one'), (2, 'two')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let component = guest("turbopuffer").unwrap();
    let mut host = world.host(&table).unwrap();
    let committed = world.caught_up(&table, &mut host).await.unwrap();
    let documents = world.target.documents(&committed.namespace, false).await;
    let mut copy = documents.unwrap()[0].clone();
    let fields = copy.as_object_mut().unwrap();
    fields.retain(|name, _| !name.starts_with('$'));
    fields["id"] = json!("77");
    let foreign = json!({ "upsert_rows": [copy] });
    asked(&world, "POST", &committed.namespace, &foreign).await;
    let deleted = verify(&world, &component, &["--repair", "--yes"]).await;
    assert!(deleted.says("now matches"), "{}", deleted.output);
    let newer = json!({ "patch_rows": [{ "id": "1", "v": "other", "mz_timestamp": 1_u64 << 52 }] });
    asked(&world, "POST", &committed.namespace, &newer).await;
    let repaired = verify(&world, &component, &["--repair", "--yes"]).await;
    repaired.assert(
        1,
        &["the target still differs", "`mz-wasm-sink resnapshot "],
    );
}

/// The worker commits all the time, and each pass must still find nothing wrong.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_target_that_moves_is_right() {
    let postgres = Postgres::start().await.unwrap();
    let world = postgres.world.clone();
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (-1, 'first')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let component = guest("postgres").unwrap();
    let mut host = postgres.host(&[&table]).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let traffic = Arc::new(Traffic::default());
    let random = Random::seeded(1);
    let changes = change(world.clone(), table.name.clone(), random, traffic.clone());
    let changes = tokio::spawn(changes);
    for _ in 0..8 {
        let right = report(&world, &component, &[]).await;
        assert_eq!(counts(&right)[1..], [0, 0, 0], "{right}");
    }
    traffic.stop();
    assert!(changes.await.unwrap().unwrap() > 0);
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let editor = postgres.connect().await.unwrap();
    let edit = format!("UPDATE {} SET v = 'edited' WHERE k = -1", table.name);
    editor.batch_execute(&edit).await.unwrap();
    let wrong = report(&world, &component, &[]).await;
    assert_eq!(counts(&wrong)[1..], [0, 0, 1], "{wrong}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_turbopuffer_converts_by_configuration_is_equal() {
    let world = World::start().await.unwrap();
    let columns = [
        ("k", "text"),
        ("n", "numeric"),
        ("t", "timestamptz"),
        ("i", "int"),
        ("b", "bigint"),
        ("f", "double precision"),
    ];
    let table = world.table(&columns).await.unwrap();
    // The id of the second row is a hash.
    let insert = format!(
        "INSERT INTO {} VALUES \
         ('a', '0.12345678901234567891', '2024-03-02 12:00:00.000001+00', 5, 7, '0.21291890726713458'), \
         ('{}', '5', '2024-03-02 12:00:00.25+00', 0, 9007199254740993, '1')",
        table.name,
        "x".repeat(70)
    );
    world.sql(&[&insert]).await.unwrap();
    let config = edited(
        &world.config(&table).unwrap(),
        r#"["k"]"#,
        "['k', 'n', 't']",
    );
    let types =
        "types = { n = 'float', t = 'datetime', i = 'float', b = 'string' }\nrename.f = 'g'";
    let mut host = world.host_with(&(config + types)).unwrap();
    world
        .committed(world.now(&table).await.unwrap(), &mut host)
        .await
        .unwrap();
    let report = report(&world, &guest("turbopuffer").unwrap(), &[]).await;
    assert_eq!(counts(&report), [2, 0, 0, 0], "{report}");
}

/// The view has no history, and each of its timestamps needs several slices.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn it_ends_when_the_view_changes_faster_than_it_is_read() {
    let options = materialize_sim::Options {
        stock: true,
        tick: Duration::from_millis(50),
        ..Default::default()
    };
    let world = World::simulated(options).await.unwrap();
    let control = world.control().unwrap();
    control.set_max_result_size(Some(32 << 10));
    let create = "CREATE TABLE t (k int NOT NULL, v text)";
    let fill = "INSERT INTO t SELECT g, repeat('x', 2000) FROM generate_series(1, 40) g";
    world.sql(&[create, fill]).await.unwrap();
    let table = Table {
        name: "t".into(),
        columns: vec!["k".into(), "v".into()],
    };
    let mut host = world.host(&table).unwrap();
    world.committed(0, &mut host).await.unwrap();
    host.kill_9().unwrap();

    let slices = || {
        control
            .statements()
            .iter()
            .filter(|sql| sql.contains("crc32"))
            .count()
    };
    // Each slice that is read causes a change of every row.
    let traffic = async {
        let mut seen = slices();
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
            if slices() > seen {
                seen = slices();
                let update = format!("UPDATE t SET v = '{seen:02000}'");
                world.sql(&[&update]).await.unwrap();
            }
        }
    };
    let component = guest("turbopuffer").unwrap();
    tokio::select! {
        right = report(&world, &component, &[]) => assert_eq!(counts(&right), [40, 0, 0, 0]),
        () = traffic => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_contains_a_secret_is_not_blamed_on_other_writers() {
    let component = guest("turbopuffer").unwrap();
    let secret = format!("'my {}!'", e2e::API_KEY);
    for row in [format!("('b', {secret})"), format!("({secret}, 'b')")] {
        let world = World::start().await.unwrap();
        let table = world.table(&[("k", "text"), ("v", "text")]).await.unwrap();
        let insert = format!("INSERT INTO {} VALUES ('a', 'a'), {row}", table.name);
        world.sql(&[&insert]).await.unwrap();
        let mut host = world.host(&table).unwrap();
        world.caught_up(&table, &mut host).await.unwrap();
        for arguments in [&[][..], &["--show=0"], &["--repair", "--yes"]] {
            let ended = verify(&world, &component, arguments).await;
            let cause = "contains the value of the secret \"turbopuffer_api_key\"";
            ended.assert(3, &["error[verify]", cause, "secrets.turbopuffer_api_key"]);
            assert!(!ended.output.contains("other writers"), "{}", ended.output);
        }
    }
}
