//! A sink has the same state from every machine, directory and address.

use std::fs;
use std::process::Command;

use e2e::PATIENCE;
use pg_proxy::{Action, Cut, Proxy, Target};
use postgres_server::Database;

use super::{GAP, Site};

const DISCARD: &str = "dlq discard --all --yes";

impl Site {
    /// Runs a webhook that has one dead letter, and reaches `postgres:state` through the proxy.
    async fn with_state_database(checkpoint: &str) -> (Self, Database<'static>, Proxy) {
        let site = Self::new().await;
        let database = postgres_server::database().await.unwrap();
        let server = database.cluster().address();
        let proxy = Proxy::start(server).await.unwrap();
        let url = database
            .url()
            .replace(&server.to_string(), &proxy.address().to_string());
        let hook = site.receiver.url();
        site.configure(&format!(
            "component.file = 'webhook'\ngrants.http = ['{hook}']\nsink.url = '{hook}/hook'\n\
             checkpoint.store = '{checkpoint}'\nledger.store = 'postgres:state'\n\
             dead_letter.store = 'postgres:state'\npostgres.state.url = '{url}'"
        ));
        site.control
            .set_retention(super::ORDERS, 3_600_000)
            .unwrap();
        site.duplicate_key().await;
        site.command("run --once", 4).await;
        (site, database, proxy)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn stranded_dead_letters_are_reported_and_can_be_selected() {
    let (site, database, _proxy) = Site::with_state_database("postgres:state").await;
    let strand = "UPDATE mz_wasm_sink_dead_letters SET sink_id = 's@replaced'";
    database
        .connect()
        .await
        .unwrap()
        .batch_execute(strand)
        .await
        .unwrap();
    let flag = "--partition s@replaced";
    let listed = site.command("dlq list", 0).await;
    assert!(
        listed.contains(flag) && listed.contains("no dead letters"),
        "{listed}"
    );
    site.refuses("dlq list --partition other@replaced", "arguments")
        .await;

    site.sql(&["DELETE FROM data.blue WHERE v = 'duplicate'"])
        .await;
    site.command("run --once", 0).await;
    let replayed = site
        .command(&format!("dlq replay --all --yes {flag}"), 0)
        .await;
    assert!(replayed.contains("1 dead letter replayed"), "{replayed}");
    assert!(!site.command("dlq list", 0).await.contains(flag));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn only_a_worker_moves_a_table_and_a_crash_then_loses_nothing() {
    let (site, _database, proxy) = Site::with_state_database("file:first").await;
    fs::copy(site.directory.join("first"), site.directory.join("second")).unwrap();
    site.edit("file:first", "file:second");
    site.command("checkpoint accept-component --yes", 0).await;
    site.refuses(DISCARD, "foreign-state").await;

    // The worker dies before the copy of its dead letters, and then after its claim.
    for statement in [
        "INSERT INTO mz_wasm_sink_dead_letters",
        "INSERT INTO mz_wasm_sink_ledgers",
    ] {
        let cut = Target::frontend('P').with(statement);
        let held = proxy.on(cut, Action::Hold);
        let worker = site.start("run");
        tokio::time::timeout(PATIENCE, held.fired()).await.unwrap();
        worker.kill_9().unwrap();
        site.forget_records();
        assert_eq!(site.dead_letters().await, 1, "{statement}");
    }
    site.command(DISCARD, 0).await;
    site.edit("file:second", "file:first");
    assert_eq!(site.dead_letters().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_store_that_cannot_be_read_does_not_make_a_new_sink() {
    let (site, _database, proxy) = Site::with_state_database("file:first").await;
    let identity = site.identity().await;
    fs::remove_file(site.directory.join("first")).unwrap();
    site.forget_records();
    let fail = |table| {
        proxy.on(
            Target::frontend('P').with(table),
            Action::CutBefore(Cut::Reset),
        )
    };
    for table in ["mz_wasm_sink_ledgers", "mz_wasm_sink_dead_letter_owners"] {
        fail(table);
        site.refuses("checkpoint reset --yes", "sink-retryable")
            .await;
    }
    site.command("checkpoint reset --yes", 0).await;
    let failure = fail("mz_wasm_sink_dead_letter_owners");
    site.command("run --once", 4).await;
    assert!(failure.has_fired());
    assert_eq!(
        (site.identity().await, site.dead_letters().await),
        (identity, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn state_in_the_target_database_is_the_same_at_another_address() {
    let site = Site::new().await;
    let database = postgres_server::database().await.unwrap();
    let configure = |url: &str| {
        site.configure(&format!(
            "component.file = 'postgres'\ndead_letter.store = 'postgres:state'\n\
             postgres.main.url = '{url}'\npostgres.state.url = '{url}'"
        ));
    };
    configure(&database.url());
    site.duplicate_key().await;
    site.command("run --once", 4).await;
    configure(&e2e::edited(&database.url(), "127.0.0.1", "localhost"));
    assert!(
        site.command(DISCARD, 0)
            .await
            .contains("1 dead letter discarded")
    );
    configure(&database.url());
    assert_eq!(site.dead_letters().await, 0);
    assert_eq!(site.status().await["epoch"], 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_command_at_another_address_leaves_the_files_of_a_running_worker() {
    let (site, _redis) = Site::with_redis("").await;
    let mut worker = site.start("run");
    worker.until_logged("claimed the sink").await;
    site.edit("redis://127.0.0.1", "redis://localhost");
    site.refuses(DISCARD, "foreign-state").await;
    site.command("resnapshot --yes", 0).await;
    worker.until_logged_times("claimed the sink", 2).await;
    assert!(
        !worker.output().contains("copy of its state"),
        "{}",
        worker.output()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_copy_of_the_state_directory_is_independent_of_its_original() {
    let site = Site::new().await;
    site.init(&site.turbopuffer(), "").await;
    site.duplicate_key().await;
    site.command("run --once", 4).await;
    let original = site.world.file("user-state");
    let copy = site.world.file("copy");
    assert!(
        Command::new("cp")
            .arg("-R")
            .args([&original, &copy])
            .status()
            .unwrap()
            .success()
    );

    site.gap().await;
    let worker = site.start_with("run --once", &[("XDG_STATE_HOME", copy.to_str().unwrap())]);
    worker.end(PATIENCE).await.unwrap().assert(4, &["resynced"]);
    fs::remove_dir_all(&original).unwrap();
    assert!(
        site.command("dlq list", 0)
            .await
            .contains("a file that is not here")
    );

    site.forget_records();
    fs::rename(copy, original).unwrap();
    assert_eq!(site.dead_letters().await, 1);
    site.resyncs_after_deleting(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn no_command_replaces_the_checkpoint_of_another_id() {
    let site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.command("run --once", 0).await;
    let file = site.file("checkpoint");
    let before = fs::read(&file).unwrap();
    for command in ["run", "checkpoint reset --yes", "resnapshot --yes"] {
        let line = format!(
            "{command} --sink-id staging --set checkpoint.store=file:{}",
            file.display()
        );
        let output = site.refuses(&line, "checkpoint-unusable").await;
        assert!(output.contains("belongs to sink id"), "{output}");
    }
    assert_eq!(fs::read(&file).unwrap(), before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn flags_continue_with_the_stored_form_of_values() {
    let mut site = Site::new().await;
    let flags = site.webhook();
    site.init(&flags, "").await;
    site.command("run --once", 0).await;
    site.new_events();
    site.gap().await;
    site.forget_records();
    let run = format!("run --once {flags}");
    site.command(&run, 0).await;
    assert_eq!(site.new_events(), GAP);

    site.command(&format!("checkpoint reset --yes {flags}"), 0)
        .await;
    site.command(&run, 0).await;
    site.refuses(
        &format!("{run} --set source.typed_values=false"),
        "settings-changed",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_copied_directory_gets_what_a_release_has_written_to_its_original() {
    let site = Site::new().await;
    site.init(&site.turbopuffer(), "").await;
    site.command("run --once", 0).await;
    let record = site.state_file("ledger").await.with_extension("json");
    let released = e2e::edited(
        &fs::read_to_string(&record).unwrap(),
        "\"numbers\"",
        "\"unknown\"",
    );
    fs::write(record, released).unwrap();
    let original = site.world.file("user-state");
    let copy = site.world.file("copy");
    let copied = Command::new("cp")
        .arg("-R")
        .args([&original, &copy])
        .status();
    assert!(copied.unwrap().success());
    site.sql(&["INSERT INTO data.blue VALUES (8, 'one'), (8, 'two')"])
        .await;
    site.command("run --once", 4).await;

    site.gap().await;
    let worker = site.start_with("run --once", &[("XDG_STATE_HOME", copy.to_str().unwrap())]);
    worker
        .end(PATIENCE)
        .await
        .unwrap()
        .assert(4, &["copy of its state", "resynced"]);
    site.forget_records();
    fs::rename(copy, original).unwrap();
    assert_eq!(site.dead_letters().await, 1);
}
