//! Running without RETAIN HISTORY.

use super::relay::{Outage, Relay};
use super::scenario::{QUICK, ROWS, Scenario, TABLE, exits, outlast_retention, stop};

const CHANGE: &str = "DELETE FROM $a.t WHERE id = 1; INSERT INTO $a.t VALUES (3, 'c')";
const CHANGED: &str = "(2,b) (3,c)";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_object_and_a_target_are_enough() {
    let s = Scenario::start().await;
    s.sql("CREATE MATERIALIZED VIEW $a.m AS SELECT v, count(*) FROM $a.t GROUP BY v")
        .await;
    s.configure(&["source.object = '$a.m'"]);
    let mut host = s.run("m", "(a,1) (b,1)").await;
    s.sql("INSERT INTO $a.t VALUES (3, 'a')").await;
    s.delivered(&mut host, "m", "(a,2) (b,1)").await;

    s.source.cut(Outage::All).await;
    s.source.restore();
    s.sql("DELETE FROM $a.t WHERE id = 2").await;
    s.delivered(&mut host, "m", "(a,2)").await;
    stop(host).await;

    s.sql("INSERT INTO $a.t VALUES (4, 'd')").await;
    let _host = s.run("m", "(a,2) (d,1)").await;
    outlast_retention().await;
    s.command("verify", 0).await;
}

async fn resumes_after(s: &Scenario, relay: &Relay, outage: Outage) {
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", ROWS).await;
    let generation = s.checkpoint("generation").await;
    relay.cut(outage).await;
    s.sql(CHANGE).await;
    outlast_retention().await;
    relay.restore();
    s.delivered(&mut host, "t", CHANGED).await;
    assert_eq!(
        s.checkpoint("generation").await,
        generation,
        "{}",
        host.output()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_dropped_subscription_resumes_without_a_snapshot() {
    let s = Scenario::start().await;
    resumes_after(&s, &s.source, Outage::Subscriptions).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_indexed_object_resumes_without_a_snapshot() {
    let s = Scenario::start().await;
    s.sql("CREATE INDEX ON $a.t (id)").await;
    resumes_after(&s, &s.source, Outage::Subscriptions).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_target_outage_resumes_without_a_snapshot() {
    let s = Scenario::start().await;
    resumes_after(&s, &s.target, Outage::All).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_rolling_replacement_resumes_without_a_snapshot() {
    let s = Scenario::start().await;
    s.configure(&[TABLE]);
    let old = s.run("t", ROWS).await;
    let generation = s.checkpoint("generation").await;
    let epoch = s.checkpoint("epoch").await;
    outlast_retention().await;
    let mut new = s.spawn("run");
    new.until("a new epoch", async |_| s.checkpoint("epoch").await > epoch)
        .await;
    s.sql(CHANGE).await;
    s.delivered(&mut new, "t", CHANGED).await;
    exits(old, 3).await;
    assert_eq!(
        s.checkpoint("generation").await,
        generation,
        "{}",
        new.output()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_longer_stop_takes_a_new_snapshot_and_says_how_to_avoid_it() {
    let s = Scenario::start().await;
    s.configure(&[TABLE]);
    s.run("t", ROWS).await.kill_9().unwrap();
    let generation = s.checkpoint("generation").await;
    s.sql(CHANGE).await;
    s.history_lost().await;
    let mut host = s.run("t", CHANGED).await;
    assert!(s.checkpoint("generation").await > generation);
    host.until_logged("taking a new snapshot").await;
    host.until_logged("RETAIN HISTORY").await;
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_hold_that_is_lost_or_past_its_limit_costs_only_a_snapshot() {
    for (outage, limit) in [
        (Outage::All, ""),
        (Outage::Subscriptions, "source.hold_limit = '2s'"),
    ] {
        let s = Scenario::start().await;
        s.configure(&[TABLE, QUICK, limit]);
        let mut host = s.run("t", ROWS).await;
        s.source.cut(outage).await;
        s.sql(CHANGE).await;
        s.history_lost().await;
        s.source.restore();
        s.delivered(&mut host, "t", CHANGED).await;
        host.until_logged("taking a new snapshot").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn explicit_settings_still_stall_when_history_is_lost() {
    let s = Scenario::start().await;
    let allow = "source.allow_short_retention = true";
    s.configure(&[TABLE, allow]);
    stop(s.run("t", ROWS).await).await;
    s.sql(CHANGE).await;
    s.history_lost().await;
    s.configure(&[TABLE, allow, "source.on_history_loss = 'stop'"]);
    s.command("run", 3).await;
    assert_eq!(s.rows("t").await, ROWS);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn check_passes_and_names_the_flag_for_retain_history() {
    let s = Scenario::start().await;
    s.configure(&[TABLE]);
    let output = s.command("check", 0).await;
    assert!(
        output.contains("enable_logical_compaction_window"),
        "{output}"
    );
}
