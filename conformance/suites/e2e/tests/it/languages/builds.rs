//! A command uses the sources as they are saved, and keeps a working component if they fail.
//!
//! These checks take the projects of other tests, which have their packages and engines already.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use e2e::{Ended, Host};

use super::projects::BUILD;

/// Runs a command in the project, and returns the component afterwards.
async fn run(project: &Path, line: &str) -> (Ended, Vec<u8>) {
    let words: Vec<_> = line.split(' ').map(OsStr::new).collect();
    let folder = e2e::folder().unwrap();
    let host = Host::start_from(project, &words, folder.path(), &[]).unwrap();
    let ended = host.end(BUILD).await.unwrap();
    (ended, fs::read(project.join("my-sink.wasm")).unwrap())
}

/// Returns what `deploy` would upload. It looks for its server only after the build.
async fn deployed(project: &Path) -> Vec<u8> {
    let (ended, component) = run(project, "deploy --socket absent.sock").await;
    assert!(ended.error().contains("absent.sock"), "{}", ended.output);
    component
}

/// The sink's source file, a data file, and the code that makes the data a part of the component.
fn data_import(language: &str) -> (&'static str, &'static str, &'static str) {
    let in_javascript = "import data from './data.json' with { type: 'json' };\n\
                         Object.assign(globalThis, { data });";
    match language {
        "javascript" => ("src/sink.js", "src/data.json", in_javascript),
        "typescript" => ("src/sink.ts", "src/data.json", in_javascript),
        "python" => (
            "sink.py",
            "data.json",
            "import pathlib\nDATA = pathlib.Path(__file__).with_name('data.json').read_text()",
        ),
        "rust" => (
            "src/lib.rs",
            "src/data.json",
            "#[unsafe(no_mangle)] extern \"C\" fn data() -> u32 { include!(\"data.json\") }",
        ),
        "c" => (
            "src/sink.c",
            "src/data.json",
            "__attribute__((export_name(\"data\"))) int data(void) { return\n#include \"data.json\"\n; }",
        ),
        "go" => (
            "data.go",
            "data.json",
            "package main\nimport _ \"embed\"\n//go:embed data.json\nvar data string\n\
             func init() { if data[0] == 0 { panic(data) } }",
        ),
        other => panic!("no data import for {other}"),
    }
}

/// An edit to a data file changes what is deployed, and equal sources give an equal component.
pub(super) async fn follows_its_sources(project: &Path, language: &str) {
    let (source, data, import) = data_import(language);
    let source = project.join(source);
    let data = project.join(data);
    let good = fs::read_to_string(&source).ok();
    let text = format!("{}\n{import}\n", good.as_deref().unwrap_or_default());
    fs::write(&source, text).unwrap();
    let mut components = Vec::new();
    for value in ["1", "2", "1"] {
        fs::write(&data, value).unwrap();
        components.push(deployed(project).await);
    }
    assert!(components[0] != components[1], "the edit is ignored");
    assert!(components[0] == components[2], "equal sources differ");
    fs::remove_file(data).unwrap();
    match good {
        Some(good) => fs::write(source, good).unwrap(),
        None => fs::remove_file(source).unwrap(),
    }
    match language {
        "python" => {
            let failures = [
                "open('sink.py')",
                "import sys; assert sys.platform != 'wasi'",
            ];
            keeps_its_component(project, "sink.py", &failures).await;
            uses_its_sdk_folder(project, "sdk/src/mz_sink/build.py", "exit('newer')").await;
        }
        "javascript" | "typescript" => {
            keeps_its_component(project, data_import(language).0, &["JSON.parse('{');"]).await;
            uses_its_sdk_folder(project, "sdk/build/engine.js", "throw 'newer';").await;
        }
        _ => {}
    }
}

/// Top-level code that fails in the sandbox fails the build, and leaves the component as it is.
async fn keeps_its_component(project: &Path, source: &str, failures: &[&str]) {
    let before = fs::read(project.join("my-sink.wasm")).unwrap();
    let good = fs::read_to_string(project.join(source)).unwrap();
    for failure in failures {
        fs::write(project.join(source), format!("{good}\n{failure}\n")).unwrap();
        let (ended, after) = run(project, "test --only snapshot").await;
        assert_eq!(ended.code, Some(2), "{}", ended.output);
        assert!(
            ended.output.contains(&format!("{source}:")),
            "{}",
            ended.output
        );
        assert!(after == before, "{failure} has replaced the component");
    }
    fs::write(project.join(source), good).unwrap();
}

/// A changed `sdk` folder takes effect without installing the packages again.
async fn uses_its_sdk_folder(project: &Path, file: &str, failure: &str) {
    let good = fs::read_to_string(project.join(file)).unwrap();
    let at = good.rfind("\nif __name__").unwrap_or(good.len());
    fs::write(project.join(file), format!("{}\n{failure}\n", &good[..at])).unwrap();
    let (ended, _) = run(project, "build").await;
    fs::write(project.join(file), good).unwrap();
    assert_eq!(ended.code, Some(2), "{}", ended.output);
    assert!(ended.output.contains("newer"), "{}", ended.output);
}
