//! `mz-wasm-sink build`.

use std::path::PathBuf;

use clap::Args;
use mz_sink_message::Message;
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
    let built = mz_sink_project::build(&arguments.folder, arguments.out.as_deref())
        .map_err(|error| Failure::usage_with("build", project_message(&error)))?;
    let config = built.project.join("mz-wasm-sink.toml");
    // What only a run needs, such as Materialize's URL or a secret, does not matter here.
    let env = |name: &str| {
        let unused = (name == "MATERIALIZE_URL").then(|| "postgres://build@localhost/build".into());
        std::env::var(name).ok().or(unused)
    };
    let config = Config::load(&config, env).ok();
    let phase = Phase::compiling();
    let component = load::component_only(&built.component, config.as_ref())?;
    drop(phase);
    let inspection = inspect::ask(&component)?;
    inspect::check_schema(&inspection)?;
    output::print(&format!(
        "{}: {} {}, {} KiB\n\npermissions\n{}",
        one_line(&built.component.display().to_string()),
        one_line(&inspection.name),
        one_line(&inspection.version),
        inspection.size.div_ceil(1024),
        inspect::permissions_text(&inspection, config.as_ref()),
    ))
}

/// The project crate does not depend on the core, so its errors have their advice in their text.
#[allow(clippy::disallowed_methods, reason = "released `project::Error`")]
pub(super) fn project_message(error: &mz_sink_project::Error) -> Message {
    Message::parse(&error.to_string())
}
