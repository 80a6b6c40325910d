//! The dead-letter file itself: in use, truncated, moved, damaged.

use e2e::PATIENCE;

use super::{dlq, given_up, letters, says, stop};

#[tokio::test]
async fn a_file_in_use_is_left_alone() {
    let (world, table, config) = given_up().await;
    let mut host = world.host_with(&config).unwrap();
    let now = world.now(&table).await.unwrap();
    let committed = world.committed(now, &mut host).await.unwrap();
    for command in [
        "replay COMPONENT --config CONFIG --all --yes",
        "discard --config CONFIG --all --yes",
    ] {
        let ended = dlq(&world, command).await;
        says(&ended, 1, "is in use by a running sink");
    }
    says(
        &dlq(&world, "list --config CONFIG").await,
        0,
        "3 dead letters",
    );
    // Two workers may use the same file, because the second one is about to fence the first.
    let mut second = world.host_with(&config).unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    let now = world.now(&table).await.unwrap();
    let last = world.committed(now, &mut second).await.unwrap();
    assert!(last.epoch > committed.epoch);
    assert_eq!(letters(&world), 3);
}

#[tokio::test]
async fn a_line_that_a_crash_cut_off_is_told_and_taken_off() {
    let (world, table, config) = given_up().await;
    let path = world.file("dead-letters.jsonl");
    let whole = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, format!("{whole}{{\"format\":2,\"id\":\"cu")).unwrap();
    let list = dlq(&world, "list --config CONFIG").await;
    says(&list, 0, "3 dead letters");
    says(&list, 0, "only partly written");
    let mut host = world.host_with(&config).unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now, &mut host).await.unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), whole);
    let twice = format!("INSERT INTO {} VALUES (9, 'x'), (9, 'y')", table.name);
    world.sql(&[&twice]).await.unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now, &mut host).await.unwrap();
    says(
        &dlq(&world, "list --config CONFIG").await,
        0,
        "4 dead letters",
    );
}

#[tokio::test]
async fn files_that_cannot_be_used_are_told() {
    let (world, _, _) = given_up().await;
    let path = world.file("dead-letters.jsonl");
    let whole = std::fs::read_to_string(&path).unwrap();
    let newer = whole.replacen("\"format\":2", "\"format\":3", 1);
    for (content, text) in [
        ("secret\n", "line 1 is not a valid dead letter"),
        (&newer, "format 3, but this version reads only up to 2"),
    ] {
        std::fs::write(&path, content).unwrap();
        for command in [
            "list",
            "show x",
            "discard --all --yes",
            "replay COMPONENT --all --yes",
        ] {
            let ended = dlq(&world, &format!("{command} --config CONFIG")).await;
            says(&ended, 1, text);
            assert!(!ended.output.contains("secret"), "{}", ended.output);
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), content);
    }
    // A sink that has not run yet has no file.
    std::fs::remove_file(&path).unwrap();
    says(
        &dlq(&world, "list --config CONFIG").await,
        0,
        "no dead letters",
    );
    std::fs::create_dir(&path).unwrap();
    says(
        &dlq(&world, "list --config CONFIG").await,
        1,
        "not a regular file",
    );
    says(
        &dlq(&world, "list --file no-such-file").await,
        1,
        "no-such-file cannot be read",
    );
}

#[tokio::test]
async fn what_was_not_named_stays_in_the_file() {
    let (world, table, config) = given_up().await;
    let path = world.file("dead-letters.jsonl");
    let whole = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<&str> = whole.lines().collect();
    // A complete last line without a newline is a letter like the others. A truncated line is not a
    // letter.
    let cut = "{\"format\":2,\"id\":\"cu";
    std::fs::write(&path, format!("\n{whole}\n{cut}")).unwrap();
    let discard = |ids: &str| format!("discard {ids} --config CONFIG --yes");
    let first: serde_json::Value = serde_json::from_str(lines[0]).unwrap();
    let id = first["id"].as_str().unwrap().to_uppercase();
    says(
        &dlq(&world, &discard(&id)).await,
        0,
        "1 dead letter discarded",
    );
    let rest = format!("{}\n{}\n", lines[1], lines[2]);
    assert_eq!(
        std::fs::read_to_string(&path).unwrap(),
        format!("{rest}{cut}")
    );
    let unknown = dlq(&world, &discard(&id)).await;
    says(&unknown, 2, "there is no dead letter");

    std::fs::write(&path, rest.trim_end()).unwrap();
    says(
        &dlq(&world, "list --config CONFIG").await,
        0,
        "2 dead letters",
    );
    // An empty text is a prefix of every id, but selects none.
    let empty = dlq(&world, &discard("")).await;
    says(&empty, 2, "an id is empty");
    let mut host = world.host_with(&config).unwrap();
    let twice = format!("INSERT INTO {} VALUES (9, 'x'), (9, 'y')", table.name);
    world.sql(&[&twice]).await.unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now, &mut host).await.unwrap();
    stop(host).await;
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.starts_with(&rest), "{text}");
    assert_eq!(letters(&world), 3);
}

#[tokio::test]
async fn a_file_that_was_moved_under_a_worker_is_begun_anew() {
    let (world, table, config) = given_up().await;
    let path = world.file("dead-letters.jsonl");
    let mut host = world.host_with(&config).unwrap();
    let now = world.now(&table).await.unwrap();
    world.committed(now, &mut host).await.unwrap();
    for (key, moved) in [(8, Some("moved.jsonl")), (9, None)] {
        match moved {
            Some(name) => std::fs::rename(&path, world.file(name)).unwrap(),
            None => std::fs::remove_file(&path).unwrap(),
        }
        let twice = format!(
            "INSERT INTO {} VALUES ({key}, 'x'), ({key}, 'y')",
            table.name
        );
        world.sql(&[&twice]).await.unwrap();
        let now = world.now(&table).await.unwrap();
        world.committed(now, &mut host).await.unwrap();
        assert_eq!(letters(&world), 1);
        let discard = dlq(&world, "discard --all --config CONFIG --yes").await;
        says(&discard, 1, "is in use by a running sink");
    }
    stop(host).await;
}

#[tokio::test]
async fn a_command_leaves_the_dead_letters_of_other_sinks_in_the_same_file() {
    let (world, _, _) = given_up().await;
    let path = world.file("dead-letters.jsonl");
    let whole = std::fs::read_to_string(&path).unwrap();
    let shared = whole.replacen(r#""sink_id":"e2e""#, r#""sink_id":"other""#, 1);
    std::fs::write(&path, shared).unwrap();
    let discarded = dlq(&world, "discard --config CONFIG --all --yes").await;
    for text in [
        "acting on the sink e2e on this machine",
        "ignoring 1 dead letter of other sinks",
        "2 dead letters discarded",
    ] {
        says(&discarded, 0, text);
    }
    let list = format!("list --file {}", path.display());
    says(&dlq(&world, &list).await, 0, "1 dead letter: ");
}
