//! Writes to a target on behalf of an operator's command, such as a replay, while a worker may be
//! running.
//!
//! A command claims the sink by storing the next epoch, and releases it with its last write. A
//! running worker waits in between.

use mz_sink_core::batch::SinkError;
use mz_sink_core::session::SessionError;
use mz_sink_message::Message;
use mz_sink_replay::{ReplayError, Writes};
use tokio::sync::{Mutex, Notify};

use crate::claim::MAX_RENEWAL_INTERVAL;
use crate::command_rows::Rows;
use crate::replay::ReplayFailure;
use crate::sink::Sink;
use crate::writer::{WriteError, Writer};

/// Why a command could not write.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum CommandFailure {
    /// The sink returned an error, or the checkpoint could not be encoded. Nothing was committed.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// A worker or another command changed the checkpoint first. Nothing was written.
    Overtaken,
    /// Like [`Self::Overtaken`], after some of the rows were delivered.
    Interrupted,
    /// The write may or may not have been committed.
    Unknown(SessionError),
}

impl CommandFailure {
    /// Returns the error message with its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Session(error) => error.message(),
            Self::Overtaken => Message::new(
                "nothing was written, because a worker committed concurrently or another command \
                 is running",
            )
            .advise("try again"),
            Self::Interrupted => {
                Message::new("a worker or another command took the sink during the write")
                    .advise("try again")
            }
            Self::Unknown(error) => error
                .message()
                .after("the outcome of the write is unknown: ")
                .advise("Try again: repeating the write is safe"),
        }
    }

    /// Whether the checkpoint may have changed since it was read. A command that has written no
    /// rows yet should then read it again and retry.
    pub(crate) fn is_outdated(&self) -> bool {
        matches!(self, Self::Overtaken | Self::Unknown(_))
    }
}

/// Writes `rows` and replaces the checkpoint `expected` with `next`. If the outcome is unknown,
/// reads the checkpoint back to find out whether the write was committed.
pub(crate) async fn write(
    writer: &mut Writer<'_, impl Sink>,
    rows: &Rows,
    expected: Option<&str>,
    next: &str,
) -> Result<(), CommandFailure> {
    let written = rows.write(writer, expected, next).await;
    resolve(writer, written, expected, next).await
}

/// Determines the outcome of the attempt to replace the checkpoint `expected` with `next`.
pub(crate) async fn resolve(
    writer: &mut Writer<'_, impl Sink>,
    written: Result<(), WriteError>,
    expected: Option<&str>,
    next: &str,
) -> Result<(), CommandFailure> {
    let (stored, error) = match written {
        Ok(()) => return Ok(()),
        Err(WriteError::Sink(SinkError::Conflict(_))) => return Err(CommandFailure::Overtaken),
        Err(WriteError::Sink(error @ SinkError::Unknown(_))) => (writer.checkpoint().await, error),
        Err(WriteError::Sink(error @ SinkError::Trapped(_))) => (writer.reopen().await, error),
        Err(error) => {
            let error = error.during("write");
            return Err(error.as_used_up_quota().unwrap_or(error).into());
        }
    };
    let error = SessionError::of_sink("write", error);
    match stored {
        Ok(Some(stored)) if stored == next => Ok(()),
        Ok(stored) if stored.as_deref() == expected => Err(error.into()),
        // Either the read failed, or another writer committed before or after this write.
        Ok(_) | Err(_) => Err(CommandFailure::Unknown(error)),
    }
}

/// The checkpoint with which a command keeps a worker waiting.
pub(crate) struct HeldCheckpoint<'a> {
    pub(crate) stored: String,
    pub(crate) writes: &'a Writes,
    renewals: usize,
}

impl<'a> HeldCheckpoint<'a> {
    pub(crate) fn new(writes: &'a Writes) -> Self {
        Self {
            stored: writes.claim.clone(),
            writes,
            renewals: 0,
        }
    }

    /// Returns a new checkpoint that also keeps the worker waiting.
    pub(crate) fn next(&mut self) -> Result<String, ReplayError> {
        self.renewals += 1;
        self.writes.held(self.renewals - 1)
    }

