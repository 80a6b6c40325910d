//! `check` fails where the first commit of a run would, and says nothing about what works.

use e2e::{Ended, Host, PATIENCE, Postgres, Redis, Search, Table, World, edited};
use materialize_sim::Failure;

use super::{COLUMNS, findings, has, small};

/// Runs a command on a built-in sink.
async fn command(world: &World, config: &str, line: &str) -> Ended {
    let file = world.config_file(config).unwrap();
    let mut words: Vec<_> = line.split(' ').map(AsRef::as_ref).collect();
    words.extend(["--config".as_ref(), file.as_os_str()]);
    let host = Host::start_with(&words, &world.file("")).unwrap();
    host.end(PATIENCE).await.unwrap()
}

#[tokio::test]
async fn views_whose_columns_exceed_the_checkpoint_fail() {
    let world = World::start().await.unwrap();
    let names = Vec::from_iter((0..400).map(|n| format!("column_{n:050}")));
    let columns = Vec::from_iter(names.iter().map(|name| (name.as_str(), "int NOT NULL")));
    let mut tables = Vec::new();
    for _ in 0..3 {
        tables.push(world.table(&columns).await.unwrap());
    }
    let config = world.config_of(&Vec::from_iter(&tables)).unwrap();
    let all = findings(&world, &config).await;
    has(&all, "checkpoint", "error", "split the views");
    let run = command(&world, &config, "run turbopuffer --once").await;
    run.assert(1, &["error[checkpoint-unusable]", "split the views"]);

    let config = world.config_of(&[&tables[0], &tables[1]]).unwrap();
    let all = findings(&world, &config).await;
    assert!(
        all.iter()
            .all(|(.., said)| !said.contains("split the views"))
    );
}

