//! Handles a component that is older than the source of its project.

use std::path::Path;

use mz_sink_project::{Error, StaleBuild, quoted};
use mz_sink_runtime::Failure;

use crate::commands::build::project_message;
use crate::output;

/// The warning for a stale component.
pub(super) fn warning(component: &Path) -> Option<String> {
    let stale = StaleBuild::of(component)?;
    Some(format!(
        "{} is older than {}; run `mz-wasm-sink build {}`",
        component.display(),
        stale.source.display(),
        quoted(&stale.project)
    ))
}

/// Rebuilds a stale component, or warns if this machine lacks the tools.
///
/// # Errors
/// Returns an error if the source does not build.
pub(super) fn rebuild(component: &Path) -> Result<(), Failure> {
    let Some(stale) = StaleBuild::of(component) else {
        return Ok(());
    };
    let tell = |text: String| output::tell(&text);
    let (file, source) = (component.display(), stale.source.display());
    tell(format!("rebuilding {file}, because {source} has changed"));
    match mz_sink_project::build(&stale.project, None) {
        Ok(_) => Ok(()),
        Err(
            error
            @ (Error::MissingTool { .. } | Error::OldTool { .. } | Error::NotInstalled { .. }),
        ) => {
            tell(format!("warning: using the stale {file}, because {error}"));
            Ok(())
        }
        Err(error) => Err(Failure::usage_with("build", project_message(&error))),
    }
}
