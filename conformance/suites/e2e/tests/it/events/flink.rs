//! Debezium events with typed values, and what Apache Flink's own parser reads from them.

use std::path::Path;
use std::process::Command;

use e2e::edited;
use serde_json::Value;

use super::{CHECKPOINT, Events};

const PACKAGE: &str = "apache-flink-libraries==2.3.0";

/// The type and a value in Materialize, its JSON, and the type and the value in Flink.
#[rustfmt::skip]
const COLUMNS: [[&str; 5]; 12] = [
    ["timestamptz", "2026-02-01 15:00:00.000001+00", r#""2026-02-01T15:00:00.000001Z""#, "TIMESTAMP_LTZ(6)", "2026-02-01T15:00:00.000001Z"],
    ["timestamp", "2026-02-01 15:00:01", r#""2026-02-01T15:00:01""#, "TIMESTAMP(6)", "2026-02-01T15:00:01"],
    ["date", "2026-02-01", r#""2026-02-01""#, "DATE", "2026-02-01"],
    ["time", "15:00:00.25", r#""15:00:00.25""#, "TIME(3)", "15:00:00.250"],
    ["text[]", r#"{"a b",NULL}"#, r#"["a b",null]"#, "ARRAY<STRING>", "[a b, null]"],
    ["bigint list", "{1,9007199254740993}", r#"[1,"9007199254740993"]"#, "ARRAY<BIGINT>", "[1, 9007199254740993]"],
    ["map[text=>int]", "{a=>1}", r#"{"a":1}"#, "MAP<STRING, INT>", "{a=1}"],
    ["bytea", r"\x00ff", r#""AP8=""#, "BYTES", "[0, -1]"],
    ["numeric", "12345678901234567890.5", r#""12345678901234567890.5""#, "DECIMAL(38, 1)", "12345678901234567890.5"],
    ["float8", "NaN", r#""NaN""#, "DOUBLE", "NaN"],
    ["jsonb", r#"{"a":[1]}"#, r#"{"a":[1]}"#, "STRING", r#"{"a":[1]}"#],
    ["jsonb", r#"{"a":true}"#, r#"{"a":true}"#, "ROW<a BOOLEAN>", "+I[true]"],
];

fn joined(part: impl Fn(usize, [&str; 5]) -> String) -> String {
    Vec::from_iter((0..).zip(COLUMNS).map(|(at, column)| part(at, column))).join(", ")
}

/// The events of inserting and deleting one row.
async fn debezium_events() -> Vec<String> {
    let mut events = e2e::simulated(Events::start("webhook")).await;
    let names = Vec::from_iter((0..COLUMNS.len()).map(|at| format!("c{at}")));
    let columns = names
        .iter()
        .zip(COLUMNS)
        .map(|(name, column)| (name.as_str(), column[0]));
    events.table = events.world.table(&Vec::from_iter(columns)).await.unwrap();
    let config = events.config("event_format = 'debezium'", CHECKPOINT);
    let mut host = events.host(&edited(
        &config,
        "[source]",
        "[source]\ntyped_values = true",
    ));
    events.committed(&mut host).await;
    let control = events.world.control().unwrap();
    for (diff, count) in [(1, 1), (-1, 2)] {
        let row = COLUMNS
            .iter()
            .map(|column| Some(column[1].into()))
            .collect();
        control
            .apply(&events.table.name, vec![(row, diff)])
            .unwrap();
        events
            .until(&mut host, "an event", |receiver| {
                receiver.received().len() == count
            })
            .await;
    }
    let received = events.receiver.received().into_iter();
    received
        .map(|request| String::from_utf8_lossy(&request.body).into())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn debezium_events_have_typed_rows() {
    let parse = |json: &str| serde_json::from_str::<Value>(json).unwrap();
    let row = parse(&format!(
        "{{{}}}",
        joined(|at, column| format!(r#""c{at}":{}"#, column[2]))
    ));
    let events = debezium_events().await;
    assert_eq!(parse(&events[0])["after"], row);
    assert_eq!(parse(&events[1])["before"], row);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a JDK, and downloads Flink"]
async fn slow_flink_reads_every_common_type() {
    let output = |command: &mut Command| {
        let output = command.output().expect("python3 and java on PATH");
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    };
    let flink = Path::new(env!("CARGO_TARGET_TMPDIR")).join(PACKAGE);
    if !flink.join("pyflink").exists() {
        let install = ["-m", "pip", "install", "--no-deps", PACKAGE, "--target"];
        output(Command::new("python3").args(install).arg(&flink));
    }
    let mut java = Command::new("java");
    java.arg("-cp").arg(flink.join("pyflink/lib/*"));
    java.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/events/ReadDebezium.java"));
    java.arg(format!(
        "ROW<{}>",
        joined(|at, column| format!("c{at} {}", column[3]))
    ));
    let row = joined(|_, column| column[4].into());
    assert_eq!(
        output(java.args(debezium_events().await)),
        format!("+I[{row}]\n-D[{row}]\n")
    );
}
