//! Several sinks in one database.

use e2e::{Host, PATIENCE, Redis, Wait};
use redis_server::Server;

use super::sink::{Sink, cli, stops};
use super::{contains, filled, sql};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn of_two_sinks_that_start_together_on_an_empty_server_one_stops() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let node = &redis.nodes[0];
    sql(&redis, &table, "DELETE FROM $t").await;
    let sinks = ["eu", "us"].map(|id| Sink::cache(&redis, id, &table, "user:{k}"));
    node.cli(&["CLIENT", "PAUSE", "600000", "WRITE"])
        .await
        .unwrap();
    let mut hosts = Vec::new();
    for sink in &sinks {
        hosts.push(sink.spawn());
        let blocked = format!("blocked_clients:{}", hosts.len());
        node.wait_for(&["INFO", "clients"], &blocked).await.unwrap();
    }
    node.cli(&["CLIENT", "UNPAUSE"]).await.unwrap();
    let mut wait = Wait::new("one sink to stop");
    let loser = loop {
        if let Some(loser) = hosts.iter_mut().position(|host| !host.runs().unwrap()) {
            break loser;
        }
        wait.pending(()).await.unwrap();
    };
    contains(&hosts[loser].output(), "keys-owned");
    sinks[1 - loser].committed(&mut hosts[1 - loser]).await;

    // The advice works, with a template that begins like the other but cannot collide.
    let other = Sink::cache(&redis, ["eu", "us"][loser], &table, "user:{k}:{{x}}");
    let mut host = other.start().await;
    sql(&redis, &table, "INSERT INTO $t VALUES (1, 'v')").await;
    other.committed(&mut host).await;
    sinks[1 - loser].committed(&mut hosts[1 - loser]).await;
    assert_eq!(
        redis.keys("user:*").await.unwrap(),
        ["user:1", "user:1:{x}"]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_claim_in_progress_excludes_another() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let claim =
        r#"{"claiming":[{"view":"v","prefix":"user:","fields":[{"shape":"any","suffix":""}]}]}"#;
    cli(&redis, &["HSET", "mz-wasm-sink:m", "ownership", claim]).await;
    let higher = Sink::cache(&redis, "z", &table, "user:{k}");
    higher.fails("run", "`m` is also claiming").await;
    let lower = Sink::cache(&redis, "a", &table, "user:{k}");
    let mut host = lower.spawn();
    host.until_logged("`m` is also claiming").await;
    cli(&redis, &["DEL", "mz-wasm-sink:m"]).await;
    lower.committed(&mut host).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn tenants_and_streams_are_never_taken_over() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2).await;
    let cache = |id, key| Sink::cache(&redis, id, &table, key).replacing();
    let stream = |id, key| Sink::stream(&redis, id, &table, key);
    drop(cache("acme.users", "user:{k}").start().await);
    drop(stream("log", "event:7").start().await);
    for (sink, text) in [
        (
            cache("evil.users", "user:1{k}"),
            "a sink outside this tenant owns keys like `user:1*`",
        ),
        (
            cache("events", "event:{k}"),
            "the sink `log` owns keys like `event:*`",
        ),
        (
            stream("log2", "event:7"),
            "the sink `log` owns the stream `event:7`",
        ),
        (
            stream("log3", "user:7"),
            "the sink `acme.users` owns the stream `user:7`",
        ),
    ] {
        sink.fails("run", text).await;
    }
    cache("evil.users", "user:{k}")
        .succeeds("retire --yes")
        .await;
    stream("log", "event:7").succeeds("retire --yes").await;
    assert_eq!(redis.keys("user:*").await.unwrap(), ["user:0", "user:1"]);
    assert_eq!(cli(&redis, &["XLEN", "event:7"]).await, "2");
    drop(stream("log2", "event:7").start().await);
    assert_eq!(cli(&redis, &["XLEN", "event:7"]).await, "4");
}

