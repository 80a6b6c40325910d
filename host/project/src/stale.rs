//! Guesses from modification times that a component is out of date, for commands that build nothing.
//! The guess only leads to a warning.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::language::Language;
use crate::manifest;

/// Bounds the scan, which delays the start of a sink.
const MAX_DEPTH: usize = 8;

/// Directories with dependencies, build output or tests.
const SKIPPED: [&str; 6] = [
    "node_modules",
    "target",
    "venv",
    "__pycache__",
    "test",
    "tests",
];

/// A component that is older than the source of its project.
#[derive(Debug)]
pub struct StaleBuild {
    /// The project's directory.
    pub project: PathBuf,
    /// A file that has changed since the build, relative to `project`.
    pub source: PathBuf,
}

impl StaleBuild {
    /// Returns `None` if `component` is current, or is not the default output of a project.
    #[must_use]
    pub fn of(component: &Path) -> Option<Self> {
        let (project, language) = find_project(component)?;
        let built = modified(component)?;
        let now = SystemTime::now();
        // No build could catch up with a time in the future.
        let has_changed = |file: &Path| {
            is_source(language, file) && modified(file).is_some_and(|at| built < at && at <= now)
        };
        let source = find_file(&project, &has_changed, MAX_DEPTH)?;
        Some(Self {
            source: source.strip_prefix(&project).ok()?.to_owned(),
            project,
        })
    }
}

/// The directory of the project whose default output is `component`, which need not exist yet.
#[must_use]
pub fn project_of(component: &Path) -> Option<PathBuf> {
    Some(find_project(component)?.0)
}

fn find_project(component: &Path) -> Option<(PathBuf, Language)> {
    let component = std::path::absolute(component).ok()?;
    let project = component.parent()?;
    let (language, name) = manifest::find(project).ok()?;
    let is_output = component.ends_with(format!("{name}.wasm"));
    is_output.then(|| (project.to_owned(), language))
}

/// Records a build with an unchanged result, for example after a file was saved without an edit.
pub(crate) fn mark_current(component: &Path, started: SystemTime) {
    if modified(component).is_some_and(|at| at < started) && StaleBuild::of(component).is_some() {
        // A failure costs only a needless warning.
        let _ = fs::File::open(component).and_then(|file| file.set_modified(started));
    }
}

fn modified(file: &Path) -> Option<SystemTime> {
    fs::metadata(file).ok()?.modified().ok()
}

fn find_file(directory: &Path, matches: &dyn Fn(&Path) -> bool, depth: usize) -> Option<PathBuf> {
    fs::read_dir(directory).ok()?.flatten().find_map(|entry| {
        let name = entry.file_name();
        let path = entry.path();
        let name = name.to_str()?;
        if name.starts_with('.') || SKIPPED.contains(&name) {
            None
        } else if entry.file_type().ok()?.is_dir() {
            find_file(&path, matches, depth.checked_sub(1)?)
        } else {
            matches(&path).then_some(path)
        }
    })
}

fn is_source(language: Language, file: &Path) -> bool {
    let (extensions, manifests): (&[&str], &[&str]) = match language {
        Language::Rust => (&["rs"], &["Cargo.toml", "Cargo.lock"]),
        Language::JavaScript | Language::TypeScript => {
            (&["js", "mjs", "cjs", "ts", "mts", "json"], &[])
        }
        Language::Python => (&["py"], &["pyproject.toml", "requirements.txt"]),
        Language::C => (&["c", "h", "cc", "cpp", "hpp"], &["compile_flags.txt"]),
        Language::Go => (&["go"], &["go.mod"]),
        Language::Wit => (&["c", "h", "cc", "cpp", "zig"], &["build.sh"]),
    };
    let extension = file.extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|extension| extension == "wit" || extensions.contains(&extension))
        || manifests.iter().any(|name| file.ends_with(name))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn write(file: &Path, text: &str, seconds: u64) {
        fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
        fs::write(file, text).expect("a file");
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let file = fs::File::open(file).expect("a file");
        file.set_modified(time).expect("a time");
    }

    #[test]
    fn only_a_newer_source_file_makes_a_build_stale() {
        for (file, seconds, is_stale) in [
            ("src/sink.ts", 30, true),
            ("wit/world.wit", 30, true),
            ("src/names.json", 30, true),
            ("src/sink.ts", 15, false),
            ("src/sink.ts", 4_000_000_000, false),
            ("test/sink.test.ts", 30, false),
            ("node_modules/a/index.js", 30, false),
            ("mz-wasm-sink.toml", 30, false),
            ("tables.py", 30, false),
        ] {
            let project = tempfile::tempdir().expect("a directory");
            let path = |name: &str| project.path().join(name);
            write(&path("package.json"), r#"{"name": "j"}"#, 10);
            write(&path("j.wasm"), "", 20);
            write(&path("other.wasm"), "", 20);
            write(&path(file), "", seconds);
            let source = StaleBuild::of(&path("j.wasm")).map(|stale| stale.source);
            assert_eq!(source, is_stale.then(|| PathBuf::from(file)), "{file}");
            assert!(StaleBuild::of(&path("other.wasm")).is_none());
            mark_current(&path("j.wasm"), SystemTime::now());
            assert!(StaleBuild::of(&path("j.wasm")).is_none(), "{file}");
        }
    }
}