    /// Awaits `work`, and renews the claim meanwhile.
    pub(crate) async fn renew_during<T>(
        &mut self,
        writer: &Mutex<Writer<'_, impl Sink>>,
        work: impl Future<Output = T>,
    ) -> Result<T, ReplayFailure> {
        let done = Notify::new();
        let work = async {
            let output = work.await;
            done.notify_one();
            output
        };
        // Neither future is cancelled, because that could interrupt a call to the sink.
        let renew = async {
            while tokio::time::timeout(MAX_RENEWAL_INTERVAL, done.notified())
                .await
                .is_err()
            {
                let next = self.next()?;
                let nothing = Rows::none(self.writes.info(&[]));
                let writer = &mut *writer.lock().await;
                write(writer, &nothing, Some(&self.stored), &next).await?;
                self.stored = next;
            }
            Ok(())
        };
        let (output, renewed) = tokio::join!(work, renew);
        renewed.map(|()| output)
    }
}

/// Lets workers resume after an operator's command has failed. Does nothing unless the command's
/// checkpoint `held` is still stored. Errors are ignored, because a waiting worker resumes after a
/// minute anyway.
pub(crate) async fn release(writer: &mut Writer<'_, impl Sink>, held: &str, writes: &Writes) {
    // Reopen the sink, because its WebAssembly instance may have trapped.
    let stored = writer.reopen().await;
    if stored.is_ok_and(|stored| stored.as_deref() == Some(held)) {
        let nothing = Rows::none(writes.info(&[]));
        drop(write(writer, &nothing, Some(held), &writes.release).await);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mz_sink_core::batch::{BatchInfo, BatchRows, Failure};
    use mz_sink_core::checkpoint::Checkpoint;
    use mz_sink_core::types::View;

    use super::*;

    /// A sink whose writes always have an unknown outcome. The field is the checkpoint that it
    /// reads back.
    struct UnknownOutcomeSink(Option<&'static str>);

    impl Sink for UnknownOutcomeSink {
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

    /// A sink that replaces its checkpoint by compare-and-set, and keeps the earlier ones.
    struct CheckpointLog(Vec<String>);

    impl Sink for CheckpointLog {
        async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
            self.checkpoint().await
        }

        async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
            Ok(self.0.last().cloned())
        }

        async fn write(
            &mut self,
            _: Box<dyn BatchRows>,
            expected: Option<String>,
            next: String,
        ) -> Result<(), SinkError> {
            if self.0.last() != expected.as_ref() {
                return Err(SinkError::Conflict(self.0.last().cloned()));
            }
            self.0.push(next);
            Ok(())
        }

        async fn close(&mut self) {}
    }

    #[tokio::test(start_paused = true)]
    async fn a_claim_is_renewed_during_a_long_read_unless_it_was_lost() {
        let found = Checkpoint {
            format: mz_sink_core::checkpoint::FORMAT,
            sink_id: "s".into(),
            epoch: 4,
            nonce: "n".into(),
            generation: 2,
            frontier: Some(100),
            component: "c".into(),
            views: Vec::new(),
        };
        let writes = Writes::new("", &found, "c", 1).unwrap();
        let read_for = async |seconds, stored: &str| {
            let mut sink = CheckpointLog(vec![stored.into()]);
            let mut claim = HeldCheckpoint::new(&writes);
            let read = tokio::time::sleep(Duration::from_secs(seconds));
            let outcome = claim
                .renew_during(&Mutex::new(Writer::new(&mut sink, None)), read)
                .await;
            outcome.map(|()| (sink.0, claim.stored))
        };
        assert_eq!(read_for(1, &writes.claim).await.unwrap().0.len(), 1);

        let (stored, held) = read_for(130, &writes.claim).await.unwrap();
        assert_eq!((stored.len(), stored.last()), (7, Some(&held)));
        assert!(stored.windows(2).all(|pair| pair[0] != pair[1]));
        assert!(serde_json::from_str::<Checkpoint>(&held).unwrap().is_held());

        let lost = read_for(130, "of a worker").await.unwrap_err();
        assert!(matches!(
            lost,
            ReplayFailure::Write(CommandFailure::Overtaken)
        ));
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
    async fn the_stored_checkpoint_resolves_an_unknown_outcome() {
        let written = async |stored| {
            write(
                &mut Writer::new(&mut UnknownOutcomeSink(stored), None),
                &nothing(),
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
