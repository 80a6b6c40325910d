//! The commands with which an operator looks at a deployed sink and steers it.

pub mod checkpoint;
mod last_failure;
mod locations;
pub mod resnapshot;
pub mod retire;
mod stale;
pub mod status;

use mz_sink_core::types::{CLOSED, Frontier};
use mz_sink_runtime::{Deployment, Failure};

use crate::commands::chosen::ChosenSink;
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, announce_local};
use crate::format;
use crate::output;

/// Says which sink a local command acts on, and runs it.
fn with_sink<T>(
    sink: &ChosenSink,
    intent: Intent,
    command: impl AsyncFnOnce(Deployment) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (component, config) = sink.find()?;
    announce_local(&component, &config, intent);
    block_on(async { command(Deployment::load(&component, config, None).await?).await })
}

/// A frontier as a time, with the number that Materialize uses.
pub(super) fn time(frontier: Frontier) -> String {
    match frontier {
        CLOSED => "the end of the stream: no further changes are possible".into(),
        _ => format!("{} ({frontier})", output::time(frontier)),
    }
}

/// Lines with a name and a value, in two columns.
fn table(rows: &[(&str, String)]) -> String {
    let rows = rows.iter().map(|(name, value)| [*name, value.as_str()]);
    format::table(rows).trim_fmt() + "\n"
}
