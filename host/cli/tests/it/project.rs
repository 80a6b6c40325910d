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

fn sink_component() -> Vec<u8> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../conformance/fixtures");
    std::fs::read(fixtures.join("compat/v0.1/kv-c.wasm")).unwrap()
}

/// A valid component that exports nothing, and so is no sink.
const EMPTY_COMPONENT: &[u8] = b"\0asm\x0d\0\x01\0";

/// A project whose compiler copies the file `input`.
fn copying_project() -> tempfile::TempDir {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("my-sink");
    std::fs::create_dir(&folder).unwrap();
    let config = "sink_id = 'a'\ncomponent = { file = 'my-sink.wasm', cache_dir = '../cache' }\n\
                  source.object = 'items'";
    std::fs::write(folder.join("mz-wasm-sink.toml"), config).unwrap();
    std::fs::write(folder.join("build.sh"), "cp input \"$1\"").unwrap();
    parent
}

/// Nothing listens there, so the command ends after its build.
const DEPLOY: [&str; 3] = ["deploy", "--socket", "absent.sock"];

#[test]
fn deploy_always_builds_unless_a_component_is_named() {
    let parent = copying_project();
    let folder = parent.path().join("my-sink");
    let component = folder.join("my-sink.wasm");
    // The second one has a custom section.
    for input in [
        sink_component(),
        [sink_component(), vec![0, 2, 1, b'2']].concat(),
    ] {
        std::fs::write(folder.join("input"), &input).unwrap();
        let output = run(&DEPLOY, &folder);
        assert!(std::fs::read(&component).unwrap() == input, "{output:?}");
    }

    let file = std::fs::File::open(&component).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    let output = run(&[&DEPLOY[..], &["my-sink.wasm"]].concat(), &folder);
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(
        text.starts_with("warning: my-sink.wasm is older than"),
        "{text}"
    );
}

#[test]
fn no_command_replaces_a_component_by_one_that_does_not_load() {
    let parent = copying_project();
    let folder = parent.path().join("my-sink");
    let component = folder.join("my-sink.wasm");
    std::fs::write(&component, sink_component()).unwrap();
    std::fs::write(folder.join("input"), EMPTY_COMPONENT).unwrap();
    for command in [&["build"][..], &["test"], &["dev"], &DEPLOY] {
        let output = run(command, &folder);
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{text}");
        assert!(text.contains("it does not export"), "{text}");
        assert!(
            std::fs::read(&component).unwrap() == sink_component(),
            "{text}"
        );
    }
    assert_eq!(folder.read_dir().unwrap().count(), 4);
}
