//! Detects that a Python project has not changed since its last build. The tools of the other
//! languages do that themselves.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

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

    /// Whether `component` was built from exactly these inputs.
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
        let mut all = Self(self.0.clone());
        all.add(component, 0)?;
        Some(format!("{:016x}\n", all.0.finish()))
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

fn entries(folder: &Path) -> Option<Vec<PathBuf>> {
    let paths = fs::read_dir(folder).ok()?.map(|it| Some(it.ok()?.path()));
    let mut paths: Vec<_> = paths.collect::<Option<_>>()?;
    paths.sort();
    Some(paths)
}

/// Whether an entry of the project's folder is a configuration, a component, a sink's state or hidden.
fn is_run_time_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_config = name.ends_with(".toml") && name != "pyproject.toml";
    let is_state = name.contains(".checkpoint") || name.contains(".dead-letters.");
    is_config || is_state || name.starts_with('.') || name.ends_with(".wasm")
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
            (project.join("pyproject.toml"), true),
            (path[0].join("library.py"), true),
            (component.clone(), true),
        ] {
            scan().expect("inputs").record(project, &component);
            fs::write(&file, "changed").expect("a file");
            let is_built = scan().expect("inputs").are_built(project, &component);
            assert_eq!(is_built, !needs_build, "{file:?}");
        }
        fs::write(path[0].join("__editable___a_finder.py"), "").expect("a file");
        assert!(scan().is_none());
    }
}
