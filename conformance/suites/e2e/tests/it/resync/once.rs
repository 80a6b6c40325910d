//! `run --once`, and starts that fail.

use std::fs;

use e2e::PATIENCE;
use materialize_sim::Failure;
use tokio::net::TcpSocket;

use super::{GAP, ORDERS, Site};

const ONCE: &str = "run --once";

impl Site {
    fn write_config(&self, settings: &str) {
        let text =
            format!("sink_id = 's'\nretry.attempts = 1\nretry.min_backoff = '1ms'\n{settings}");
        fs::write(self.directory.join("mz-wasm-sink.toml"), text).unwrap();
    }

    fn write_webhook(&self, url: &str, more: &str) {
        self.write_config(&format!(
            "component.file = 'webhook'\ncheckpoint.store = 'file:s.checkpoint'\n\
             grants.http = ['{url}']\nsink.url = '{url}/hook'\n{more}"
        ));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_run_sends_the_difference_and_a_broken_view_fails() {
    let mut site = Site::new().await;
    let once = format!("{ONCE} {}", site.webhook());
    site.command(&once, 0).await;
    assert_eq!(site.new_events().len(), 5);
    let error = Failure::new("XX000", "Evaluation error: division by zero");
    site.control.poison(ORDERS, error).unwrap();
    let output = site.command(&once, 1).await;
    assert!(output.contains("--once does not wait"), "{output}");
    site.control.cure(ORDERS).unwrap();
    site.gap().await;
    site.command(&once, 0).await;
    assert_eq!(site.new_events(), GAP);
    site.command(&once, 0).await;
    assert_eq!(site.new_events(), []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn it_ends_on_constant_and_scheduled_views_and_follows_their_replacements() {
    let site = Site::with_stock_flags(false).await;
    let sink = site.turbopuffer();
    for definition in [
        "(k, v) AS VALUES (1, 'a'), (2, 'b')",
        "WITH (REFRESH AT CREATION, REFRESH EVERY '1 day') AS SELECT k, v FROM data.green",
        "AS SELECT k, v FROM data.blue",
    ] {
        site.recreate(definition).await;
        for command in [ONCE, "verify", ONCE] {
            site.command(&format!("{command} {sink}"), 0).await;
        }
    }
    site.sql(&["CREATE VIEW lookup (k, v) AS VALUES (1, 'a')"])
        .await;
    let sink = site.webhook().replace("orders", "lookup");
    for _ in 0..2 {
        site.command(&format!("{ONCE} {sink}"), 0).await;
        assert_eq!(site.receiver.arrived(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_rebuilds_a_ledger_and_reports_the_dead_letters_of_earlier_runs() {
    let site = Site::with_stock_flags(false).await;
    site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
        .await;
    site.init(&site.webhook(), "").await;
    site.sql(&["INSERT INTO data.blue VALUES (1, 'twice')"])
        .await;
    let output = site.command(ONCE, 4).await;
    assert!(output.contains("2 rows are dead letters"), "{output}");
    fs::remove_file(site.file("ledger")).unwrap();
    let output = site.command(ONCE, 4).await;
    assert!(output.contains("is missing or corrupt"), "{output}");
    let output = site.command(ONCE, 4).await;
    assert!(!output.contains("is missing or corrupt"), "{output}");
    assert!(output.contains("2 rows are dead letters"), "{output}");

    fs::remove_file(site.file("checkpoint")).unwrap();
    site.command("check", 1).await;
    site.command(ONCE, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_closed_port_fails_check_and_run_with_its_address() {
    let site = Site::new().await;
    // Bound, so that no other test gets the port, but not listening.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    let source = "source = { object = 'public.orders', key = 'k' }";
    site.write_webhook(&format!("http://{address}"), source);
    for (command, code) in [("check", 1), (ONCE, 3)] {
        let output = site.command(command, code).await;
        assert!(
            output.contains(&format!("cannot connect to {address}")),
            "{output}"
        );
    }
    site.edit("attempts = 1", "attempts = 1000");
    let mut host = site.start(ONCE);
    host.until_logged("cannot connect").await;
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert!(!ended.output.contains("corrupt"), "{}", ended.output);
    ended.assert(1, &["error[interrupted]"]);

    site.write_config(&format!(
        "component.file = 'redis'\ncapabilities.redis.main.url = 'redis://{address}'\n{source}"
    ));
    let output = site.command(ONCE, 3).await;
    assert!(
        output.contains(&format!("connects to {address}")),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn another_component_needs_a_snapshot_of_every_view() {
    let site = Site::new().await;
    let views = "source.views = [{ object = 'data.blue', key = 'k' }, { object = 'data.green', key = 'k' }]";
    site.write_webhook(&site.receiver.url(), views);
    site.command("check", 0).await;
    assert_eq!(site.receiver.arrived(), 0);
    site.command(ONCE, 0).await;
    assert_eq!(site.receiver.arrived(), 10);

    let exported = site.command("checkpoint export", 0).await;
    let earlier = e2e::edited(&exported, r#"\"name\":\"webhook"#, r#"\"name\":\"earlier"#);
    fs::remove_file(site.file("checkpoint")).unwrap();
    fs::write(site.directory.join("old"), earlier).unwrap();
    site.command("checkpoint import --from old --yes", 0).await;
    let output = site.command("resnapshot --view blue --yes", 1).await;
    assert!(
        output.contains("run `mz-wasm-sink resnapshot` to"),
        "{output}"
    );
    site.command("resnapshot --yes", 0).await;
    site.command(ONCE, 0).await;
    assert_eq!(site.receiver.arrived(), 20);
}
