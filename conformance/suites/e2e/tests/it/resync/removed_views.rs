//! A view that returns to an event sink gets the deletes that it has missed.

use std::fs;

use e2e::mirror;

use super::Site;

impl Site {
    /// Runs a webhook once on `data.blue`, and optionally on a table with other keys. Returns its log.
    async fn deploy(&self, has_notes: bool, settings: &str) -> String {
        let url = self.receiver.url();
        let notes = if has_notes {
            ", { object = 'data.notes', key = 'k' }"
        } else {
            ""
        };
        let config = format!(
            "sink_id = 's'\ncomponent.file = 'webhook'\ncheckpoint.store = 'file:s.checkpoint'\n\
             grants.http = ['{url}']\nsink.url = '{url}/hook'\n{settings}\n\
             source.views = [{{ object = 'data.blue', key = 'k' }}{notes}]"
        );
        fs::write(self.directory.join("mz-wasm-sink.toml"), config).unwrap();
        self.command("run --once", 0).await
    }

    async fn insert(&self, table: &str, keys: std::ops::Range<u32>) {
        let rows: Vec<_> = keys.map(|k| format!("({k}, 'x')")).collect();
        self.sql(&[&format!("INSERT INTO {table} VALUES {}", rows.join(", "))])
            .await;
    }

    async fn with_notes() -> Self {
        let site = Self::new().await;
        site.sql(&["CREATE TABLE data.notes (k int NOT NULL, v text NOT NULL)"])
            .await;
        for table in ["materialize.data.blue", "materialize.data.notes"] {
            site.control.set_retention(table, 3_600_000).unwrap();
        }
        site.insert("data.notes", 100..140).await;
        site
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_ledger_of_a_removed_view_outlasts_other_batches_and_a_rebuild() {
    let site = Site::with_notes().await;
    site.deploy(true, "").await;
    site.sql(&["DELETE FROM data.notes WHERE k = 100"]).await;
    site.insert("data.blue", 10..11).await;
    let output = site.deploy(false, "").await;
    assert!(output.contains("unless it is added again"), "{output}");

    let exported = site.command("checkpoint export", 0).await;
    fs::write(site.directory.join("old"), exported).unwrap();
    site.command("checkpoint import --from old --yes", 0).await;
    let output = site.deploy(false, "").await;
    assert!(output.contains("a rebuild replaces it"), "{output}");

    let output = site.deploy(true, "").await;
    assert!(!output.contains("deletes were missed"), "{output}");
    let mut expected = site.world.contents("data.blue").await.unwrap();
    expected.extend(site.world.contents("data.notes").await.unwrap());
    assert_eq!(mirror(&site.receiver).unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_removed_view_gives_way_at_the_quota_and_warns_when_it_returns() {
    let site = Site::with_notes().await;
    site.deploy(true, "").await;
    site.insert("data.blue", 10..11).await;
    let output = site.deploy(false, "ledger.max_size = '500B'").await;
    assert!(output.contains("was evicted"), "{output}");
    let output = site.deploy(true, "").await;
    assert!(output.contains("deletes were missed"), "{output}");
    site.insert("data.notes", 99..100).await;
    let output = site.deploy(true, "").await;
    assert!(!output.contains("deletes were missed"), "{output}");
}
