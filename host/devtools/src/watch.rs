//! Tests again whenever a file of the project changes.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use mz_sink_runtime::Failure;
use notify::{EventKind, RecursiveMode, Watcher as _};

/// Several files are often written together.
const DEBOUNCE: Duration = Duration::from_millis(300);

/// What tools write into a project while it is built and tested.
const GENERATED: [&str; 8] = [
    "target",
    "node_modules",
    ".venv",
    "__pycache__",
    "dist",
    "build",
    ".git",
    "sdk",
];

/// Calls `test` now and after each change of a source file.
///
/// # Errors
/// When `folder` cannot be watched.
pub fn watch(folder: &Path, mut test: impl FnMut()) -> Result<(), Failure> {
    if !folder.is_dir() {
        return Err(Failure::usage("arguments", "--watch rebuilds a project")
            .advise("specify its directory instead of a component"));
    }
    let failed = |error: notify::Error| Failure::failed("watch", error.to_string());
    // Some platforms report canonical paths, whichever path is watched.
    let folder = folder
        .canonicalize()
        .map_err(|error| failed(error.into()))?;
    let project = folder.clone();
    let (changed, changes) = mpsc::channel();
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        let is_source = |event: &notify::Event| {
            !matches!(event.kind, EventKind::Access(_))
                && event.paths.iter().any(|path| is_source(&project, path))
        };
        if event.is_ok_and(|event| is_source(&event)) {
            // The program ends if nobody listens.
            let _ = changed.send(());
        }
    })
    .map_err(failed)?;
    watcher
        .watch(&folder, RecursiveMode::Recursive)
        .map_err(failed)?;
    loop {
        test();
        if changes.recv().is_err() {
            return Ok(());
        }
        while changes.recv_timeout(DEBOUNCE).is_ok() {}
    }
}

/// Whether the file is not a build output of `project`, which may itself be in a folder such as `build`.
fn is_source(project: &Path, path: &Path) -> bool {
    let path = path.strip_prefix(project).unwrap_or(path);
    let is_made = |part: &std::ffi::OsStr| GENERATED.iter().any(|made| part == *made);
    let is_component = path.extension().is_some_and(|extension| {
        ["wasm", "partial", "lock"]
            .iter()
            .any(|made| extension == *made)
    });
    !is_component && !path.iter().any(is_made)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_build_writes_starts_no_other_build() {
        for project in ["/p", "/build/p", "/home/sdk"].map(Path::new) {
            for source in ["src/lib.rs", "mz-wasm-sink.toml"] {
                assert!(is_source(project, &project.join(source)), "{project:?}");
            }
            for made in [
                "p.wasm",
                "target/debug/x",
                "Cargo.lock",
                "node_modules/a.js",
            ] {
                assert!(!is_source(project, &project.join(made)), "{made}");
            }
        }
    }
}
