//! Warns about a component that is older than the source of its project.

use std::path::Path;

use mz_sink_project::{StaleBuild, quoted};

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
