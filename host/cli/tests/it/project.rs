//! `new` and `build` in a folder. What they make is tested end to end elsewhere.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::{Command, Output};

fn run(arguments: &[&str], folder: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mz-wasm-sink"));
    command
        .args(arguments)
        .current_dir(folder)
        .output()
        .unwrap()
}

#[test]
fn new_in_the_current_folder_gives_the_project_its_name() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("my-sink");
    std::fs::create_dir(&folder).unwrap();
    let output = run(&["new", ".", "--lang", "javascript"], &folder);
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let expected = "Created my-sink, a sink in javascript. Next steps:\n\n  npm install\n";
    assert!(text.starts_with(expected), "{text}");
    let manifest = std::fs::read_to_string(folder.join("package.json")).unwrap();
    assert!(manifest.contains("\"name\": \"my-sink\""), "{manifest}");
}

#[test]
fn build_says_first_what_it_does() {
    let folder = tempfile::tempdir().unwrap();
    let output = run(&["build"], folder.path());
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.starts_with("building the sink in /"), "{text}");
    assert!(text.contains("error[build]: "), "{text}");
}
