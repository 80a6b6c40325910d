//! `run --once` delivers the other rows, and exits with 4 while a dead letter is open.

use super::Site;

const BAD: &str = "UPDATE data.blue SET v = 'bad' WHERE k = 1";

#[tokio::test(flavor = "multi_thread")]
async fn an_open_dead_letter_fails_every_run_until_it_is_settled() {
    let site = Site::new().await;
    site.configure_webhook(&[]);
    site.refuse_bad(413);
    site.sql(&[BAD]).await;
    let output = site.command("run --once", 4).await;
    assert!(output.contains("error[undelivered]"), "{output}");
    assert_eq!(e2e::mirror(&site.receiver).unwrap().len(), 4);

    site.insert_rows("(6, 'f')").await;
    site.command("run --once", 4).await;
    assert_eq!(e2e::mirror(&site.receiver).unwrap().len(), 5);
    site.command("status --check --max-lag 1h", 0).await;
    site.command("status --check --max-lag 1h --strict", 1)
        .await;

    site.sql(&["UPDATE data.blue SET v = 'good' WHERE k = 1"])
        .await;
    site.command("run --once", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_replay_or_a_discard_lets_the_next_run_succeed() {
    for command in ["dlq replay --all --yes", "dlq discard --all --yes"] {
        let site = Site::new().await;
        site.configure_webhook(&[]);
        site.refuse_bad(413);
        site.sql(&[BAD]).await;
        site.command("run --once", 4).await;
        site.receiver.refuse(|_| None);
        site.command(command, 0).await;
        site.command("run --once", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn only_the_rejections_that_a_setting_asks_for_are_no_failure() {
    for (setting, status, code) in [
        ("sink.statuses = { 422 = 'reject' }", 422, 0),
        ("sink.statuses = { 422 = 'reject' }", 413, 4),
        ("sink.statuses = { 4xx = 'reject' }", 413, 0),
        ("sink.max_retries = 0", 500, 0),
        ("sink.max_retries = 0", 413, 4),
    ] {
        let site = Site::new().await;
        site.configure_webhook(&[setting]);
        site.refuse_bad(status);
        site.sql(&[BAD]).await;
        site.command("run --once", code).await;
        assert_eq!(site.kept_values("").await, ["bad"], "{setting}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_nul_fails_the_run_of_postgres_although_violations_are_rejected() {
    let site = Site::new().await;
    let database = postgres_server::database().await.unwrap();
    let client = database.connect().await.unwrap();
    let table = "CREATE TABLE orders (k int PRIMARY KEY, v text CHECK (v <> 'bad'))";
    client.batch_execute(table).await.unwrap();
    let run = format!(
        "run postgres --from public.orders --key k --to {} --set sink.on_violation=reject --once",
        database.url()
    );
    site.sql(&[BAD]).await;
    site.command(&run, 0).await;

    let row = |key: &str, value: &str| (vec![Some(key.into()), Some(value.into())], 1);
    let rows = vec![row("6", "a\0"), row("7", "g")];
    site.control.apply("materialize.data.blue", rows).unwrap();
    site.command(&run, 4).await;
    let rows = client.query("SELECT FROM orders", &[]).await.unwrap();
    assert_eq!(rows.len(), 5);
}
