//! A small change of flags or of the catalog does not make a new sink that passes no guard.

use std::fs;

use e2e::{PATIENCE, guest};
use event_receiver::Server;

use super::{CREATE, GAP, Site};

const DROP: &str = "DROP MATERIALIZED VIEW public.orders";

/// Tabs keep it one argument.
const QUERY: &str = "--query SELECT\tk,v\tFROM\torders --name orders";

impl Site {
    pub(super) fn forget_records(&self) {
        let directory = self.world.file("user-state");
        if directory.exists() {
            fs::remove_dir_all(directory).unwrap();
        }
    }

    /// The flags of a sink, with the view's name alone. The schema `green` has one of that name too.
    fn by_short_name(&self, sink: fn(&Self) -> String) -> String {
        sink(self).replace("public.orders", "orders")
    }

    pub(super) async fn epoch(&self, sink: &str) -> String {
        let shown = self.command(&format!("checkpoint show {sink}"), 0).await;
        shown
            .lines()
            .find(|line| line.starts_with("epoch"))
            .unwrap()
            .into()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_name_never_falls_through_to_another_schema() {
    let site = Site::new().await;
    let sink = site.by_short_name(Site::turbopuffer);
    let once = format!("run --once {sink}");
    site.command(&once, 0).await;
    site.sql(&[DROP]).await;
    for has_records in [true, false] {
        if !has_records {
            site.forget_records();
        }
        site.refuses(&once, "object-dropped").await;
        site.refuses(&format!("resnapshot --yes {sink}"), "unknown-object")
            .await;
        let status = site.command(&format!("status --json {sink}"), 0).await;
        assert!(status.contains(r#""is_view_missing":true"#), "{status}");
        site.command(&format!("dlq list {sink}"), 0).await;
    }
    let mut host = site.start(&format!("run {sink}"));
    host.until_logged("waiting for another object").await;
    site.sql(&[CREATE]).await;
    host.until_logged("epoch=2").await;
    host.kill_9().unwrap();

    site.sql(&[DROP, "DROP MATERIALIZED VIEW green.orders"])
        .await;
    let retired = site.command(&format!("retire --yes {sink}"), 0).await;
    assert!(retired.contains("the checkpoint"), "{retired}");
    site.refuses(&once, "unknown-object").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_short_name_in_a_file_waits_for_its_object() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.edit("\"materialize.public.orders\"", "\"orders\"");
    site.command("run --once", 0).await;
    site.new_events();
    site.sql(&[DROP, "DELETE FROM data.blue WHERE k = 2"]).await;
    site.refuses("run --once", "object-dropped").await;
    let mut host = site.start("run");
    host.until_logged("waiting for another object").await;
    site.sql(&[CREATE]).await;
    site.stop(host).await;
    assert_eq!(site.new_events(), [(2, true)]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_unchanged_query_stops_when_its_names_lead_to_another_schema() {
    let mut site = Site::new().await;
    let sink = site.webhook().replace("--from public.orders", QUERY);
    site.command(&format!("run --once {sink}"), 0).await;
    site.new_events();

    // A running worker notices it too.
    let mut host = site.start(&format!("run {sink}"));
    host.until_logged("claimed the sink").await;
    site.sql(&["ALTER ROLE materialize SET search_path = green"])
        .await;
    site.control.kill_connections();
    let ended = host.end(PATIENCE).await.unwrap();
    ended.assert(1, &["configuration-changed", "materialize.green.orders"]);
    let epoch = site.epoch(&sink).await;
    for command in ["run", "retire --yes", "dlq discard --all --yes"] {
        let line = format!("{command} {sink}");
        site.refuses(&line, "configuration-changed").await;
    }
    site.command(&format!("check {sink}"), 1).await;
    assert_eq!(
        (site.epoch(&sink).await, site.new_events()),
        (epoch, vec![])
    );

    site.command(&format!("resnapshot --yes {sink}"), 0).await;
    site.command(&format!("run --once {sink}"), 0).await;
    let green = site.world.contents("materialize.green.orders").await;
    assert_eq!(e2e::mirror(&site.receiver).unwrap(), green.unwrap());

    site.sql(&["DROP MATERIALIZED VIEW green.orders"]).await;
    site.command(&format!("retire --yes {sink}"), 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_leased_sink_takes_a_snapshot_after_another_id_has_written_its_rows() {
    let site = Site::new().await;
    let store = kv_sim::Server::start(Default::default()).await.unwrap();
    let component = guest("minimal-rust").unwrap();
    e2e::cache(&component).unwrap();
    let target = format!(
        "{} --key k --to {}/stores/s",
        component.display(),
        store.url()
    );
    let view = format!("{target} --from orders");
    let query = format!(
        "{target} {}",
        QUERY.replace("\torders", "\torders\tWHERE\tk<3")
    );
    let rows = || store.contents("s").unwrap().values.len();
    let run = async |sink: &str| site.command(&format!("run --once {sink}"), 0).await;

    assert!(!run(&view).await.contains("has also written"));
    // The host knows of the first id's rows, although this component cannot list them.
    let failed = site.command(&format!("run --once {query}"), 1).await;
    assert!(failed.contains("already has rows"), "{failed}");
    // That start has written nothing, so the first id continues as before.
    let output = run(&view).await;
    assert!(!output.contains("has also written"), "{output}");
    let overwrite = "--set sink.overwrite_on_snapshot=true";
    run(&format!("{query} --other-rows replace {overwrite}")).await;
    // Only the query's ledger learns of this delete.
    site.sql(&["DELETE FROM data.blue WHERE k = 1"]).await;
    run(&format!("{query} --other-rows replace")).await;
    site.sql(&["INSERT INTO data.blue VALUES (1, 'a')"]).await;
    site.world.lose_history(super::ORDERS).await.unwrap();
    assert_eq!(rows(), 4);

    // The snapshot restores the row, but cannot know which rows the other id has added.
    let failed = site.command(&format!("run --once {view}"), 1).await;
    assert!(failed.contains("target-differs"), "{failed}");
    assert_eq!(rows(), 5);
    site.command(&format!("resnapshot --yes {view}"), 0).await;
    run(&format!("{view} {overwrite}")).await;
    assert!(!run(&view).await.contains("taking a snapshot"));

    let retired = site.command(&format!("retire --yes {query}"), 0).await;
    assert!(retired.contains("the rows stay"), "{retired}");
    assert!(!run(&view).await.contains("has also written"));
    assert_eq!(rows(), 5);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_flag_cannot_divert_the_changes_of_a_receiver() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.command("run --once", 0).await;
    site.new_events();
    site.gap().await;

    let test = Server::start().await.unwrap();
    let flags = format!("--set sink.url={0}/hook --allow {0}", test.url());
    let epoch = site.epoch("webhook").await;
    for command in [
        "run --once",
        "resnapshot --yes",
        "checkpoint reset --yes",
        "dlq replay --all --yes",
        "retire --yes",
    ] {
        let line = format!("{command} {flags}");
        site.refuses(&line, "receiver-changed").await;
    }
    assert_eq!((site.epoch("webhook").await, test.arrived()), (epoch, 0));
    site.command(&format!("run --once {flags} --sink-id trial"), 0)
        .await;
    assert_eq!(test.arrived(), 5);
    let output = site.command("run --once --set sink.in_flight=2", 0).await;
    assert!(!output.contains("receiver has changed"), "{output}");
    assert_eq!(site.new_events(), GAP);

    let url = site.receiver.url();
    site.edit(
        &format!("[sink]\nurl = \"{url}/hook"),
        &format!("[sink]\nurl = \"{url}/hook/v2"),
    );
    for warnings in [1, 0] {
        let output = site.command("run --once", 0).await;
        assert_eq!(output.matches("receiver has changed").count(), warnings);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_runs_wait_for_an_earlier_once() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.receiver.refuse(|_| Some(503));
    let mut runs = vec![site.start("run --once")];
    runs[0].until_logged("http-503").await;
    for _ in 0..2 {
        let mut later = site.start("run --once");
        later.until_logged("waiting for an earlier").await;
        runs.push(later);
    }
    site.receiver.refuse(|_| None);
    for run in runs {
        run.end(PATIENCE).await.unwrap().assert_clean();
    }
    assert_eq!(site.new_events().len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_served_component_cannot_take_the_state_of_one_whose_checkpoint_is_elsewhere() {
    let mut site = Site::new().await;
    let hook = site.receiver.url();
    let search = site.world.turbopuffer.url();
    let tenant = format!(
        "objects = ['*']\nmaterialize.url = '{}'\ngrants.http = ['{hook}', '{search}']\n\
         secrets.turbopuffer_api_key = {{ env = 'TURBOPUFFER_API_KEY', hosts = ['{search}'] }}",
        site.world.url()
    );
    let directory = site.directory.clone();
    let write = |name: &str, text: &str| {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    let deploy = |component: &str, settings: &str| {
        let source = "source = { object = 'materialize.public.orders', key = ['k'] }";
        let text = format!(
            "component.file = '{component}'\n{source}\n{settings}\n{}",
            super::FAST
        );
        write("sinks/acme/s.toml", &text);
    };
    let webhook = || deploy("webhook", &format!("sink.url = '{hook}/hook'"));
    let turbopuffer = || {
        let settings = format!("sink = {{ base_url = '{search}', namespace = 'n' }}");
        deploy("turbopuffer", &settings);
    };
    write("tenants/acme.toml", &tenant);
    write("serve.toml", &crate::serve::shared_cache("turbopuffer"));
    let serve = "serve --config-dir .";
    let sink = "--config-dir . --sink acme/s";
    webhook();
    site.stop(site.start(serve)).await;
    site.new_events();

    turbopuffer();
    site.start(serve).until_logged("component-changed").await;
    site.refuses(&format!("retire --yes {sink}"), "component-changed")
        .await;
    site.command(&format!("resnapshot --yes {sink}"), 0).await;
    let mut host = site.start(serve);
    host.until("the new snapshot", async |_| {
        let shown = site.command(&format!("checkpoint show {sink}"), 0).await;
        !shown.contains("waiting for a new snapshot")
    })
    .await;
    site.command(&format!("verify {sink}"), 0).await;
    host.kill_9().unwrap();

    // The webhook's ledger has outlasted that.
    webhook();
    site.gap().await;
    site.stop(site.start(serve)).await;
    assert_eq!(site.new_events(), GAP);
}
