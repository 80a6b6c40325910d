//! Detects that a Python project with an SDK before 0.1.8 has not changed since its last build.
//!
//! Python SDKs before 0.1.8 do not cache an engine that includes the sink's code. Building one takes half a minute,
//! and gives other bytes each time, so an unchanged `deploy` would restart the sink.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use wasmparser::{Parser, Payload};

use crate::manifest;

/// The first SDK that caches every engine.
const CACHING_SDK: [u32; 3] = [0, 1, 8];

/// The custom section of a component whose code is attached to a shared engine.
const SCRIPT_SECTION: &str = "mz-sink-script";

/// Ends a cycle of symbolic links.
const MAX_DEPTH: usize = 32;

/// The names, sizes and modification times of the files that a build can read.
pub(crate) struct Inputs(DefaultHasher);

impl Inputs {
    /// Scans the project and the folders on Python's path. Returns `None` if there may be other inputs.
    pub(crate) fn scan(project: &Path, path: &[PathBuf]) -> Option<Self> {
        let mut inputs = Self(DefaultHasher::new());
        for entry in entries(project)?.iter().filter(|it| !is_run_time_file(it)) {
            inputs.add(entry, 0)?;
        }
        for folder in path.iter().filter(|it| it.exists() && *it != project) {
            inputs.add(folder, 0)?;
        }
        Some(inputs)
    }

    /// Whether `component` was built from exactly these inputs. Always false for a component with a
    /// script, whose build is quick.
    pub(crate) fn are_built(&self, project: &Path, component: &Path) -> bool {
        let recorded = fs::read_to_string(record_file(project)).ok();
        recorded.is_some() && recorded == self.fingerprint(component)
    }

    /// Records a build. If that fails, the next one is merely not skipped.
    pub(crate) fn record(&self, project: &Path, component: &Path) {
        let file = record_file(project);
        if let (Some(folder), Some(text)) = (file.parent(), self.fingerprint(component)) {
            let _ = fs::create_dir_all(folder).and_then(|()| fs::write(&file, text));
        }
    }

    fn fingerprint(&self, component: &Path) -> Option<String> {
        let bytes = fs::read(component).ok()?;
        let has_script = Parser::new(0).parse_all(&bytes).any(|payload| {
            matches!(payload, Ok(Payload::CustomSection(section)) if section.name() == SCRIPT_SECTION)
        });
        let mut all = self.0.clone();
        all.write(&bytes);
        (!has_script).then(|| format!("{:016x}\n", all.finish()))
    }

    fn add(&mut self, path: &Path, depth: usize) -> Option<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // The import hook of an editable package can load files from anywhere.
        if name.starts_with("__editable___") || depth > MAX_DEPTH {
            return None;
        }
        let metadata = fs::metadata(path).ok()?;
        if metadata.is_file() {
            (path, metadata.len(), metadata.modified().ok()?).hash(&mut self.0);
        } else if metadata.is_dir() && name != "__pycache__" {
            for entry in entries(path)? {
                self.add(&entry, depth + 1)?;
            }
        }
        Some(())
    }
}

/// Whether the project's `sdk` folder is older than [`CACHING_SDK`].
pub(crate) fn has_old_sdk(project: &Path) -> bool {
    let version = || -> Option<Vec<u32>> {
        let text = manifest::read(&project.join("sdk/pyproject.toml")).ok()?;
        let table = manifest::parse_toml(&text).ok()?;
        let numbers = table.get("project")?.get("version")?.as_str()?.split('.');
        numbers.map(|number| number.parse().ok()).collect()
    };
    version().is_some_and(|version| version[..] < CACHING_SDK[..])
}

fn entries(folder: &Path) -> Option<Vec<PathBuf>> {
    let paths = fs::read_dir(folder).ok()?.map(|it| Some(it.ok()?.path()));
    let mut paths: Vec<_> = paths.collect::<Option<_>>()?;
    paths.sort();
    Some(paths)
}

/// Whether an entry of the project's folder is its configuration, a component, a sink's state, or
/// belongs to a tool. The packages of `.venv` are on Python's path.
fn is_run_time_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_hidden_folder = name.starts_with('.') && path.is_dir();
    let is_state = name.contains(".checkpoint") || name.contains(".dead-letters.");
    name == "mz-wasm-sink.toml" || is_state || is_hidden_folder || name.ends_with(".wasm")
}

/// Projects already keep this folder out of git.
fn record_file(project: &Path) -> PathBuf {
    project.join("__pycache__/mz-sink-build")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_an_input_or_of_the_component_needs_a_build() {
        let project = tempfile::tempdir().expect("a folder");
        let packages = tempfile::tempdir().expect("a folder");
        let (project, path) = (project.path(), [packages.path().to_owned()]);
        let component = project.join("sink.wasm");
        fs::write(&component, "").expect("a file");
        let scan = || Inputs::scan(project, &path);
        assert!(!scan().expect("inputs").are_built(project, &component));
        for (file, needs_build) in [
            (project.join("mz-wasm-sink.toml"), false),
            (project.join("sink.checkpoint"), false),
            (project.join("sink.dead-letters.jsonl"), false),
            (project.join("sink.py"), true),
            (project.join("data.toml"), true),
            (project.join(".env"), true),
            (path[0].join("library.py"), true),
            (component.clone(), true),
        ] {
            scan().expect("inputs").record(project, &component);
            fs::write(&file, "changed").expect("a file");
            let is_built = scan().expect("inputs").are_built(project, &component);
            assert_eq!(is_built, !needs_build, "{file:?}");
        }
        let with_script = wat::parse_str(r#"(component (@custom "mz-sink-script" ""))"#);
        fs::write(&component, with_script.expect("a component")).expect("a file");
        scan().expect("inputs").record(project, &component);
        assert!(!scan().expect("inputs").are_built(project, &component));
        fs::write(path[0].join("__editable___a_finder.py"), "").expect("a file");
        assert!(scan().is_none());
    }

    #[test]
    fn later_sdks_always_run() {
        let project = tempfile::tempdir().expect("a folder");
        assert!(!has_old_sdk(project.path()));
        fs::create_dir(project.path().join("sdk")).expect("a folder");
        for (version, is_old) in [("0.1.7", true), ("0.1.8", false), ("0.1.10", false)] {
            let manifest = format!("project.version = '{version}'");
            fs::write(project.path().join("sdk/pyproject.toml"), manifest).expect("a file");
            assert_eq!(has_old_sdk(project.path()), is_old, "{version}");
        }
    }
}
