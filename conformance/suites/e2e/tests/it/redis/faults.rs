//! Servers that lose data, fill up or fail over, and workers that are replaced.

use e2e::{PATIENCE, Redis, edited};
use redis_server::Server;

use super::{contains, filled, sql};

const STATE: &str = "mz-wasm-sink:e2e";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_flushed_or_restarted_server_is_refilled_and_a_full_one_is_waited_for() {
    let mut redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2500).await;
    let mut host = redis.spawn("run", &redis.config(&[&table])).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    for command in [
        &["SCRIPT", "FLUSH"][..],
        &["CLIENT", "KILL", "TYPE", "normal"],
        &["FLUSHALL"],
    ] {
        redis.nodes[0].cli(command).await.unwrap();
        sql(
            &redis,
            &table,
            &format!("UPDATE $t SET v = '{}' WHERE k = 1", command[0]),
        )
        .await;
        redis.caught_up(&table, &mut host).await.unwrap();
    }
    redis.nodes[0].restart().await.unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    assert_eq!(host.output().matches("the target has lost data").count(), 2);

    let node = &redis.nodes[0];
    node.cli(&["CONFIG", "SET", "maxmemory", "1"])
        .await
        .unwrap();
    sql(&redis, &table, "INSERT INTO $t VALUES (-1, 'new')").await;
    host.until_logged("maxmemory").await;
    assert_eq!(
        redis
            .keys(&format!("{}:*", table.name))
            .await
            .unwrap()
            .len(),
        2500
    );
    node.cli(&["CONFIG", "SET", "maxmemory", "0"])
        .await
        .unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_script_that_fails_halfway_commits_nothing_and_the_next_start_repairs_it() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 10).await;
    let node = &redis.nodes[0];
    let config = redis.config(&[&table]);
    let mut host = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    drop(host);
    sql(&redis, &table, "UPDATE $t SET v = 'new' WHERE k = 1").await;
    let changed = redis.world.read_time(&table).await.unwrap();
    sql(&redis, &table, "DELETE FROM $t WHERE k = 2").await;
    let deleted = redis.world.read_time(&table).await.unwrap();
    node.cli(&["ACL", "SETUSER", "default", "-unlink"])
        .await
        .unwrap();
    contains(
        &redis.ends("run", &config, 1).await.unwrap(),
        "prints the ACL",
    );
    assert!(redis.frontier().await.unwrap() <= deleted.max(changed));
    node.cli(&["ACL", "SETUSER", "default", "+unlink"])
        .await
        .unwrap();
    let mut host = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_failover_to_a_lagging_replica_is_caught_up() {
    let mut redis = Redis::start().await.unwrap();
    let port = redis.nodes[0].port;
    let replica = Server::start(&[&format!("replicaof 127.0.0.1 {port}")])
        .await
        .unwrap();
    replica
        .wait_for(&["INFO", "replication"], "master_link_status:up")
        .await
        .unwrap();
    let sentinel = Server::start(&[&format!("sentinel monitor cache 127.0.0.1 {port} 1")])
        .await
        .unwrap();
    let table = filled(&redis, 10).await;
    // The first sentinel is down.
    let mut stopped = Server::start(&[]).await.unwrap();
    stopped.kill();
    let urls = format!(
        "url = 'redis://cache'\nsentinels = ['{}', '{}']",
        stopped.url(),
        sentinel.url()
    );
    let config = edited(
        &redis.config(&[&table]),
        &format!("url = '{}'", redis.nodes[0].url()),
        &urls,
    );
    let mut host = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    replica.wait_for(&["DBSIZE"], "11").await.unwrap();
    sentinel
        .wait_for(&["SENTINEL", "REPLICAS", "cache"], "master-link-status\nok")
        .await
        .unwrap();

    replica
        .cli(&["CONFIG", "SET", "masterauth", "wrong"])
        .await
        .unwrap();
    replica
        .cli(&["CLIENT", "KILL", "TYPE", "master"])
        .await
        .unwrap();
    sql(&redis, &table, "DELETE FROM $t WHERE k = 1").await;
    sql(&redis, &table, "UPDATE $t SET v = 'lost' WHERE k = 2").await;
    redis.caught_up(&table, &mut host).await.unwrap();
    assert_eq!(replica.cli(&["DBSIZE"]).await.unwrap(), "11");
    sentinel
        .wait_for(&["SENTINEL", "FAILOVER", "cache"], "OK")
        .await
        .unwrap();
    redis.nodes[0] = replica;
    host.until_logged("the target has lost data").await;
    redis.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_cluster_is_fenced_resharded_refilled_and_retired() {
    let redis = Redis::with(Server::cluster().await.unwrap()).await.unwrap();
    let table = filled(&redis, 1500).await;
    let config = redis.config(&[&table]);
    let mut stale = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut stale).await.unwrap();
    sql(&redis, &table, "UPDATE $t SET v = 'old'").await;
    stale.pause(true).unwrap();
    sql(&redis, &table, "UPDATE $t SET v = 'new'").await;
    let mut host = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    stale.pause(false).unwrap();
    contains(&stale.end(PATIENCE).await.unwrap().output, "error[fenced]");
    redis.caught_up(&table, &mut host).await.unwrap();

    // While a slot is moved, its keys are answered with ASK, and afterwards with MOVED.
    let from = &redis.nodes[0];
    let to = &redis.nodes[1];
    let key = from
        .query::<Vec<String>>(&["KEYS", &format!("{}:*", table.name)])
        .await
        .unwrap()
        .remove(0);
    let slot = from.cli(&["CLUSTER", "KEYSLOT", &key]).await.unwrap();
    let k = key.rsplit(':').next().unwrap();
    let from_id = from.cli(&["CLUSTER", "MYID"]).await.unwrap();
    let to_id = to.cli(&["CLUSTER", "MYID"]).await.unwrap();
    to.cli(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &from_id])
        .await
        .unwrap();
    from.cli(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &to_id])
        .await
        .unwrap();
    for key in from
        .query::<Vec<String>>(&["CLUSTER", "GETKEYSINSLOT", &slot, "100"])
        .await
        .unwrap()
    {
        assert_eq!(
            from.cli(&[
                "MIGRATE",
                "127.0.0.1",
                &to.port.to_string(),
                &key,
                "0",
                "60000"
            ])
            .await
            .unwrap(),
            "OK"
        );
    }
    sql(
        &redis,
        &table,
        &format!("UPDATE $t SET v = 'asked' WHERE k = {k}"),
    )
    .await;
    redis.committed(&table, &mut host).await.unwrap();
    for node in [to, from, &redis.nodes[2]] {
        node.cli(&["CLUSTER", "SETSLOT", &slot, "NODE", &to_id])
            .await
            .unwrap();
    }
    contains(&to.cli(&["GET", &key]).await.unwrap(), "asked");
    sql(
        &redis,
        &table,
        &format!("UPDATE $t SET v = 'moved' WHERE k = {k}"),
    )
    .await;
    redis.caught_up(&table, &mut host).await.unwrap();

    // In two rounds, the one with the checkpoint is flushed after both others.
    for node in redis.nodes.iter().chain(&redis.nodes) {
        node.cli(&["FLUSHALL"]).await.unwrap();
        sql(
            &redis,
            &table,
            &format!("DELETE FROM $t WHERE k = {}", node.port % 1500),
        )
        .await;
        redis.caught_up(&table, &mut host).await.unwrap();
    }
    redis.ends("verify", &config, 0).await.unwrap();
    drop(host);

    // Without its state, the sink still knows which keys are its own.
    let shared = async |command: &[&str]| {
        redis.nodes[0]
            .cli(&[&["-c"], command].concat())
            .await
            .unwrap()
    };
    shared(&["DEL", "mz-wasm-sink:e2e"]).await;
    shared(&["SET", "app:1", "foreign"]).await;
    let config = format!("{config}views.{}.key = 'app:{{k}}'", table.name);
    contains(&redis.ends("run", &config, 1).await.unwrap(), "keys-exist");
    shared(&["DEL", "app:1"]).await;
    let mut host = redis.spawn("run", &config).unwrap();
    redis.committed(&table, &mut host).await.unwrap();
    drop(host);
    redis.ends("retire --yes", &config, 0).await.unwrap();
    assert_eq!(redis.keys("*").await.unwrap(), ["mz-wasm-sink:e2e"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_cluster_failover_in_the_middle_of_a_batch_leaves_no_stale_key() {
    let mut redis = Redis::with(Server::cluster().await.unwrap()).await.unwrap();
    let table = filled(&redis, 2500).await;
    // The checkpoint is on the primary that replies without a redirect.
    let mut others = Vec::new();
    for (index, node) in redis.nodes.iter().enumerate() {
        if node.cli(&["EXISTS", STATE]).await.unwrap() != "0" {
            others.push(index);
        }
    }
    let failing = &redis.nodes[others[0]];
    let paused = &redis.nodes[others[1]];
    let replica = Server::cluster_replica(&redis.nodes, failing)
        .await
        .unwrap();
    // The probes of an idle commit would detect the loss by themselves.
    let config = redis.config(&[&table]);
    let mut host = redis
        .spawn("run", &edited(&config, "'100ms'", "'1h'"))
        .unwrap();
    redis.passed(STATE, 0, &mut host).await.unwrap();
    let keys: Vec<String> = failing
        .query(&["KEYS", &format!("{}:*", table.name)])
        .await
        .unwrap();
    let marker = format!("{{{}}}", keys[0]);
    failing.cli(&["SET", &marker, ""]).await.unwrap();
    replica.wait_for(&["KEYS", &marker], &marker).await.unwrap();
    replica
        .cli(&["CONFIG", "SET", "masterauth", "wrong"])
        .await
        .unwrap();
    replica
        .cli(&["CLIENT", "KILL", "TYPE", "master"])
        .await
        .unwrap();

    // The first piece reaches the failing primary, and the second waits for the paused one.
    paused
        .cli(&["CLIENT", "PAUSE", "600000", "WRITE"])
        .await
        .unwrap();
    failing.cli(&["CONFIG", "RESETSTAT"]).await.unwrap();
    let before = redis.frontier().await.unwrap();
    sql(&redis, &table, "UPDATE $t SET v = 'new'").await;
    failing
        .wait_for(&["INFO", "commandstats"], "cmdstat_mset")
        .await
        .unwrap();
    replica
        .cli(&["CLUSTER", "FAILOVER", "TAKEOVER"])
        .await
        .unwrap();
    failing.wait_for(&["ROLE"], "slave").await.unwrap();
    paused.cli(&["CLIENT", "UNPAUSE"]).await.unwrap();
    let _demoted = std::mem::replace(&mut redis.nodes[others[0]], replica);
    redis.passed(STATE, before, &mut host).await.unwrap();
    drop(host);
    let mut host = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_flushed_primary_with_few_slots_is_refilled() {
    const LOST: &str = "the target has lost data";
    let ranges = [["0", "8000"], ["8001", "8100"], ["8101", "16383"]];
    let nodes = Server::cluster_of(ranges, &[]).await.unwrap();
    let redis = Redis::with(nodes).await.unwrap();
    let small = &redis.nodes[1];
    let table = filled(&redis, 1500).await;
    let config = redis.config(&[&table]);
    let rows = format!("{}:*", table.name);
    let count = async || redis.keys(&rows).await.unwrap().len();
    let mut host = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    assert!(!small.cli(&["KEYS", &rows]).await.unwrap().is_empty());
    small.cli(&["FLUSHALL"]).await.unwrap();
    host.until_logged(LOST).await;
    redis.caught_up(&table, &mut host).await.unwrap();
    assert_eq!(count().await, 1500);
    drop(host);

    // The primary has no probe yet, as after an upgrade or a resharding.
    for is_flushed in [false, true] {
        let forget = ["-c", "HDEL", "mz-wasm-sink:e2e", "probed"];
        assert_eq!(small.cli(&forget).await.unwrap(), "1");
        let probe = small.cli(&["KEYS", "*:probe:*"]).await.unwrap();
        assert_eq!(small.cli(&["DEL", &probe]).await.unwrap(), "1");
        if is_flushed {
            small.cli(&["FLUSHALL"]).await.unwrap();
        }
        let mut host = redis.spawn("run", &config).unwrap();
        redis.committed(&table, &mut host).await.unwrap();
        assert_eq!(count().await, 1500);
        let output = host.output();
        assert!(is_flushed || !output.contains(LOST), "{output}");
    }
    redis.ends("retire --yes", &config, 0).await.unwrap();
    assert_eq!(redis.keys("*").await.unwrap(), ["mz-wasm-sink:e2e"]);
}
