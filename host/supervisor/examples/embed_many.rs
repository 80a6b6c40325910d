//! Runs the sinks of a configuration directory until Ctrl-C: `embed_many DIRECTORY`.

use std::error::Error;
use std::process::ExitCode;

use mz_sink_supervisor::{DirectorySource, SupervisorOptions, compile_if_requested, supervise};

fn main() -> Result<ExitCode, Box<dyn Error>> {
    if let Some(code) = compile_if_requested() {
        return Ok(code);
    }
    let directory = std::env::args_os().nth(1);
    let source = DirectorySource::new(directory.ok_or("usage: embed_many DIRECTORY")?);
    tokio::runtime::Runtime::new()?.block_on(async {
        let (stop, shutdown) = tokio::sync::watch::channel(false);
        tokio::spawn(async move { stop.send(tokio::signal::ctrl_c().await.is_ok()) });
        supervise(source, SupervisorOptions::default(), shutdown).await?;
        Ok(ExitCode::SUCCESS)
    })
}
