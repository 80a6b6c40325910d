//! Keyed sinks resync in place, and take a snapshot if they cannot.

use std::fs;

use e2e::Host;

use super::{ORDERS, Site, logged, until};

impl Site {
    /// Waits for a commit after the present, checks the target with `verify`, and stops the worker.
    /// Returns the namespace that readers use.
    pub(super) async fn verified(&self, mut host: Host) -> String {
        let present = self.control.frontier(ORDERS).unwrap().unwrap();
        until(&mut host, async |_| {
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
    logged(&mut host, "resynced", 1).await;
    assert!(host.output().contains("rows=3"), "{}", host.output());
    site.control.swap_schemas("public", "green").unwrap();
    logged(&mut host, "resynced", 2).await;
    assert_eq!(site.verified(host).await, generation);

    fs::remove_dir_all(site.world.file("user-state")).unwrap();
    site.sql(&["DELETE FROM data.green WHERE k = 1"]).await;
    site.world.lose_history(ORDERS).await.unwrap();
    let mut host = site.start("run");
    logged(&mut host, "taking a new snapshot instead", 1).await;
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
