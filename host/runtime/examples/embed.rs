//! Runs a sink until Ctrl-C, with the `mz-wasm-sink.toml` beside it: `embed SINK.wasm`.

use std::error::Error;
use std::process::ExitCode;

use mz_sink_runtime::{ComponentPlace, Worker, WorkerContext, compile_if_requested, load};

fn main() -> Result<ExitCode, Box<dyn Error>> {
    if let Some(code) = compile_if_requested() {
        return Ok(code);
    }
    let path = std::env::args_os().nth(1).ok_or("usage: embed SINK.wasm")?;
    let component = ComponentPlace::File(path.into());
    let config = load::config(&component, None)?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let worker = Worker::prepare(&component, config, WorkerContext::default()).await?;
        let progress = worker.progress();
        let (stop, shutdown) = tokio::sync::watch::channel(false);
        tokio::spawn(async move { stop.send(tokio::signal::ctrl_c().await.is_ok()) });
        worker.run(shutdown).await?;
        println!("{} rows committed", progress.snapshot().rows_committed);
        Ok(ExitCode::SUCCESS)
    })
}
