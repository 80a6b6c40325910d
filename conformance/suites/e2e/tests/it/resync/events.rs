//! The webhook sink, at each event in the life of a deployment.

use std::time::Duration;

use e2e::{PATIENCE, deliveries};
use event_receiver::Fault;
use materialize_sim::Failure;

use crate::admin;

use super::{CREATE, GAP, ORDERS, Site};

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_without_settings_survives_restarts_swaps_and_a_recreated_view() {
    let mut site = Site::new().await;
    let run = format!("run {}", site.webhook());
    site.stop(site.start(&run)).await;
    assert_eq!(site.new_events().len(), 5);

    site.gap().await;
    let mut host = site.start(&run);
    host.until_logged("resynced").await;
    assert_eq!(site.new_events(), GAP);

    site.sql(&["DELETE FROM data.blue WHERE k = 7"]).await;
    site.mirrored(&mut host).await;
    assert_eq!(site.new_events(), [(7, false)]);

    // Materialize restarts.
    host.pause(true).unwrap();
    site.control.kill_connections();
    site.sql(&["UPDATE data.blue SET v = 'a' WHERE k = 1"])
        .await;
    site.world.lose_history(ORDERS).await.unwrap();
    host.pause(false).unwrap();
    host.until_logged_times("resynced", 2).await;
    assert_eq!(site.new_events(), [(1, true)]);

    site.control.swap_schemas("public", "green").unwrap();
    host.until_logged_times("resynced", 3).await;
    assert_eq!(site.new_events(), [(2, true), (3, true), (6, true)]);

    // `dbt run`.
    site.sql(&["DROP MATERIALIZED VIEW public.orders"]).await;
    host.until_logged_times("waiting for another object", 2)
        .await;
    assert_eq!(site.new_events(), []);
    site.sql(&[CREATE]).await;
    host.until_logged_times("resynced", 4).await;
    assert_eq!(site.new_events(), [(2, true), (3, true), (6, true)]);

    site.control
        .poison(
            ORDERS,
            Failure::new("XX000", "Evaluation error: division by zero"),
        )
        .unwrap();
    host.until_logged("produced an error").await;
    site.sql(&["DELETE FROM data.blue WHERE k = 5"]).await;
    site.control.cure(ORDERS).unwrap();
    host.until_logged_times("resynced", 5).await;
    assert_eq!(site.new_events(), [(5, true)]);
    site.stop(host).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_was_in_flight_at_a_kill_is_deleted_and_the_gap_is_visible() {
    let mut site = Site::new().await;
    std::fs::write(site.directory.join("token"), admin::TOKEN).unwrap();
    let settings = "[admin]\nlisten = '127.0.0.1:0'\ntokens.ops.file = 'token'";
    site.init(&site.webhook(), settings).await;
    site.stop(site.start("run")).await;
    let mut host = site.start("run");
    // Otherwise the rows could become part of a resync.
    site.committed(&mut host).await;
    site.receiver
        .refuse(|request| request.events().unwrap()[0].row["k"].eq(&9).then_some(503));
    let before = site.receiver.arrived();
    site.sql(&["INSERT INTO data.blue VALUES (8, 'sent'), (9, 'refused')"])
        .await;
    let has_eight = async |_: &_| {
        deliveries(&site.receiver)
            .unwrap()
            .iter()
            .any(|delivery| delivery.key == 8)
    };
    host.until("the event of key 8", has_eight).await;
    assert!(site.receiver.arrived() > before);
    host.kill_9().unwrap();
    site.receiver.refuse(|_| None);
    site.sql(&["DELETE FROM data.blue WHERE k > 7"]).await;
    site.world.lose_history(ORDERS).await.unwrap();
    site.new_events();

    let mut host = site.start("run");
    host.until("the report of the gap", async |_| {
        site.status().await["last_gap"]["rows"] == 2
    })
    .await;
    assert_eq!(site.new_events(), [(8, true), (9, true)]);
    assert!(
        site.command("status", 0)
            .await
            .contains("a resync wrote 2 rows")
    );
    let address = admin::address(&host).await;
    for (path, part) in [
        (
            "api/v1/sinks",
            r#""cause":"history-lost","resync":true,"rows":2"#,
        ),
        ("metrics", "last_gap_rows{"),
    ] {
        host.until("the gap in the admin API", async |_| {
            let request = admin::client().get(format!("{address}/{path}"));
            let response = request.bearer_auth(admin::TOKEN).send().await.unwrap();
            response.text().await.unwrap().contains(part)
        })
        .await;
    }
    site.stop(host).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_first_snapshot_is_followed_by_its_deletes() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.receiver.order([Fault::Delay(PATIENCE)]);
    let mut host = site.start("run");
    host.until("four events", async |_| site.receiver.received().len() >= 4)
        .await;
    host.kill_9().unwrap();
    site.sql(&["DELETE FROM data.blue WHERE k > 1"]).await;
    site.stop(site.start("run")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn added_columns_do_not_repeat_unchanged_rows() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.stop(site.start("run")).await;
    site.new_events();
    site.sql(&[
        "DROP MATERIALIZED VIEW public.orders",
        "CREATE TABLE public.orders (note text, v text NOT NULL, k bigint NOT NULL)",
        "INSERT INTO public.orders VALUES ('', 'a', 1), ('', 'b', 2), ('', 'c', 3), ('', 'x', 4)",
    ])
    .await;
    site.stop(site.start("run")).await;
    assert_eq!(site.new_events(), [(4, true), (5, true)]);

    site.sql(&["UPDATE public.orders SET note = 'new' WHERE k = 2"])
        .await;
    site.world.lose_history(ORDERS).await.unwrap();
    let mut host = site.start("run");
    host.until_logged("resynced").await;
    assert_eq!(site.new_events(), [(2, true)]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_sink_that_cannot_watch_its_names_says_so_and_catches_up() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    let mut host = site.start("run");
    host.until("a subscription to the names", async |_| {
        site.control.names_subscriptions() == 1
    })
    .await;
    site.control
        .fail_names_subscriptions(Some(Failure::new("XX000", "no catalog")));
    host.until_logged("names-unchecked").await;
    let status = site.status().await;
    assert_eq!(status["worker"]["last_error"]["code"], "names-unchecked");

    site.control.swap_schemas("public", "green").unwrap();
    site.control.fail_names_subscriptions(None);
    // Well before the catalog poll, which comes once a minute.
    let mirrored = tokio::time::timeout(Duration::from_secs(40), site.mirrored(&mut host));
    mirrored.await.unwrap();
    site.stop(host).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_restarts_while_its_view_is_dropped_waits_for_it() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.stop(site.start("run")).await;
    site.new_events();
    site.sql(&["DROP MATERIALIZED VIEW public.orders"]).await;
    let mut host = site.start("run");
    host.until_logged("waiting for another object").await;
    let status = site.command("status", 0).await;
    assert!(status.contains("waiting for another object"), "{status}");
    site.sql(&["DELETE FROM data.blue WHERE k = 2", CREATE])
        .await;
    site.stop(host).await;
    assert_eq!(site.new_events(), [(2, true)]);

    site.edit("public.orders", "public.typo");
    assert!(site.command("run", 1).await.contains("unknown-object"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_rejected_row_is_one_dead_letter_and_no_resync_sends_it_again() {
    let site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.edit("[sink]", "[sink]\nstatuses = { 422 = 'reject' }");
    site.receiver
        .refuse(|request| request.events().unwrap()[0].row["k"].eq(&3).then_some(422));
    for _ in 0..3 {
        let mut host = site.start("run");
        let committed = site.control.frontier(ORDERS).unwrap().unwrap();
        host.until("a commit", async |_| {
            let status = site.status().await;
            let frontier = status["frontier"].as_str().map(str::parse::<u64>);
            frontier.is_some_and(|frontier| frontier.unwrap() > committed)
        })
        .await;
        host.terminate().unwrap();
        host.end(PATIENCE).await.unwrap();
        assert_eq!(site.receiver.arrived(), 5);
        assert_eq!(site.status().await["dead_letters"], 1);
        site.world.lose_history(ORDERS).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_stores_rows_gets_a_column_that_returns_or_is_added() {
    let site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.edit("[sink]", "[sink]\nrequest_per = 'key'");
    let mut host = site.start("run");
    let versions = [("k", 1), ("k, v", 2), ("k, v, 1 AS added", 3)];
    for (done, (columns, count)) in versions.into_iter().enumerate() {
        site.committed(&mut host).await;
        drop(site.receiver.take_received());
        site.recreate(&format!("AS SELECT {columns} FROM data.blue"))
            .await;
        host.until_logged_times("resynced", done + 1).await;
        let counts = site.receiver.take_received().into_iter().map(|request| {
            let event: serde_json::Value = serde_json::from_slice(&request.body).unwrap();
            event["row"].as_object().unwrap().len()
        });
        assert_eq!(Vec::from_iter(counts), [count; 5], "{columns}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_swap_after_skipped_history_sends_what_the_receiver_has_missed() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.edit(
        "[source]",
        "[source]\non_history_loss = 'skip-to-now'\nhold_limit = '15m'",
    );
    site.stop(site.start("run")).await;
    site.new_events();
    site.gap().await;
    let status = site.command("status", 0).await;
    assert!(status.contains("the next start skips"), "{status}");
    let mut host = site.start("run");
    site.committed(&mut host).await;
    assert_eq!(site.new_events(), []);
    site.recreate("AS SELECT k, v FROM data.blue").await;
    site.stop(host).await;
    assert_eq!(site.new_events(), GAP);
}
