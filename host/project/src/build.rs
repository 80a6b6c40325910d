//! Builds the component of a project with the tools of its language.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use crate::compiled::{self, Programs, run, starts};
use crate::error::Error;
use crate::inputs::Inputs;
use crate::language::{Language, install};
use crate::{manifest, rust, stale};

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
///
/// # Errors
/// When there is no project, a tool or a dependency is missing, or a tool refuses the project.
pub fn build(folder: &Path, out: Option<&Path>) -> Result<Built, Error> {
    build_with(folder, out, None)
}

/// As [`build`], but compilers for C, Go and scripts are first looked for in the folder `programs`.
///
/// # Errors
/// As [`build`].
pub fn build_with(
    folder: &Path,
    out: Option<&Path>,
    programs: Option<&Path>,
) -> Result<Built, Error> {
    let programs = Programs { first: programs };
    let project = fs::canonicalize(folder).map_err(Error::file(folder))?;
    let (language, name) = manifest::find(&project)?;
    let component = match out {
        Some(out) => std::path::absolute(out).map_err(Error::file(out))?,
        None => project.join(format!("{name}.wasm")),
    };
    let started = SystemTime::now();
    match language {
        Language::Rust => rust::build(&project, &component)?,
        Language::JavaScript | Language::TypeScript => javascript(&project, &component)?,
        Language::Python => python(&project, &component)?,
        Language::C => compiled::c(&project, &component, programs)?,
        Language::Go => compiled::go(&project, &component, programs)?,
        Language::Wit => compiled::any(&project, &component, programs)?,
    }
    stale::mark_current(&component, started);
    Ok(Built { component, project })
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
    let mut probe = Command::new(python);
    let print_path = "import componentize_py, mz_sink.build, sys; print(*sys.path, sep='\\n')";
    let probe = probe.args(["-c", print_path]).current_dir(project).output();
    let Some(probe) = probe.ok().filter(|probe| probe.status.success()) else {
        return Err(not_installed(project, Language::Python));
    };
    let path = String::from_utf8_lossy(&probe.stdout);
    let path: Vec<_> = path.lines().map(|folder| project.join(folder)).collect();
    let inputs = Inputs::scan(project, &path);
    if (inputs.as_ref()).is_some_and(|inputs| inputs.are_built(project, component)) {
        return Ok(());
    }
    let mut tool = Command::new(python);
    tool.args(["-m", "mz_sink.build", "--out"]).arg(component);
    run("componentize-py", tool, project)?;
    if let Some(inputs) = inputs {
        inputs.record(project, component);
    }
    Ok(())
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
        let refused = build(folder.path(), None)
            .expect_err("nothing is installed")
            .to_string();
        assert!(
            refused.contains("npm install") || refused.contains("Node is missing"),
            "{refused}"
        );
    }
}
