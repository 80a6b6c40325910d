//! A command with a derived sink id changes its sink's rows or destination only if it names the id.

use std::fs;

use e2e::{guest, mirror};
use redis_server::Server;

use super::Site;

const CHANGED: &str = "receiver-changed";

/// Returns the flags that an error advises for continuing the existing sink.
fn advised_flags(output: &str) -> String {
    let mut lines = output.lines();
    let advice = lines.find_map(|line| {
        let changes = line.split_once("existing sink, add ");
        changes.or(line.split_once("rotating a token, add "))
    });
    let flags = advice.expect(output).1.split(" from now on").next();
    assert!(output.contains("with a new id"), "{output}");
    flags.unwrap().trim_end_matches('.').into()
}

impl Site {
    async fn once(&self, flags: &str) -> String {
        self.command(&format!("run --once {flags}"), 0).await
    }

    /// Runs a command that must stop, and returns the flags with which it would change the sink.
    async fn stopped(&self, flags: &str, cause: &str) -> String {
        let output = self.refuses(&format!("run --once {flags}"), CHANGED).await;
        assert!(output.contains(cause), "{output}");
        advised_flags(&output)
    }

    async fn with_more_views() -> Self {
        let site = Self::new().await;
        site.sql(&[
            "CREATE MATERIALIZED VIEW public.users AS SELECT k, v FROM data.green",
            "CREATE MATERIALIZED VIEW green.users AS SELECT k, v FROM data.blue",
            "CREATE MATERIALIZED VIEW public.items AS SELECT k, v FROM data.green",
        ])
        .await;
        site
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_jobs_with_other_conditions_never_share_a_checkpoint() {
    let mut site = Site::new().await;
    let [small, large] =
        ["<3", ">2"].map(|test| format!("{} --set sink.when=row.k{test}", site.webhook()));
    site.once(&small).await;
    assert_eq!(site.new_events().len(), 2);

    let own_id = site.stopped(&large, "changes sink.when").await;
    assert_eq!(site.new_events(), []);
    site.once(&format!("{large} --sink-id large")).await;
    assert_eq!(site.new_events().len(), 3);

    site.once(&format!("{large} {own_id}")).await;
    site.once(&large).await;
    site.stopped(&small, "changes sink.when").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn tuning_reading_and_a_requested_snapshot_need_no_id() {
    let mut site = Site::with_more_views().await;
    let sink = site.webhook();
    site.once(&sink).await;
    site.new_events();
    for tuning in [
        "sink.in_flight=2 --set sink.max_retries=3 --set commit.interval=2s --set sink.deletes=send",
        "sink.headers.x-team=a --set sink.statuses.422=reject --set sink.failure.field=/error",
        "sink.method=POST --set sink.delete.statuses.404=done --set sink.request_per=key",
    ] {
        site.once(&format!("{sink} --set {tuning}")).await;
    }
    let filtered = format!("{sink} --set sink.deletes=ignore");
    site.stopped(&filtered, "changes sink.deletes").await;
    site.forget_records();
    site.stopped(&filtered, "changes sink.deletes").await;
    for command in ["status", "dlq list", "checkpoint show"] {
        site.command(&format!("{command} {filtered}"), 0).await;
    }
    site.refuses(&format!("retire --yes {filtered}"), CHANGED)
        .await;
    assert_eq!(site.new_events(), []);

    site.command(&format!("resnapshot --yes {filtered}"), 0)
        .await;
    site.stopped(&sink, "changes sink.deletes").await;
    site.once(&filtered).await;
    assert_eq!(site.new_events().len(), 5);

    let two_views = format!("{filtered} --from public.users");
    site.once(&two_views).await;
    site.stopped(&filtered, "drops the view \"users\"").await;
    let other_object = format!("{filtered} --from green.users");
    site.stopped(&other_object, "changes source.object").await;
    site.command(&format!("resnapshot --yes {filtered}"), 0)
        .await;
    site.once(&filtered).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn another_query_deletes_no_rows_of_the_first() {
    let mut site = Site::new().await;
    let [first, second] = [1, 2].map(|key| {
        let query = format!("--query SELECT\tk,v\tFROM\torders\tWHERE\tk={key} --name orders");
        site.webhook().replace("--from public.orders", &query)
    });
    site.once(&first).await;
    site.new_events();
    let own_id = site.stopped(&second, "changes source.query").await;
    site.refuses(&format!("init {second}"), CHANGED).await;
    assert!(!site.directory.join("mz-wasm-sink.toml").exists());
    site.once(&first).await;
    assert_eq!(site.new_events(), []);

    site.once(&format!("{second} {own_id}")).await;
    assert_eq!(site.new_events(), [(1, true), (2, true)]);
    site.once(&second).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_edited_file_is_consent_but_a_flag_that_overrides_it_is_not() {
    let site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.once("--set sink.when=row.k<3").await;
    let own_id = site
        .stopped("--set sink.when=row.k>2", "changes sink.when")
        .await;
    site.once(&format!("--set sink.when=row.k>2 {own_id}"))
        .await;
    site.edit("[sink]\n", "[sink]\nwhen = 'row.k == 1'\n");
    site.once("--set sink.in_flight=2").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_rotated_token_continues_its_sink_from_any_directory() {
    let mut site = Site::new().await;
    let [wrong, old, new] =
        [0, 1, 2].map(|token| format!("{}?token=canary{token}", site.webhook()));
    // A sink that has delivered nothing is no reason to stop.
    site.receiver.refuse(|_| Some(401));
    site.refuses(&format!("run --once {wrong}"), "sink-permanent")
        .await;
    site.receiver.refuse(|_| None);
    site.once(&old).await;
    site.new_events();
    site.gap().await;

    let flags = site.stopped(&new, "query of its URL").await;
    assert!(!flags.contains("checkpoint.store"), "{flags}");
    site.refuses(&format!("init {new}"), CHANGED).await;
    site.directory = site.world.file("elsewhere");
    fs::create_dir(&site.directory).unwrap();
    let flags = site.stopped(&new, "query of its URL").await;
    assert_eq!(site.new_events(), []);
    let output = site.once(&format!("{new} {flags}")).await;
    assert!(!output.contains("canary"), "{output}");
    assert_eq!(site.new_events(), super::GAP);
    let view = site.world.contents(super::ORDERS).await.unwrap();
    assert_eq!(mirror(&site.receiver).unwrap(), view);

    site.stopped(&new, "query of its URL").await;
    site.once(&format!("{new} --sink-id second")).await;
    site.once(&format!("{}/other?token=2", site.webhook()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_command_without_a_view_leaves_its_keys_and_the_running_worker() {
    let site = Site::with_more_views().await;
    let redis = Server::start(&[]).await.unwrap();
    let sink = format!("redis --key k --to {} --from public.orders", redis.url());
    site.once(&sink).await;
    let users = format!("{sink} --from public.users");
    site.once(&format!("{users} --set sink.max_row_bytes=9999"))
        .await;
    let mut worker = site.start(&format!("run {users}"));
    worker.until_logged("claimed the sink").await;
    let epoch = site.epoch(&users).await;

    let items = format!("{sink} --from public.items");
    let own_id = site.stopped(&items, "drops the view \"users\"").await;
    assert_eq!(site.epoch(&users).await, epoch);
    site.command(&format!("verify {users}"), 0).await;
    worker.kill_9().unwrap();

    site.once(&format!("{items} {own_id}")).await;
    site.once(&items).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn two_jobs_with_other_streams_never_share_a_checkpoint() {
    let site = Site::with_more_views().await;
    let redis = Server::start(&[]).await.unwrap();
    let sink = format!(
        "redis-streams --key k --to {} --from public.orders",
        redis.url()
    );
    let [first, second] = ["a", "b"].map(|name| format!("{sink} --set sink.streams.orders={name}"));
    site.once(&first).await;
    for other in [&second, &sink] {
        site.stopped(other, "changes sink.streams").await;
    }
    site.once(&format!("{second} --sink-id b")).await;

    let more = "--from public.users --set sink.streams.users=u --set sink.max_length=99";
    let output = site.once(&format!("{first} {more}")).await;
    assert!(!output.contains("receiver has changed"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_custom_component_gets_the_same_guard() {
    let site = Site::new().await;
    fs::copy(guest("webhook").unwrap(), site.directory.join("own.wasm")).unwrap();
    let sink = site.webhook().replacen("webhook", "own.wasm", 1);
    site.once(&sink).await;
    site.once(&format!("{sink} --set sink.in_flight=2")).await;
    site.stopped(
        &format!("{sink} --set sink.when=row.k<3"),
        "changes sink.when",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_keyed_sink_keeps_a_dropped_view_but_may_change_its_address() {
    let site = Site::with_more_views().await;
    let sink = site.turbopuffer();
    site.once(&format!("{sink} --from public.users")).await;
    site.stopped(&sink, "drops the view \"users\"").await;
    let moved = sink.replace("127.0.0.1", "localhost");
    let tuning = "--set sink.timeout_ms=9000 --set sink.retired_grace=1h";
    site.once(&format!("{moved} --from public.users {tuning}"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn another_value_of_a_header_needs_an_id_unless_it_is_a_credential() {
    let site = Site::new().await;
    let with = |tenant: &str, key: &str| {
        let sink = site.webhook();
        let grant = "--set grants.http[0].headers=['x-tenant','x-key']";
        format!(
            "{sink} {grant} --set sink.headers.x-tenant={tenant} --set sink.headers.x-key={key}"
        )
    };
    site.once(&with("a", "old")).await;
    site.once(&with("a", "new")).await;
    site.stopped(&with("b", "new"), "changes sink.headers.x-tenant")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn another_first_view_does_not_start_a_second_sink_by_accident() {
    let mut site = Site::with_more_views().await;
    let url = site.receiver.url();
    let with = |views: &str| format!("webhook {views} --key k --to {url}/hook");
    site.once(&with("--from public.orders --from public.users"))
        .await;
    site.new_events();
    site.stopped(&with("--from public.users"), "first view")
        .await;
    let reordered = with("--from public.users --from public.orders");
    let id = site.stopped(&reordered, "first view").await;
    site.once(&format!("{reordered} {id}")).await;
    assert_eq!(site.new_events(), []);
    site.once(&with("--from public.items")).await;
}
