//! Runs the scenarios in `conformance/suites/e2e/tests/it/stock`, against a real Materialize if one is named.

use anyhow::Result;

use crate::{guests, process, setup};

/// Runs the scenarios. Returns the reason if some of them had to be skipped.
pub fn test() -> Result<Option<&'static str>> {
    let is_set = |name| std::env::var_os(name).is_some();
    let mut command = process::cargo(&[
        "test",
        "--workspace",
        "--test",
        "end_to_end",
        "--",
        "stock::",
        "--include-ignored",
    ])?;
    let mut components = vec!["postgres".to_owned()];
    let mut skipped = None;
    if is_set("MATERIALIZE_TEST_URL") {
        println!("testing against the server at MATERIALIZE_TEST_URL");
        command.args(["--skip", "simulated::"]);
        if !is_set("MATERIALIZE_TEST_SYSTEM_URL") {
            command.args(["--skip", "flags::"]);
            skipped = Some("in part: scenarios that set flags need MATERIALIZE_TEST_SYSTEM_URL");
        }
    } else {
        println!("testing against the simulator; MATERIALIZE_TEST_URL names a real server");
        components.extend(["turbopuffer", "kv-rust", "events"].map(String::from));
    }
    setup::servers()?;
    guests::run(&components)?;
    process::run(&mut process::cargo(&[
        "build",
        "--workspace",
        "--bin",
        "mz-wasm-sink",
    ])?)?;
    process::run(&mut command)?;
    Ok(skipped)
}
