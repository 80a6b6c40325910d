//! Every kind of configuration has the same safe defaults, and `serve` is slow to remove a view.

use std::fs;

use e2e::{SPEEDUP, mirror};

use super::{FAST, Site};

const SERVE: &str = "serve --config-dir .";

impl Site {
    /// Writes a directory for `serve` with one webhook that keeps the latest row of each key.
    fn serve_views(&self, views: &[&str]) {
        let url = self.receiver.url();
        let tenant = format!(
            "objects = ['*']\nmaterialize.url = '{}'\ngrants.http = ['{url}']",
            self.world.url()
        );
        let entry = |view| format!("{{ object = 'materialize.data.{view}', key = 'k' }}");
        let views = Vec::from_iter(views.iter().map(entry)).join(", ");
        let sink = format!(
            "component.file = 'webhook'\nsink = {{ url = '{url}/hook', request_per = 'key' }}\n\
             source.views = [{views}]\n{FAST}"
        );
        for (file, text) in [
            ("serve.toml", crate::serve::shared_cache("webhook")),
            ("tenants/acme.toml", tenant),
            ("sinks/acme/s.toml", sink),
        ] {
            let path = self.directory.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_temporary_duplicate_keeps_its_key_without_a_version() {
    for line in ["run", SERVE] {
        let site = Site::new().await;
        site.serve_views(&["blue"]);
        let file = format!(
            "sink_id = 's'\ncheckpoint.store = 'file:s.checkpoint'\ngrants.http = ['{}']\n{}",
            site.receiver.url(),
            fs::read_to_string(site.directory.join("sinks/acme/s.toml")).unwrap()
        );
        fs::write(site.directory.join("mz-wasm-sink.toml"), file).unwrap();
        let mut host = site.start(line);
        site.mirrored(&mut host).await;
        site.sql(&[
            "INSERT INTO data.blue VALUES (1, 'new')",
            "DELETE FROM data.blue WHERE k = 1 AND v = 'a'",
            "INSERT INTO data.blue VALUES (9, 'last')",
        ])
        .await;
        site.mirrored(&mut host).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_prints_the_connections_of_key_watches() {
    let site = Site::new().await;
    site.serve_views(&["blue", "green"]);
    let output = site.command("plan --config-dir .", 0).await;
    assert!(
        output.contains("up to 2 connections for key watches"),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_edit_that_removes_a_view_waits_also_across_a_restart() {
    const WAITS: &str = "the edit removes the view notes";
    const REMOVED: &str = "a view was removed";
    let site = Site::new().await;
    site.sql(&[
        "CREATE TABLE data.notes (k int NOT NULL, v text NOT NULL)",
        "INSERT INTO data.notes VALUES (100, 'n')",
    ])
    .await;
    let has_rows = |count| mirror(&site.receiver).unwrap().len() == count;
    site.serve_views(&["blue", "notes"]);
    let mut host = site.start(SERVE);
    host.until("both views", async |_| has_rows(6)).await;

    site.serve_views(&["blue"]);
    host.until_logged(WAITS).await;
    site.serve_views(&["blue", "notes"]);
    site.sql(&["INSERT INTO data.notes VALUES (101, 'n')"])
        .await;
    host.until("the new note", async |_| has_rows(7)).await;
    assert!(!host.kill_9().unwrap().output.contains(REMOVED));

    site.serve_views(&["blue"]);
    let mut host = site.start_with(SERVE, &[(SPEEDUP, "10")]);
    host.until_logged(WAITS).await;
    host.until_logged(REMOVED).await;
}
