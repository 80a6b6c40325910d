//! Leap seconds, session defaults, and views that compute errors.

use super::scenario::{QUICK, Scenario, exits};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn second_60_rolls_over_as_in_postgresql() {
    let s = Scenario::start().await;
    s.sql("CREATE TABLE $a.leap (id int NOT NULL, a time, b timestamp, c timestamptz)")
        .await;
    let row = |id: u32, time: &str| {
        format!(
            "({id}, '{time}'::time, '2016-12-31 {time}'::timestamp, '2016-12-31 {time}+00'::timestamptz)"
        )
    };
    let first = row(1, "23:59:60");
    let second = row(2, "12:00:60");
    s.sql(&format!("INSERT INTO $a.leap VALUES {first}")).await;
    s.configure(&["source = { object = '$a.leap', key = ['id'] }"]);
    // PostgreSQL itself says what the literals mean.
    let mut host = s
        .run("leap", &s.rows(&format!("(VALUES {first})")).await)
        .await;
    s.sql(&format!("INSERT INTO $a.leap VALUES {second}")).await;
    let expected = s.rows(&format!("(VALUES {first}, {second})")).await;
    s.delivered(&mut host, "leap", &expected).await;
    s.command("verify", 0).await;
}

const VIEW: &str = "source.object = '$a.m'\nsource.key = ['id']";
const BREAK: &str = "INSERT INTO $a.t VALUES (0, 'z')";
const FIX: &str = "DELETE FROM $a.t WHERE id <= 1";

async fn create_view(s: &Scenario, options: &str) {
    s.sql(&format!(
        "CREATE MATERIALIZED VIEW $a.m {options} AS SELECT id, 10 / id AS v FROM $a.t"
    ))
    .await;
}

pub async fn waits_for_the_view(s: &Scenario, options: &str) {
    create_view(s, options).await;
    s.configure(&[VIEW, QUICK, "source.on_view_error = 'wait'"]);
    let mut host = s.run("m", "(1,10) (2,5)").await;
    s.sql(BREAK).await;
    host.until_logged("division by zero").await;
    assert_eq!(s.rows("m").await, "(1,10) (2,5)");
    s.sql(FIX).await;
    s.delivered(&mut host, "m", "(2,5)").await;

    // It also waits if it is started while the view is failing.
    host.kill_9().unwrap();
    s.sql(BREAK).await;
    let mut host = s.spawn("run");
    host.until_logged("division by zero").await;
    s.sql("UPDATE $a.t SET id = 5 WHERE id = 0").await;
    s.delivered(&mut host, "m", "(2,5) (5,2)").await;
    s.command("verify", 0).await;
}

pub async fn stalls_until_resnapshot(s: &Scenario, options: &str) {
    create_view(s, options).await;
    s.configure(&[VIEW, "source.on_view_error = 'stop'"]);
    let host = s.run("m", "(1,10) (2,5)").await;
    s.sql(BREAK).await;
    let output = exits(host, 1).await;
    assert!(output.contains("mz-wasm-sink resnapshot"), "{output}");
    s.sql(FIX).await;
    s.command("resnapshot --yes", 0).await;
    s.sql("INSERT INTO $a.t VALUES (5, 'e')").await;
    s.run("m", "(2,5) (5,2)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_sink_can_wait_until_its_view_recovers() {
    waits_for_the_view(&Scenario::start().await, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_view_error_stalls_and_names_the_command_that_recovers() {
    stalls_until_resnapshot(&Scenario::start().await, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_view_error_names_its_kind_and_a_query_but_no_value() {
    let s = Scenario::start().await;
    s.sql("UPDATE $a.t SET v = '7'; CREATE MATERIALIZED VIEW $a.m AS SELECT id, v::int AS v FROM $a.t").await;
    s.configure(&[VIEW, "source.on_view_error = 'stop'"]);
    let host = s.run("m", "(1,7) (2,7)").await;
    s.sql("INSERT INTO $a.t VALUES (3, 'confidential')").await;
    let run = exits(host, 1).await;
    let check = s.spawn("check").end(e2e::PATIENCE).await.unwrap().output;
    for output in [run, check, s.command("verify", 3).await] {
        assert!(output.contains("syntax for type integer"), "{output}");
        assert!(output.contains("`SELECT * FROM "), "{output}");
        assert!(!output.contains("confidential"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn session_defaults_neither_hide_a_new_table_nor_round_floats() {
    let s = Scenario::start().await;
    s.configure_with(
        Some("--transaction_isolation=serializable --extra_float_digits=0"),
        &["source = { object = '$a.f', key = ['id'] }"],
    );
    s.sql("CREATE TABLE $a.f (id int NOT NULL, x float8); INSERT INTO $a.f VALUES (1, 0.30000000000000004)").await;
    s.run("f", "(1,0.30000000000000004)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn values_verify_in_whichever_way_the_server_spells_them() {
    let s = Scenario::start().await;
    s.sql(
        r#"CREATE TABLE $a.s (id int NOT NULL, i interval, a text[]);
        INSERT INTO $a.s VALUES (1, '2 months', '{"null"}')"#,
    )
    .await;
    s.configure(&["source = { object = '$a.s', key = ['id'] }"]);
    let _host = s.run("s", r#"(1,"2 mons","{""null""}")"#).await;
    s.command("verify", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_key_finds_its_row_in_whichever_way_the_server_spells_it() {
    let s = Scenario::start().await;
    s.sql(
        r#"CREATE TABLE $a.s (k text[] NOT NULL, v int);
        INSERT INTO $a.s VALUES ('{"null"}', 1), ('{a}', 2)"#,
    )
    .await;
    s.configure(&["source = { object = '$a.s', key = ['k'] }"]);
    let mut host = s.run("s", r#"({a},2) ("{""null""}",1)"#).await;
    s.command("verify", 0).await;
    s.sql("DELETE FROM $a.s WHERE v = 1").await;
    s.delivered(&mut host, "s", "({a},2)").await;
}
