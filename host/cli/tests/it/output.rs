//! The version, and output whose reader has gone, or cannot be written.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::pipe;
use std::process::{Command, Stdio};

fn program(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mz-wasm-sink"));
    command.args(arguments).env_remove("RUST_LOG");
    command
}

/// A pipe that nobody reads.
fn gone() -> Stdio {
    let (reader, writer) = pipe().unwrap();
    drop(reader);
    writer.into()
}

#[test]
fn a_reader_that_has_seen_enough_ends_the_program_quietly() {
    for arguments in [["example-config"], ["--help"], ["--version"]] {
        let output = program(&arguments).stdout(gone()).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert!(output.stderr.is_empty(), "{output:?}");
    }
}

#[test]
fn an_error_that_nobody_reads_keeps_its_exit_code() {
    for format in ["text", "json"] {
        let run = ["run", "no-such.wasm", "--log-format", format];
        let status = program(&run).stderr(gone()).status().unwrap();
        assert_eq!(status.code(), Some(2));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn output_that_cannot_be_written_is_an_error() {
    let full = std::fs::File::create("/dev/full").unwrap();
    let output = program(&["example-config"]).stdout(full).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.starts_with("error[output]: cannot write"), "{text}");
}

#[test]
fn a_url_in_place_of_a_name_is_never_printed() {
    let database = "postgres://u:hunter2@h/d";
    let webhook = "https://h/hunter2";
    for (arguments, advice) in [
        (&["run", "postgres", database][..], "--to"),
        (&["run", "webhook", webhook], "--to"),
        (&["check", database], "--to"),
        (&["check", webhook], "--to"),
        (&["dlq", "list", database], "--server"),
        (&["tail", database, "orders"], "--url"),
        (&[database], "--to"),
    ] {
        let output = program(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(text.contains(advice) && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn the_version_names_the_release_and_the_commit() {
    let mut expected = format!("mz-wasm-sink {}", env!("CARGO_PKG_VERSION"));
    let head = Command::new("git")
        .args(["--git-dir=../../.git", "rev-parse", "HEAD"])
        .output();
    if let Some(named) = option_env!("MZ_WASM_SINK_COMMIT").filter(|commit| !commit.is_empty()) {
        expected += &format!(" ({named:.7})\n");
    } else if let Some(head) = head.ok().filter(|head| head.status.success()) {
        expected += &format!(" ({:.7})\n", String::from_utf8_lossy(&head.stdout));
    }
    let version = String::from_utf8(program(&["--version"]).output().unwrap().stdout).unwrap();
    assert!(version.starts_with(&expected), "{version}");
}
