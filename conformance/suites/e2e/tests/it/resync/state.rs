//! A ledger and dead letters belong to one sink, and are found from its checkpoint.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::{GAP, ORDERS, Site};

impl Site {
    /// A file that `status` shows.
    pub(super) async fn state_file(&self, name: &str) -> PathBuf {
        let status = self.status().await;
        let location = status["state"][name].as_str().unwrap();
        location.strip_prefix("file:").unwrap().into()
    }

    pub(super) async fn identity(&self) -> String {
        self.status().await["state"]["identity"]
            .as_str()
            .unwrap()
            .into()
    }

    pub(super) async fn dead_letters(&self) -> usize {
        self.command("dlq list", 0)
            .await
            .matches("several rows have this key")
            .count()
    }

    /// Runs a Redis sink that has a ledger and one dead letter.
    pub(super) async fn with_redis(more: &str) -> (Self, redis_server::Server) {
        let site = Self::new().await;
        let redis = redis_server::Server::start(&[]).await.unwrap();
        let url = redis.url();
        site.configure(&format!(
            "component.file = 'redis'\ncapabilities.redis.main.url = '{url}'\n{more}"
        ));
        site.edit("[source]", "[source]\non_history_loss = 'resync'");
        site.duplicate_key().await;
        site.run_once().await;
        (site, redis)
    }

