//! Faults that other consumers and sinks have had. Each test has the smallest input that shows the
//! fault. `FAULTS.md` in this crate lists the tests for each kind of fault.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod values;
mod workers;

use std::path::Path;

#[test]
fn every_test_that_the_list_of_faults_names_is_there() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut sources = String::new();
    for folder in ["conformance", "guest-sdk", "host", "sinks"] {
        read(&here.join("../../..").join(folder), &mut sources);
    }
    let list = std::fs::read_to_string(here.join("FAULTS.md")).unwrap();
    let rows = list.lines().filter(|line| line.starts_with("| ")).skip(2);
    let mut named = 0;
    for row in rows {
        let answer = row.split(" | ").nth(1).unwrap();
        // The names of tests are in backquotes. Other text says why a fault cannot happen.
        for name in answer.split('`').skip(1).step_by(2) {
            assert!(
                sources.contains(&format!("fn {name}(")),
                "no test {name}: {row}"
            );
            named += 1;
        }
    }
    assert!(named > 40, "only {named} tests are named");
}

/// Adds every Rust file of this repository below a folder.
fn read(folder: &Path, sources: &mut String) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() && !path.is_symlink() {
            if !["node_modules", "target"].contains(&&*name) && !name.starts_with('.') {
                read(&path, sources);
            }
        } else if name.ends_with(".rs") {
            *sources += &std::fs::read_to_string(path).unwrap();
        }
    }
}
