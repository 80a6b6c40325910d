//! Replays dead letters into the target.

use std::time::Duration;

use e2e::{Random, World, edited};
use turbopuffer_sim::{Fault, FaultRule, Match};

use super::{COLUMNS, dlq, given_up, letters, says, start, stop};

#[tokio::test]
async fn what_was_given_up_is_written_after_all_as_it_is_now() {
    let (world, table, config) = given_up().await;
    let t = &table.name;
    let ended = dlq(&world, "list --config CONFIG").await;
    says(&ended, 0, "3 dead letters: 3 sink-retryable");
    assert!(!ended.output.contains("given-up"), "{}", ended.output);

    let before = world.target.committed().await.unwrap().unwrap();
    let rehearsal = "replay COMPONENT --config CONFIG --all --dry-run";
    let ended = dlq(&world, rehearsal).await;
    says(&ended, 0, "3 dead letters would be replayed with 3 rows");
    assert_eq!(world.target.committed().await.unwrap().unwrap(), before);
    assert_eq!(letters(&world), 3);

    let ended = dlq(&world, "replay COMPONENT --config CONFIG --all --yes").await;
    says(&ended, 0, "3 dead letters replayed with 3 rows");
    assert_eq!(letters(&world), 0);
    let after = world.proof(&table, None).await.unwrap();
    assert_eq!(after.frontier, before.frontier);
    assert_eq!(after.epoch, before.epoch + 1);

    // A worker resumes from there, without a snapshot.
    for key in [2, 6] {
        let update = format!("UPDATE {t} SET v = 'later' WHERE k = {key}");
        world.sql(&[&update]).await.unwrap();
    }
    let mut host = world.host_with(&config).unwrap();
    let last = world.caught_up(&table, &mut host).await.unwrap();
    assert_eq!(last.namespace, after.namespace);
}

#[tokio::test]
async fn newer_rows_are_not_overwritten_by_older_ones() {
    let (world, table, config) = given_up().await;
    let t = &table.name;
    let mut host = world.host_with(&config).unwrap();
    for change in [
        format!("DELETE FROM {t} WHERE k = 2"),
        format!("INSERT INTO {t} VALUES (3, 'back')"),
        format!("UPDATE {t} SET v = 'newer' WHERE k = 6"),
    ] {
        world.sql(&[&change]).await.unwrap();
    }
    let now = world.now(&table).await.unwrap();
    world.committed(now + 50, &mut host).await.unwrap();
    stop(host).await;
    let ended = dlq(&world, "replay COMPONENT --config CONFIG --all --yes").await;
    says(&ended, 0, "3 dead letters replayed");
    world.proof(&table, None).await.unwrap();
}

/// The responses to the writes of a replay are lost, one after the other.
#[tokio::test]
#[ignore = "long-running"]
async fn a_lost_answer_is_found_out_about() {
    for (namespace, skip) in [("data", 0), ("checkpoints", 1), ("checkpoints", 2)] {
        let (world, table, _) = given_up().await;
        let committed = world.target.committed().await.unwrap().unwrap();
        let namespace = match namespace {
            "data" => &committed.namespace,
            other => other,
        };
        world.turbopuffer.add_faults([FaultRule {
            matches: Match {
                method: Some("POST".into()),
                path: Some(format!("/v2/namespaces/{namespace}")),
                ..Match::default()
            },
            skip,
            times: 1,
            fault: Fault {
                drop_after_apply: true,
                ..Fault::default()
            },
        }]);
        let mut left = 3;
        for _ in 0..3 {
            let ended = dlq(&world, "replay COMPONENT --config CONFIG --all --yes").await;
            left = letters(&world);
            if ended.code == Some(0) {
                break;
            }
            // A letter stays if nobody knows whether its row was written.
            assert_eq!(left, 3, "{}", ended.output);
        }
        assert_eq!(left, 0);
        world.proof(&table, None).await.unwrap();
    }
}

