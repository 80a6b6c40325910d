//! Sets the string of `--version`. `host/server` shares this script, as it does the source.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Names the commit in a build without git, such as that of the image.
const COMMIT_VARIABLE: &str = "MZ_WASM_SINK_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let named = env::var(COMMIT_VARIABLE)
        .ok()
        .filter(|value| !value.is_empty());
    let commit = named.or_else(packaged_commit).or_else(checked_out_commit);
    let suffix = commit
        .map(|commit| format!(" ({commit:.7})"))
        .unwrap_or_default();
    let version = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=MZ_WASM_SINK_VERSION={version}{suffix}");

    // A feature cannot select the server's part, because `--no-default-features` keeps every command.
    if env!("CARGO_PKG_NAME") == "mz-wasm-sink-server" {
        println!("cargo::rustc-cfg=server_only");
        println!("cargo::rustc-check-cfg=cfg(feature, values(\"opentelemetry\"))");
    }
}

/// The commit that `cargo package` has recorded.
fn packaged_commit() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, rest) = info.split_once("\"sha1\"")?;
    rest.split('"').nth(1).map(String::from)
}

fn checked_out_commit() -> Option<String> {
    // An unpacked archive may lie inside an unrelated repository.
    if !Path::new("../../.git").exists() {
        return None;
    }
    for name in ["HEAD", "logs/HEAD"] {
        let path = rev_parse(&["--git-path", name])?;
        // A missing file would count as changed in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    rev_parse(&["HEAD"])
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.arg("rev-parse").args(arguments).output().ok()?;
    let line = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| line.trim().into())
}
