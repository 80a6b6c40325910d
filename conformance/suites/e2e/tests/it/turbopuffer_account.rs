//! The turbopuffer sink under the service's restrictions: permissions, rejected values and large documents.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::kubernetes::eventually;
use e2e::{Ended, Host, PATIENCE, Table, World, component, edited};
use serde_json::{Value, json};
use turbopuffer_sim::{Account, Permission};

use crate::turbopuffer_targets::asked;

async fn command(world: &World, words: &str) -> Ended {
    crate::operate::command(world, &component().unwrap(), words).await
}

async fn table(world: &World, rows: &str) -> Table {
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES {rows}", table.name);
    world.sql(&[&insert]).await.unwrap();
    table
}

async fn stop(host: Host) -> String {
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean()
}

async fn exists(world: &World, namespace: &str) -> bool {
    let url = format!(
        "{}/v2/namespaces/{namespace}/metadata",
        world.turbopuffer.url()
    );
    let request = reqwest::Client::new().get(url).bearer_auth(e2e::API_KEY);
    request.send().await.unwrap().status() != 404
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_key_that_cannot_list_gets_a_warning_and_can_resnapshot_and_retire() {
    let world = World::start().await.unwrap();
    let table = table(&world, "(1, 'a')").await;
    let permit = |permissions: &[Permission]| {
        world.turbopuffer.set_account(Account {
            permissions: permissions.into(),
            ..Account::default()
        });
    };
    let config = world.config(&table).unwrap() + "retired_grace = '0s'\npinning = true\n";
    world.config_file(&config).unwrap();
    permit(&[Permission::Read]);
    let checked = command(&world, "check").await;
    assert_eq!(checked.code, Some(1), "{}", checked.output);
    assert!(
        checked.output.contains("lacks the write permission"),
        "{}",
        checked.output
    );
    permit(&[Permission::Read, Permission::Write]);
    let checked = command(&world, "check").await.assert_clean();
    assert!(
        checked.contains("warning  target       the API key lacks the list permission"),
        "{checked}"
    );

    let mut host = world.host_with(&config).unwrap();
    let first = world.caught_up(&table, &mut host).await.unwrap().namespace;
    stop(host).await;

    let config = config + "sharding = { num_shards = 2 }\nencryption = { key_name = 'arn:key' }\n";
    let changed = world
        .host_with(&config)
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap();
    assert_ne!(changed.code, Some(0));
    assert!(
        changed.output.contains("sharding") && changed.output.contains("resnapshot"),
        "{}",
        changed.output
    );
    command(&world, "resnapshot -- --yes").await.assert_clean();
    let mut host = world.host_with(&config).unwrap();
    let second = world.caught_up(&table, &mut host).await.unwrap().namespace;
    let metadata = asked(&world, "GET", &format!("{second}/metadata"), &json!({})).await;
    assert_eq!(metadata["sharding"]["num_shards"], 2);
    assert_eq!(metadata["encryption"]["key_name"], "arn:key");
    assert_eq!(metadata["pinning"]["replicas"], 1);
    let is_deleted = async || {
        Ok((!exists(&world, &first).await)
            .then_some(())
            .ok_or(first.clone()))
    };
    eventually(is_deleted).await.unwrap();
    stop(host).await;

    command(&world, "retire -- --yes").await.assert_clean();
    assert!(!exists(&world, &second).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_dlq_show_prints_the_servers_message() {
    let world = World::start().await.unwrap();
    let table = table(&world, "(1, 'a'), (2, 'POISON')").await;
    world.turbopuffer.set_account(Account {
        invalid_values: vec!["POISON".into()],
        ..Account::default()
    });
    let mut host = world.host(&table).unwrap();
    world
        .committed(world.now(&table).await.unwrap(), &mut host)
        .await
        .unwrap();
    let update = format!("UPDATE {} SET v = 'POISON' WHERE k = 1", table.name);
    world.sql(&[&update]).await.unwrap();
    world
        .committed(world.now(&table).await.unwrap(), &mut host)
        .await
        .unwrap();
    let mut others = stop(host).await;
    for words in ["status", "dlq list", "dlq replay -- --all --yes"] {
        others += &command(&world, words).await.output;
    }
    assert!(
        others.contains("turbopuffer returned 400") && !others.contains("POISON"),
        "{others}"
    );

    let listed = command(&world, "dlq list -- --json").await.output;
    assert!(
        listed.lines().count() == 2 && !listed.contains("POISON"),
        "{listed}"
    );
    for line in listed.lines() {
        let letter: Value = serde_json::from_str(line).unwrap();
        let file = world.file("mz-wasm-sink.toml");
        let words = [
            "dlq",
            "show",
            letter["id"].as_str().unwrap(),
            "--config",
            file.to_str().unwrap(),
        ];
        let show = Host::start_with(&words.map(AsRef::as_ref), file.parent().unwrap()).unwrap();
        let shown = show.end(PATIENCE).await.unwrap().assert_clean();
        assert!(
            shown.contains(r#""server_message": "invalid value: POISON""#),
            "{shown}"
        );
    }
    world.turbopuffer.set_account(Account::default());
    command(&world, "dlq replay -- --all --yes")
        .await
        .assert_clean();
    world.proof(&table, None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_is_rejected_in_a_resync_keeps_the_servers_message() {
    let world = World::simulated(Default::default()).await.unwrap();
    let table = table(&world, "(1, 'a'), (2, 'b')").await;
    world.turbopuffer.set_account(Account {
        invalid_values: vec!["POISON".into()],
        ..Account::default()
    });
    let mut host = world.host(&table).unwrap();
    let before = world.caught_up(&table, &mut host).await.unwrap();
    stop(host).await;
    let update = format!("UPDATE {} SET v = 'POISON'", table.name);
    world.sql(&[&update]).await.unwrap();
    let now = world.now(&table).await.unwrap();
    world.control().unwrap().compact(&table.name, now).unwrap();
    let mut host = world.host(&table).unwrap();
    let after = world.committed(now, &mut host).await.unwrap();
    let output = stop(host).await;
    assert!(
        output.contains("resync") && !output.contains("POISON"),
        "{output}"
    );
    assert_eq!(after.namespace, before.namespace);
    let letters = std::fs::read_to_string(world.file("dead-letters.jsonl")).unwrap();
    assert_eq!(
        letters.matches("invalid value: POISON").count(),
        2,
        "{letters}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn verify_shrinks_pages_that_exceed_a_limit() {
    let world = World::start().await.unwrap();
    let large = "x".repeat(100_000);
    let rows: Vec<_> = (0..60).map(|k| format!("({k}, '{large}')")).collect();
    let table = table(&world, &rows.join(", ")).await;
    let config = world.config(&table).unwrap();
    let mut host = world.host_with(&config).unwrap();
    world.caught_up(&table, &mut host).await.unwrap();
    stop(host).await;
    // The sink reports the first as an error. The second ends its instance.
    for (limit, passes, says) in [
        ("http_response = '256KiB'", true, "60"),
        ("memory = '8MiB'", true, "60"),
        ("http_response = '64KiB'", false, "limits.http_response"),
    ] {
        world
            .config_file(&edited(
                &config,
                "[limits]\n",
                &format!("[limits]\n{limit}\n"),
            ))
            .unwrap();
        let ended = command(&world, "verify").await;
        assert_eq!(ended.code == Some(0), passes, "{limit}: {}", ended.output);
        assert!(ended.output.contains(says), "{limit}: {}", ended.output);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_key_that_cannot_list_moves_to_a_namespace_for_each_tenant_with_resnapshot() {
    let world = World::start().await.unwrap();
    let table = table(&world, "(1, 'a'), (2, 'b')").await;
    world.turbopuffer.set_account(Account {
        permissions: vec![Permission::Read, Permission::Write],
        ..Account::default()
    });
    let config = world.config(&table).unwrap();
    let mut host = world.host_with(&config).unwrap();
    let single = world.caught_up(&table, &mut host).await.unwrap().namespace;
    stop(host).await;

    let config = edited(&config, "namespace = \"e2e\"", "namespace = 'e2e-{k}'");
    let ran = world
        .host_with(&config)
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap();
    ran.assert(1, &["error[settings-changed]", "resnapshot"]);
    let checked = command(&world, "check").await;
    assert_eq!(checked.code, Some(1), "{}", checked.output);
    assert!(
        checked.output.contains("sink.namespace changed"),
        "{}",
        checked.output
    );
    command(&world, "resnapshot -- --yes").await.assert_clean();
    command(&world, "check").await.assert_clean();
    let mut host = world.host_with(&config).unwrap();
    let now = world.now(&table).await.unwrap();
    let active = world.committed(now, &mut host).await.unwrap().namespace;
    stop(host).await;
    command(&world, "verify").await.assert_clean();

    let first = format!("{active}-6b86b273ff34fce19d6b804eff5a3f57");
    assert!(exists(&world, &first).await);
    command(&world, "retire -- --yes").await.assert_clean();
    assert!(!exists(&world, &first).await && !exists(&world, &single).await);
}