#[tokio::test]
async fn a_query_policy_is_named_and_not_retried() {
    let (world, _, config) = e2e::simulated(small()).await;
    let refusal = Failure::query_rejected("quickstart");
    let control = world.control().unwrap();
    control.fail_statements("SUBSCRIBE", Some(refusal));
    for line in ["check turbopuffer", "run turbopuffer"] {
        let ended = command(&world, &config, line).await;
        assert_eq!(ended.code, Some(1), "{}", ended.output);
        for part in ["a query policy", "no_dataflows", "materialize.cluster"] {
            assert!(ended.says(part), "{}", ended.output);
        }
        for wrong in ["unavailable", "an index", "retries failed"] {
            assert!(!ended.output.contains(wrong), "{}", ended.output);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_null_group_fails_until_the_table_of_the_application_can_hold_it() {
    const FOUND: &str = "a row has NULL in its key column \"k\"";
    for constraint in ["", "PRIMARY KEY"] {
        let postgres = Postgres::start().await.unwrap();
        let world = &postgres.world;
        let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
        let name = &table.name;
        let insert = |row| format!("INSERT INTO {name} VALUES {row}");
        let config = postgres.config(&[&table]).unwrap();
        let check = async |config: &str| command(world, config, "check postgres").await;
        let client = postgres.connect().await.unwrap();
        let create = format!("CREATE TABLE {name} (k int {constraint}, v text)");
        client.batch_execute(&create).await.unwrap();

        // A key that could be NULL, but is not, is the common case.
        world.sql(&[&insert("(1, 'a')")]).await.unwrap();
        let ended = check(&config).await;
        assert!(!ended.output.contains(FOUND), "{}", ended.output);
        assert_eq!(ended.code, Some(i32::from(constraint.is_empty())));
        assert_eq!(ended.output.contains("BEGIN;"), constraint.is_empty());

        world.sql(&[&insert("(NULL, 'b')")]).await.unwrap();
        if !constraint.is_empty() {
            let rejecting = format!("{config}on_violation = 'reject'");
            check(&rejecting).await.assert(0, &[FOUND]);
            let run = command(world, &config, "run postgres --once").await;
            run.assert(1, &["null-in-key"]);
        }
        let ended = check(&config).await;
        assert_eq!(ended.code, Some(1), "{}", ended.output);
        assert!(!ended.output.contains("ADD PRIMARY"), "{}", ended.output);
        let finding = ended.output.lines().find(|line| line.contains(FOUND));
        let (_, fix) = finding.unwrap().rsplit_once(", run ").unwrap();
        let is_in_script = ended.output.contains(&format!("BEGIN;\n{fix};\nCOMMIT;"));
        assert_eq!(is_in_script, constraint.is_empty(), "{}", ended.output);
        client.batch_execute(fix).await.unwrap();
        check(&config).await.assert_clean();
        let run = command(world, &config, "run postgres --once").await;
        run.assert_clean();
        let rows = client.query(&format!("TABLE {name}"), &[]).await.unwrap();
        assert_eq!(rows.len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_null_group_passes_in_a_table_that_the_sink_creates() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let config = postgres.config(&[&table]).unwrap();
    for key in ["1", "NULL"] {
        let insert = format!("INSERT INTO {} VALUES ({key}, 'a')", table.name);
        world.sql(&[&insert]).await.unwrap();
        for line in ["check postgres", "run postgres --once", "check postgres"] {
            let output = command(world, &config, line).await.assert_clean();
            assert!(!output.contains("a row has NULL"), "{output}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_null_group_that_will_be_a_dead_letter_is_announced() {
    const FOUND: &str = "a row has NULL in its key column \"k\": it will become a dead letter";
    let redis = Redis::start().await.unwrap();
    let search = Search::emulated().await.unwrap();
    let turbopuffer = World::start().await.unwrap();
    type Config<'a> = &'a dyn Fn(&Table) -> String;
    let sinks: [(&str, &World, Config<'_>); 3] = [
        ("redis", &redis.world, &|table| redis.config(&[table])),
        ("opensearch", &search.world, &|table| {
            search.config(table).unwrap()
        }),
        ("turbopuffer", &turbopuffer, &|table| {
            turbopuffer.config(table).unwrap()
        }),
    ];
    for (sink, world, config) in sinks {
        let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
        let config = config(&table);
        for (key, is_found) in [("1", false), ("NULL", true)] {
            let insert = format!("INSERT INTO {} VALUES ({key}, 'a')", table.name);
            world.sql(&[&insert]).await.unwrap();
            let checked = command(world, &config, &format!("check {sink}")).await;
            assert_eq!(checked.says(FOUND), is_found, "{}", checked.output);
        }
        let run = command(world, &config, &format!("run {sink} --once")).await;
        run.assert(4, &["error[undelivered]"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn redis_streams_is_known_to_store_its_checkpoint() {
    let redis = Redis::start().await.unwrap();
    let table = redis.world.table(&COLUMNS).await.unwrap();
    let config = redis.config(&[&table]);
    let config = edited(&config, "builtin:redis", "builtin:redis-streams");
    let output = redis.ends("check", &config, 0).await.unwrap();
    assert!(!output.contains("checkpoint.store"), "{output}");
}

#[tokio::test]
async fn inspect_lists_the_settings_of_each_table_and_advises_no_optional_grant() {
    let world = World::start().await.unwrap();
    let config =
        "sink_id = 's'\nsource.object = 't'\nmaterialize.url = 'postgres://u@127.0.0.1/db'";
    let output = command(&world, config, "inspect postgres").await;
    let output = output.assert_clean();
    assert!(output.contains("tables.NAME.rename "), "{output}");
    assert!(output.contains("only with some settings"), "{output}");
    assert!(!output.contains("[grants]"), "{output}");
    let webhook = command(&world, config, "inspect webhook").await;
    webhook.assert(0, &["missing: nothing is granted"]);

    let words = ["example-config", "redis"].map(AsRef::as_ref);
    let host = Host::start_with(&words, &world.file("")).unwrap();
    let settings = ["key", "column", "expires_at"].map(|name| format!("views.NAME.{name} "));
    let settings = settings.each_ref().map(String::as_str);
    host.end(PATIENCE).await.unwrap().assert(0, &settings);
}