#[tokio::test]
async fn a_replay_that_is_killed_can_be_repeated() {
    let (world, table, config) = given_up().await;
    let mut random = Random::new();
    for _ in 0..12 {
        let host = start(&world, "replay COMPONENT --config CONFIG --all --yes");
        tokio::time::sleep(Duration::from_millis(random.below(250))).await;
        host.kill_9().unwrap();
        // The replay has removed all letters or none.
        let left = letters(&world);
        assert!(left == 0 || left == 3, "{left}");
    }
    let ended = dlq(&world, "replay COMPONENT --config CONFIG --all --yes").await;
    assert_eq!(ended.code, Some(0), "{}", ended.output);
    assert_eq!(letters(&world), 0);
    world.proof(&table, None).await.unwrap();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test]
async fn what_is_still_wrong_stays_until_it_is_given_up() {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let t = &table.name;
    // A key watch would close the dead letter of a duplicate without a replay.
    let config = world.config(&table).unwrap();
    let config = e2e::edited(&config, "[source]", "[source]\nkey_check = 'warn'");
    let mut host = world.host_with(&config).unwrap();
    let insert = format!("INSERT INTO {t} VALUES (1,'one'), (1,'other'), (NULL,'no key'), (2,'b')");
    world.sql(&[&insert]).await.unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now + 50, &mut host).await.unwrap();
    stop(host).await;
    let kept = letters(&world);
    let ended = dlq(&world, "replay COMPONENT --config CONFIG --all --yes").await;
    says(&ended, 1, "error[dead-letter]");
    says(&ended, 1, "kept: several rows still have its key");
    says(
        &ended,
        1,
        "kept: the object still holds a row with NULL in its key",
    );
    assert_eq!(letters(&world), kept);

    let mut host = world.host_with(&config).unwrap();
    let delete = format!("DELETE FROM {t} WHERE v = 'other'");
    world.sql(&[&delete]).await.unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now + 50, &mut host).await.unwrap();
    stop(host).await;
    let violations = "replay COMPONENT --config CONFIG --category key-violation --yes";
    says(&dlq(&world, violations).await, 0, "replayed with 1 row");

    let list = dlq(&world, "list --config CONFIG --json").await;
    let left: serde_json::Value = serde_json::from_str(list.output.trim()).unwrap();
    assert_eq!(left["category"], "null-key");
    let own = left["sink_id"].as_str().unwrap();
    for (sink_id, expected) in [("other", ""), (own, &list.output)] {
        let list = format!("list --config CONFIG --json --sink-id {sink_id}");
        assert_eq!(dlq(&world, &list).await.output, expected);
    }
    dlq(
        &world,
        "discard --config CONFIG --sink-id other --all --yes",
    )
    .await;
    let replay = format!("replay COMPONENT --config CONFIG --sink-id {own} --all --yes");
    says(&dlq(&world, &replay).await, 1, "NULL in its key");
    let id = &left["id"].as_str().unwrap()[..8];
    for arguments in [
        format!("show {id} --config CONFIG"),
        format!("show COMPONENT {id} --config CONFIG"),
        format!("show COMPONENT --config CONFIG {id}"),
    ] {
        says(&dlq(&world, &arguments).await, 0, "no key");
    }
    says(&dlq(&world, "show --config CONFIG").await, 2, "dlq list");
    let asked = dlq(&world, &format!("discard {id} --config CONFIG")).await;
    says(&asked, 2, "use --yes");
    let discarded = dlq(&world, &format!("discard {id} --config CONFIG --yes")).await;
    says(&discarded, 0, "1 dead letter discarded");
    says(
        &dlq(&world, "list --config CONFIG").await,
        0,
        "no dead letters",
    );
}

