//! Builds the component of a project with the tools of its language.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::candidate::Candidate;
use crate::compiled::{self, run, starts};
use crate::error::Error;
use crate::language::{Language, install};
use crate::{manifest, rust};

/// A component that was just built.
#[derive(Debug)]
pub struct Built {
    /// The file.
    pub component: PathBuf,
    /// The folder of the project.
    pub project: PathBuf,
}

/// Builds the project in `folder` into `out`. Default: `NAME.wasm` in the folder.
///
/// The output of the tools goes to standard error. The first build can take minutes.
/// Compilers for C, Go and scripts are first looked for in the folder `programs`.
///
/// # Errors
/// When there is no project, a tool or a dependency is missing, or a tool refuses the project.
pub fn build(folder: &Path, out: Option<&Path>, programs: Option<&Path>) -> Result<Built, Error> {
    compile(folder, out, programs)?.install()
}

/// As [`build`], but leaves the project's component in place, so that the caller can first load the
/// new one.
///
/// # Errors
/// As [`build`].
pub fn build_candidate(folder: &Path, out: Option<&Path>) -> Result<Candidate, Error> {
    compile(folder, out, None)
}

/// Leaves it to the language's tools to skip work, because only they know what a build reads.
fn compile(folder: &Path, out: Option<&Path>, programs: Option<&Path>) -> Result<Candidate, Error> {
    let project = fs::canonicalize(folder).map_err(Error::file(folder))?;
    let (language, name) = manifest::find(&project)?;
    let component = match out {
        Some(out) => std::path::absolute(out).map_err(Error::file(out))?,
        None => project.join(format!("{name}.wasm")),
    };
    let candidate = Candidate::new(Built {
        component,
        project: project.clone(),
    })?;
    let file = candidate.file();
    match language {
        Language::Rust => rust::build(&project, file)?,
        Language::JavaScript | Language::TypeScript => javascript(&project, file)?,
        Language::Python => python(&project, file)?,
        Language::C => compiled::c(&project, file, programs)?,
        Language::Go => compiled::go(&project, file, programs)?,
        Language::Wit => compiled::any(&project, file, programs)?,
    }
    Ok(candidate)
}

fn javascript(project: &Path, component: &Path) -> Result<(), Error> {
    if !starts(Command::new("node").arg("--version")) {
        return Err(Error::MissingTool {
            tool: "Node",
            remedy: "install version 20.12 or newer from https://nodejs.org or, on Debian, with \
                     `apt-get install nodejs npm`",
        });
    }
    // Node runs the file itself: npm makes it executable only when it installs the SDK, and a copy
    // of the project may have lost that mode.
    let program = project.join("node_modules/mz-wasm-sink-sdk/build/main.js");
    if !program.exists() {
        return Err(not_installed(project, Language::JavaScript));
    }
    let mut tool = Command::new("node");
    tool.arg(program).arg("--out").arg(component);
    run("mz-sink-build", tool, project)
}

fn python(project: &Path, component: &Path) -> Result<(), Error> {
    let own = project.join(".venv/bin/python");
    let python = match own.exists() {
        true => own.as_os_str(),
        false => OsStr::new("python3"),
    };
    if !starts(Command::new(python).arg("--version")) {
        return Err(Error::MissingTool {
            tool: "Python",
            remedy: "install version 3.11 or newer from https://python.org or, on Debian, with \
                     `apt-get install python3 python3-venv`",
        });
    }
    let command = || {
        let mut command = Command::new(python);
        command.envs(python_path(project).map(|path| ("PYTHONPATH", path)));
        command.current_dir(project);
        command
    };
    // Finding the packages is quicker than importing them.
    let probe = "import importlib.util as u, sys; \
                 sys.exit(not all(map(u.find_spec, ['componentize_py', 'mz_sink'])))";
    if !starts(command().args(["-c", probe])) {
        return Err(not_installed(project, Language::Python));
    }
    let mut tool = command();
    tool.args(["-m", "mz_sink.build", "--out"]).arg(component);
    run("componentize-py", tool, project)
}

/// An import path that begins with the project's `sdk` folder, if its requirements name that. pip
/// installs a copy, which does not follow the folder.
fn python_path(project: &Path) -> Option<OsString> {
    let requirements = manifest::read(&project.join("requirements.txt")).ok()?;
    let sdk = project.join("sdk/src");
    let is_required = requirements.lines().any(|line| line.trim() == "./sdk");
    if !is_required || !sdk.join("mz_sink").is_dir() {
        return None;
    }
    let inherited = env::var_os("PYTHONPATH").filter(|path| !path.is_empty());
    env::join_paths(std::iter::once(sdk).chain(inherited.iter().flat_map(env::split_paths))).ok()
}

fn not_installed(project: &Path, language: Language) -> Error {
    Error::NotInstalled {
        folder: project.to_owned(),
        command: install(language).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_that_are_not_installed_are_told_with_the_command() {
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("package.json"), r#"{"name": "j"}"#).expect("a file");
        let refused = build(folder.path(), None, None)
            .expect_err("nothing is installed")
            .to_string();
        assert!(
            refused.contains("npm install") || refused.contains("Node is missing"),
            "{refused}"
        );
    }
}
