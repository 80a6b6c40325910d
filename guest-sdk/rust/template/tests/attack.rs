//! Runs the component through the host's fault-injection tests. Running `mz-wasm-sink test`
//! directly is quicker, and can repeat a single test.

use std::process::Command;

#[test]
fn the_sink_survives_every_fault() {
    let attack = Command::new("mz-wasm-sink").arg("test").output();
    let attack = attack.expect("mz-wasm-sink must be installed");
    let stdout = String::from_utf8_lossy(&attack.stdout);
    let stderr = String::from_utf8_lossy(&attack.stderr);
    assert!(attack.status.success(), "{stdout}{stderr}");
}