/// Two replays use the same frontier. The tombstones of the first must not be newer than the rows
/// of the second.
#[tokio::test]
async fn what_was_refused_again_is_written_once_its_cause_is_mended() {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let t = &table.name;
    let mended = world.config(&table).unwrap();
    let namespace = mended.lines().find(|line| line.starts_with("namespace"));
    let namespace = format!("{}\n", namespace.unwrap());
    let filterable = format!("{namespace}filterable = [\"v\"]\n");
    let config = edited(&mended, &namespace, &filterable);
    world
        .sql(&[&format!("INSERT INTO {t} VALUES (1, 'short'), (2, 'b')")])
        .await
        .unwrap();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
    let long = "x".repeat(5000);
    world
        .sql(&[&format!("UPDATE {t} SET v = '{long}' WHERE k = 1")])
        .await
        .unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now + 50, &mut host).await.unwrap();
    stop(host).await;
    assert_eq!(letters(&world), 1);
    let replay = "replay COMPONENT --config CONFIG --all --yes";
    for _ in 0..2 {
        let ended = dlq(&world, replay).await;
        says(&ended, 1, "0 dead letters replayed with 0 rows");
        says(&ended, 1, "rejected the row again");
    }
    assert_eq!(letters(&world), 1);
    world.proof(&table, None).await.unwrap_err();

    std::fs::write(world.file("mz-wasm-sink.toml"), &mended).unwrap();
    // The column is no longer filterable, so long values are accepted.
    says(
        &dlq(&world, replay).await,
        0,
        "replayed with 1 row
",
    );
    assert_eq!(letters(&world), 0);
    world.proof(&table, None).await.unwrap();
}

/// Both letters of the row are removed when the object no longer has the row.
#[tokio::test]
async fn a_deleted_row_without_a_key_is_settled() {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let t = &table.name;
    let config = world.config(&table).unwrap();
    let mut host = world.host_with(&config).unwrap();
    let insert = format!("INSERT INTO {t} VALUES (NULL, 'no key'), (2, 'b')");
    world.sql(&[&insert]).await.unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now + 50, &mut host).await.unwrap();
    world
        .sql(&[&format!("DELETE FROM {t} WHERE v = 'no key'")])
        .await
        .unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now + 50, &mut host).await.unwrap();
    stop(host).await;
    assert_eq!(letters(&world), 2);
    let ended = dlq(&world, "replay COMPONENT --config CONFIG --all --yes").await;
    says(&ended, 0, "2 dead letters replayed with 0 rows");
    assert_eq!(letters(&world), 0);
    world.proof(&table, None).await.unwrap();
}

/// One of two rows with the same key is deleted. Materialize reports this like the deletion of the
/// key. The target must still get the other row, whichever timestamps the changes have.
#[tokio::test]
async fn what_remains_of_several_rows_is_written() {
    let world = World::start().await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let t = &table.name;
    let config = world.config(&table).unwrap();
    let mut host = world.host_with(&config).unwrap();
    let replay = "replay COMPONENT --config CONFIG --all --yes";
    for _ in 0..2 {
        let twice = format!("INSERT INTO {t} VALUES (1, 'one'), (1, 'other')");
        world.sql(&[&twice]).await.unwrap();
        let now = world.now(&table).await.unwrap();
        world.committed(now, &mut host).await.unwrap();
        let delete = format!("DELETE FROM {t} WHERE v = 'other'");
        world.sql(&[&delete]).await.unwrap();
        let now = world.now(&table).await.unwrap();
        world.committed(now, &mut host).await.unwrap();
        stop(host).await;
        // The letter is either replayed, or the command says to wait for another commit.
        let first = dlq(&world, replay).await;
        if first.code != Some(0) {
            says(
                &first,
                1,
                "kept: its key changed at the end of the last commit",
            );
            host = world.host_with(&config).unwrap();
            let now = world.now(&table).await.unwrap();
            world.committed(now + 50, &mut host).await.unwrap();
            stop(host).await;
            says(&dlq(&world, replay).await, 0, "replayed with 1 row\n");
        }
        assert_eq!(letters(&world), 0);
        world.proof(&table, None).await.unwrap();
        host = world.host_with(&config).unwrap();
        let clear = format!("DELETE FROM {t} WHERE k = 1");
        world.sql(&[&clear]).await.unwrap();
        let now = world.now(&table).await.unwrap();
        world.committed(now, &mut host).await.unwrap();
    }
}
