//! The PostgreSQL capability, used by a real guest on a real server.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::batch::SinkError;
use mz_sink_http::HttpClient;
use mz_sink_postgres::{PostgresClient, PostgresOptions, PostgresTarget};
use mz_sink_sandbox::{Limits, PluginOptions, PluginSink, SinkComponent};
use postgres_server::{Cluster, Options, PASSWORD, PgBouncer, PoolMode, database};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{capabilities, default_engine, view};

/// A URL that can change while the client is in use.
type Url = Arc<Mutex<String>>;

const PATIENCE: Duration = Duration::from_secs(20);

fn client(url: &Url, statement_timeout: Duration) -> PostgresClient {
    let url = url.clone();
    let names = Names {
        url: "postgres.main.url".into(),
        password: "postgres.main.password_secret".into(),
    };
    PostgresClient::new(PostgresOptions {
        targets: vec![PostgresTarget {
            name: "main".into(),
            connect: Arc::new(move || {
                let url = url.lock().unwrap_or_else(PoisonError::into_inner);
                ConnectOptions::parse(names.clone(), &url, None).map_err(|error| error.message())
            }),
            statement_timeout,
            lock_timeout: Duration::from_secs(1),
            idle_timeout: Duration::from_secs(60),
        }],
        transactions: 2,
        result_bytes: 1 << 20,
    })
}

/// A client with one URL and a long timeout.
fn to(url: String) -> PostgresClient {
    client(&Arc::new(Mutex::new(url)), PATIENCE)
}

/// Runs the steps in one call of the guest, and returns what it tells of each.
async fn steps(client: &PostgresClient, steps: Value) -> Vec<Value> {
    let test = std::env::current_exe().expect("a path");
    let target = test.ancestors().nth(3).expect("a target folder");
    let file: PathBuf = target.join("guests/statements.wasm");
    assert!(file.exists(), "run `cargo xtask guests` first");
    let engine = default_engine();
    let mut sink = PluginSink::new(
        SinkComponent::load(&engine, &file).expect("a sink"),
        PluginOptions {
            limits: Limits::default(),
            capabilities: capabilities(HttpClient::deny_all(), client.clone()),
            sink_id: "test".into(),
            config_json: json!({ "connection": "main", "steps": steps }).to_string(),
        },
    );
    match sink.open(&[view()]).await {
        Err(SinkError::Permanent(told)) if told.code == "told" => {
            serde_json::from_str(&told.message.to_string()).expect("JSON")
        }
        other => panic!("the guest has not told anything: {other:?}"),
    }
}

fn run(statements: &[&str]) -> Value {
    let statements = statements.iter().map(|sql| json!([sql, []]));
    json!({ "run": statements.collect::<Value>() })
}

