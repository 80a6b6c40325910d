//! What commands write into a target beside its worker.
//!
//! A command takes the next epoch, and its last write gives the sink back. Between the two, a running
//! worker waits.

use mz_sink_core::batch::{BatchInfo, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::message::Message;
use mz_sink_core::replay::Writes;
use mz_sink_core::session::SessionError;

use crate::command_rows::Rows;
use crate::sink::Sink;
use crate::writer::{Payload, WriteError, Writer};

/// Why a command could not write.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum CommandFailure {
    /// The sink. Nothing was written.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// Another writer came first.
    Overtaken,
    /// It is not known whether it was written.
    Unknown(SessionError),
}

impl CommandFailure {
    /// What is wrong, and what to do. Internal.
    #[doc(hidden)]
    pub fn message(&self) -> Message {
        match self {
            Self::Session(error) => error.message(),
            Self::Overtaken => Message::new(
                "nothing was written, because a worker committed concurrently or another command \
                 is running",
            )
            .advise("try again"),
            Self::Unknown(error) => error
                .message()
                .after("the outcome of the write is unknown: ")
                .advise("Try again: repeating the write is safe"),
        }
    }

    /// Whether a command that has written no rows yet must read the checkpoint again and try again:
    /// it has changed since it was read.
    pub(crate) fn is_outdated(&self) -> bool {
        matches!(self, Self::Overtaken | Self::Unknown(_))
    }
}

/// How often a command tries to write between two commits of a busy worker.
pub(crate) const TRIES: u64 = 20;

/// Replaces the checkpoint `expected` by `next`, and reads it back if the outcome is unknown.
pub(crate) async fn write(
    writer: &mut Writer<'_, impl Sink>,
    rows: Rows,
    expected: Option<&str>,
    next: &str,
) -> Result<(), CommandFailure> {
    let (stored, error) = match writer
        .write(Payload::Command(rows.into()), expected, next)
        .await
    {
        Ok(()) => return Ok(()),
        Err(WriteError::Sink(SinkError::Conflict(_))) => return Err(CommandFailure::Overtaken),
        Err(WriteError::Sink(error @ SinkError::Unknown(_))) => (writer.checkpoint().await, error),
        Err(WriteError::Sink(error @ SinkError::Trapped(_))) => (writer.reopen().await, error),
        Err(error) => return Err(error.during("write").into()),
    };
    let error = SessionError::of_sink("write", error);
    match stored {
        Ok(Some(stored)) if stored == next => Ok(()),
        Ok(stored) if stored.as_deref() == expected => Err(error.into()),
        // Another writer came before this write, or has gone on from it.
        Ok(_) | Err(_) => Err(CommandFailure::Unknown(error)),
    }
}

/// Gives the sink back without rows after a failure, if `held` is stored. If this fails, too, a waiting
/// worker goes on after a minute.
pub(crate) async fn release(writer: &mut Writer<'_, impl Sink>, held: &str, writes: &Writes) {
    // The instance may have trapped.
    let stored = writer.reopen().await;
    if stored.is_ok_and(|stored| stored.as_deref() == Some(held)) {
        let nothing = Rows::none(writes.info(&[]));
        drop(write(writer, nothing, Some(held), &writes.release).await);
    }
}

/// Stores a checkpoint that an operator has decided on, and returns its text.
pub(crate) async fn store(
    writer: &mut Writer<'_, impl Sink>,
    expected: Option<&str>,
    next: &mut Checkpoint,
) -> Result<String, CommandFailure> {
    writer.annotate(next);
    let text = next.encode().map_err(SessionError::from)?;
    write(
        writer,
        Rows::none(BatchInfo::nothing(next)),
        expected,
        &text,
    )
    .await?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use mz_sink_core::batch::{BatchRows, Failure};
    use mz_sink_core::types::View;

    use super::*;

    /// A sink that never tells whether it has written, and a target in which this is stored then.
    struct Doubtful(Option<&'static str>);

    impl Sink for Doubtful {
        async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
            self.checkpoint().await
        }

        async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
            Ok(self.0.map(str::to_owned))
        }

        async fn write(
            &mut self,
            _: Box<dyn BatchRows>,
            _: Option<String>,
            _: String,
        ) -> Result<(), SinkError> {
            Err(SinkError::Unknown(Failure {
                code: "overtaken".into(),
                message: "somebody else was here".into(),
                retry_after_ms: None,
            }))
        }

        async fn close(&mut self) {}
    }

    fn nothing() -> Rows {
        let info = BatchInfo {
            lower: 0,
            upper: 0,
            committed: None,
            generation: 0,
            epoch: 1,
            rows: 0,
            bytes: 0,
            snapshot_of: Vec::new(),
        };
        Rows::none(info)
    }

    #[tokio::test]
    async fn what_is_stored_tells_what_became_of_a_write() {
        let written = async |stored| {
            write(
                &mut Writer::new(&mut Doubtful(stored), None),
                nothing(),
                Some("before"),
                "after",
            )
            .await
        };
        written(Some("after")).await.unwrap();
        let not_written = written(Some("before")).await.unwrap_err();
        assert!(matches!(not_written, CommandFailure::Session(_)));
        // A worker has committed in between, so the command reads the checkpoint again.
        for stored in [Some("of a worker"), None] {
            assert!(written(stored).await.unwrap_err().is_outdated());
        }
    }
}
