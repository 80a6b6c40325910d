//! The official clients of turbopuffer, OpenSearch, Elasticsearch, SQS and Pub/Sub, and the official
//! programs that check signatures, with versions pinned by lock files. Tests run programs with them.
//!
//! `cargo xtask setup` installs them into folders that git ignores. This crate must not depend on
//! what the programs do.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

/// A language that all of these services have a client for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// The clients are the packages `turbopuffer`, `opensearch-py` and `elasticsearch`.
    /// `standardwebhooks` and `botocore` check signatures, and `cloudevents` parses CloudEvents.
    /// Only this language has `boto3`, `moto` and `google-cloud-pubsub`.
    Python,
    /// The clients are the packages `@turbopuffer/turbopuffer`, `@opensearch-project/opensearch` and
    /// `@elastic/elasticsearch`. A program's types are checked before it is run.
    TypeScript,
}

impl Language {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Python, Self::TypeScript];

    /// Runs a program and returns its output. The client of turbopuffer reads `TURBOPUFFER_BASE_URL`
    /// and `TURBOPUFFER_API_KEY` from the environment.
    ///
    /// # Errors
    /// When the program fails, with its output; or when the client is not installed.
    pub fn run(self, program: &str, environment: &[(&str, &str)]) -> Result<String> {
        let folder = tempfile::tempdir()?;
        let mut command = match self {
            Self::Python => python(program, folder.path())?,
            Self::TypeScript => typescript(program, folder.path())?,
        };
        command.env_remove("TURBOPUFFER_REGION");
        command.envs(environment.iter().copied());
        output(command).with_context(|| format!("a program in {self:?}"))
    }
}

/// The interpreter that has the Python packages, for programs that run beside a test.
pub fn python_interpreter() -> Result<std::path::PathBuf> {
    installed("python/.venv/bin/python")
}

fn python(program: &str, folder: &Path) -> Result<Command> {
    let python = python_interpreter()?;
    let file = folder.join("program.py");
    std::fs::write(&file, program)?;
    let mut command = Command::new(python);
    command.arg(file);
    Ok(command)
}

fn typescript(program: &str, folder: &Path) -> Result<Command> {
    let compiler = installed("typescript/node_modules/.bin/tsc")?;
    let packages = installed("typescript/node_modules")?;
    // Both the compiler and Node look for packages here.
    symlink(packages, folder.join("node_modules"))?;
    std::fs::write(folder.join("program.mts"), program)?;
    let mut compile = Command::new(compiler);
    compile.args(["program.mts", "--strict", "--target", "es2022"]);
    compile.args(["--module", "nodenext", "--types", "node", "--skipLibCheck"]);
    output(compile.current_dir(folder)).context("types are checked")?;
    let mut command = Command::new("node");
    command.arg(folder.join("program.mjs"));
    Ok(command)
}

fn installed(file: &str) -> Result<std::path::PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    ensure!(
        path.exists(),
        "{} is missing: run `cargo xtask setup` first",
        path.display()
    );
    Ok(path)
}

fn output(mut command: impl std::borrow::BorrowMut<Command>) -> Result<String> {
    let command = command.borrow_mut();
    let program = command.get_program().to_owned();
    let output = command.output();
    let output = output.with_context(|| format!("cannot start {}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("{}:\n{text}{errors}", output.status);
    }
    Ok(text)
}