    /// Asserts that the next run closes a gap with the ledger.
    pub(super) async fn resyncs_after_deleting(&self, key: u32) {
        let generation = self.status().await["generation"].to_string();
        self.sql(&[&format!("DELETE FROM data.blue WHERE k = {key}")])
            .await;
        self.world.lose_history(ORDERS).await.unwrap();
        assert_eq!(self.verified(self.start("run")).await, generation);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn state_follows_its_target_to_a_new_address_and_back() {
    let (site, mut redis) = Site::with_redis("").await;
    let identity = site.identity().await;
    site.edit("redis://127.0.0.1", "redis://localhost");
    assert_eq!(site.dead_letters().await, 1);
    site.resyncs_after_deleting(1).await;
    assert_eq!(site.dead_letters().await, 1);

    site.edit("redis://localhost", "redis://127.0.0.1");
    site.command("dlq discard --all --yes", 0).await;
    site.resyncs_after_deleting(2).await;
    assert_eq!(
        (site.dead_letters().await, site.identity().await),
        (0, identity)
    );

    site.sql(&["INSERT INTO data.blue VALUES (3, 'duplicate')"])
        .await;
    site.run_once().await;
    site.world.lose_history(ORDERS).await.unwrap();
    site.run_once().await;
    redis.kill();
    assert_eq!(site.dead_letters().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_worker_that_fails_between_its_claim_and_the_copy_loses_no_state() {
    let (site, _redis) = Site::with_redis("").await;
    let first = site.state_file("ledger").await;
    site.edit("redis://127.0.0.1", "redis://localhost");
    site.resyncs_after_deleting(1).await;
    site.command("dlq discard --all --yes", 0).await;

    site.edit("redis://localhost", "redis://127.0.0.1");
    let obstacle = first.with_extension("dead-letters.jsonl.replaced");
    fs::create_dir(&obstacle).unwrap();
    let epoch = site.status().await["epoch"].as_u64();
    site.refuses("run", "ledger").await;
    assert!(site.status().await["epoch"].as_u64() > epoch);
    fs::remove_dir(obstacle).unwrap();
    site.resyncs_after_deleting(2).await;
    assert_eq!(site.dead_letters().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and Redis"]
async fn a_cloned_target_leaves_the_state_of_its_original_alone() {
    use_and_retire_a_clone("").await;
    use_and_retire_a_clone("ledger.store = 'file:named'\ndead_letter.path = 'letters'").await;
    let database = postgres_server::database().await.unwrap();
    let url = database.url();
    use_and_retire_a_clone(&format!(
        "ledger.store = 'postgres:state'\ndead_letter.store = 'postgres:state'\n\
         postgres.state.url = '{url}'"
    ))
    .await;
}

async fn use_and_retire_a_clone(settings: &str) {
    let (site, redis) = Site::with_redis(settings).await;
    for key in redis.query::<Vec<String>>(&["KEYS", "*"]).await.unwrap() {
        redis
            .query::<()>(&["COPY", &key, &key, "DB", "1"])
            .await
            .unwrap();
    }
    let original = redis.url();
    let clone = format!("{}/1", redis.url());
    site.edit(&original, &clone);
    site.resyncs_after_deleting(1).await;
    site.command("dlq discard --all --yes", 0).await;
    site.command("retire --yes", 0).await;

    site.edit(&clone, &original);
    assert_eq!(site.dead_letters().await, 1);
    site.resyncs_after_deleting(2).await;

    // An empty target is another sink.
    site.edit(&original, &clone);
    if !settings.is_empty() {
        site.edit(settings, "");
    }
    assert_eq!(site.dead_letters().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_identity_outlasts_whatever_replaces_the_checkpoint() {
    let (site, redis) = Site::with_redis("").await;
    let identity = site.identity().await;
    let exported = site.command("checkpoint export", 0).await;
    let store = async |text: &str| {
        let words = ["HSET", "mz-wasm-sink:s", "checkpoint", text.trim()];
        redis.query::<()>(&words).await.unwrap();
    };
    let mut older: Value = exported.parse().unwrap();
    older["nonce"] = "0-1".into();
    for case in ["older worker", "import", "forged", "flush"] {
        match case {
            "older worker" => store(&older.to_string()).await,
            "import" => {
                fs::write(
                    site.directory.join("old"),
                    exported.replace(&identity, &"0".repeat(32)),
                )
                .unwrap();
                site.command("checkpoint import --from old --yes", 0).await;
            }
            "forged" => {
                store(&exported.replace(&identity, "../../other")).await;
                site.refuses("run", "checkpoint-unusable").await;
                site.command("checkpoint reset --yes", 0).await;
            }
            _ => redis.query(&["FLUSHALL"]).await.unwrap(),
        }
        site.run_once().await;
        assert_eq!(site.identity().await, identity, "{case}");
        assert_eq!(site.dead_letters().await, 1, "{case}");
    }

    site.edit(&redis.url(), &format!("{}/1", redis.url()));
    fs::write(site.directory.join("old"), exported).unwrap();
    site.command("checkpoint import --from old --yes", 0).await;
    assert_eq!(
        (site.identity().await, site.dead_letters().await),
        (identity, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_copied_configuration_cannot_take_the_ledger() {
    let mut site = Site::new().await;
    let url = site.receiver.url();
    let settings = |name: &str| {
        format!(
            "component.file = 'webhook'\ngrants.http = ['{url}']\nsink.url = '{url}/{name}'\n\
             checkpoint.store = 'file:{name}'\nledger.store = 'file:shared'"
        )
    };
    site.configure(&settings("first"));
    site.stop(site.start("run")).await;
    site.new_events();
    for sink_id in ["sink_id = 's'", "sink_id = 'copy'"] {
        site.configure(&settings("second"));
        site.edit("sink_id = 's'", sink_id);
        for command in ["run", "checkpoint reset --yes", "retire --yes"] {
            site.refuses(command, "foreign-state").await;
        }
        assert!(site.command("check", 1).await.contains("another sink"));
    }
    site.configure(&settings("first"));
    site.gap().await;
    site.stop(site.start("run")).await;
    assert_eq!(site.new_events(), GAP);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_checkpoint_file_takes_its_state_to_a_path_that_it_had_before() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.stop(site.start("run")).await;
    site.new_events();
    for (key, from, to) in [(1, "checkpoint", "moved"), (2, "moved", "checkpoint")] {
        fs::rename(site.file(from), site.file(from).with_extension(to)).unwrap();
        site.edit(&format!(".{from}\""), &format!(".{to}\""));
        site.sql(&[&format!("DELETE FROM data.blue WHERE k = {key}")])
            .await;
        site.world.lose_history(ORDERS).await.unwrap();
        site.stop(site.start("run")).await;
        assert_eq!(site.new_events(), [(key, true)]);
    }
}

/// Restarts a sink whose limit allows only one dead letter.
async fn repeat_a_dead_letter(more: &str) -> Site {
    let site = Site::new().await;
    site.init(
        &site.turbopuffer(),
        &format!("[limits]\ndead_letter_file = '1KiB'\n{more}"),
    )
    .await;
    site.duplicate_key().await;
    for _ in 0..3 {
        site.world.lose_history(ORDERS).await.unwrap();
        assert!(site.run_once().await.contains("was not delivered"));
    }
    assert_eq!(site.dead_letters().await, 1);
    site
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn restarts_do_not_fill_the_file_of_dead_letters() {
    let site = repeat_a_dead_letter("").await;
    let file = fs::read_to_string(site.state_file("dead_letters").await).unwrap();
    assert_eq!(file.lines().count(), 1, "{file}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn restarts_do_not_fill_the_table_of_dead_letters() {
    let database = postgres_server::database().await.unwrap();
    let url = database.url();
    let site = repeat_a_dead_letter(&format!(
        "[dead_letter]\nstore = 'postgres:state'\n[postgres.state]\nurl = '{url}'"
    ))
    .await;
    // A copy of the configuration cannot retire them.
    site.edit("namespace = \"", "namespace = \"copy-");
    site.command("retire --yes", 0).await;
    let client = database.connect().await.unwrap();
    let rows = client
        .query("SELECT FROM mz_wasm_sink_dead_letters", &[])
        .await;
    assert_eq!(rows.unwrap().len(), 1);
}

async fn outlive_the_view(site: &Site, has_state: bool) {
    site.run_once().await;
    site.sql(&["DROP MATERIALIZED VIEW public.orders"]).await;
    if has_state {
        site.start("run")
            .until_logged("waiting for another object")
            .await;
    } else {
        fs::remove_dir_all(site.world.file("user-state")).unwrap();
    }
    let status = site.status().await;
    assert!(status["frontier"].is_string() && status["is_view_missing"] == true);
    assert_eq!(site.dead_letters().await, 0);
    assert!(
        site.command("retire --yes", 0)
            .await
            .contains("the checkpoint")
    );
    site.sql(&[super::CREATE]).await;
    assert!(site.status().await["epoch"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_sink_is_inspected_and_retired_without_its_view() {
    for sink in [Site::webhook, Site::turbopuffer] {
        let site = Site::new().await;
        site.init(&sink(&site), "").await;
        outlive_the_view(&site, true).await;
        outlive_the_view(&site, false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and Redis"]
async fn a_sink_without_a_ledger_waits_for_its_view_and_is_retired_without_it() {
    let database = postgres_server::database().await.unwrap();
    let redis = redis_server::Server::start(&[]).await.unwrap();
    for settings in [
        format!(
            "component.file = 'postgres'\npostgres.main.url = '{}'",
            database.url()
        ),
        format!(
            "component.file = 'redis'\ncapabilities.redis.main.url = '{}'",
            redis.url()
        ),
    ] {
        let site = Site::new().await;
        site.configure(&settings);
        site.edit("[source]", "[source]\non_schema_change = 'follow'");
        outlive_the_view(&site, true).await;
        outlive_the_view(&site, false).await;
    }
}
