//! What the host keeps beside the target: the checkpoints of sinks that cannot store them, and dead
//! letters.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_core::batch::SinkError;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{Entry, Letters, Refused};
use mz_sink_core::release::SegmentId;
use mz_sink_driver::{CheckpointStore, DeadLetters, SpillStore};

/// A checkpoint in memory. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostCheckpoint(Arc<Mutex<Option<String>>>);

impl HostCheckpoint {
    fn change(&self, expected: Option<&str>, next: Option<Option<&str>>) -> Result<(), SinkError> {
        let mut stored = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if stored.as_deref() != expected {
            return Err(SinkError::Conflict(stored.clone()));
        }
        if let Some(next) = next {
            *stored = next.map(str::to_owned);
        }
        Ok(())
    }
}

impl CheckpointStore for HostCheckpoint {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        let stored = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(stored.clone())
    }

    async fn prepare(&mut self, expected: Option<&str>, _: &str) -> Result<(), SinkError> {
        self.change(expected, None)
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        self.change(expected, Some(Some(next)))
    }

    async fn remove(&mut self, expected: &str) -> Result<(), SinkError> {
        self.change(Some(expected), Some(None))
    }
}

/// The dead letters of a run.
#[derive(Debug)]
pub(crate) struct HostLetters {
    pub(crate) sink_id: String,
    lines: Mutex<String>,
}

impl HostLetters {
    pub(crate) fn new(sink_id: String) -> Self {
        Self {
            sink_id,
            lines: Mutex::default(),
        }
    }

    pub(crate) fn entries(&self) -> Vec<Entry> {
        let lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        Letters::parse(&lines).map_or_else(|_| Vec::new(), |letters| letters.entries)
    }

    /// Removes all dead letters, after they have been replayed.
    pub(crate) fn clear(&self) {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.clear();
    }
}

impl DeadLetters for HostLetters {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let line = refused.line(&self.sink_id);
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push_str(&String::from_utf8_lossy(&line));
        Ok(line.len() as u64)
    }
}

/// The rows of a scenario always fit into memory.
#[derive(Debug)]
pub(crate) struct NoSpill;

impl SpillStore for NoSpill {
    fn write(&self, _: SegmentId, _: &Chunk) -> io::Result<()> {
        Err(io::Error::other("a scenario exceeds its memory limit"))
    }

    fn read(&self, _: SegmentId) -> io::Result<Chunk> {
        Err(io::Error::other("nothing was spilled"))
    }

    fn forget(&self, _: &[SegmentId]) {}
}
