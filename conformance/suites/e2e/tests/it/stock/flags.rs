//! Preview features: RETAIN HISTORY, REFRESH EVERY and ADD COLUMN.

use super::scenario::{QUICK, ROWS, Scenario, TABLE, exits, outlast_retention, stop};
use super::values::{stalls_until_resnapshot, waits_for_the_view};

const FLAGS: &[&str] = &[
    "enable_logical_compaction_window",
    "enable_refresh_every_mvs",
];
const RETAINED: &str = "WITH (RETAIN HISTORY FOR '1h')";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn with_retain_history_a_longer_stop_resumes() {
    let s = Scenario::with_flags(FLAGS).await;
    s.configure(&[TABLE]);
    let advice = s.command("check", 0).await;
    assert!(
        advice.contains("RETAIN HISTORY") && !advice.contains(FLAGS[0]),
        "{advice}"
    );
    s.sql("ALTER TABLE $a.t SET (RETAIN HISTORY FOR '1h')")
        .await;
    stop(s.run("t", ROWS).await).await;
    let generation = s.checkpoint("generation").await;
    s.sql("DELETE FROM $a.t WHERE id = 1").await;
    outlast_retention().await;
    s.run("t", "(2,b)").await;
    assert_eq!(s.checkpoint("generation").await, generation);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn waiting_recovers_from_an_error_in_retained_history() {
    waits_for_the_view(&Scenario::with_flags(FLAGS).await, RETAINED).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn resnapshot_recovers_from_an_error_in_retained_history() {
    stalls_until_resnapshot(&Scenario::with_flags(FLAGS).await, RETAINED).await;
}

async fn refreshed(options: &str) -> Scenario {
    let s = Scenario::with_flags(FLAGS).await;
    s.sql(&format!(
        "CREATE MATERIALIZED VIEW $a.m WITH (REFRESH AT CREATION, {options}) AS SELECT * FROM $a.t"
    ))
    .await;
    s.configure(&[
        "source = { object = '$a.m', key = ['id'] }",
        "admin.listen = '127.0.0.1:0'",
        QUICK,
    ]);
    s
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_daily_view_is_ready_and_can_be_operated_between_refreshes() {
    for retention in ["", ", RETAIN HISTORY FOR '1h'"] {
        let s = refreshed(&format!("REFRESH EVERY '1 day'{retention}")).await;
        let mut host = s.run("m", ROWS).await;
        host.until_logged("health are at ").await;
        let output = host.output();
        let (_, address) = output.split_once("health are at ").unwrap();
        let address = address.split([';', '\n', '"']).next().unwrap().trim();
        // Fails only if a provider is already installed.
        let _ = mz_sink_connect::tls::crypto_provider().install_default();
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        host.until("readiness", async |_| {
            client
                .get(format!("{address}/readyz"))
                .send()
                .await
                .unwrap()
                .status()
                .is_success()
        })
        .await;
        s.command("verify", 0).await;
        s.corrupt("m").await;
        s.command("resnapshot --yes", 0).await;
        s.delivered(&mut host, "m", ROWS).await;
        stop(host).await;

        s.corrupt("m").await;
        s.command("verify", 1).await;
        s.command("resnapshot --yes", 0).await;
        let _host = s.run("m", ROWS).await;
        s.command("verify", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn each_refresh_is_delivered() {
    let s = refreshed("REFRESH EVERY '2s'").await;
    let mut host = s.run("m", ROWS).await;
    s.sql("DELETE FROM $a.t WHERE id = 1").await;
    s.delivered(&mut host, "m", "(2,b)").await;
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn check_compares_the_retention_with_the_refresh_period() {
    for (retention, warns) in [("1h", true), ("3 days", false)] {
        let s = refreshed(&format!(
            "REFRESH EVERY '1 day', RETAIN HISTORY FOR '{retention}'"
        ))
        .await;
        let output = s.command("check --json", 0).await;
        let report: serde_json::Value = serde_json::from_str(&output).unwrap();
        let found = report["findings"]
            .as_array()
            .unwrap()
            .iter()
            .any(|finding| {
                finding["level"] == "warning"
                    && finding.to_string().to_lowercase().contains("refresh")
            });
        assert_eq!(found, warns, "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_added_column_is_a_schema_change() {
    let s = Scenario::with_flags(&["enable_alter_table_add_column"]).await;
    s.configure(&[TABLE, QUICK, "source.on_schema_change = 'stop'"]);
    let host = s.run("t", ROWS).await;
    s.sql("ALTER TABLE $a.t ADD COLUMN x int").await;
    let output = exits(host, 1).await;
    assert!(output.contains("added \"x\" integer"), "{output}");

    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", "(1,a,) (2,b,)").await;
    s.sql("ALTER TABLE $a.t ADD COLUMN y int; INSERT INTO $a.t VALUES (3, 'c', 4, 5)")
        .await;
    s.delivered(&mut host, "t", "(1,a,,) (2,b,,) (3,c,4,5)")
        .await;
}
