//! Runs the commands of `[test]`, which prepare, read and clean a target.

use std::io::Write as _;
use std::process::{Command, Stdio};

use mz_sink_core::types::{ColumnType, View};
use serde_json::{Value, json};

/// Runs a program with this input, and returns what it prints.
///
/// # Errors
/// When it cannot be started, or fails. What it says about that goes to standard error.
pub(crate) async fn run(command: &[String], input: Vec<u8>) -> Result<String, String> {
    let (program, arguments) = command.split_first().ok_or("names no program")?;
    let mut process = Command::new(program);
    process.args(arguments).stdin(Stdio::piped());
    process.stdout(Stdio::piped()).stderr(Stdio::inherit());
    let program = program.clone();
    let ran = tokio::task::spawn_blocking(move || {
        let mut child = process.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A program need not read it.
            let _ = stdin.write_all(&input);
        }
        child.wait_with_output()
    });
    let ran = ran.await.map_err(|error| error.to_string())?;
    let ran = ran.map_err(|error| format!("{program}: {error}"))?;
    if !ran.status.success() {
        return Err(format!("{program} exited with {}", ran.status));
    }
    Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
}

/// Runs a program with views as its input.
///
/// # Errors
/// As [`run`].
pub(crate) async fn run_with_views(command: &[String], views: &[View]) -> Result<(), String> {
    let views = views.iter().map(described).collect::<Vec<_>>();
    run(command, json!(views).to_string().into_bytes())
        .await
        .map(drop)
}

/// Runs a program with views as its input, each with the `records` that the program should create.
///
/// # Errors
/// As [`run`].
pub(crate) async fn run_with_records(
    command: &[String],
    views: &[(View, Value)],
) -> Result<(), String> {
    let views = views.iter().map(|(view, records)| {
        let mut described = described(view);
        described["records"] = records.clone();
        described
    });
    let input = Value::from_iter(views).to_string();
    run(command, input.into_bytes()).await.map(drop)
}

fn described(view: &View) -> Value {
    let columns = view.columns.iter().map(|column| {
            json!({ "name": column.name, "type": sql(&column.ty), "nullable": column.nullable })
        });
    let key = view.key.iter().map(|at| &view.columns[*at].name);
    json!({
        "name": view.name,
        "key": key.collect::<Vec<_>>(),
        "columns": columns.collect::<Vec<_>>(),
    })
}

/// The type as PostgreSQL and Materialize write it.
fn sql(ty: &ColumnType) -> &str {
    match ty {
        ColumnType::Timestamp => "timestamp",
        ColumnType::TimestampTz => "timestamptz",
        _ => ty.sql_name(),
    }
}
