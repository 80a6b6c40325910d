//! Responses that depend on the server's release or the session's variables.

use crate::support::{code, data, prepared, rows, server};

#[tokio::test]
async fn only_a_select_has_specific_sqlstates() {
    let server = server().await;
    let setup = [
        "CREATE TABLE t (k int)",
        "INSERT INTO t VALUES (0)",
        "CREATE MATERIALIZED VIEW m AS SELECT 1 / k AS v FROM t",
    ];
    let client = prepared(&server, &setup).await;
    server.control().set_max_result_size(Some(1));
    for (is_specific, expected) in [(false, ["XX000"; 3]), (true, ["22012", "53200", "XX000"])] {
        server.control().set_specific_sqlstates(is_specific);
        let statements = ["SELECT * FROM m", "SELECT * FROM t", "SUBSCRIBE m"];
        for (sql, expected) in statements.into_iter().zip(expected) {
            let error = code(&rows(&client, sql).await.unwrap_err());
            assert!(error.starts_with(expected), "{sql}: {error}");
        }
    }
}

#[tokio::test]
async fn floats_are_rounded_without_extra_digits() {
    let server = server().await;
    let setup = [
        "CREATE TABLE t (x float8)",
        "INSERT INTO t VALUES (0.30000000000000004)",
    ];
    let client = prepared(&server, &setup).await;
    for (digits, expected) in [(0, "0.3"), (3, "0.30000000000000004")] {
        let select = format!("SET extra_float_digits = {digits}; SELECT x FROM t");
        assert_eq!(
            rows(&client, &select).await.unwrap(),
            [[Some(expected.to_owned())]]
        );
        let fetch = "BEGIN; DECLARE c CURSOR FOR SUBSCRIBE t WITH (PROGRESS); FETCH 2 c; ROLLBACK";
        assert_eq!(
            data(&rows(&client, fetch).await.unwrap()),
            [["1", expected]]
        );
    }
}

#[tokio::test]
async fn a_time_keeps_nanoseconds_and_prints_microseconds() {
    let server = server().await;
    let setup = [
        "CREATE TABLE t (k time)",
        "INSERT INTO t VALUES ('01:02:03.123456789')",
    ];
    let client = prepared(&server, &setup).await;
    let printed = [[Some("01:02:03.123457".to_owned())]];
    assert_eq!(rows(&client, "SELECT k FROM t").await.unwrap(), printed);
    let by_text = "SELECT k FROM t WHERE k = '01:02:03.123457'";
    assert!(rows(&client, by_text).await.unwrap().is_empty());
}

#[tokio::test]
async fn intervals_and_arrays_have_the_spellings_of_either_release() {
    let server = server().await;
    let setup = [
        "CREATE TABLE t (i interval, a text[])",
        r#"INSERT INTO t VALUES ('1 month -1 days', '{"null","Null","NULL",NULL}')"#,
    ];
    let client = prepared(&server, &setup).await;
    for (is_new, expected) in [
        (
            false,
            ["1", "1 month -1 days", r#"{null,Null,"NULL",NULL}"#],
        ),
        (
            true,
            ["1", "1 mon -1 days", r#"{"null","Null","NULL",NULL}"#],
        ),
    ] {
        server.control().set_new_spellings(is_new);
        let fetch = "BEGIN; DECLARE c CURSOR FOR SUBSCRIBE t WITH (PROGRESS); FETCH 2 c; ROLLBACK";
        assert_eq!(data(&rows(&client, fetch).await.unwrap()), [expected]);
    }
}
