//! Plain views and queries as sources.

use e2e::Host;

use super::relay::Outage;
use super::scenario::{QUICK, ROWS, Scenario, exits, outlast_retention, stop};

const STOP: &str = "source.on_schema_change = 'stop'";

/// Materialize proves its key.
const LATEST: &str = "SELECT id, max(v) AS v FROM $a.t GROUP BY id";

fn query(sql: &str) -> String {
    format!("source.name = 'q'\nsource.query = '''{sql}'''")
}

impl Scenario {
    /// Waits for a commit that the hold of a new worker protects.
    async fn advanced(&self, host: &mut Host) {
        let frontier = self.checkpoint("frontier").await;
        host.until("a commit", async |_| {
            self.checkpoint("frontier").await > frontier + 2
        })
        .await;
    }

    /// Changes `$a.t` while the subscription is cut, and expects `rows` without a snapshot.
    async fn resumes(&self, host: &mut Host, table: &str, rows: &str) {
        self.advanced(host).await;
        let generation = self.checkpoint("generation").await;
        self.source.cut(Outage::Subscriptions).await;
        self.sql("DELETE FROM $a.t WHERE id = 1; INSERT INTO $a.t VALUES (3, 'c')")
            .await;
        outlast_retention().await;
        self.source.restore();
        self.delivered(host, table, rows).await;
        let now = self.checkpoint("generation").await;
        assert_eq!(now, generation, "{}", host.output());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_view_resumes_and_outlives_its_index_and_a_restart_of_the_server() {
    let s = Scenario::start().await;
    s.sql(&format!("CREATE VIEW $b.v AS {LATEST}")).await;
    s.configure(&["source.object = '$b.v'", QUICK]);
    let output = s.command("check", 0).await;
    assert!(output.contains("computes it again"), "{output}");
    assert!(!output.contains("ALTER VIEW"), "{output}");
    let mut host = s.run("v", ROWS).await;
    s.resumes(&mut host, "v", "(2,b) (3,c)").await;

    for (change, outage, v) in [
        ("CREATE INDEX i ON $b.v (id)", Outage::Subscriptions, "x"),
        ("SELECT 1", Outage::All, "y"),
        ("DROP INDEX $b.i", Outage::Subscriptions, "z"),
    ] {
        s.sql(change).await;
        s.source.cut(outage).await;
        s.sql(&format!("UPDATE $a.t SET v = '{v}'")).await;
        s.source.restore();
        s.delivered(&mut host, "v", &format!("(2,{v}) (3,{v})"))
            .await;
    }
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_indexed_view_resumes_and_a_new_definition_is_a_schema_change() {
    let s = Scenario::start().await;
    s.sql(&format!(
        "CREATE VIEW $b.v AS {LATEST}; CREATE DEFAULT INDEX ON $b.v"
    ))
    .await;
    s.configure(&["source.object = '$b.v'", QUICK, STOP]);
    let mut host = s.run("v", ROWS).await;
    s.resumes(&mut host, "v", "(2,b) (3,c)").await;
    host.kill_9().unwrap();

    s.sql("DROP VIEW $b.v; CREATE VIEW $b.v AS SELECT id, max(v) AS v FROM $a.t WHERE id > 2 GROUP BY id")
        .await;
    let output = s.command("run", 1).await;
    assert!(output.contains("error[object-replaced]"), "{output}");
    s.configure(&["source.object = '$b.v'", QUICK]);
    s.run("v", "(3,c)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_query_resumes_and_stops_at_a_swap_or_an_edit_until_it_may_follow() {
    let s = Scenario::start().await;
    s.table("$b.t", "(7, 'green'), (8, 'green')").await;
    let first = query(&format!("{LATEST} -- a comment ) at the end"));
    s.configure(&[&first, QUICK, STOP]);
    s.command("check", 0).await;
    let mut host = s.run("q", ROWS).await;
    s.resumes(&mut host, "q", "(2,b) (3,c)").await;
    s.command("verify", 0).await;

    s.sql("ALTER SCHEMA $a SWAP WITH $b").await;
    let output = exits(host, 1).await;
    assert!(output.contains("source.query is not the query"), "{output}");
    assert_eq!(s.rows("q").await, "(2,b) (3,c)");
    s.command("resnapshot --yes", 0).await;
    stop(s.run("q", "(7,green) (8,green)").await).await;

    let edited = query("SELECT id, max(v) AS v, count(*) AS n FROM $a.t WHERE id <> 7 GROUP BY id");
    s.configure(&[&edited, QUICK, STOP]);
    let output = s.command("run", 1).await;
    assert!(output.contains("error[schema-mismatch]"), "{output}");
    s.configure(&[&edited, QUICK]);
    let mut host = s.run("q", "(8,green,1)").await;
    s.sql("DROP TABLE $a.t CASCADE").await;
    host.until_logged("waiting for another object").await;
    s.table("$a.t", "(9, 'new')").await;
    s.delivered(&mut host, "q", "(9,new,1)").await;
    stop(host).await;
    s.command("retire --yes", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn anything_but_one_select_of_objects_is_refused() {
    let s = Scenario::start().await;
    for (sql, code, expected) in [
        ("SELECT id FROM $a.t; DROP TABLE $a.t", 2, "semicolon"),
        ("DELETE FROM $a.t", 1, "error[bad-query]"),
        ("SELECT id FROM $a.t) AS OF 1 --", 1, "error[bad-query]"),
        ("SELECT id FROM $a.t WHERE v = 'a ", 1, "error[bad-query]"),
        ("SELECT id FROM $a.missing", 1, "error[unknown-object]"),
        ("VALUES (1)", 1, "reads no object"),
    ] {
        s.configure(&[&query(sql), "source.key = ['id']"]);
        let output = s.command("run", code).await;
        assert!(output.contains(expected), "{sql}: {output}");
    }
    s.configure(&[&query(&format!("{LATEST};"))]);
    s.run("q", ROWS).await;
}

mod simulated {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs PostgreSQL"]
    async fn a_large_query_is_read_in_slices_and_its_key_is_watched() {
        let (s, control) = Scenario::simulated().await;
        control.set_max_result_size(Some(256 << 10));
        s.sql("INSERT INTO $a.t SELECT g, repeat('x', 5000) FROM generate_series(3, 100) g")
            .await;
        let key = "source.key = ['id']";
        s.configure(&[&query("SELECT id, v FROM $a.t WHERE id > 1"), key, QUICK]);
        let count = "(SELECT count(*) FROM q)";
        let mut host = s.run(count, "(99)").await;
        let statements = control.statements();
        assert!(statements.iter().any(|sql| sql.contains("crc32")));
        s.sql("INSERT INTO $a.t VALUES (2, 'twice')").await;
        s.sql("DELETE FROM $a.t WHERE v = 'twice'; INSERT INTO $a.t VALUES (101, 'new')")
            .await;
        s.delivered(&mut host, count, "(100)").await;
        s.command("verify", 0).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs PostgreSQL"]
    async fn one_hold_covers_two_schemas_and_reads_only_one() {
        let (s, control) = Scenario::simulated().await;
        s.table("$b.u", "(1, 'a')").await;
        let views =
            "source.views = [{ object = '$a.t', key = 'id' }, { object = '$b.u', key = 'id' }]";
        s.configure(&[views, QUICK]);
        let mut host = s.run("t", ROWS).await;
        s.resumes(&mut host, "t", "(2,b) (3,c)").await;
        let cheap = s.expand(
            "SELECT mz_now() FROM materialize.$a.t WHERE true OR EXISTS (SELECT FROM materialize.$b.u) LIMIT 1",
        );
        let statements = control.statements();
        assert!(statements.iter().any(|sql| sql.replace('"', "") == cheap));
    }
}
