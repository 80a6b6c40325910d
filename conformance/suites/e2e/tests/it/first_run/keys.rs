//! The keys that flags lead to: for a total, and for a view without a proved key.

use serde_json::{Value, json};

use super::Shell;

async fn with_total() -> Shell {
    let shell = Shell::new().await;
    let view = "CREATE MATERIALIZED VIEW total WITH (RETAIN HISTORY FOR '1h') AS \
                SELECT sum(id) AS total FROM orders";
    shell.world.sql(&[view]).await.unwrap();
    shell
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_total_is_one_document_and_its_events_are_updates() {
    let mut shell = with_total().await;
    shell.variables.push(("TURBOPUFFER_API_KEY", e2e::API_KEY));
    let opensearch = opensearch_sim::Server::start(Default::default())
        .await
        .unwrap();
    let receiver = event_receiver::Server::start().await.unwrap();
    let stores = [
        format!(
            "turbopuffer --from total --to {}",
            shell.world.turbopuffer.url()
        ),
        format!("opensearch --from total --to {}", opensearch.url()),
    ];
    let webhook = format!(
        "webhook --from total --to {} --set sink.event_format=before-after",
        receiver.url()
    );
    for change in ["INSERT INTO orders VALUES (2, 'jam')", "DELETE FROM orders"] {
        shell.world.sql(&[change]).await.unwrap();
        for sink in stores.iter().chain([&webhook]) {
            shell.expect(&format!("run {sink} --once"), 0, "").await;
        }
    }
    for sink in stores {
        let output = shell.expect(&format!("verify {sink} --json"), 0, "").await;
        assert!(
            output.contains("\"equal\":1") && output.contains("\"rejected\":0"),
            "{output}"
        );
    }
    let requests = receiver.received();
    let event = |body: &[u8]| {
        let event: Value = serde_json::from_slice(body).unwrap();
        json!([event["kind"], event["after"]["total"]])
    };
    let events = Vec::from_iter(requests.iter().map(|request| event(request.body.as_ref())));
    assert_eq!(events, [json!(["snapshot", 3]), json!(["update", null])]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_total_has_one_redis_key_and_an_earlier_key_stays_even_if_settings_name_it() {
    let shell = with_total().await;
    let redis = e2e::Redis::start().await.unwrap();
    let flags = format!("redis --from total --to {}", redis.nodes[0].url());
    let earlier = format!("{flags} --sink-id earlier --set sink.views.total.key=was:{{total}}");
    shell.expect(&format!("run {flags} --once"), 0, "").await;
    shell
        .expect(&format!("run {earlier} --key total --once"), 0, "")
        .await;

    shell
        .world
        .sql(&["INSERT INTO orders VALUES (2, 'jam')"])
        .await
        .unwrap();
    shell.expect(&format!("run {earlier} --once"), 0, "").await;
    assert_eq!(redis.keys("was:*").await.unwrap(), ["was:3"]);

    // In a file without a key, the worker and the commands have to find the earlier one.
    shell.expect(&format!("init {earlier}"), 0, "").await;
    let file = shell.read(super::CONFIG);
    assert!(!file.contains("\nkey = ["), "{file}");
    shell
        .world
        .sql(&["DELETE FROM orders WHERE id = 1"])
        .await
        .unwrap();
    for command in ["check", "run --once", "verify"] {
        shell.expect(command, 0, "").await;
    }
    assert_eq!(redis.keys("was:*").await.unwrap(), ["was:2"]);

    shell.world.sql(&["DELETE FROM orders"]).await.unwrap();
    shell.expect(&format!("run {flags} --once"), 0, "").await;
    shell.expect(&format!("verify {flags}"), 0, "").await;
    assert_eq!(redis.keys("total:*").await.unwrap(), ["total:1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn events_with_previous_rows_keep_the_earlier_key_of_a_total() {
    let shell = with_total().await;
    let receiver = event_receiver::Server::start().await.unwrap();
    let flags = format!(
        "webhook --from total --to {} --set sink.event_format=before-after",
        receiver.url()
    );
    shell
        .expect(&format!("run {flags} --key total --once"), 0, "")
        .await;
    shell.expect(&format!("run {flags} --once"), 0, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn both_flags_that_are_advised_for_a_view_without_a_proved_key_work() {
    let shell = Shell::new().await;
    for (flag, columns) in [("--key id", 2), ("--set source.envelope=diff", 4)] {
        let database = postgres_server::database().await.unwrap();
        let run = format!("run postgres --from orders --to {} --once", database.url());
        shell.expect(&run, 2, flag).await;
        shell.expect(&format!("{run} {flag}"), 0, "").await;
        let client = database.connect().await.unwrap();
        assert_eq!(
            client.query_one("TABLE orders", &[]).await.unwrap().len(),
            columns
        );
    }
    let run = format!(
        "run turbopuffer --from orders --to {}",
        shell.world.turbopuffer.url()
    );
    let output = shell.expect(&run, 2, "--key id").await;
    assert!(!output.contains("envelope"), "{output}");
}
