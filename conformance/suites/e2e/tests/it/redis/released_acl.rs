//! Sinks whose ACL, as release fee698d printed it, hides the other sinks in the database.

use e2e::{Redis, Table};

use super::sink::{Sink, cli, stops};
use super::{filled, sql};

const ADVICE: &str = "add `+scan %R~mz-wasm-sink:*` to its ACL";

async fn cache<'a>(redis: &'a Redis, id: &str, table: &'a Table) -> Sink<'a> {
    let rules = format!(
        "~mz-wasm-sink:{id} ~user:* +eval +expire +get +hmget +hset +mset +scan +unlink +info"
    );
    Sink::cache(redis, id, table, "user:{k}")
        .with_acl(&rules)
        .await
}

async fn stream<'a>(redis: &'a Redis, id: &str, table: &'a Table) -> Sink<'a> {
    let rules =
        format!("~events ~mz-wasm-sink:{id} +eval +expire +hmget +hset +type +unlink +xadd +info");
    Sink::stream(redis, id, table, "events")
        .with_acl(&rules)
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn sinks_resume_after_an_upgrade_and_name_the_missing_rule() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2).await;
    let sinks = [
        cache(&redis, "cache", &table).await,
        stream(&redis, "log", &table).await.with("max_length = 9"),
    ];
    for sink in &sinks {
        drop(sink.start().await);
        sink.downgrade().await;
    }
    sql(&redis, &table, "DELETE FROM $t WHERE k = 1").await;
    for sink in &sinks {
        sink.start()
            .await
            .until_logged("cannot check which keys other sinks own")
            .await;
    }
    assert_eq!(cli(&redis, &["XLEN", "events"]).await, "3");
    // The release could have let a successor replace its keys.
    sinks[0].fails("retire --yes", "--keep-data").await;
    assert_eq!(redis.keys("user:*").await.unwrap(), ["user:0"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_cache_claims_refills_and_retires_next_to_a_hidden_sink() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2).await;
    let other = Sink::cache(&redis, "other", &table, "order:{k}");
    drop(other.start().await);
    let sink = cache(&redis, "users", &table).await.replacing();
    let mut host = sink.start().await;
    host.until_logged("%R~mz-wasm-sink:*").await;

    // The other sink is the first to return after a flush.
    host.pause(true).unwrap();
    cli(&redis, &["FLUSHALL"]).await;
    drop(other.start().await);
    host.pause(false).unwrap();
    sink.committed(&mut host).await;
    drop(host);
    assert_eq!(redis.keys("user:*").await.unwrap(), ["user:0", "user:1"]);

    let rival = cache(&redis, "rival", &table).await;
    rival.fails("check", "keys-exist").await;
    rival.fails("run", "keys-exist").await;
    rival
        .fails("run", "add %R~mz-wasm-sink:* to the user's ACL and set")
        .await;
    let rival = rival.replacing();
    rival.fails("run", ADVICE).await;
    rival.succeeds("retire --yes").await;
    assert_eq!(redis.keys("user:*").await.unwrap().len(), 2);
    sink.succeeds("retire --yes").await;
    assert_eq!(redis.keys("user:*").await.unwrap(), [""; 0]);
    assert_eq!(redis.keys("order:*").await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn of_sinks_that_are_empty_at_first_only_the_first_with_a_row_continues() {
    let redis = Redis::start().await.unwrap();
    let first = filled(&redis, 1).await;
    let later = filled(&redis, 1).await;
    for table in [&first, &later] {
        sql(&redis, table, "DELETE FROM $t").await;
    }
    let sighted = Sink::cache(&redis, "sighted", &later, "user:{k}");
    let winner = cache(&redis, "eu", &first).await;
    let blind = cache(&redis, "us", &later).await;
    let sighted_host = sighted.start().await;
    let mut host = winner.start().await;
    let blind_host = blind.start().await;
    sql(&redis, &first, "INSERT INTO $t VALUES (1, 'first')").await;
    winner.committed(&mut host).await;
    sql(
        &redis,
        &later,
        "INSERT INTO $t VALUES (1, 'later'), (2, 'later')",
    )
    .await;
    stops(blind_host, ADVICE).await;
    stops(sighted_host, "displaced").await;
    blind.succeeds("resnapshot --yes").await;
    blind.fails("run", ADVICE).await;
    for sink in [&blind, &sighted] {
        sink.succeeds("retire --yes").await;
    }
    winner.succeeds("verify").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn an_owner_without_keys_yields_to_a_newcomer_that_cannot_see_it() {
    let redis = Redis::start().await.unwrap();
    let first = filled(&redis, 1).await;
    let later = filled(&redis, 2).await;
    let owner = Sink::cache(&redis, "owner", &first, "user:{k}")
        .with_printed_acl()
        .await;
    let log = Sink::stream(&redis, "log", &first, "events")
        .with_printed_acl()
        .await;
    let mut host = owner.start().await;
    drop(log.start().await);
    sql(&redis, &first, "DELETE FROM $t").await;
    owner.committed(&mut host).await;

    let newcomer = cache(&redis, "newcomer", &later).await;
    drop(newcomer.start().await);
    drop(stream(&redis, "rival", &later).await.start().await);
    stops(host, "displaced").await;
    owner.fails("run", "displaced").await;
    log.fails("run", "displaced").await;
    owner.succeeds("retire --yes").await;
    newcomer.succeeds("verify").await;

    // The owner can write until it notices the newcomer, so its error advises a repair.
    cli(&redis, &["DEL", "user:0"]).await;
    cli(&redis, &["SET", "user:7", r#"{"k":7,"v":"owner"}"#]).await;
    let _host = newcomer.start().await;
    newcomer.fails("verify", "differs").await;
    newcomer.succeeds("verify --repair --yes").await;
    assert_eq!(redis.keys("user:*").await.unwrap(), ["user:0", "user:1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_stream_is_claimed_unless_that_could_trim_the_entries_of_a_hidden_sink() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2).await;
    cli(
        &redis,
        &["XGROUP", "CREATE", "events", "readers", "$", "MKSTREAM"],
    )
    .await;
    drop(
        stream(&redis, "log", &table)
            .await
            .with("max_length = 9")
            .start()
            .await,
    );
    let rival = stream(&redis, "rival", &table).await.with("max_length = 1");
    rival.fails("run", ADVICE).await;
    assert_eq!(cli(&redis, &["XLEN", "events"]).await, "2");
}
