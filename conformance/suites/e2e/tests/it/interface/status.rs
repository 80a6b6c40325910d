//! `status --check` and the progress line follow what has happened.

use e2e::{World, edited};
use turbopuffer_sim::{Fault, FaultRule};

use super::Site;
use crate::verification::{ended, start};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_first_check_fails_after_serve_is_frozen_and_after_it_is_killed() {
    let mut site = Site::new().await;
    let host = site.serve().await;
    // Like cron, this command has another runtime directory, and so does not find the socket.
    let check = "mkdir -p -m 700 cron && XDG_RUNTIME_DIR=$PWD/cron $MZ status acme/s --config-dir d --check";
    host.pause(true).unwrap();
    site.shell(check)
        .await
        .assert(1, &["stuck", "does not respond"]);
    host.pause(false).unwrap();
    let mut wait = e2e::Wait::new("a check that passes");
    while let passed = site.shell(check).await
        && passed.code != Some(0)
    {
        wait.pending(passed.output).await.unwrap();
    }
    host.pause(true).unwrap();
    host.kill_9().unwrap();
    site.shell(check).await.assert(1, &["failed", "was killed"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_snapshot_settles_the_dead_letters_of_rows_that_have_left_the_view() {
    let options = materialize_sim::Options {
        stock: true,
        ..Default::default()
    };
    let world = World::simulated(options).await.unwrap();
    let insert = format!(
        "INSERT INTO t SELECT g, {} FROM generate_series(1, 2) g",
        Site::TOO_LARGE
    );
    world
        .sql(&["CREATE TABLE t (k int NOT NULL, v text)", &insert])
        .await
        .unwrap();
    let table = e2e::Table {
        name: "t".into(),
        columns: vec!["k".into(), "v".into()],
    };
    let config = edited(
        &world.config(&table).unwrap(),
        "[component]\n",
        "[component]\nfile = 'turbopuffer'\n",
    );
    world
        .config_file(&format!("version = 2\n{config}max_request_bytes = 65536"))
        .unwrap();
    ended(&world, "run --once").await.assert(4, &[]);
    for (key, code, text) in [(1, 1, "it has 1 dead letter"), (2, 0, "caught up")] {
        world
            .sql(&[&format!("DELETE FROM t WHERE k = {key}")])
            .await
            .unwrap();
        world.lose_history("t").await.unwrap();
        ended(&world, "run --once").await.assert(4 * code, &[]);
        ended(&world, "status --check --strict")
            .await
            .assert(code, &[text]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_progress_of_a_long_write_shows_the_rows_sent_and_their_rate() {
    let site = Site::new().await;
    let insert = |range| format!("INSERT INTO t SELECT g, 'held' FROM generate_series({range}) g");
    let hold = || {
        let mut rule = FaultRule::next(Fault {
            hold: true,
            ..Fault::default()
        });
        rule.matches.body = Some("\"held\"".into());
        site.world.turbopuffer.add_faults([rule]);
    };
    site.sql(&insert("3, 1000")).await;
    hold();
    let mut host = start(&site.world, "run --progress plain");
    host.until_logged("snapshot 100% of 1,000 rows").await;
    site.world.turbopuffer.clear_faults();
    host.until_logged("1,000 rows committed").await;
    hold();
    site.sql(&insert("1001, 1500")).await;
    host.until_logged("batch 100% of 500 rows").await;
    let output = host.output();
    for sent in ["1,000 rows sent, ", "500 rows sent, "] {
        assert!(
            output.contains(sent) && !output.contains(&format!("{sent}0/s")),
            "{output}"
        );
    }
}