async fn takeover(redis: &Redis) {
    let small = filled(redis, 2).await;
    let large = filled(redis, 3).await;
    let old = Sink::cache(redis, "acme.old", &small, "user:{k}").replacing();
    let new = Sink::cache(redis, "acme.new", &large, "user:{k}");
    let running = old.start().await;
    new.fails("run", "set sink.existing_keys = \"replace\"")
        .await;
    let new = new.replacing();
    let mut host = new.start().await;
    let displaced = "the sink `acme.new` has taken over";
    stops(running, displaced).await;
    let refusal = redis.ends("verify", &old.config, 3).await.unwrap();
    assert!(refusal.contains(displaced), "{refusal}");
    if redis.nodes.len() > 1 {
        // A write that it had begun is refused in every slot.
        let ticket = cli(redis, &["HGET", &old.state, "committed"]).await;
        let fence = cli(redis, &["GET", &format!("{}:fence:{{0}}", old.state)]).await;
        assert!(fence.parse::<u64>().unwrap() > ticket.parse().unwrap());
        // It stays displaced if the primary with its state loses data.
        assert_eq!(cli(redis, &["DEL", &old.state]).await, "1");
    } else {
        for command in ["resnapshot --yes", "retire --yes"] {
            old.fails("run", displaced).await;
            old.succeeds(command).await;
        }
    }
    old.fails("run", displaced).await;
    new.committed(&mut host).await;
    assert_eq!(redis.keys("user:*").await.unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_displaced_sink_stops_and_can_neither_take_back_nor_remove_the_keys() {
    takeover(&Redis::start().await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_sink_is_displaced_in_every_slot_of_a_cluster() {
    takeover(&Redis::with(Server::cluster().await.unwrap()).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn an_operator_hands_keys_back() {
    let redis = Redis::start().await.unwrap();
    let small = filled(&redis, 2).await;
    let large = filled(&redis, 3).await;
    let old = Sink::cache(&redis, "acme.users", &small, "user:{k}").replacing();
    let new = Sink::cache(&redis, "operator", &large, "user:{k}").replacing();
    drop(old.start().await);
    drop(new.start().await);
    new.succeeds("retire --yes --keep-data").await;
    old.fails("run", "run `mz-wasm-sink resnapshot").await;
    old.succeeds("resnapshot --yes").await;
    drop(old.start().await);
    assert_eq!(redis.keys("user:*").await.unwrap(), ["user:0", "user:1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn of_two_released_sinks_on_one_template_the_later_resumes_without_a_snapshot() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2).await;
    let sinks =
        ["oldest", "old", "new"].map(|id| Sink::cache(&redis, id, &table, "user:{k}").replacing());
    // Each is hidden from its successors, as it was from a release.
    for sink in &sinks {
        drop(sink.start().await);
        sink.downgrade().await;
        cli(
            &redis,
            &["RENAME", &sink.state, &format!("hidden:{}", sink.state)],
        )
        .await;
    }
    for sink in &sinks {
        cli(
            &redis,
            &["RENAME", &format!("hidden:{}", sink.state), &sink.state],
        )
        .await;
    }
    cli(&redis, &["SET", "user:0", "not rewritten"]).await;
    let [oldest, old, new] = sinks;
    contains(
        &oldest.succeeds("retire --yes").await,
        "except those of another sink",
    );
    old.fails("run", "the sink `new` has taken over").await;
    sql(&redis, &table, "DELETE FROM $t WHERE k = 1").await;
    drop(new.start().await);
    assert_eq!(redis.keys("user:*").await.unwrap(), ["user:0"]);
    assert_eq!(cli(&redis, &["GET", "user:0"]).await, "not rewritten");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn serve_does_not_bring_back_a_retired_sink() {
    let redis = Redis::start().await.unwrap();
    let world = &redis.world;
    let table = filled(&redis, 2).await;
    let tenant = format!(
        "objects = ['materialize.public.*']\nmaterialize.url = '{}'\ncapabilities.redis.main.url = '{}'",
        world.url(),
        redis.nodes[0].url()
    );
    let sink = format!(
        "component.file = 'builtin:redis'\ncommit.idle_interval = '100ms'\n\
         source = {{ object = 'materialize.public.{0}', key = 'k' }}\nsink.views.{0}.key = 'user:{{k}}'",
        table.name
    );
    for (name, text) in [
        ("serve.toml", crate::serve::shared_cache("redis")),
        ("tenants/acme.toml", tenant),
        ("sinks/acme/s.toml", sink),
    ] {
        let path = world.file("directory").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let start = |line: &str| {
        let words: Vec<_> = line.split(' ').map(AsRef::as_ref).collect();
        let folder = world.file("");
        Host::start_from(&folder, &words, &folder, &[]).unwrap()
    };
    let mut serve = start("serve --config-dir directory");
    serve.until_logged("claimed the sink").await;
    let retire = start("retire acme/s --config-dir directory --yes");
    retire.end(PATIENCE).await.unwrap().assert_clean();
    serve.until_logged("needs an operator").await;
    assert_eq!(redis.keys("user:*").await.unwrap(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn check_and_run_report_the_foreign_keys_of_every_view() {
    let redis = Redis::start().await.unwrap();
    let tables = [filled(&redis, 1).await, filled(&redis, 1).await];
    let first = &tables[0].name;
    let second = &tables[1].name;
    let config = redis.config(&[&tables[0], &tables[1]])
        + &format!("views.{first}.key = 'a:{{k}}'\nviews.{second}.key = 'b:{{k}}'");
    cli(&redis, &["MSET", "a:7", "mine", "b:7", "mine"]).await;
    for command in ["check", "run"] {
        let output = redis.ends(command, &config, 1).await.unwrap();
        assert_eq!(
            output.matches("that this sink has not written").count(),
            2,
            "{output}"
        );
    }
}
