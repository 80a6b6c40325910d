//! The keys that flags lead to: for a total, for a filtered view, and for a view without a proved key.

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
async fn totals_with_tables_of_an_earlier_release_start_beside_a_new_one() {
    let shell = with_total().await;
    for name in ["new", "old"] {
        let view = format!("CREATE MATERIALIZED VIEW {name}_n AS SELECT count(*) AS n FROM orders");
        shell.world.sql(&[&view]).await.unwrap();
    }
    for (views, advice) in [("new_n", None), ("new_n --from old_n", Some("total=total"))] {
        let database = postgres_server::database().await.unwrap();
        let client = database.connect().await.unwrap();
        let tables = "CREATE TABLE total (total bigint PRIMARY KEY); \
                      CREATE TABLE old_n (n bigint PRIMARY KEY)";
        client.batch_execute(tables).await.unwrap();
        let url = database.url();
        let mut run = format!("run postgres --from total --from {views} --to {url} --once");
        if let Some(key) = advice {
            shell.expect(&run, 1, &format!("--key {key} ")).await;
            run += &format!(" --key {key}");
        }
        // The second run finds the keys in the checkpoint.
        for _ in 0..2 {
            shell.expect(&run, 0, "").await;
        }
        let row = client.query_one("TABLE total", &[]).await.unwrap();
        assert_eq!(row.len(), 1);
        let row = client.query_one("SELECT mz_singleton FROM new_n", &[]);
        row.await.unwrap();
    }
}

/// Creates `blue.v`, as if a filter had left it the proved key `filtered`, and `green.v` without that filter.
async fn with_filtered_view(filtered: &[usize], full: &[usize], rows: &str) -> Shell {
    let shell = Shell::new().await;
    let control = shell.world.control().unwrap();
    for (schema, key, rows) in [("blue", filtered, "(1, 1)"), ("green", full, rows)] {
        let columns = "(id int NOT NULL, tenant int NOT NULL) WITH (RETAIN HISTORY FOR '1h')";
        let create = format!("CREATE TABLE {schema}.v {columns}");
        let insert = format!("INSERT INTO {schema}.v VALUES {rows}");
        control.create_schema(schema);
        shell.world.sql(&[&create, &insert]).await.unwrap();
        control.set_proved_key(&format!("{schema}.v"), key).unwrap();
    }
    shell
}

const SWAP: &str = "ALTER SCHEMA blue SWAP WITH green";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn sinks_with_the_constant_key_follow_a_swap_to_the_full_view() {
    let mut shell = with_filtered_view(&[], &[0], "(1, 1), (2, 1)").await;
    shell.variables.push(("TURBOPUFFER_API_KEY", e2e::API_KEY));
    let database = postgres_server::database().await.unwrap();
    let client = database.connect().await.unwrap();
    let receiver = event_receiver::Server::start().await.unwrap();
    let [running, stopped, events] = [
        ("postgres", database.url()),
        ("turbopuffer", shell.world.turbopuffer.url()),
        ("webhook", receiver.url()),
    ]
    .map(|(sink, url)| format!("{sink} --from blue.v --to {url}"));
    let has_rows = async |rows: usize, constant: &str| {
        let query = format!("SELECT FROM v WHERE mz_singleton {constant}");
        let found = client.query(&query, &[]).await;
        found.is_ok_and(|found| found.len() == rows)
    };
    let run_once = async || {
        for sink in [&stopped, &events] {
            shell.expect(&format!("run {sink} --once"), 0, "").await;
        }
    };
    let mut host = shell.start(&format!("run {running}"));
    run_once().await;
    host.until("the constant key", async |_| has_rows(1, "= 1").await)
        .await;

    shell.world.sql(&[SWAP]).await.unwrap();
    run_once().await;
    host.until("the key id", async |_| has_rows(2, "IS NULL").await)
        .await;
    for sink in [running, stopped] {
        let verify = format!("verify {sink} --json");
        shell.expect(&verify, 0, "\"equal\":2").await;
    }
    let requests = receiver.received();
    let mut bodies = requests
        .iter()
        .map(|request| String::from_utf8_lossy(request.body.as_ref()));
    assert!(bodies.any(|body| body.contains("\"id\":2")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn previous_rows_that_have_outgrown_the_constant_key_get_a_command_that_works() {
    let shell = with_filtered_view(&[], &[0], "(1, 1), (2, 1)").await;
    let receiver = event_receiver::Server::start().await.unwrap();
    let format = "--set sink.event_format=before-after";
    let sink = format!("webhook --from blue.v --to {} {format}", receiver.url());
    let mut host = shell.start(&format!("run {sink}"));
    host.until_logged("caught up").await;
    shell.world.sql(&[SWAP]).await.unwrap();
    host.until_logged("proves the key (id)").await;
    host.terminate().unwrap();
    host.end(e2e::PATIENCE).await.unwrap();
    // This commits the swap, if the worker has not.
    let keep = format!("run {sink} --once --key mz_singleton");
    shell.expect(&keep, 4, "dead letter").await;

    let run = format!("run {sink} --once");
    shell.expect(&run, 1, "to switch to its key").await;
    let resnapshot = format!("resnapshot --yes {sink}");
    let earlier = receiver.received().len();
    shell.expect(&resnapshot, 0, "").await;
    // The row that was withheld under the constant key stays until it is discarded.
    shell.expect(&run, 4, "1 row is a dead letter").await;
    // The events of different keys are sent concurrently.
    let requests = receiver.received().split_off(earlier);
    let bodies = String::from_iter(
        requests
            .iter()
            .map(|request| String::from_utf8_lossy(request.body.as_ref())),
    );
    assert!(
        bodies.contains("\"id\":1") && bodies.contains("\"id\":2"),
        "{bodies}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_swap_that_duplicates_a_key_names_the_proved_key_and_a_command_that_works() {
    let mut shell = with_filtered_view(&[0], &[0, 1], "(1, 1), (1, 2)").await;
    shell.variables.push(("TURBOPUFFER_API_KEY", e2e::API_KEY));
    let url = shell.world.turbopuffer.url();
    let sink = format!("turbopuffer --from blue.v --to {url}");
    let mut host = shell.start(&format!("run {sink}"));
    host.until_logged("caught up").await;
    shell.world.sql(&[SWAP]).await.unwrap();
    host.until_logged("proves the key (id, tenant)").await;
    assert!(host.kill_9().unwrap().output.contains("resnapshot"));
    for command in ["resnapshot --yes", "run --once"] {
        let line = format!("{command} {sink} --key id,tenant");
        shell.expect(&line, 0, "").await;
    }
    let verify = format!("verify {sink} --key id,tenant --json");
    shell.expect(&verify, 0, "\"equal\":2").await;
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
