//! A view whose frontier lies in the future is replaced by one that is behind it.

use e2e::Host;

use super::Site;

const CONSTANT: &str = "(k, v) AS VALUES (1, 'a'), (2, 'b')";
const OTHER_CONSTANT: &str = "(k, v) AS VALUES (1, 'a'), (3, 'c')";
const DAILY: &str =
    "WITH (REFRESH AT CREATION, REFRESH EVERY '1 day') AS SELECT k, v FROM data.green";
pub(super) const OTHER_DAILY: &str =
    "WITH (REFRESH AT CREATION, REFRESH EVERY '1 day') AS SELECT k, v FROM data.blue";
pub(super) const PLAIN: &str = "AS SELECT k, v FROM data.blue";

/// Each one follows the one before it.
const VERSIONS: [&str; 5] = [DAILY, OTHER_CONSTANT, OTHER_DAILY, DAILY, PLAIN];

impl Site {
    /// Waits until the committed frontier is past the snapshot of the present view.
    pub(super) async fn settled(&self, host: &mut Host) {
        let frontier = self.control.frontier(super::ORDERS).unwrap();
        let sql = "SELECT id FROM mz_materialized_views WHERE name = 'orders'";
        let ids = self.world.sql(&[sql]).await.unwrap();
        host.until("a commit", async |_| {
            let text = self.command("checkpoint export", 0).await;
            let found: serde_json::Value =
                serde_json::from_str(text.lines().last().unwrap()).unwrap();
            let committed = found["frontier"]
                .as_str()
                .map(|frontier| frontier.parse().unwrap());
            let view = &found["views"][0];
            ids.contains(&vec![view["id"].as_str().map(Into::into)])
                && view["needs_snapshot"].is_null()
                && committed >= Some(frontier.unwrap_or(u64::MAX))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_running_event_sink_sends_only_the_differences() {
    let mut site = Site::with_stock_flags(false).await;
    site.recreate(CONSTANT).await;
    site.init(&site.webhook(), "").await;
    let mut host = site.start("run");
    host.until_logged("can never change").await;
    assert_eq!(site.new_events(), [(1, false), (2, false)]);
    let differences: [&[i64]; 5] = [
        &[2, 4, 5, 6],
        &[2, 3, 4, 5, 6],
        &[2, 4, 5],
        &[2, 3, 6],
        &[2, 3, 6],
    ];
    for (version, keys) in VERSIONS.into_iter().zip(differences) {
        site.recreate(version).await;
        site.mirrored(&mut host).await;
        site.settled(&mut host).await;
        let expected: Vec<_> = keys.iter().map(|key| (*key, true)).collect();
        assert_eq!(site.new_events(), expected, "{version}");
    }
    site.sql(&["DELETE FROM data.blue WHERE k = 1"]).await;
    site.stop(host).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_keyed_sink_continues_after_a_kill_behind_its_claim() {
    let site = Site::with_stock_flags(false).await;
    site.recreate(CONSTANT).await;
    site.init(&site.turbopuffer(), "").await;
    let mut host = site.start("run");
    host.until_logged("can never change").await;
    for version in VERSIONS {
        // This gives the rows of a scheduled view timestamps in the future.
        site.command("resnapshot --yes", 0).await;
        site.settled(&mut host).await;
        host.kill_9().unwrap();
        site.recreate(version).await;
        let mut claimant = site.start("run");
        claimant.until_logged("claimed the sink").await;
        claimant.kill_9().unwrap();
        host = site.start("run");
        site.settled(&mut host).await;
        site.command("verify", 0).await;
    }
    site.sql(&["UPDATE data.blue SET v = 'new'"]).await;
    site.verified(host).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_sink_takes_a_snapshot_of_a_scheduled_view_before_the_next_refresh() {
    let site = Site::with_stock_flags(false).await;
    site.recreate(DAILY).await;
    site.init(&site.webhook(), "").await;
    let mut host = site.start("run");
    site.mirrored(&mut host).await;
    site.settled(&mut host).await;
    site.command("resnapshot --yes", 0).await;
    host.until("ten events", async |_| site.receiver.received().len() == 10)
        .await;
    site.settled(&mut host).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn status_and_check_predict_how_a_scheduled_view_recovers() {
    const OFTEN: &str =
        "WITH (REFRESH AT CREATION, REFRESH EVERY '2 seconds') AS SELECT k, v FROM data.blue";
    for (is_keyed, status, check, log) in [
        (
            true,
            "takes a new snapshot",
            "takes a new snapshot",
            "closed a gap with a snapshot",
        ),
        (false, "resyncs", "sends only the difference", "resynced"),
    ] {
        let site = Site::with_stock_flags(false).await;
        site.recreate(OFTEN).await;
        let sink = if is_keyed {
            site.turbopuffer()
        } else {
            site.webhook()
        };
        site.init(&sink, "").await;
        let mut host = site.start("run");
        site.committed(&mut host).await;
        super::dead_letters::terminate(host).await;
        let expiry = async {
            while site.status().await["history_left_ms"]
                .as_i64()
                .is_none_or(|left| left >= 0)
            {}
        };
        tokio::time::timeout(e2e::PATIENCE, expiry).await.unwrap();
        let output = site.command("status", 0).await;
        assert!(output.contains(&format!("next start {status}")), "{output}");
        let output = site.command("check", 0).await;
        assert!(output.contains(&format!("a run {check}")), "{output}");
        site.start("run").until_logged(log).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_sink_follows_a_plain_view_of_constants_and_is_reset() {
    let mut site = Site::new().await;
    site.recreate(CONSTANT).await;
    site.init(&site.webhook(), "").await;
    let mut host = site.start("run");
    host.until_logged("can never change").await;
    assert_eq!(site.new_events(), [(1, false), (2, false)]);
    let create = format!("CREATE VIEW public.orders {OTHER_CONSTANT}");
    site.sql(&["DROP MATERIALIZED VIEW public.orders", &create])
        .await;
    host.until_logged_times("can never change", 2).await;
    assert_eq!(site.new_events(), [(2, true), (3, true)]);

    host.kill_9().unwrap();
    site.command("checkpoint reset --yes", 0).await;
    let mut host = site.start("run");
    host.until_logged("can never change").await;
    // The last delete may be repeated with the snapshot.
    let mut events = site.new_events();
    events.retain(|(key, _)| *key != 2);
    assert_eq!(events, [(1, false), (3, false)]);
    site.mirrored(&mut host).await;
    assert!(!host.output().contains("stands-still"), "{}", host.output());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn turbopuffer_gets_an_index_for_a_scheduled_view_before_the_next_refresh() {
    let site = Site::with_stock_flags(false).await;
    site.recreate(DAILY).await;
    let run = format!("run {}", site.turbopuffer());
    site.command(&format!("{run} --once"), 0).await;
    let get = async |path: &str| {
        let url = format!("{}/v1/namespaces{path}", site.world.turbopuffer.url());
        let response = reqwest::Client::new().get(url).bearer_auth(e2e::API_KEY);
        let response = response.send().await.unwrap().error_for_status().unwrap();
        response.json::<serde_json::Value>().await.unwrap()
    };
    let listed = get("?prefix=orders").await;
    let namespace = listed["namespaces"][0]["id"].as_str().unwrap();
    let mut host = site.start(&format!("{run} --set sink.full_text_search.v=true"));
    host.until("an index in the same namespace", async |_| {
        let metadata = get(&format!("/{namespace}/metadata")).await;
        !metadata["schema"]["v"]["full_text_search"].is_null()
    })
    .await;
}
