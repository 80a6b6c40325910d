//! A missing or invalid ledger or checkpoint never loses data silently.

use std::fs;

use super::{GAP, ORDERS, Site};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_damaged_or_deleted_ledger_is_rebuilt_while_history_is_readable() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.control.set_retention(ORDERS, 3_600_000).unwrap();
    site.stop(site.start("run")).await;
    site.new_events();
    fs::write(site.file("ledger"), [7; 8192]).unwrap();
    let mut host = site.start("run");
    host.until_logged("the ledger is rebuilt").await;
    assert!(host.output().contains("the ledger is missing"));

    fs::remove_file(site.file("ledger")).unwrap();
    site.sql(&["UPDATE data.blue SET v = 'x' WHERE k = 5"])
        .await;
    host.until_logged_times("the ledger is rebuilt", 2).await;
    site.stop(host).await;
    assert_eq!(site.new_events(), [(5, false)]);

    site.control.set_retention(ORDERS, 1000).unwrap();
    site.gap().await;
    site.stop(site.start("run")).await;
    assert_eq!(site.new_events(), GAP);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn without_ledger_and_history_a_sink_stops_and_each_choice_works() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.stop(site.start("run")).await;
    site.new_events();
    let ledger = site.file("ledger");
    let moved = site.world.file("moved");
    fs::rename(&ledger, &moved).unwrap();
    site.gap().await;
    let output = site.command("run", 3).await;
    for part in [
        "history-lost",
        "no valid ledger",
        "resnapshot",
        "skip-to-now",
    ] {
        assert!(output.contains(part), "{output}");
    }
    assert_eq!(site.new_events(), []);
    assert!(site.command("check", 1).await.contains("resnapshot"));
    assert!(site.command("status", 0).await.contains("LOST"));

    fs::rename(&moved, &ledger).unwrap();
    assert!(site.command("check", 0).await.contains("the difference"));
    site.stop(site.start("run")).await;
    assert_eq!(site.new_events(), GAP);

    fs::remove_file(&ledger).unwrap();
    site.sql(&["UPDATE data.blue SET v = 'x' WHERE k = 5"])
        .await;
    site.world.lose_history(ORDERS).await.unwrap();
    site.command("run", 3).await;
    site.command("resnapshot --yes", 0).await;
    site.stop(site.start("run")).await;
    assert_eq!(site.new_events().len(), 5);

    fs::remove_file(&ledger).unwrap();
    site.world.lose_history(ORDERS).await.unwrap();
    let skip = "[source]\non_history_loss = 'skip-to-now'\nhold_limit = '15m'";
    site.edit("[source]", skip);
    let mut host = site.start("run");
    host.until_logged("the ledger is rebuilt").await;
    site.stop(host).await;
    assert_eq!(site.new_events(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_that_a_new_key_makes_impossible_are_reported() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.stop(site.start("run")).await;
    site.edit(r#"key = ["k"]"#, r#"key = ["k", "v"]"#);
    let output = site.command("resnapshot --yes", 0).await;
    assert!(output.contains("cannot send those deletes"), "{output}");
    site.start("run").until_logged("get no deletes").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_sink_that_has_lost_its_checkpoint_refuses_to_start_afresh() {
    let mut site = Site::new().await;
    let run = format!("run {}", site.webhook());
    let output = site.stop(site.start(&run)).await;
    assert!(output.contains("starting from scratch"), "{output}");
    site.new_events();
    let checkpoint = site.file("checkpoint").display().to_string();

    let first = std::mem::replace(&mut site.directory, site.world.file("elsewhere"));
    fs::create_dir(&site.directory).unwrap();
    site.command(&format!("{run} --once"), 0).await;
    assert_eq!(site.new_events(), []);
    let moved = format!("{} --set checkpoint.store=file:new", site.webhook());
    let output = site.command(&format!("run {moved}"), 3).await;
    assert!(
        output.contains("checkpoint-lost") && output.contains(&checkpoint),
        "{output}"
    );

    site.refuses(&format!("retire --yes {moved}"), "foreign-state")
        .await;

    site.directory = first;
    site.init(&site.webhook(), "").await;
    let output = site.command("run --once --sink-id second", 0).await;
    assert_eq!(output.matches("A similar sink").count(), 1, "{output}");
    fs::remove_file(&checkpoint).unwrap();
    site.gap().await;
    site.command("run", 3).await;
    site.command("checkpoint reset --yes", 0).await;
    site.stop(site.start("run")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_ledger_in_postgres_moves_with_the_sink_and_is_retired_with_it() {
    let mut site = Site::new().await;
    let database = postgres_server::database().await.unwrap();
    let state = format!(
        "[ledger]\nstore = 'postgres:state'\n[postgres.state]\nurl = '{}'\n",
        database.url()
    );
    site.init(&site.webhook(), &state).await;
    site.stop(site.start("run")).await;
    site.new_events();
    site.gap().await;
    site.stop(site.start("run")).await;
    assert_eq!(site.new_events(), GAP);

    let output = site.command("retire --yes", 0).await;
    assert!(output.contains("the ledger in postgres:state"), "{output}");
    let client = database.connect().await.unwrap();
    let sql = "SELECT FROM mz_wasm_sink_ledgers UNION ALL SELECT FROM mz_wasm_sink_ledger_pages";
    assert!(client.query(sql, &[]).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_sink_stops_at_its_quota_and_loses_nothing() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "[ledger]\nmax_size = '300B'")
        .await;
    site.stop(site.start("run")).await;
    let rows: Vec<_> = (10..50).map(|k| format!("({k}, 'x')")).collect();
    site.sql(&[&format!("INSERT INTO data.blue VALUES {}", rows.join(", "))])
        .await;
    assert!(site.command("run", 3).await.contains("ledger.max_size"));
    site.edit("300B", "1MiB");
    site.gap().await;
    site.stop(site.start("run")).await;

    site.command("retire --yes", 0).await;
    let files = fs::read_dir(&site.directory).unwrap().flatten();
    let mut names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    assert!(!names.any(|name| name.contains("ledger")));
}

/// The manual's procedure for backup and restore.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_restored_ledger_sends_its_deletes_and_a_snapshot_corrects_the_other_rows() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.stop(site.start("run")).await;
    let files = [site.file("checkpoint"), site.file("ledger")];
    let backup = files.each_ref().map(|file| fs::read(file).unwrap());

    let mut host = site.start("run");
    site.sql(&[
        "UPDATE data.blue SET v = 'after the backup' WHERE k = 1",
        "INSERT INTO data.blue VALUES (6, 'after the backup')",
    ])
    .await;
    site.mirrored(&mut host).await;
    site.stop(host).await;
    // Row 1 looks unchanged to the restored ledger, and only that ledger knows of row 3.
    site.sql(&[
        "UPDATE data.blue SET v = 'a' WHERE k = 1",
        "DELETE FROM data.blue WHERE k = 3",
    ])
    .await;
    site.world.lose_history(ORDERS).await.unwrap();
    for (file, bytes) in files.iter().zip(backup) {
        fs::write(file, bytes).unwrap();
    }

    site.command("resnapshot --yes", 0).await;
    site.command("run --once", 0).await;
    let view = site.world.contents(ORDERS).await.unwrap();
    assert_eq!(e2e::mirror(&site.receiver).unwrap(), view);
}
