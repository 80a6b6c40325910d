//! Plain views of constants, which the server reads at the maximum timestamp.

use super::scenario::{QUICK, ROWS, Scenario};

const CREATE: &str = "CREATE VIEW $a.k (id, v) AS VALUES (1, 'a'), (2, 'b')";
/// A sink that follows changes would not end, but wait for a replacement of the view.
const VIEW: &str = "source = { object = '$a.k', key = ['id'], on_schema_change = 'stop' }";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_view_of_constants_is_written_once() {
    let empty = "CREATE VIEW $a.k AS SELECT * FROM $a.t WHERE false";
    for (create, rows) in [(CREATE, ROWS), (empty, "")] {
        let s = Scenario::start().await;
        s.sql(create).await;
        s.configure(&[VIEW]);
        for command in ["run", "check", "run", "verify", "resnapshot --yes", "run"] {
            s.command(command, 0).await;
            assert_eq!(s.rows("k").await, rows, "{command}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_view_of_constants_resumes_and_is_repaired_beside_a_table() {
    let s = Scenario::start().await;
    s.sql(CREATE).await;
    let views =
        "source.views = [{ object = '$a.k', key = ['id'] }, { object = '$a.t', key = ['id'] }]";
    s.configure(&[views, QUICK]);
    s.run("k", ROWS).await.kill_9().unwrap();
    s.sql("DELETE FROM $a.t WHERE id = 1").await;
    let _host = s.run("t", "(2,b)").await;
    s.command("verify", 0).await;
    s.corrupt("k").await;
    s.command("verify --repair --yes", 0).await;
    assert_eq!(s.rows("k").await, ROWS);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_rejected_constant_is_replayed() {
    let s = Scenario::start().await;
    s.sql(CREATE).await;
    s.configure(&[VIEW, "sink.on_violation = 'reject'"]);
    s.in_target("CREATE TABLE k (id int PRIMARY KEY, v text CONSTRAINT no_a CHECK (v <> 'a'))")
        .await;
    s.command("run", 0).await;
    assert_eq!(s.rows("k").await, "(2,b)");
    s.in_target("ALTER TABLE k DROP CONSTRAINT no_a").await;
    s.command("dlq replay --all --yes", 0).await;
    assert_eq!(s.rows("k").await, ROWS);
}

mod simulated {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs PostgreSQL"]
    async fn a_large_view_of_constants_is_read_in_slices() {
        let (s, control) = Scenario::simulated().await;
        let rows: Vec<_> = (0..400).map(|id| format!("({id},{id})")).collect();
        s.sql(&format!(
            "CREATE VIEW $a.k (id, v) AS VALUES {}",
            rows.join(",")
        ))
        .await;
        control.set_max_result_size(Some(8192));
        s.configure(&[VIEW]);
        s.command("run", 0).await;
        assert_eq!(s.rows("k").await, rows.join(" "));
        s.command("verify", 0).await;
    }
}
