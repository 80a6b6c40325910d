//! Takes a sink for an operator's command. A worker's session does the same with its own retry policy.

use std::time::Duration;

use mz_sink_core::batch::{BatchInfo, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::renewal::is_ordinary_commit;
use mz_sink_core::session::SessionError;
use tokio::time::Instant;

use crate::command::{CommandFailure, resolve};
use crate::command_rows::Rows;
use crate::open::refresh;
use crate::sink::Sink;
use crate::writer::{WriteError, Writer};

/// How often a command may lose to anything but a worker's ordinary commit.
const MAX_LOSSES: u32 = 20;

/// How long a command tries to get between the commits of a busy worker. A worker leaves its longest
/// gap within this time.
const MAX_RACE: Duration = Duration::from_secs(90);

/// Replaces the checkpoint `stored` with `next`, and returns the checkpoint that was stored.
///
/// If another writer gets there first, `replan` computes the next attempt from that writer's checkpoint
/// and the attempt's number. It does no I/O, so the attempt fits into a busy worker's gap.
pub(crate) async fn take<S: Sink, E: From<CommandFailure> + From<SessionError>>(
    writer: &mut Writer<'_, S>,
    mut stored: Option<String>,
    mut next: Checkpoint,
    mut replan: impl FnMut(&Writer<'_, S>, Option<&str>, u32) -> Result<Checkpoint, E>,
) -> Result<Checkpoint, E> {
    let started = Instant::now();
    let mut attempt = 1;
    let mut losses = 0;
    loop {
        writer.annotate(&mut next);
        let text = encode(&next)?;
        let expected = stored.as_deref();
        let nothing = Rows::none(BatchInfo::nothing(&next));
        match nothing.write(writer, expected, &text).await {
            Err(WriteError::Sink(SinkError::Conflict(Some(found))))
                if is_ordinary_commit(&found, expected) && started.elapsed() < MAX_RACE =>
            {
                stored = Some(found);
            }
            written => match resolve(writer, written, expected, &text).await {
                Ok(()) => return Ok(next),
                Err(failure) if failure.is_outdated() && losses + 1 < MAX_LOSSES => {
                    losses += 1;
                    if matches!(failure, CommandFailure::Unknown(_)) {
                        // The sink may have lost its instance.
                        let opened = writer.reopen().await;
                        opened.map_err(|error| SessionError::of_sink("open", error))?;
                    }
                    refresh(writer, &mut stored).await?;
                }
                Err(failure) => return Err(failure.into()),
            },
        }
        attempt += 1;
        next = replan(writer, stored.as_deref(), attempt)?;
    }
}

pub(crate) fn encode(checkpoint: &Checkpoint) -> Result<String, CommandFailure> {
    Ok(checkpoint.encode().map_err(SessionError::from)?)
}
