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

#[test]
fn deploy_rebuilds_a_stale_project_unless_a_component_is_named() {
    let parent = tempfile::tempdir().unwrap();
    let created = run(&["new", "my-sink", "--lang", "wit"], parent.path());
    assert!(created.status.success(), "{created:?}");
    let folder = parent.path().join("my-sink");
    std::fs::write(folder.join("build.sh"), "#!/bin/sh\nexit 1\n").unwrap();
    let config = "sink_id = 'a'\ncomponent.file = 'my-sink.wasm'\n";
    std::fs::write(folder.join("mz-wasm-sink.toml"), config).unwrap();
    let component = std::fs::File::create(folder.join("my-sink.wasm")).unwrap();
    component.set_modified(std::time::UNIX_EPOCH).unwrap();

    let output = run(&["deploy"], &folder);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(
        text.starts_with("rebuilding my-sink.wasm, because"),
        "{text}"
    );
    assert!(text.contains("error[build]: "), "{text}");

    // The missing file ends the command before it looks for a server.
    let output = run(&["deploy", "my-sink.wasm", "-c", "missing.toml"], &folder);
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(
        text.starts_with("warning: my-sink.wasm is older than"),
        "{text}"
    );
}
