//! Deployments whose rows the target cannot hold.

use e2e::Directory;

use super::*;

const ROWS: usize = 40;
const FLOATS: &str = "k int, f float8";
const ACCEPT: &str = "on_rejected_snapshot = \"accept\"";

/// The values of rows whose keys begin at `first`, and which end with `rest`.
fn rows(first: usize, rest: &str) -> String {
    let rows = (first..first + ROWS).map(|key| format!("({key}, {rest})"));
    Vec::from_iter(rows).join(", ")
}

impl Deployed {
    /// A stopped sink with good rows, which rejects NaN. turbopuffer's sink does so by itself, and the
    /// other servers refuse it.
    async fn with_floats(kind: Kind) -> Self {
        let (mut sink, host) = Self::start(kind).await;
        stop(host).await;
        sink.swap(FLOATS, &rows(0, "1")).await;
        sink.command("run --once").await.assert_clean();
        if kind == Kind::Postgres {
            sink.config += "on_violation = 'reject'\n";
            sink.sql("ALTER TABLE t ADD CHECK (f <> 'NaN')").await;
        }
        sink
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn readers_keep_their_rows_until_the_loss_is_accepted() {
    for kind in BUILT_IN {
        // The same columns make turbopuffer and OpenSearch resync, and a new one makes them take a snapshot.
        for (columns, rows) in [
            (FLOATS, rows(0, "'NaN'")),
            (FLOATS, rows(100, "'NaN'")),
            ("k int, f float8, n int", rows(0, "'NaN', 1")),
        ] {
            let mut sink = Deployed::with_floats(kind).await;
            sink.swap(
                columns,
                &format!(
                    "(999{}), {rows}",
                    ", 1".repeat(columns.matches(',').count())
                ),
            )
            .await;
            for _ in 0..2 {
                let ended = sink.command("run --once").await;
                ended.assert(1, &["snapshot-rejected", "40 of the 41 rows", ACCEPT]);
                assert!(
                    sink.visible(None).await >= Some(ROWS),
                    "{kind:?}: {columns}"
                );
            }
            sink.config += ACCEPT;
            let host = sink.running().await;
            assert_eq!(sink.visible(None).await, Some(1), "{kind:?}: {columns}");
            host.kill_9().unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_corrected_deployment_needs_no_command_and_leaves_no_open_dead_letter() {
    for kind in BUILT_IN {
        let sink = Deployed::with_floats(kind).await;
        sink.swap(FLOATS, &rows(0, "'NaN'")).await;
        sink.command("run --once").await.assert(1, &[ACCEPT]);
        assert_eq!(sink.visible(None).await, Some(ROWS), "{kind:?}");
        sink.swap(FLOATS, &rows(5, "1")).await;
        let mut host = sink.running().await;
        sink.verified(&mut host).await;
        stop(host).await;
        let letters = sink.command("dlq list").await.assert_clean();
        let is_open = |line: &str| line.contains("  put  ") && !line.ends_with("(superseded)");
        assert!(!letters.lines().any(is_open), "{kind:?}: {letters}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_dead_letters_of_a_snapshot_that_was_given_up_do_not_fail_a_later_run() {
    for kind in BUILT_IN {
        let wider = "k int, f float8, n int";
        for (columns, values) in [(FLOATS, "1"), (wider, "1, 1")] {
            let sink = Deployed::with_floats(kind).await;
            sink.swap(wider, &rows(0, "'NaN', 1")).await;
            sink.command("run --once").await.assert(1, &[ACCEPT]);
            sink.swap(columns, &rows(0, values)).await;
            sink.command("run --once").await.assert_clean();
            assert_eq!(sink.visible(None).await, Some(ROWS), "{kind:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn serve_withholds_vectors_of_another_size_from_every_tenants_namespace() {
    let directory = Directory::new(0).await.unwrap();
    let world = &directory.kv.world;
    let url = world.turbopuffer.url();
    let tenant = format!(
        "sinks = 1\nobjects = ['materialize.blue.*']\nmaterialize.url = '{}'\ngrants.http = ['{url}']\n\
         secrets.turbopuffer_api_key = {{ env = '{}', hosts = ['{url}'] }}",
        world.url(),
        e2e::API_KEY_VARIABLE
    );
    directory.write("tenants/acme.toml", &tenant).unwrap();
    let sink = format!(
        "component.file = 'builtin:turbopuffer'\ncommit.idle_interval = '50ms'\n\
         source = {{ object = 'materialize.blue.t', key = ['k', 'shop'], on_schema_change = 'follow' }}\n\
         [sink]\nbase_url = '{url}'\nnamespace = 'docs-{{shop}}'\nvectors.v.dimensions = 3\n"
    );
    directory.write("sinks/acme/docs.toml", &sink).unwrap();
    for (schema, vector) in [("blue", "{1,2,3}"), ("green", "{1,2,3,4}")] {
        let rows = (0..300).map(|key| format!("({key}, {}, '{vector}')", key % 3));
        let statements = [
            format!("CREATE SCHEMA {schema}"),
            format!("CREATE TABLE {schema}.t (k int, shop int, v real[]) {HISTORY}"),
            format!(
                "INSERT INTO {schema}.t VALUES {}",
                Vec::from_iter(rows).join(", ")
            ),
        ];
        world
            .sql(&statements.each_ref().map(String::as_str))
            .await
            .unwrap();
    }
    let visible = async || {
        let request = reqwest::Client::new().get(format!("{url}/v1/namespaces?prefix=docs-"));
        let response = request.bearer_auth(e2e::API_KEY).send().await.unwrap();
        let listed: Value = response.json().await.unwrap();
        let mut documents = 0;
        for namespace in listed["namespaces"].as_array().unwrap() {
            let name = namespace["id"].as_str().unwrap();
            if name != "docs-control" {
                documents += world.target.documents(name, false).await.unwrap().len();
            }
        }
        documents
    };
    directory.seed_cache(&e2e::component().unwrap()).unwrap();
    let mut host = directory.serve(&[]).unwrap();
    host.until_logged("caught up").await;
    world
        .control()
        .unwrap()
        .swap_schemas("blue", "green")
        .unwrap();
    host.until_logged("would lose 300 of their 300 rows").await;
    assert_eq!(visible().await, 300);
    directory
        .write("sinks/acme/docs.toml", &(sink + ACCEPT))
        .unwrap();
    host.until("the accepted loss", async |_| visible().await == 0)
        .await;
}
