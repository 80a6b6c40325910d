//! Builds the sinks in all languages but Rust with the tools of their SDKs.
//!
//! A build can take ten seconds, so a component is built again only when one of its sources changes.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{check_world, file};
use crate::{packages, process};

struct Script {
    component: &'static str,
    /// The folder of its project.
    folder: &'static str,
    sdk: Sdk,
}

#[derive(Clone, Copy)]
enum Sdk {
    JavaScript,
    Python,
    /// `componentize-py` with its defaults, and no SDK.
    PlainPython,
    /// For C++ and Zig, too.
    C,
    Go,
}

const SCRIPTS: [Script; 19] = [
    Script {
        component: "kv-javascript",
        folder: "sinks/examples/kv/javascript",
        sdk: Sdk::JavaScript,
    },
    Script {
        component: "kv-typescript",
        folder: "sinks/examples/kv/typescript",
        sdk: Sdk::JavaScript,
    },
    Script {
        component: "kv-python",
        folder: "sinks/examples/kv/python",
        sdk: Sdk::Python,
    },
    Script {
        component: "postgres-typescript",
        folder: "sinks/examples/postgres-typescript",
        sdk: Sdk::JavaScript,
    },
    Script {
        component: "events-typescript",
        folder: "sinks/examples/events-typescript",
        sdk: Sdk::JavaScript,
    },
    Script {
        component: "minimal-typescript",
        folder: "sinks/examples/minimal-typescript",
        sdk: Sdk::JavaScript,
    },
    Script {
        component: "libraries-javascript",
        folder: "conformance/fixtures/guests/libraries-javascript",
        sdk: Sdk::JavaScript,
    },
    Script {
        component: "matrix",
        folder: "sinks/examples/matrix",
        sdk: Sdk::Python,
    },
    Script {
        component: "mistakes-javascript",
        folder: "conformance/fixtures/guests/mistakes-javascript",
        sdk: Sdk::JavaScript,
    },
    Script {
        component: "trouble-javascript",
        folder: "conformance/fixtures/guests/trouble-javascript",
        sdk: Sdk::JavaScript,
    },
    Script {
        component: "trouble-python",
        folder: "conformance/fixtures/guests/trouble-python",
        sdk: Sdk::Python,
    },
    Script {
        component: "minimal-python",
        folder: "sinks/examples/minimal-python",
        sdk: Sdk::Python,
    },
    Script {
        component: "plain-python",
        folder: "conformance/fixtures/guests/plain-python",
        sdk: Sdk::PlainPython,
    },
    Script {
        component: "kv-c",
        folder: "sinks/examples/kv/c",
        sdk: Sdk::C,
    },
    Script {
        component: "kv-cpp",
        folder: "sinks/examples/kv/cpp",
        sdk: Sdk::C,
    },
    Script {
        component: "kv-zig",
        folder: "sinks/examples/kv/zig",
        sdk: Sdk::C,
    },
    Script {
        component: "kv-go",
        folder: "sinks/examples/kv/go",
        sdk: Sdk::Go,
    },
    Script {
        component: "trouble-c",
        folder: "conformance/fixtures/guests/trouble-c",
        sdk: Sdk::C,
    },
    Script {
        component: "trouble-go",
        folder: "conformance/fixtures/guests/trouble-go",
        sdk: Sdk::Go,
    },
];

/// Files that the tools create in these folders, and files that are not part of the build.
const NO_SOURCES: [&str; 7] = [
    ".venv",
    "__pycache__",
    "node_modules",
    "starters",
    "template",
    "test",
    "tests",
];

/// Names of the components.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    SCRIPTS.iter().map(|script| script.component)
}

/// Builds the components with these names.
pub(super) fn components(
    directory: &Path,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<Vec<PathBuf>> {
    let mut components = Vec::new();
    for script in SCRIPTS.iter().filter(|script| is_wanted(script.component)) {
        let component = file(directory, script.component);
        let sources = script.sources()?;
        let built = component.with_extension("sources");
        if !component.exists() || fs::read_to_string(&built).ok().as_ref() != Some(&sources) {
            println!("{}: building", script.component);
            script
                .build(&component)
                .with_context(|| format!("building {}", script.folder))?;
            fs::write(&built, sources).with_context(|| format!("writing {}", built.display()))?;
        }
        components.push(component);
    }
    Ok(components)
}

impl Script {
    fn build(&self, component: &Path) -> Result<()> {
        let root = process::root()?;
        let folder = root.join(self.folder);
        let mut tool = match self.sdk {
            Sdk::JavaScript => {
                packages::npm(self.folder)?;
                Command::new(folder.join("node_modules/.bin/mz-sink-build"))
            }
            Sdk::Python => {
                let mut python = Command::new(packages::python()?);
                python.args(["-m", "mz_sink.build"]);
                python.env("PYTHONPATH", root.join("guest-sdk/python/src"));
                python
            }
            Sdk::PlainPython => {
                let mut tool = Command::new(packages::python()?.with_file_name("componentize-py"));
                tool.args(["-d", "wit", "-w", "sink", "componentize", "app", "-o"]);
                return process::run(tool.arg(component).current_dir(&folder));
            }
            Sdk::C => return compile(&folder, component, &packages::zig()?),
            Sdk::Go => return compile(&folder, component, &packages::go()?),
        };
        process::run(tool.arg("--out").arg(component).current_dir(&folder))?;
        check_world(&fs::read(component)?)
    }

    /// Returns a text that changes whenever a source changes.
    fn sources(&self) -> Result<String> {
        let tools: &[&str] = match self.sdk {
            Sdk::JavaScript => &["guest-sdk/javascript"],
            Sdk::Python => &["guest-sdk/python"],
            Sdk::PlainPython => &["guest-sdk/python/requirements.lock"],
            // The project crate makes components of what these compilers make.
            Sdk::C => &["guest-sdk/c", "host/project/src"],
            Sdk::Go => &["guest-sdk/go", "host/project/src"],
        };
        let root = process::root()?;
        let mut hasher = DefaultHasher::new();
        let contracts = ["wit/v0.1", "wit/v0.1.1", "wit/v0.1.2", "wit/v0.1.3"];
        for folder in tools.iter().chain(&[self.folder]).chain(&contracts) {
            hash(&root.join(folder), &mut hasher)?;
        }
        Ok(format!("{:016x}\n", hasher.finish()))
    }
}

/// Builds a project as `mz-wasm-sink build` does, with a compiler in this folder.
fn compile(project: &Path, component: &Path, compiler: &Path) -> Result<()> {
    mz_sink_project::build(project, Some(component), Some(compiler))?;
    check_world(&fs::read(component)?)
}

fn hash(path: &Path, hasher: &mut DefaultHasher) -> Result<()> {
    let name = path.file_name().unwrap_or_default();
    if NO_SOURCES.iter().any(|left_out| name == *left_out) {
        return Ok(());
    }
    let reading = || format!("reading {}", path.display());
    name.hash(hasher);
    if path.is_dir() {
        let entries = fs::read_dir(path).with_context(reading)?;
        let mut entries: Vec<_> = entries
            .map(|entry| Ok(entry?.path()))
            .collect::<Result<_>>()?;
        entries.sort();
        entries.iter().try_for_each(|entry| hash(entry, hasher))
    } else {
        fs::read(path).with_context(reading)?.hash(hasher);
        Ok(())
    }
}
