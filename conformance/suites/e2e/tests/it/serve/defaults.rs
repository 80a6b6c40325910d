//! A tenant's sink has the safe defaults of `run`, without any setting for them.

use e2e::{API_KEY_VARIABLE, Directory, Host, PATIENCE, Postgres};
use serde_json::{Value, json};

use super::{command, shared_cache};

const HISTORY: &str = "WITH (RETAIN HISTORY FOR '1h')";

/// A directory for sinks of a built-in component, and the table `blue.t` with one row.
async fn directory(component: &str, columns: &str, row: &str) -> Directory {
    let directory = Directory::new(0).await.unwrap();
    create(&directory, "blue", columns, row).await;
    let serve = shared_cache(component);
    directory.write("serve.toml", &serve).unwrap();
    directory
}

async fn create(directory: &Directory, schema: &str, columns: &str, row: &str) {
    let statements = [
        format!("CREATE SCHEMA {schema}"),
        format!("CREATE TABLE {schema}.t ({columns}) {HISTORY}"),
        format!("INSERT INTO {schema}.t VALUES ({row})"),
    ];
    let statements = statements.each_ref().map(String::as_str);
    directory.kv.world.sql(&statements).await.unwrap();
}

fn write_tenant(directory: &Directory, grants: &str) {
    let url = directory.kv.world.url();
    let tenant = format!("objects = ['materialize.blue.*']\nmaterialize.url = '{url}'\n{grants}");
    directory.write("tenants/acme.toml", &tenant).unwrap();
}

fn write_sink(directory: &Directory, component: &str, settings: &str) {
    let sink = format!(
        "component.file = 'builtin:{component}'\ncommit.idle_interval = '50ms'\n\
         source.object = 'materialize.blue.t'\nsource.key = ['k']\n{settings}"
    );
    directory.write("sinks/acme/s.toml", &sink).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_column_that_leaves_the_view_is_cleared_in_postgres() {
    let columns = "k int, price int, email text";
    let directory = directory("postgres", columns, "1, 10, 'ann@example.com'").await;
    let postgres = Postgres::start().await.unwrap();
    let database = &postgres.database;
    let url = postgres_server::url(postgres.proxy.address(), database, database);
    write_tenant(&directory, &format!("postgres.main.url = '{url}'"));
    write_sink(&directory, "postgres", "");
    let reader = postgres.connect().await.unwrap();
    let has_row = async |expected: Value| {
        // The table does not exist before the first commit.
        let found = reader
            .query_one("SELECT to_json(t)::text FROM t", &[])
            .await;
        found.is_ok_and(|row| row.get::<_, &str>(0).parse::<Value>().unwrap() == expected)
    };
    let mut host = directory.serve(&[]).unwrap();
    let old = json!({ "k": 1, "price": 10, "email": "ann@example.com" });
    host.until("the first row", async |_| has_row(old.clone()).await)
        .await;

    create(&directory, "green", "k int, cost int", "1, 20").await;
    let control = directory.kv.world.control().unwrap();
    control.swap_schemas("blue", "green").unwrap();
    let new = json!({ "k": 1, "price": null, "email": null, "cost": 20 });
    host.until("the cleared row", async |_| has_row(new.clone()).await)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn turbopuffer_gets_a_numeric_as_a_number_and_with_all_its_digits() {
    for form in ["", "source.typed_values = true"] {
        let directory = directory("turbopuffer", "k int, n numeric", "1, 9007199254740993").await;
        let world = &directory.kv.world;
        let url = world.turbopuffer.url();
        let grants = format!(
            "grants.http = ['{url}']\n\
             secrets.turbopuffer_api_key = {{ env = '{API_KEY_VARIABLE}', hosts = ['{url}'] }}"
        );
        write_tenant(&directory, &grants);
        let settings = format!("{form}\nsink = {{ base_url = '{url}', namespace = 'docs' }}");
        write_sink(&directory, "turbopuffer", &settings);
        let mut host = directory.serve(&[]).unwrap();
        host.until_logged("caught up").await;

        let query = json!({ "rank_by": ["id", "asc"], "limit": 9, "include_attributes": true });
        let first = async |namespace: &str| {
            let path = format!("{namespace}/query");
            crate::turbopuffer_targets::asked(world, "POST", &path, &query).await["rows"][0].take()
        };
        let control = first("docs-control").await;
        let document = first(control["active"].as_str().unwrap()).await;
        assert_eq!(document["n"], 9_007_199_254_740_992.0, "{form}");
        assert_eq!(document["mz_exact_n"], "9007199254740993", "{form}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_token_in_the_url_of_a_webhook_is_never_shown() {
    const TOKEN: &str = "3q7lm2v";
    let directory = directory("webhook", "k int", "1").await;
    let receiver = event_receiver::Server::start().await.unwrap();
    let working = format!("{}/catch/123456/{TOKEN}", receiver.url());
    // This server has no such path, so every delivery fails.
    let failing = format!("{}/catch/{TOKEN}", directory.kv.world.turbopuffer.url());
    let denied = format!("{}/other/{TOKEN}", receiver.url());
    write_tenant(
        &directory,
        &format!("grants.http = ['{working}', '{failing}']"),
    );
    let add_sink = |file: &str, url: &str| {
        let sink = format!(
            "component.file = 'builtin:webhook'\nsink.url = '{url}?key={TOKEN}'\n\
             source = {{ object = 'materialize.blue.t', key = ['k'] }}"
        );
        directory.write(file, &sink).unwrap();
    };
    add_sink("sinks/acme/working.toml", &working);
    let mut host = directory.serve(&[]).unwrap();
    host.until_logged("caught up").await;
    assert!(!receiver.received().is_empty());

    // This plan changes the URL of the sink.
    let tenant = std::fs::read_to_string(directory.path("tenants/acme.toml")).unwrap();
    directory
        .write("../new/tenants/acme.toml", &tenant)
        .unwrap();
    add_sink("../new/sinks/acme/working.toml", &failing);
    let live = directory.path("");
    let new = directory.path("../new");
    let plan = [
        "plan".as_ref(),
        "--config-dir".as_ref(),
        live.as_os_str(),
        "--from".as_ref(),
        new.as_os_str(),
    ];
    let plan = Host::start_with(&plan, live.parent().unwrap()).unwrap();
    let mut shown = plan.end(PATIENCE).await.unwrap().output;
    assert!(shown.contains("acme/working"), "{shown}");

    add_sink("sinks/acme/failing.toml", &failing);
    add_sink("sinks/acme/denied.toml", &denied);
    for sink in ["sink=acme/failing", "sink=acme/denied"] {
        let has_failed = |line: &str| line.contains(sink) && line.contains("code=");
        let is_logged = async |host: &Host| host.output().lines().any(has_failed);
        host.until("a failure", is_logged).await;
    }
    for words in ["sinks", "sinks --json"] {
        shown += &command(&directory, words).await;
    }
    host.terminate().unwrap();
    shown += &host.end(PATIENCE).await.unwrap().output;
    assert!(!shown.contains(TOKEN), "{shown}");
}
