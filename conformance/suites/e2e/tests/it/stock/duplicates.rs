//! Duplicated keys: which row the target has, keys with nanoseconds, and reloads.

use super::scenario::{QUICK, ROWS, Scenario, TABLE, stop};

/// Inserts the ids from 1 to `count`.
async fn insert(s: &Scenario, count: usize, value: &str) {
    let rows: Vec<_> = (1..=count).map(|id| format!("({id}, '{value}')")).collect();
    s.sql(&format!("INSERT INTO $a.t VALUES {}", rows.join(", ")))
        .await;
}

/// A relation with the number of rows of each value in the target.
const COUNTS: &str = "(SELECT v, count(*) FROM t GROUP BY v)";

async fn letters(s: &Scenario) -> usize {
    let listed = s.command("dlq list --json", 0).await;
    listed.matches("key-violation").count()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_target_has_a_row_that_the_view_still_has() {
    let s = Scenario::start().await;
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", ROWS).await;
    for (change, rows) in [
        (
            "INSERT INTO $a.t VALUES (1, 'A'), (3, 'c')",
            "(1,a) (2,b) (3,c)",
        ),
        ("UPDATE $a.t SET v = 'x' WHERE v = 'a'", "(1,A) (2,b) (3,c)"),
        ("UPDATE $a.t SET v = 'y' WHERE id = 1", "(1,y) (2,b) (3,c)"),
        (
            "INSERT INTO $a.t VALUES (4, 'e'), (4, 'd')",
            "(1,y) (2,b) (3,c) (4,d)",
        ),
    ] {
        s.sql(change).await;
        s.delivered(&mut host, "t", rows).await;
    }
    stop(host).await;
    s.sql("UPDATE $a.t SET v = 'z' WHERE id = 1").await;
    s.history_lost().await;
    let mut host = s.run("t", "(1,z) (2,b) (3,c) (4,d)").await;
    assert_eq!(letters(&s).await, 2);
    s.sql("DELETE FROM $a.t WHERE id = 1 OR v = 'd'").await;
    s.delivered(&mut host, "t", "(2,b) (3,c) (4,e)").await;
    assert_eq!(letters(&s).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_rejected_row_of_a_duplicated_key_has_a_dead_letter() {
    let s = Scenario::start().await;
    s.configure(&[TABLE, QUICK, "sink.on_violation = 'reject'"]);
    let mut host = s.run("t", ROWS).await;
    s.in_target("ALTER TABLE t ADD CHECK (v <> 'A')").await;
    s.sql("INSERT INTO $a.t VALUES (1, 'A')").await;
    s.sql("UPDATE $a.t SET v = 'x' WHERE v = 'a'").await;
    s.delivered(&mut host, "t", "(2,b)").await;
    let listed = s.command("dlq list --json", 0).await;
    assert!(listed.contains("refused-by-database"), "{listed}");
    assert_eq!(letters(&s).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_key_with_nanoseconds_is_identified_by_its_text() {
    let s = Scenario::start().await;
    let insert =
        |nanos: u32, v: &str| format!("INSERT INTO $a.n VALUES ('01:02:03.123456{nanos}', '{v}')");
    s.sql("CREATE TABLE $a.n (k time NOT NULL, v text)").await;
    s.sql(&insert(789, "a")).await;
    s.configure(&[QUICK, "source = { object = '$a.n', key = ['k'] }"]);
    let mut host = s.run("n", "(01:02:03.123457,a)").await;
    for (change, value) in [
        (insert(789, "b") + "; DELETE FROM $a.n WHERE v = 'a'", "b"),
        // Another key on the server, but the same in the target.
        (insert(790, "c") + "; DELETE FROM $a.n WHERE v = 'b'", "c"),
        (
            "UPDATE $a.n SET k = '01:02:03.123456788', v = 'd'".into(),
            "d",
        ),
        (
            "UPDATE $a.n SET k = '01:02:03.123456791', v = 'e'".into(),
            "e",
        ),
    ] {
        s.sql(&change).await;
        s.delivered(&mut host, "n", &format!("(01:02:03.123457,{value})"))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_reload_is_summarised_in_the_log() {
    let s = Scenario::start().await;
    s.sql("DELETE FROM $a.t").await;
    insert(&s, 3000, "old").await;
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run(COUNTS, "(old,3000)").await;
    insert(&s, 3000, "new").await;
    host.until_logged("3000 keys have several rows").await;
    assert_eq!(letters(&s).await, 3000);
    s.sql("DELETE FROM $a.t WHERE v = 'old'").await;
    s.delivered(&mut host, COUNTS, "(new,3000)").await;
    assert_eq!(letters(&s).await, 0);
    let output = stop(host).await;
    assert!(!output.contains("a row was not delivered"), "{output}");
}

mod simulated {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs PostgreSQL"]
    async fn a_reload_takes_one_scan_and_too_many_duplicates_are_waited_out() {
        let (s, control) = Scenario::simulated().await;
        s.sql("DELETE FROM $a.t").await;
        insert(&s, 500, "a").await;
        s.configure(&[TABLE, QUICK]);
        let mut host = s.spawn_with_short_timers();
        s.delivered(&mut host, COUNTS, "(a,500)").await;
        insert(&s, 500, "b").await;
        s.sql("DELETE FROM $a.t WHERE v = 'a'").await;
        s.delivered(&mut host, COUNTS, "(b,500)").await;
        let is_scan = |sql: &String| sql.starts_with("SELECT * ");
        assert_eq!(control.statements().into_iter().filter(is_scan).count(), 1);

        // Now the duplicated keys alone are more than the server sends at once.
        control.set_max_result_size(Some(8 << 10));
        control.kill_connections();
        insert(&s, 500, "c").await;
        host.until("three attempts", async |host| {
            host.output().matches("exceed 64 MiB").count() >= 3
        })
        .await;
        // A sink counts as stuck once it has failed for a while.
        host.until("a stuck sink", async |_| {
            let status = s.worker_status().await;
            status.contains(r#""stuck":{"code":"failing""#)
        })
        .await;
        let status = s.worker_status().await;
        assert!(status.contains(r#""is_ready":false"#), "{status}");
        assert!(status.contains(r#""code":"key-violation""#), "{status}");
        assert_eq!(s.rows(COUNTS).await, "(b,500)");
        // One key stays duplicated in the snapshot, which is now streamed.
        s.sql("DELETE FROM $a.t WHERE v = 'b' AND id > 1").await;
        s.delivered(&mut host, COUNTS, "(b,1) (c,499)").await;
        host.until("a ready sink", async |_| {
            s.worker_status().await.contains(r#""is_ready":true"#)
        })
        .await;
    }
}
