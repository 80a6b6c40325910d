//! `mz-wasm-sink record`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mz_sink_devtools::{RecordOptions, record};
use mz_sink_kit::Mask;
use mz_sink_message::plural::counted;
use mz_sink_runtime::{Failure, random_seed};

use crate::commands::runtime::block_on;
use crate::commands::tail::Connection;
use crate::output;
use crate::telemetry::{self, LogFormat};

/// Arguments of `record`.
#[derive(Args)]
pub struct Arguments {
    /// A table, source or materialized view.
    object: String,
    #[command(flatten)]
    connection: Connection,
    /// The columns that identify a row, separated by commas.
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', required = true)]
    key: Vec<String>,
    /// The output file. Replay it with `mz-wasm-sink test --stream FILE`.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
    /// How long to record after the snapshot.
    #[arg(long = "for", value_name = "DURATION", default_value = "1min", value_parser = mz_sink_config::parse_duration)]
    duration: Duration,
    /// Keep the real values. By default, each is replaced with a pseudonym of the same format.
    #[arg(long)]
    plain: bool,
    /// The environment variable that holds the pseudonymization key. With the same key, a value
    /// always maps to the same pseudonym. Default: a random key that is not stored.
    #[arg(long, value_name = "NAME", conflicts_with = "plain")]
    mask_key_env: Option<String>,
}

/// Records an object.
///
/// # Errors
/// When it cannot be read, or the file cannot be written.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let mask = mask(arguments)?;
    let (source, cluster) = arguments.connection.open()?;
    let key = block_on(async {
        Ok(arguments
            .connection
            .key(&arguments.object, &arguments.key)
            .await)
    })?;
    let options = RecordOptions {
        object: &arguments.object,
        key: &key,
        cluster: cluster.as_deref(),
        out: &arguments.out,
        duration: arguments.duration,
        mask: mask.as_ref(),
    };
    let recorded = block_on(record(source, options))?;
    output::print(&format!(
        "recorded {} of {} in {}{}\n",
        counted(recorded, "row", "rows"),
        mz_sink_message::names::quoted_if_bare(&arguments.object),
        arguments.out.display(),
        match mask {
            Some(_) => ", with pseudonymized values",
            None => "",
        }
    ))
}

fn mask(arguments: &Arguments) -> Result<Option<Mask>, Failure> {
    if arguments.plain {
        return Ok(None);
    }
    let Some(name) = &arguments.mask_key_env else {
        let random = [random_seed(), random_seed(), random_seed()];
        let key: Vec<_> = random.iter().flat_map(|part| part.to_le_bytes()).collect();
        return Ok(Some(Mask::new(&key)));
    };
    let key = std::env::var(name).unwrap_or_default();
    if key.is_empty() {
        let text = format!("the environment variable {name} is unset or empty");
        return Err(Failure::usage("arguments", text));
    }
    Ok(Some(Mask::new(key.as_bytes())))
}
