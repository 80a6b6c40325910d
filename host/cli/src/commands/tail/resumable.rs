//! `tail` for several views and for resuming, over `mz-sink-subscribe`.

use std::io::{self, ErrorKind, IsTerminal, Write};

use futures::TryStreamExt;
use mz_sink_runtime::{Failure, live};
use mz_sink_subscribe::{Subscribe, Subscription, lines};
use serde_json::json;
use tokio::sync::watch;

use super::{Arguments, Format, output_failure, show};
use crate::output;

pub async fn tail(
    arguments: &Arguments,
    mut shutdown: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let result = tokio::select! {
        biased;
        // Without a final line, so that a reader does not take the stream for complete.
        _ = shutdown.changed() => return Ok(()),
        result = print_batches(arguments) => result,
    };
    if arguments.format == Format::Rows {
        return result;
    }
    let last = match &result {
        Ok(()) => json!({ "type": "end" }),
        Err(error) => json!({ "type": "error", "code": error.code(), "message": error.text() }),
    };
    output::print(&output::json(&format!("{last}\n")))?;
    if let Err(error) = result {
        // The reader raises it, so it is not repeated on standard error.
        std::process::exit(error.exit_status().into());
    }
    Ok(())
}

async fn print_batches(arguments: &Arguments) -> Result<(), Failure> {
    let mut batches = subscribe(arguments, arguments.key().await)?;
    let mut line = Vec::new();
    let mut payload = Vec::new();
    while let Some(batch) = batches.try_next().await.map_err(failure)? {
        line.clear();
        payload.clear();
        // This blocks only the main thread. The session runs on the runtime's workers.
        let written = match arguments.format {
            Format::Rows => {
                lines::write_rows(&batch, &mut line);
                show(&line)
            }
            Format::PartsV1 => {
                lines::write_part(&batch, &mut line, &mut payload).map_err(failure)?;
                write_binary(&line, &payload)
            }
        };
        match written {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
            written => written.map_err(|error| output_failure(&error))?,
        }
        // Lets the caller notice a signal although the next batch is ready.
        tokio::task::yield_now().await;
    }
    Ok(())
}

fn write_binary(line: &[u8], payload: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(line)?;
    out.write_all(payload)?;
    out.flush()
}

fn subscribe(arguments: &Arguments, key: Vec<String>) -> Result<Subscription, Failure> {
    if arguments.format == Format::PartsV1 && io::stdout().is_terminal() {
        let message = "--format parts-v1 is binary";
        return Err(Failure::usage("arguments", message).advise("redirect standard output"));
    }
    if arguments.as_of.is_some() || arguments.no_snapshot {
        let message =
            "--as-of and --no-snapshot work only for one object or query that is not resumable";
        return Err(Failure::usage("arguments", message)
            .advise("remove them, and use --resume to continue from a token"));
    }
    let is_query = |text: &String| {
        live::is_query(text)
            || ["--", "/*"]
                .iter()
                .any(|comment| text.trim_start().starts_with(comment))
    };
    let request = match arguments.of.as_slice() {
        [sql] if is_query(sql) => Subscribe::query(sql),
        names if names.iter().any(is_query) => {
            let message = "a query cannot be combined with other objects or queries";
            return Err(Failure::usage("arguments", message).advise("create a view of it"));
        }
        names => Subscribe::views(names),
    };
    let mut request = request
        .key(key)
        .resume(arguments.resume.as_deref())
        .idle_interval(arguments.idle_interval)
        .buffer(
            arguments.memory.as_u64() as usize,
            arguments.spill.as_u64(),
            arguments.spill_dir(),
        );
    for view in arguments.key_of.iter().step_by(2) {
        let pairs = arguments.key_of.chunks_exact(2);
        let columns = pairs.filter(|pair| pair[0] == *view).map(|pair| &pair[1]);
        request = request.key_of(view, columns);
    }
    if arguments.retry_forever {
        request = request.retry_forever();
    }
    let (source, cluster) = arguments.connection.open()?;
    if let Some(cluster) = cluster {
        request = request.cluster(cluster);
    }
    if let Some(frontier) = arguments.up_to {
        request = request.up_to(frontier);
    }
    request
        .start_with(source)
        .map_err(|error| Failure::usage(error.code(), error.message().clone()))
}

fn failure(error: mz_sink_subscribe::Error) -> Failure {
    Failure::failed(error.code(), error.message().clone())
}
