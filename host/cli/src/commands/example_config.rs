//! `mz-wasm-sink example-config`.

use mz_sink_core::declaration::Condition;
use mz_sink_runtime::scaffold::Scaffold;
use mz_sink_runtime::{Builtin, Failure, fetch, load};

use crate::commands::runtime::block_on;
use crate::commands::{component, inspect, settings};
use crate::config::{ComponentPlace, EXAMPLE};
use crate::output;

/// Arguments of `example-config`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Show this sink's settings instead of the host's: a built-in sink, a .wasm file or an oci://
    /// image.
    #[arg(value_parser = component::argument())]
    sink: Option<ComponentPlace>,
}

/// Prints the example.
///
/// # Errors
/// Returns an error if the component cannot be loaded.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let Some(sink) = &arguments.sink else {
        return output::print(EXAMPLE);
    };
    let (file, _temporary) = block_on(fetch::scoped(sink, None))?;
    let inspection = inspect::ask(&load::component_only(&file, None)?)?;
    inspect::check_schema(&inspection)?;
    let mut text = match Builtin::resolve(&file) {
        Some(builtin) => Scaffold::example(builtin)?.file(),
        None => Scaffold::example_of(sink, &inspection)?.file(),
    };
    text += "\n# Settings in [sink]:\n";
    let schema: serde_json::Value =
        serde_json::from_str(&inspection.config_schema).unwrap_or_default();
    if inspection.declaration.typed_values == Condition::Always {
        text = text.replacen("[source]\n", "[source]\ntyped_values = true\n", 1);
    }
    text.extend(
        settings::list(&schema)
            .lines()
            .map(|line| format!("#{line}\n")),
    );
    output::print(&text)
}
