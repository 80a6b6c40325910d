//! What applications read, and which keys the sink touches.

use std::collections::BTreeMap;

use e2e::{CANARY, Redis, edited};

use super::{contains, filled, sql};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn rows_are_plain_strings_and_hashes_that_verify_reads_back() {
    let redis = Redis::start().await.unwrap();
    let columns = [
        ("k", "bytea"),
        ("n", "bigint"),
        ("j", "jsonb"),
        ("b", "boolean"),
        ("f", "double precision"),
        ("raw", "bytea"),
    ];
    let mut tables = Vec::new();
    for _ in 0..3 {
        let table = redis.world.table(&columns).await.unwrap();
        let rows = r#"INSERT INTO $t VALUES ('\xff003a', 9007199254740993, '{"a":[1]}', true, 'NaN', '\x00ff'),
            ('\x61', NULL, NULL, NULL, NULL, NULL), ('\x62', 1, 'null', false, 0.5, '\x'), (NULL, 1, NULL, NULL, NULL, NULL)"#;
        sql(&redis, &table, rows).await;
        tables.push(table);
    }
    let [json, hash, column] = [0, 1, 2].map(|at| &tables[at].name);
    let config = redis.config(&tables.iter().collect::<Vec<_>>())
        + &format!(
            "views.{json}.key = 'j:{{k}}'\nviews.{hash} = {{ key = 'h:{{k}}', format = 'hash' }}\nviews.{column} = {{ key = 'c:{{k}}', column = 'raw' }}"
        );
    let mut host = redis.spawn("run", &config).unwrap();
    redis.committed(&tables[2], &mut host).await.unwrap();

    let node = &redis.nodes[0];
    for (key, expected) in [
        (&b"j:\xff\0:"[..], Some(&br#"{"k":"\\xff003a","n":"9007199254740993","j":{"a":[1]},"b":true,"f":"NaN","raw":"\\x00ff"}"#[..])),
        (b"j:a", Some(br#"{"k":"\\x61","n":null,"b":null,"f":null,"raw":null}"#)),
        (b"j:b", Some(br#"{"k":"\\x62","n":1,"j":null,"b":false,"f":0.5,"raw":"\\x"}"#)),
        (b"c:\xff\0:", Some(b"\0\xff")),
        (b"c:b", Some(b"")),
        (b"c:a", None),
    ] {
        assert_eq!(node.query::<Option<Vec<u8>>>(&[b"GET", key]).await.unwrap().as_deref(), expected);
    }
    let fields = async |key| {
        node.query::<BTreeMap<String, String>>(&["HGETALL", key])
            .await
            .unwrap()
    };
    assert_eq!(fields("h:a").await, [("k".into(), "a".into())].into());
    assert_eq!(
        fields("h:b").await.into_values().collect::<Vec<_>>(),
        ["false", "0.5", "null", "b", "1", ""]
    );
    let letters = std::fs::read_to_string(redis.world.file("dead-letters.jsonl")).unwrap();
    assert_eq!(
        (
            letters.matches("null-key").count(),
            letters.matches("null-value").count()
        ),
        (3, 1)
    );
    let message = format!("the key column `k` of `{json}` is NULL");
    assert!(
        letters.contains(&message) && letters.contains("replace NULL in the view"),
        "{letters}"
    );
    sql(
        &redis,
        &tables[0],
        r"UPDATE $t SET k = '\x63' WHERE k IS NULL",
    )
    .await;
    redis.committed(&tables[0], &mut host).await.unwrap();
    assert_eq!(node.query::<u64>(&["EXISTS", "j:c"]).await.unwrap(), 1);

    sql(
        &redis,
        &tables[1],
        r"UPDATE $t SET n = NULL WHERE k = '\x62'",
    )
    .await;
    redis.committed(&tables[1], &mut host).await.unwrap();
    assert!(!fields("h:b").await.contains_key("n"));
    redis.ends("verify", &config, 0).await.unwrap();

    let mistyped = r#"{"k":"\\x62","n":"1","j":null,"b":false,"f":0.5,"raw":"\\x"}"#;
    node.cli(&["SET", "j:b", mistyped]).await.unwrap();
    node.cli(&["HSET", "h:b", "added", "x"]).await.unwrap();
    let incomplete = r#"{"k":"\\x61","n":null,"b":null,"raw":null}"#;
    node.cli(&["SET", "j:a", incomplete]).await.unwrap();
    let verify = redis.spawn("verify", &config).unwrap();
    let report = verify.end(e2e::PATIENCE).await.unwrap();
    contains(&report.output, "different values in \"n\"\n");
    contains(&report.output, "different values in \"added\"\n");
    contains(&report.output, "different values in \"f (missing)\"\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn only_its_own_keys_are_repaired_swept_moved_and_retired() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2500).await;
    let node = &redis.nodes[0];
    let foreign = ["member:x", "user:07", "user:1:sessions", "users"];
    for key in foreign.into_iter().chain(["user:9999"]) {
        node.cli(&["SET", key, CANARY]).await.unwrap();
    }
    let config = redis.config(&[&table]) + &format!("views.{}.key = 'user:{{k}}'\n", table.name);
    let output = redis.ends("run", &config, 1).await.unwrap();
    contains(&output, "existing_keys = \"replace\"");
    assert_eq!(redis.keys("user:*").await.unwrap().len(), 3);

    let mut host = redis
        .spawn("run", &format!("{config}existing_keys = 'replace'"))
        .unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    redis.ends("verify", &config, 0).await.unwrap();
    let damage = async || {
        for command in [
            "DEL user:1 user:2",
            "LPUSH user:2 x",
            "SET user:3 nonsense",
            r#"SET user:4 {"k":5,"v":"v4"}"#,
            r#"SET user:9999 {"k":9999}"#,
        ] {
            node.cli(&command.split(' ').collect::<Vec<_>>())
                .await
                .unwrap();
        }
    };
    damage().await;
    let report = redis
        .spawn("verify", &config)
        .unwrap()
        .end(e2e::PATIENCE)
        .await
        .unwrap();
    assert_ne!(report.code, Some(0), "{}", report.output);
    contains(
        &redis
            .ends("verify --repair --yes", &config, 0)
            .await
            .unwrap(),
        "5 rows",
    );
    redis.ends("verify", &config, 0).await.unwrap();

    damage().await;
    node.cli(&["CONFIG", "RESETSTAT"]).await.unwrap();
    redis.ends("resnapshot --yes", &config, 0).await.unwrap();
    node.wait_for(&["EXISTS", "user:9999"], "0").await.unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    // The cache was never emptied.
    contains(
        &node.cli(&["INFO", "commandstats"]).await.unwrap(),
        "cmdstat_unlink:calls=1,",
    );
    redis.ends("verify", &config, 0).await.unwrap();
    drop(host);

    let moved = edited(&config, "user:{k}", "member:{k}");
    contains(
        &redis.ends("run", &moved, 1).await.unwrap(),
        "settings-changed",
    );
    redis.ends("resnapshot --yes", &moved, 0).await.unwrap();
    let mut host = redis.spawn("run", &moved).unwrap();
    host.until_logged("removed keys that no view uses").await;
    assert_eq!(redis.keys("user:*").await.unwrap().len(), 2);
    redis.ends("verify", &moved, 0).await.unwrap();

    redis.ends("retire --yes", &moved, 0).await.unwrap();
    assert_ne!(host.end(e2e::PATIENCE).await.unwrap().code, Some(0));
    let mut left = redis.keys("*").await.unwrap();
    left.retain(|key| key != "mz-wasm-sink:e2e");
    assert_eq!(left, foreign);
    for key in foreign {
        assert_eq!(node.cli(&["GET", key]).await.unwrap(), CANARY);
    }
    let mut host = redis.spawn("run", &moved).unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    assert_eq!(node.cli(&["TTL", "mz-wasm-sink:e2e"]).await.unwrap(), "-1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_removed_view_loses_its_keys_and_the_other_keeps_them() {
    let redis = Redis::start().await.unwrap();
    let kept = filled(&redis, 3).await;
    let removed = filled(&redis, 3).await;
    let follow = |tables: &[_]| {
        format!(
            "source.on_schema_change = 'follow'\n{}",
            redis.config(tables)
        )
    };
    let mut host = redis.spawn("run", &follow(&[&kept, &removed])).unwrap();
    redis.caught_up(&removed, &mut host).await.unwrap();
    drop(host);
    let mut host = redis.spawn("run", &follow(&[&kept])).unwrap();
    host.until_logged("removed keys that no view uses").await;
    redis.caught_up(&kept, &mut host).await.unwrap();
    assert_eq!(
        redis.keys(&format!("{}:*", removed.name)).await.unwrap(),
        [""; 0]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn settings_under_which_keys_could_collide_are_refused() {
    let redis = Redis::start().await.unwrap();
    let a = filled(&redis, 1).await;
    let b = filled(&redis, 1).await;
    for (settings, expected) in [
        ("views.$a.key = 'u:{v}'", "must name each key column once"),
        ("views.$a.key = 'u'", "must name each key column once"),
        ("views.$a.key = '{k}'", "must begin with a prefix"),
        (
            "views.$a.key = 'u:{k}'\nviews.$b.key = 'u:1{k}'",
            "could collide",
        ),
        ("views.$a.column = 'nope'", "is not a column"),
        ("views.nope.key = 'u:{k}'", "does not match any view"),
        ("ttl = '0s'", "sink.ttl must be a duration"),
        ("views.$a.expires_at = 'v'", "must name a column of type"),
    ] {
        let config =
            redis.config(&[&a, &b]) + &settings.replace("$a", &a.name).replace("$b", &b.name);
        contains(&redis.ends("run", &config, 1).await.unwrap(), expected);
    }
    assert_eq!(redis.keys("*").await.unwrap(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_row_above_the_limit_is_a_dead_letter_and_a_miss() {
    let redis = e2e::simulated(Redis::start()).await.unwrap();
    let table = filled(&redis, 2).await;
    let mut host = redis.spawn("run", &redis.config(&[&table])).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    let bytes = if e2e::is_full() { 100_000_000 } else { 5 << 20 };
    let row = |value: String| vec![Some("1".into()), Some(value)];
    let changes = vec![(row("v1".into()), -1), (row("x".repeat(bytes)), 1)];
    let control = redis.world.control().unwrap();
    control.apply(&table.name, changes).unwrap();
    host.until_logged("row-too-large").await;
    redis.committed(&table, &mut host).await.unwrap();
    assert_eq!(
        redis.keys(&format!("{}:*", table.name)).await.unwrap(),
        [format!("{}:0", table.name)]
    );
}
