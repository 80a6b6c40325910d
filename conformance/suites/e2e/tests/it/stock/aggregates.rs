//! Totals and NULL groups, with the keys that Materialize proves.

use super::scenario::{QUICK, Scenario, stop};

const TOTAL: &str = "SELECT sum(id) AS total FROM $a.t";

/// The rows of the three tables, without the constant key of the total.
const ALL: &str = "(SELECT 't' || concat(total) AS line FROM total UNION ALL SELECT concat('o', v, n) FROM one \
                   UNION ALL SELECT concat_ws('-', a, b, c, n) FROM three)";

async fn create_views(s: &Scenario, schema: &str) {
    let views = format!(
        "CREATE MATERIALIZED VIEW $a.total AS {TOTAL};
         CREATE MATERIALIZED VIEW $a.one AS SELECT v, count(*) AS n FROM $a.t GROUP BY v;
         CREATE TABLE $a.u (a int, b text, c int);
         CREATE MATERIALIZED VIEW $a.three AS SELECT a, b, c, count(*) AS n FROM $a.u GROUP BY a, b, c"
    );
    s.sql(&views.replace("$a", schema)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn totals_and_null_groups_last_through_a_kill_lost_history_a_swap_and_a_repair() {
    let s = Scenario::start().await;
    create_views(&s, "$a").await;
    s.configure(&[
        "source.views = [{ object = '$a.total' }, { object = '$a.one' }, { object = '$a.three' }]",
        "source.refollow = true",
        QUICK,
    ]);
    let mut host = s.run(ALL, "(oa1) (ob1) (t3)").await;
    s.sql("DELETE FROM $a.t; INSERT INTO $a.u VALUES (7, NULL, 8), (NULL, NULL, NULL)")
        .await;
    s.delivered(&mut host, ALL, "(1) (7-8-1) (t)").await;
    s.command("verify", 0).await;

    host.kill_9().unwrap();
    s.sql("INSERT INTO $a.t VALUES (5, NULL); DELETE FROM $a.u WHERE a = 7")
        .await;
    s.sql("INSERT INTO $a.u VALUES (NULL, NULL, NULL), (NULL, 'x', 9)")
        .await;
    s.history_lost().await;
    let mut host = s.run(ALL, "(2) (o1) (t5) (x-9-1)").await;

    s.table("$b.t", "(1, NULL), (6, NULL)").await;
    create_views(&s, "$b").await;
    s.sql("INSERT INTO $b.u VALUES (NULL, 'x', 9); ALTER SCHEMA $a SWAP WITH $b")
        .await;
    let rows = "(o2) (t7) (x-9-1)";
    s.delivered(&mut host, ALL, rows).await;
    s.in_target("UPDATE total SET total = 0; DELETE FROM one; UPDATE three SET b = NULL")
        .await;
    s.command("verify --repair --yes", 0).await;
    assert_eq!(s.rows(ALL).await, rows);
    for command in ["verify", "check"] {
        s.command(command, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_total_that_has_started_with_its_value_as_the_key_keeps_it_until_the_key_is_set() {
    let s = Scenario::start().await;
    s.sql(&format!("CREATE MATERIALIZED VIEW $a.m AS {TOTAL}"))
        .await;
    s.configure(&["source = { object = '$a.m', key = ['total'] }", QUICK]);
    s.command("run --once", 0).await;

    s.configure(&["source.object = '$a.m'", QUICK]);
    s.sql("DELETE FROM $a.t WHERE id = 1").await;
    let host = s.run("m", "(2)").await;
    s.command("verify", 0).await;
    stop(host).await;
    for command in ["check", "resnapshot --yes", "run --once"] {
        s.command(command, 0).await;
    }
    assert_eq!(s.rows("m").await, "(2)");

    s.configure(&[
        "source = { object = '$a.m', key = ['mz_singleton'] }",
        QUICK,
    ]);
    for command in ["resnapshot --yes", "run --once"] {
        s.command(command, 0).await;
    }
    assert_eq!(s.rows("m").await, "(2,1)");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_constant_key_that_is_not_proved_is_watched() {
    let s = Scenario::start().await;
    s.sql("DELETE FROM $a.t WHERE id = 2").await;
    s.configure(&[
        "source = { object = '$a.t', key = ['mz_singleton'], key_check = 'watch' }",
        QUICK,
    ]);
    let mut host = s.run("t", "(1,a,1)").await;
    s.sql("INSERT INTO $a.t VALUES (2, 'b')").await;
    s.sql("DELETE FROM $a.t WHERE id = 1").await;
    s.delivered(&mut host, "t", "(2,b,1)").await;
}
