//! A query as the source of an event sink.

use std::ffi::OsStr;

use e2e::{Host, PATIENCE};

use super::{FAST, Site};

impl Site {
    fn init_query(&self, sql: &str) -> Host {
        let to = format!("{}/hook", self.receiver.url());
        let words = [
            "init", "webhook", "--query", sql, "--name", "orders", "--key", "k", "--to", &to,
        ];
        let variables = [("MATERIALIZE_URL", self.world.url())];
        let logs = self.world.file("");
        Host::start_from(&self.directory, &words.map(OsStr::new), &logs, &variables).unwrap()
    }
}

/// Both versions retain their history, so the server would accept a resume across the swap.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_swapped_input_is_resynced_even_if_the_worker_is_killed_halfway() {
    let mut site = Site::with_stock_flags(false).await;
    site.sql(&[
        "ALTER MATERIALIZED VIEW public.orders SET (RETAIN HISTORY FOR '1h')",
        "ALTER MATERIALIZED VIEW green.orders SET (RETAIN HISTORY FOR '1h')",
    ])
    .await;
    let init = site.init_query("SELECT k, v\nFROM orders WHERE v <> 'other'");
    let init = init.end(PATIENCE).await.unwrap();
    assert_eq!(init.code, Some(0), "{}", init.output);
    let grant = r#"GRANT SELECT ON "materialize"."public"."orders""#;
    assert!(init.output.contains(grant), "{}", init.output);
    site.edit("[source]", &format!("{FAST}\n[source]"));
    site.stop(site.start("run")).await;
    assert_eq!(site.new_events().len(), 5);

    site.sql(&["DELETE FROM data.blue WHERE k = 5"]).await;
    site.stop(site.start("run")).await;
    assert_eq!(site.new_events(), [(5, false)]);

    site.control.swap_schemas("public", "green").unwrap();
    let is_green = |body: &[u8]| String::from_utf8_lossy(body).contains(r#""v":"green""#);
    site.receiver
        .refuse(move |request| is_green(&request.body).then_some(503));
    let mut host = site.start("run");
    host.until_logged("http-503").await;
    host.kill_9().unwrap();
    site.receiver.refuse(|_| None);
    let mut host = site.start("run");
    host.until_logged("resynced").await;
    site.mirrored(&mut host).await;
    let mut events = site.new_events();
    events.dedup();
    assert_eq!(events, [(2, true), (3, true), (5, true), (6, true)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_letters_of_a_query_are_replayed_from_its_current_rows() {
    let site = Site::with_stock_flags(false).await;
    site.sql(&["ALTER TABLE data.blue SET (RETAIN HISTORY FOR '1h')"])
        .await;
    let init = site.init_query("SELECT k, v FROM data.blue");
    init.end(PATIENCE).await.unwrap();
    site.edit("[source]", &format!("{FAST}\n[source]"));
    let mut host = site.start("run");
    site.mirrored(&mut host).await;
    site.sql(&["INSERT INTO data.blue VALUES (8, 'one'), (8, 'two')"])
        .await;
    host.until_logged("was not delivered to the target").await;
    site.committed(&mut host).await;
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap();
    site.sql(&["DELETE FROM data.blue WHERE v = 'two'"]).await;
    let mut host = site.start("run");
    site.committed(&mut host).await;
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap();
    site.command("dlq replay --all --yes", 0).await;
    let view = site.world.contents(super::ORDERS).await.unwrap();
    assert_eq!(e2e::mirror(&site.receiver).unwrap(), view);
}
