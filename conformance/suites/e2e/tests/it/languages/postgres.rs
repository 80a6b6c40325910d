//! The bindings for PostgreSQL in C, Go and Python, with a real server.

use e2e::{PATIENCE, Postgres, edited};

const CREATE: &str =
    "CREATE TABLE probe (id int PRIMARY KEY, b bool, i bigint, f float8, t text, y bytea)";

/// Row 1 has parameters of every type, and row 2 the same values after they were selected. Row 3 is
/// copied, and row 4 has the sum of the counts that the sink saw. Row 5 is rolled back.
const ROWS: [&str; 4] = [
    r#"(1,t,9007199254740993,1.5,é,"\\x00ff")"#,
    r#"(2,t,9007199254740993,1.5,é,"\\x00ff")"#,
    "(3,f,-1,0,copied,)",
    "(4,,6,,,)",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn each_sdk_runs_statements_and_reports_errors() {
    for component in ["trouble-c", "trouble-go", "trouble-python"] {
        let database = postgres_server::database().await.unwrap();
        let postgres = Postgres::with(&database, component).await.unwrap();
        let table = postgres.world.table(&[("k", "int")]).await.unwrap();
        let client = postgres.connect().await.unwrap();
        client.batch_execute(CREATE).await.unwrap();
        let config = postgres.config(&[&table]).unwrap();
        let config = format!("{config}in = \"write\"\ntrouble = \"postgres\"\n");

        let unnamed = edited(&config, "[postgres.main]", "[postgres.other]");
        let host = postgres.host_with(&unnamed).unwrap();
        let ended = host.end(PATIENCE).await.unwrap();
        ended.assert(1, &["postgres-denied", "postgres.main"]);

        let host = postgres.host_with(&config).unwrap();
        let ended = host.end(PATIENCE).await.unwrap();
        ended.assert(1, &["sqlstate-23505", "probe_pkey"]);
        let select = "SELECT probe::text FROM probe ORDER BY id";
        let rows = client.query(select, &[]).await.unwrap();
        let rows: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        assert_eq!(rows, ROWS, "{component}");
    }
}
