//! Resyncs from bucket digests, and slices by range. A small budget makes a megabyte a large view.

use super::scenario::{QUICK, Scenario, TABLE, stop};

const BUDGET: &str = "materialize.memory_budget = '1MiB'";
const COUNT: &str = "(SELECT count(*) FROM r)";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_restart_reads_only_the_buckets_that_differ() {
    let s = Scenario::start().await;
    s.sql("INSERT INTO $a.t SELECT g, repeat('x', 5000) FROM generate_series(10, 109) g")
        .await;
    s.sql(r#"CREATE TABLE $a.u (k text, n numeric(12,2), f float4, d date, z timestamptz, y bytea, j jsonb, a text[], m map[text=>int]);
        INSERT INTO $a.u VALUES ('a "b"', 1.50, 1e20, '2024-02-29', '2020-01-01 01:02:03.45+02', '\x00', '{"a": 1}', '{"a b",NULL}', '{a=>1,b=>2}')"#).await;
    let views =
        "source.views = [{ object = '$a.t', key = ['id'] }, { object = '$a.u', key = ['k'] }]";
    s.configure(&[TABLE, BUDGET]);
    let advice = s.command("check", 0).await;
    assert!(
        advice.contains("set source.on_history_loss = \"resync\""),
        "{advice}"
    );
    s.configure(&[views, QUICK, BUDGET, "source.on_history_loss = 'resync'"]);
    stop(s.run("(SELECT count(*) FROM t)", "(102)").await).await;
    s.sql("UPDATE $a.t SET v = NULL WHERE id = 1; DELETE FROM $a.t WHERE id = 2; INSERT INTO $a.t VALUES (3, '')").await;
    s.history_lost().await;
    let mut host = s
        .run("(SELECT * FROM t WHERE id < 10)", "(1,) (3,\"\")")
        .await;
    host.until_logged(".t buckets=3 ").await;
    host.until_logged(".u buckets=0 ").await;
    s.command("verify", 0).await;
}

/// Writes one part for each value of the first column. One value needs several slices.
async fn fill_in_order(s: &Scenario) {
    s.sql("CREATE TABLE $a.r (tenant text, id int NOT NULL, v text)")
        .await;
    for (tenant, rows) in [20, 20, 90, 20, 20, 20, 20, 20].into_iter().enumerate() {
        s.sql(&format!(
            r"INSERT INTO $a.r SELECT '{tenant} confidential''\', g, repeat('x', 5500) FROM generate_series(1, {rows}) g"
        )).await;
    }
    s.configure(&[
        "source = { object = '$a.r', key = ['id', 'tenant'] }",
        "sink.on_violation = 'reject'",
        QUICK,
        BUDGET,
    ]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_server_says_whether_ranges_save_a_scan() {
    let s = Scenario::start().await;
    fill_in_order(&s).await;
    let plan = s.command("check", 0).await;
    assert!(plan.contains("together they scan about"), "{plan}");
    let host = s.run(COUNT, "(230)").await;
    s.command("verify", 0).await;
    let log = stop(host).await;
    // A real server may have merged these small parts.
    assert!(
        log.contains("slicing by range") || log.contains("would skip too little"),
        "{log}"
    );
    assert!(!(plan + &log).contains("confidential"), "{log}");
}

mod simulated {
    use materialize_sim::Failure;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs PostgreSQL"]
    async fn ranges_keep_the_budget_and_yield_to_hashes_if_they_are_refused() {
        let (s, control) = Scenario::simulated().await;
        fill_in_order(&s).await;
        // A NULL is in no range of values.
        s.sql("INSERT INTO $a.r VALUES (NULL, 1, '')").await;
        let plan = s.command("check", 0).await;
        assert!(plan.contains("slices by range of \"tenant\""), "{plan}");
        let mut host = s.run(COUNT, "(231)").await;
        assert!(control.take_peak_buffered_bytes() <= 384 << 10);
        let is_split = |sql: &String| sql.contains("crc32") && sql.contains(">= '2 ");
        assert!(control.statements().iter().any(is_split));
        let splits = || {
            control
                .statements()
                .iter()
                .filter(|statement| is_split(statement))
                .count()
        };
        let before = splits();
        s.command("verify", 0).await;
        assert!(splits() > before, "`verify` has not read by range");
        let per_read = splits() - before;

        // Too many keys differ for a filtered read, so the repair reads the whole view.
        s.corrupt("r").await;
        let before = splits();
        s.command("verify --repair --yes", 0).await;
        assert!(
            splits() >= before + 3 * per_read,
            "the repair has not read by range"
        );

        let before = splits();
        let recorded = s.record("$a.r --key id,tenant").await;
        assert!(recorded.contains("recorded 231 rows"), "{recorded}");
        assert!(splits() > before, "`record` has not read by range");
        assert!(control.take_peak_buffered_bytes() <= 384 << 10);
        for refused in ["seahash", "FILTER PUSHDOWN", "IS NULL)) ENVELOPE"] {
            control.fail_statements(refused, Some(Failure::new("42601", "near 'confidential'")));
            s.corrupt("r").await;
            s.command("resnapshot --yes", 0).await;
            s.delivered(&mut host, COUNT, "(231)").await;
        }
        let log = stop(host).await;
        assert_eq!(log.matches("a read by range failed").count(), 3, "{log}");
        assert!(!log.contains("confidential"), "{log}");
    }
}
