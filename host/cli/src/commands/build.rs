//! `mz-wasm-sink build`.

use std::path::{Path, PathBuf};

use clap::Args;
use mz_sink_project::{Built, Candidate};
use mz_sink_runtime::{Failure, load};

use crate::commands::inspect;
use crate::commands::phase::Phase;
use crate::config::Config;
use crate::output::{self, one_line};

/// Arguments of `build`.
#[derive(Args)]
pub struct Arguments {
    /// The sink's project directory.
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// The output file. Default: PROJECT_NAME.wasm in the project directory.
    #[arg(long, short)]
    out: Option<PathBuf>,
}

/// Builds a project, and shows the component as a host sees it.
///
/// # Errors
/// When it cannot be built, or a host would refuse the component.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let folder = std::path::absolute(&arguments.folder);
    let folder = folder.unwrap_or_else(|_| arguments.folder.clone());
    // The tools can be silent for half a minute.
    output::tell(&format!(
        "building the sink in {} (the first build can take a few minutes)",
        folder.display()
    ));
    let candidate = mz_sink_project::build_candidate(&arguments.folder, arguments.out.as_deref())
        .map_err(|error| failure(&error))?;
    let config = lenient_config(&arguments.folder.join(load::CONFIG_FILE));
    let phase = Phase::compiling();
    let component = load::component_only(candidate.file(), config.as_ref())?;
    drop(phase);
    let inspection = inspect::ask(&component)?;
    inspect::check_schema(&inspection)?;
    let built = install(candidate)?;
    output::print(&format!(
        "{}: {} {}, {} KiB\n\npermissions\n{}",
        one_line(&built.component.display().to_string()),
        one_line(&inspection.name),
        one_line(&inspection.version),
        inspection.size.div_ceil(1024),
        inspect::permissions_text(&inspection, config.as_ref()),
    ))
}

/// Builds the project whose output is `component`, if there is one. Only warns if this machine lacks
/// the tools but has the component.
///
/// # Errors
/// Returns an error if the source does not build, or the result does not load.
pub(super) fn refresh(component: &Path, config: &Path) -> Result<(), Failure> {
    use mz_sink_project::Error::{MissingTool, NotInstalled, OldTool};

    let Some(project) = mz_sink_project::project_of(component) else {
        return Ok(());
    };
    output::tell(&format!("building {}", component.display()));
    match mz_sink_project::build_candidate(&project, None) {
        Ok(candidate) => load_and_install(candidate, lenient_config(config).as_ref()).map(drop),
        Err(error @ (MissingTool { .. } | OldTool { .. } | NotInstalled { .. }))
            if component.exists() =>
        {
            let file = component.display();
            output::tell(&format!(
                "warning: using {file} as it is, which may be stale, because {error}"
            ));
            Ok(())
        }
        Err(error) => Err(failure(&error)),
    }
}

/// Replaces the project's component, provided that the new one loads and describes itself.
pub(super) fn load_and_install(
    candidate: Candidate,
    config: Option<&Config>,
) -> Result<Built, Failure> {
    if !candidate.is_installed() {
        let _phase = Phase::compiling();
        let component = load::component_quickly(candidate.file(), config)?;
        inspect::check_schema(&inspect::ask(&component)?)?;
    }
    install(candidate)
}

/// Replaces the project's component with one that has loaded.
pub(super) fn install(candidate: Candidate) -> Result<Built, Failure> {
    candidate.install().map_err(|error| failure(&error))
}

/// Reads a configuration for its limits and its cache. Materialize's URL may be missing.
fn lenient_config(file: &Path) -> Option<Config> {
    let env = |name: &str| {
        let unused = (name == "MATERIALIZE_URL").then(|| "postgres://build@localhost/build".into());
        std::env::var(name).ok().or(unused)
    };
    Config::load(file, env).ok()
}

pub(super) fn failure(error: &mz_sink_project::Error) -> Failure {
    Failure::usage("build", error.message())
}
