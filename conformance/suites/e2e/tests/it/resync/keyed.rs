//! Keyed sinks resync in place, and take a snapshot if they cannot.

use std::fs;

use e2e::Host;

use super::{ORDERS, Site};

const ONCE: &str = "run --once";

impl Site {
    /// Waits for a commit after the present, checks the target with `verify`, and stops the worker.
    /// Returns the namespace that readers use.
    pub(super) async fn verified(&self, mut host: Host) -> String {
        let present = self.control.frontier(ORDERS).unwrap().unwrap();
        host.until("a commit", async |_| {
            let frontier = self.status().await["frontier"]
                .as_str()
                .map(str::parse::<u64>);
            frontier.is_some_and(|frontier| frontier.unwrap() > present)
        })
        .await;
        self.command("verify", 0).await;
        host.terminate().unwrap();
        host.end(e2e::PATIENCE).await.unwrap();
        self.status().await["generation"].to_string()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn turbopuffer_keeps_its_incarnation_until_the_ledger_is_lost_too() {
    let site = Site::new().await;
    site.init(&site.turbopuffer(), "").await;
    let generation = site.verified(site.start("run")).await;

    site.gap().await;
    // The ledger is found by the checkpoint, whatever the settings are.
    site.edit("[sink]", "[sink]\nmax_request_rows = 2");
    let mut host = site.start("run");
    host.until_logged("resynced").await;
    assert!(host.output().contains("rows=3"), "{}", host.output());
    site.control.swap_schemas("public", "green").unwrap();
    host.until_logged_times("resynced", 2).await;
    assert_eq!(site.verified(host).await, generation);

    fs::remove_dir_all(site.world.file("user-state")).unwrap();
    site.sql(&["DELETE FROM data.green WHERE k = 1"]).await;
    site.world.lose_history(ORDERS).await.unwrap();
    let mut host = site.start("run");
    host.until_logged("taking a new snapshot instead").await;
    assert_ne!(site.verified(host).await, generation);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_keeps_a_ledger_only_on_request() {
    let site = Site::new().await;
    let database = postgres_server::database().await.unwrap();
    let config = format!(
        "sink_id = 's'\ncomponent.file = 'builtin:postgres'\n{}\n[postgres.main]\nurl = '{}'\n\
         [source]\nobject = 'public.orders'\nkey = 'k'\n",
        super::FAST,
        database.url()
    );
    fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
    site.verified(site.start("run")).await;
    let state = fs::read_dir(site.world.file("user-state/mz-wasm-sink/s.sink")).unwrap();
    let mut names = state.map(|file| file.unwrap().file_name().into_string().unwrap());
    assert!(names.all(|name| !name.contains(".ledger")));

    site.edit("[source]", "[source]\non_history_loss = 'resync'");
    site.world.lose_history(ORDERS).await.unwrap();
    let generation = site.verified(site.start("run")).await;
    site.gap().await;
    assert_eq!(site.verified(site.start("run")).await, generation);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_snapshot_after_lost_history_does_not_pick_up_another_namespace_template() {
    let site = Site::new().await;
    let sink = site.turbopuffer().replace("--key k", "--key k,v");
    site.init(&format!("{sink} --set sink.namespace=t-{{k}}"), "")
        .await;
    site.command(ONCE, 0).await;
    let exported = site.command("checkpoint export", 0).await;

    fs::remove_dir_all(site.world.file("user-state")).unwrap();
    site.world.lose_history(ORDERS).await.unwrap();
    site.edit("t-{k}", "t-{v}");
    for command in [ONCE, "verify --repair --yes"] {
        let output = site.refuses(command, "settings-changed").await;
        assert!(output.contains("sink.namespace changed"), "{output}");
    }
    assert!(site.command("check", 1).await.contains("sink.namespace"));
    assert_eq!(site.command("checkpoint export", 0).await, exported);

    site.command("resnapshot --view orders --yes", 0).await;
    site.verified(site.start("run")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_fenced_worker_without_a_ledger_writes_nothing_that_a_resync_would_miss() {
    let site = Site::new().await;
    site.init(&site.turbopuffer(), "").await;
    site.control.set_retention(ORDERS, 86_400_000).unwrap();
    // Without idle commits, only its next batch shows it that it was replaced.
    let mut fenced =
        site.start("run --set source.on_history_loss=resnapshot --set commit.idle_interval=10min");
    fenced
        .until("a commit", async |_| {
            !site.status().await["frontier"].is_null()
        })
        .await;
    site.command(ONCE, 0).await;
    let generation = site.status().await["generation"].to_string();

    site.sql(&["INSERT INTO data.blue VALUES (9, 'late')"])
        .await;
    let ended = fenced.end(e2e::PATIENCE).await.unwrap();
    ended.assert(3, &["error[fenced]"]);
    site.sql(&["DELETE FROM data.blue WHERE k = 9"]).await;
    site.control.set_retention(ORDERS, 1000).unwrap();
    site.world.lose_history(ORDERS).await.unwrap();
    assert_eq!(site.verified(site.start("run")).await, generation);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn an_import_into_an_empty_target_takes_a_snapshot_unless_the_rows_were_copied() {
    let site = Site::new().await;
    site.control.set_retention(ORDERS, 3_600_000).unwrap();
    let redis = redis_server::Server::start(&[]).await.unwrap();
    let url = redis.url();
    site.configure(&format!(
        "component.file = 'redis'\ncapabilities.redis.main.url = '{url}'"
    ));
    site.command(ONCE, 0).await;
    let exported = site.command("checkpoint export", 0).await;
    fs::write(site.directory.join("old"), exported).unwrap();
    let import = "checkpoint import --from old --yes";

    redis.query::<()>(&["FLUSHALL"]).await.unwrap();
    // The second import finds a checkpoint, but still no rows.
    for _ in 0..2 {
        let output = site.command(import, 0).await;
        assert!(
            output.contains("takes a snapshot of \"orders\""),
            "{output}"
        );
    }
    site.command(ONCE, 0).await;
    site.command("verify", 0).await;

    redis.query::<()>(&["DEL", "mz-wasm-sink:s"]).await.unwrap();
    site.command(&format!("{import} --rows-copied"), 0).await;
    let generation = site.status().await["generation"].clone();
    site.command(ONCE, 0).await;
    assert_eq!(site.status().await["generation"], generation);
    site.command("verify", 0).await;
}
