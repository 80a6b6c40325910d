//! Schemas and name resolution.

use super::relay::Outage;
use super::scenario::{QUICK, ROWS, Scenario, TABLE, outlast_retention, stop};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn every_command_reads_views_in_different_schemas() {
    let s = Scenario::start().await;
    s.table("$b.u", "(7, 'x')").await;
    s.configure(&[
        "source.views = [{ object = '$a.t', key = ['id'] }, { object = '$b.u', key = ['id'] }]",
        QUICK,
    ]);
    let mut host = s.run("t", ROWS).await;
    assert_eq!(s.rows("u").await, "(7,x)");
    for command in ["check", "status", "verify", "resnapshot --yes"] {
        s.command(command, 0).await;
    }
    s.sql("UPDATE $b.u SET v = 'y'").await;
    s.delivered(&mut host, "u", "(7,y)").await;
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_search_path_decides_between_objects_of_the_same_name() {
    let s = Scenario::start().await;
    s.configure_with(
        Some("--search_path=$a,$b"),
        &["source = { object = 't', key = ['id'] }"],
    );
    stop(s.run("t", ROWS).await).await;
    s.table("$b.t", "(7, 'green')").await;
    s.sql("DELETE FROM $a.t WHERE id = 1").await;
    s.run("t", "(2,b)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_name_outside_the_search_path_must_be_unique() {
    let s = Scenario::start().await;
    s.table("$a.$unique", "(7, 'x')").await;
    s.configure(&[
        "source = { object = '$unique', name = 'u', key = ['id'], on_schema_change = 'stop' }",
    ]);
    stop(s.run("u", "(7,x)").await).await;
    s.table("$b.$unique", "(8, 'y')").await;
    let output = s.command("run", 1).await;
    assert!(output.contains(&s.expand("$b")), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_schema_swap_is_followed() {
    let s = Scenario::start().await;
    s.configure(&[TABLE, QUICK, "source.refollow = true"]);
    let mut host = s.run("t", ROWS).await;
    s.table("$b.t", "(7, 'green')").await;
    s.sql("ALTER SCHEMA $a SWAP WITH $b; DROP SCHEMA $b CASCADE")
        .await;
    s.delivered(&mut host, "t", "(7,green)").await;

    // The hold has moved to the new object.
    let generation = s.checkpoint("generation").await;
    s.source.cut(Outage::Subscriptions).await;
    s.sql("UPDATE $a.t SET v = 'live'").await;
    outlast_retention().await;
    s.source.restore();
    s.delivered(&mut host, "t", "(7,live)").await;
    assert_eq!(
        s.checkpoint("generation").await,
        generation,
        "{}",
        host.output()
    );
    s.command("verify", 0).await;
}
