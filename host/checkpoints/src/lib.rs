//! Keeps the checkpoints of sinks that cannot keep one in their target: webhooks, queues, mail.
//!
//! ```text
//!  Checkpointed (driver) ──> Checkpoints ──┬─> FileCheckpoint ──> Disk: system calls
//!                                          └─> PostgresCheckpoint ──> a row in PostgreSQL or Materialize
//! ```
//!
//! A store compares the whole text and replaces it, all or nothing. What a text means, and which
//! worker may go on, is decided by `mz-sink-core`.
//!
//! [`DeadLetterTable`] keeps dead letters in PostgreSQL, for processes without a durable disk.
//! `ledger` has the stores of what a sink has delivered.

mod connection;
mod dead_letters;
mod disk;
mod file;
mod format;
pub mod ledger;
mod postgres;
mod session;
mod table;

use mz_sink_core::batch::{Failure, SinkError};
use mz_sink_driver::CheckpointStore;
use mz_sink_message::Message;

pub use dead_letters::{DeadLetterTable, DeadLetterTableError, TableDeadLetters};
pub use disk::{Disk, SystemDisk};
pub use file::FileCheckpoint;
pub use postgres::PostgresCheckpoint;

/// The checkpoint of one sink, where the operator wants it.
#[derive(Debug)]
pub enum Checkpoints {
    /// In a file.
    File(FileCheckpoint),
    /// In a table.
    Postgres(Box<PostgresCheckpoint>),
}

impl CheckpointStore for Checkpoints {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        match self {
            Self::File(store) => store.read().await,
            Self::Postgres(store) => store.read().await,
        }
    }

    async fn prepare(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        match self {
            Self::File(store) => store.prepare(expected, next).await,
            Self::Postgres(store) => store.prepare(expected, next).await,
        }
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        match self {
            Self::File(store) => store.replace(expected, next).await,
            Self::Postgres(store) => store.replace(expected, next).await,
        }
    }

    async fn remove(&mut self, expected: &str) -> Result<(), SinkError> {
        match self {
            Self::File(store) => store.remove(expected).await,
            Self::Postgres(store) => store.remove(expected).await,
        }
    }
}

/// A failure of the store, as the core takes it.
fn failure(message: impl Into<Message>) -> Failure {
    Failure {
        code: "checkpoint-store".into(),
        message: message.into(),
        retry_after_ms: None,
    }
}