async fn count(client: &tokio_postgres::Client, sql: &str) -> i64 {
    client.query_one(sql, &[]).await.expect("a row").get(0)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn parameters_and_results_keep_their_values_and_statements_their_order() {
    let database = database().await.expect("a database");
    let told = steps(
        &to(database.url()),
        json!([
            "begin",
            run(&["CREATE TABLE t (a int, b numeric, c date, d bytea, e bool, f float8, g int[])"]),
            { "run": [
                ["INSERT INTO t VALUES ($1, $2, $3, $4, $5, $6, $7)",
                    [7, "123456789012345678901234567890.5", "2026-01-31", [0, 255], true, 0.1, "{1,2}"]],
                ["INSERT INTO t (a) VALUES ($1), ($2)", [null, "8"]],
                ["UPDATE t SET a = a + 1 WHERE a IS NOT NULL", []],
                ["SELECT a, b::text, c::text, d, e, f, g::text, '{\"x\": 1}'::jsonb FROM t ORDER BY a", []],
            ] },
            "commit",
            { "alone": ["SELECT count(*) FROM t WHERE a = $1", [8]] },
        ]),
    )
    .await;
    assert_eq!(told[2][0]["affected"], 1);
    assert_eq!(told[2][1]["affected"], 2);
    assert_eq!(told[2][2]["affected"], 2);
    let first = json!([
        8,
        "123456789012345678901234567890.5",
        "2026-01-31",
        [0, 255],
        true,
        0.1,
        "{1,2}",
        "{\"x\": 1}"
    ]);
    assert_eq!(told[2][3]["rows"][0], first);
    assert_eq!(told[2][3]["rows"][1][0], 9);
    assert_eq!(told[2][3]["rows"][2][0], Value::Null);
    assert_eq!(told[3], "committed");
    assert_eq!(told[4]["rows"], json!([[1]]));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn what_is_not_committed_is_rolled_back() {
    let database = database().await.expect("a database");
    let admin = database.connect().await.expect("a connection");
    admin
        .batch_execute("CREATE TABLE t (a int PRIMARY KEY)")
        .await
        .expect("a table");
    let client = to(database.url());
    let insert = |row: u8| run(&[&format!("INSERT INTO t VALUES ({row})")]);
    // Dropped, rolled back, replaced by another transaction, and left open at the end of the call.
    let all = json!([
        "begin",
        insert(1),
        "drop",
        "begin",
        insert(2),
        "rollback",
        "begin",
        insert(3),
        "begin",
        insert(4),
    ]);
    let told = steps(&client, all).await;
    assert!(
        told.iter().all(|told| told.get("lost").is_none()),
        "{told:?}"
    );
    // The locks of an open transaction would make this wait.
    let all = json!([
        "begin",
        run(&["INSERT INTO t VALUES (1), (2), (3), (4)"]),
        "commit"
    ]);
    assert_eq!(steps(&client, all).await[2], "committed");
    assert_eq!(count(&admin, "SELECT count(*) FROM t").await, 4);
}

/// The connection ends while the server carries out what may be the last statement.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn what_may_have_been_committed_is_told_apart_from_what_was_not() {
    let database = database().await.expect("a database");
    let admin = database.connect().await.expect("a connection");
    let table = "CREATE TABLE t (a int);
        CREATE FUNCTION cut() RETURNS trigger LANGUAGE plpgsql AS
        $$ BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER cut AFTER INSERT ON t DEFERRABLE INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION cut()";
    admin.batch_execute(table).await.expect("a table");
    let insert = "INSERT INTO t VALUES (1)";
    let told = steps(
        &to(database.url()),
        json!([
            "begin",
            run(&[insert]),
            "commit",
            { "alone": [insert, []] },
            "begin",
            run(&[insert, "SET CONSTRAINTS ALL IMMEDIATE"]),
        ]),
    )
    .await;
    for (step, kind) in [(2, "unknown"), (3, "unknown"), (5, "lost")] {
        assert!(told[step][kind].is_string(), "{step}: {told:?}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_commit_after_an_error_is_refused_and_a_savepoint_helps() {
    let database = database().await.expect("a database");
    let told = steps(
        &to(database.url()),
        json!([
            "begin",
            run(&["CREATE TABLE t (a int CONSTRAINT small CHECK (a < 10))"]),
            "commit",
            "begin",
            run(&["INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (10)", "SELECT 1"]),
            "commit",
            "begin",
            run(&["INSERT INTO t VALUES (2)", "SAVEPOINT s", "INSERT INTO t VALUES (10)"]),
            run(&["ROLLBACK TO s", "INSERT INTO t VALUES (3)"]),
            "commit",
            { "alone": ["SELECT array_agg(a)::text FROM t", []] },
        ]),
    )
    .await;
    assert_eq!(told[4]["refused"], "23514");
    assert_eq!(told[4]["constraint"], "small");
    assert_eq!(told[5]["refused"], "25P02");
    assert_eq!(told[9], "committed");
    assert_eq!(told[10]["rows"], json!([["{2,3}"]]));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn rows_are_copied_in_pieces_that_end_anywhere() {
    let database = database().await.expect("a database");
    let rows: String = (0..20_000)
        .map(|row| format!("{row}\tnumber {row}\n"))
        .collect();
    let pieces: Vec<_> = rows
        .as_bytes()
        .chunks(70_001)
        .map(String::from_utf8_lossy)
        .collect();
    let copy = |finish: bool, pieces: Value| {
        json!({
            "copy": { "sql": "COPY t FROM STDIN", "pieces": pieces, "finish": finish }
        })
    };
    let told = steps(
        &to(database.url()),
        json!([
            "begin", run(&["CREATE TABLE t (a int, b text)"]), copy(true, json!(pieces)), "commit",
            "begin", copy(false, json!(["1\tx\n"])), run(&["SELECT 1"]), "rollback",
            "begin", copy(true, json!(["1\tx\ty\n"])), "commit",
            { "alone": ["SELECT count(*), sum(a), max(b) FROM t", []] },
        ]),
    )
    .await;
    assert_eq!(told[2], 20_000);
    // The server refuses everything after a copy that was given up.
    assert_eq!(
        (&told[5], &told[6]["refused"]),
        (&json!("dropped"), &json!("25P02"))
    );
    assert_eq!(
        (&told[9]["refused"], &told[10]["refused"]),
        (&json!("22P04"), &json!("25P02"))
    );
    assert_eq!(
        told[11]["rows"],
        json!([[20_000, 199_990_000, "number 9999"]])
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn limits_and_mistakes_are_told_with_what_to_do() {
    let database = database().await.expect("a database");
    let client = to(database.url());
    let told = steps(
        &client,
        json!([
            { "run": [["SELECT 1", []]] },
            { "alone": ["SELECT 1.5", []] },
            { "alone": ["SELECT $1::int", ["my secret value"]] },
            { "alone": ["SELECT repeat('x', 2000000)", []] },
            "begin", run(&["SELECT repeat('x', 2000000)"]), run(&["SELECT 1"]),
            { "alone": ["SELECT 1", []] },
            { "alone": ["DO $$ BEGIN RAISE 'my secret value'; END $$", []] },
        ]),
    )
    .await;
    assert!(
        told[0]["invalid"]
            .as_str()
            .expect("a text")
            .contains("begun")
    );
    assert!(
        told[1]["invalid"]
            .as_str()
            .expect("a text")
            .contains("numeric: cast it to text")
    );
    assert_eq!(told[2]["refused"], "22P02");
    assert!(!told[2].to_string().contains("my secret value"));
    for told in [&told[3], &told[5]] {
        let text = told["limit"].as_str().expect("a text");
        assert!(text.contains("`limits.postgres_result`"), "{text}");
    }
    assert!(
        told[6]["invalid"]
            .as_str()
            .expect("a text")
            .contains("has ended")
    );
    assert_eq!(told[7]["affected"], 1);
    assert_eq!(told[8]["refused"], "P0001");
    assert!(!told[8].to_string().contains("my secret value"));

    let none = steps(&PostgresClient::deny_all(), json!(["begin"])).await;
    let text = none[0]["denied"].as_str().expect("a text");
    assert!(text.contains("[postgres.main]"), "{text}");
}

/// Passes connections on to a server. Returns its address, and how many bytes the server has sent.
async fn counted(server: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let received = Arc::new(AtomicUsize::new(0));
    let count = received.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(server).await.expect("the server");
            let (mut from_client, mut to_client) = client.into_split();
            let (mut from_server, mut to_server) = server.into_split();
            tokio::spawn(async move { copy(&mut from_client, &mut to_server).await });
            let count = count.clone();
            tokio::spawn(async move {
                let mut some = vec![0; 64 << 10];
                while let Ok(read @ 1..) = from_server.read(&mut some).await {
                    count.fetch_add(read, Ordering::Relaxed);
                    if to_client.write_all(&some[..read]).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    (address, received)
}

/// The server would send almost a gigabyte in one row.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_row_that_is_too_long_is_refused_before_it_is_received() {
    let database = database().await.expect("a database");
    let (address, received) = counted(database.cluster().address()).await;
    let url = postgres_server::url(address, database.name(), database.name());
    let long = "SELECT repeat('x', 900000000)";
    // A busy server needs long to make the row.
    let patience = Duration::from_secs(180);
    let told = steps(
        &client(&Arc::new(Mutex::new(url)), patience),
        json!(["begin", run(&[long]), { "alone": [long, []] }, { "alone": ["SELECT 1", []] }]),
    )
    .await;
    for told in &told[1..3] {
        let text = told["limit"].as_str().expect("a text");
        assert!(text.contains("`limits.postgres_result`"), "{text}");
    }
    assert_eq!(told[3]["affected"], 1);
    // The buffers of the sockets hold a few megabytes of each row.
    let received = received.load(Ordering::Relaxed);
    assert!(received < 16 << 20, "{received} bytes");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_statement_that_takes_too_long_is_stopped_on_the_server() {
    let database = database().await.expect("a database");
    let url = Arc::new(Mutex::new(database.url()));
    let client = client(&url, Duration::from_millis(300));
    let told = steps(
        &client,
        json!([
            "begin", run(&["SELECT pg_sleep(600)"]), run(&["SELECT 1"]),
            { "alone": ["SELECT pg_sleep(600)", []] },
        ]),
    )
    .await;
    let text = told[1]["lost"].as_str().expect("a text");
    assert!(text.contains("postgres.main.statement_timeout"), "{text}");
    assert!(told[2]["invalid"].is_string());
    assert!(told[3]["unknown"].is_string());
    let admin = database.connect_as_superuser().await.expect("a connection");
    let sleeping = "SELECT count(*) FROM pg_stat_activity
                    WHERE datname = current_database() AND query LIKE '%pg_sleep(600)%'
                      AND pid <> pg_backend_pid()";
    test_wait::until("the end of the statement", async || {
        count(&admin, sleeping).await == 0
    })
    .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn connections_are_made_anew_after_a_restart_and_with_a_new_password() {
    let mut cluster = Cluster::start(Options::default()).await.expect("a server");
    let (name, address) = {
        let database = cluster.database().await.expect("a database");
        (database.name().to_owned(), cluster.address())
    };
    let url = Arc::new(Mutex::new(cluster.url(&name, &name)));
    let client = client(&url, PATIENCE);
    let one = || json!(["begin", run(&["SELECT 1"]), "commit", { "alone": ["SELECT 1", []] }]);
    let works = |told: &[Value]| told[2] == "committed" && told[3]["affected"] == 1;
    assert!(works(&steps(&client, one()).await));
    cluster.restart().await.expect("a restart");
    assert!(works(&steps(&client, one()).await));

    let admin = cluster.connect().await.expect("a connection");
    let rotate = format!("ALTER ROLE {name} PASSWORD 'another-one'");
    admin.batch_execute(&rotate).await.expect("a new password");
    *url.lock().expect("no panic") = format!("postgres://{name}:another-one@{address}/{name}");
    cluster.restart().await.expect("a restart");
    assert!(works(&steps(&client, one()).await));

    *url.lock().expect("no panic") = format!("postgres://{name}:{PASSWORD}@{address}/{name}");
    cluster.restart().await.expect("a restart");
    let told = steps(&client, one()).await;
    // The connection has worked before, so the password may just be changing.
    let text = told[0]["lost"].as_str().expect("a text");
    assert!(
        text.contains("check the user in postgres.main.url"),
        "{text}"
    );
    assert!(!text.contains(PASSWORD));
    let told = steps(&to(cluster.url(&name, &name)), one()).await;
    assert_eq!(told[0]["refused"], "28P01");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_pooler_may_change_the_connection_after_each_transaction() {
    let cluster = Cluster::start(Options::default()).await.expect("a server");
    let database = cluster.database().await.expect("a database");
    let pooler = PgBouncer::start(&cluster, PoolMode::Transaction)
        .await
        .expect("a pooler");
    let copy =
        json!({ "copy": { "sql": "COPY t FROM STDIN", "pieces": ["1\n2\n"], "finish": true } });
    let all = json!([
        "begin", run(&["CREATE TABLE IF NOT EXISTS t (a int)"]), copy, copy, "commit",
        "begin", copy, run(&["SELECT 1", "SELECT 2"]), "commit",
        { "alone": ["SELECT count(*) FROM t", []] },
    ]);
    let clients: Vec<_> = (0..3)
        .map(|_| to(pooler.url(database.name(), database.name())))
        .collect();
    for round in 1..=2 {
        for (at, client) in clients.iter().enumerate() {
            let told = steps(client, all.clone()).await;
            assert_eq!(told[8], "committed", "{told:?}");
            let rows = 6 * (clients.len() * (round - 1) + at + 1);
            assert_eq!(told[9]["rows"], json!([[rows]]));
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_timeout_of_a_role_does_not_apply_to_a_statement_outside_of_a_transaction() {
    let database = database().await.expect("a database");
    let admin = database.connect().await.expect("a connection");
    let name = database.name();
    let setup = format!("CREATE TABLE t (a int); ALTER ROLE {name} SET statement_timeout = '1s'");
    admin.batch_execute(&setup).await.expect("a timeout");
    let told = steps(
        &to(database.url()),
        json!([
            { "alone": ["INSERT INTO t SELECT 1 FROM pg_sleep(1.1)", []] },
            { "alone": ["VACUUM t", []] },
            "begin", run(&["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"]), "commit",
        ]),
    )
    .await;
    assert_eq!(told[1]["affected"], 0, "{told:?}");
    assert_eq!(told[4], "committed", "{told:?}");
    assert_eq!(count(&admin, "SELECT count(*) FROM t").await, 1);
}
