//! Credentials that change while the program runs.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{API_KEY, PATIENCE, World, edited};
use materialize_sim::{Failure, Options};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// Commits a table over a connection whose password is in a file. The password is `first`.
async fn running() -> (World, e2e::Host) {
    let world = World::simulated(Options::default()).await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    world.sql(&[&insert]).await.unwrap();
    world.control().unwrap().set_password("first");
    std::fs::write(world.file("password"), "first\n").unwrap();
    let config = edited(
        &world.config(&table).unwrap(),
        "[source]",
        "password_file = \"password\"\n\n[source]",
    );
    let mut host = world.host_with(&config).unwrap();
    world.committed(1, &mut host).await.unwrap();
    (world, host)
}

#[tokio::test]
async fn a_password_that_was_replaced_in_its_file_is_used_for_the_next_connection() {
    let (world, mut host) = running().await;
    let before = world.target.committed().await.unwrap().unwrap();
    let control = world.control().unwrap();
    std::fs::write(world.file("password"), "second\n").unwrap();
    control.set_password("second");
    control.end_sessions(Failure::authentication_expired());
    // Progress that the worker has already read can be committed before it notices the failure.
    host.until_logged("credentials-expired").await;
    let at_failure = world.target.committed().await.unwrap().unwrap();
    let after = world
        .committed(at_failure.frontier + 200, &mut host)
        .await
        .unwrap();
    assert_eq!(
        after.epoch,
        before.epoch,
        "it began again:\n{}",
        host.output()
    );
}

#[tokio::test]
async fn a_view_is_synced_through_the_scram_login_of_materialize() {
    let world = World::simulated(Options::default()).await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let config = world.config(&table).unwrap();
    let config = edited(
        &config,
        "[source]",
        "password_file = \"password\"\n\n[source]",
    );
    std::fs::write(world.file("password"), "secret").unwrap();
    let control = world.control().unwrap();
    control.set_password("secret");
    control.use_scram(600_000.try_into().unwrap());
    let mut host = world.host_with(&config).unwrap();
    let committed = world.committed(1, &mut host).await.unwrap();
    let documents = world.target.documents(&committed.namespace, false).await;
    assert_eq!(documents.unwrap().len(), 1);
}

#[tokio::test]
async fn a_password_that_is_no_longer_good_ends_it_and_is_not_shown() {
    let (world, host) = running().await;
    let control = world.control().unwrap();
    control.set_password("second");
    control.end_sessions(Failure::authentication_expired());
    let ended = host.end(PATIENCE).await.unwrap();
    // The login service may be down, so it is retried first.
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    assert!(
        ended.output.contains("invalid password"),
        "{}",
        ended.output
    );
    assert!(!ended.output.contains("first"), "{}", ended.output);
}

#[tokio::test]
async fn a_key_of_the_target_that_was_replaced_is_used_without_a_new_beginning() {
    const OLD: &str = "the old key";
    let world = World::simulated(Options::default()).await.unwrap();
    let table = world.table(&COLUMNS).await.unwrap();
    world.turbopuffer.set_api_keys(&[OLD, API_KEY]);
    std::fs::write(world.file("key"), OLD).unwrap();
    let config = edited(
        &world.config(&table).unwrap(),
        "env = \"TURBOPUFFER_API_KEY\"",
        "file = \"key\"",
    );
    let mut host = world.host_with(&config).unwrap();
    let before = world.committed(1, &mut host).await.unwrap();
    std::fs::write(world.file("key"), API_KEY).unwrap();
    world.turbopuffer.set_api_keys(&[API_KEY]);
    let wanted = before.frontier + 200;
    let after = world.committed(wanted, &mut host).await.unwrap();
    assert_eq!(after.epoch, before.epoch, "{}", host.output());
    let output = host.output();
    assert!(output.contains("using the new ones"), "{output}");
    assert!(!output.contains(OLD) && !output.contains(API_KEY));
}
