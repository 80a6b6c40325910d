//! Collects the lines of rejected rows, so that many can become durable together.

use std::io;
use std::sync::Mutex;

use crate::disk::blocking;
use crate::mutex::lock;

/// Lines are stored once they have this many bytes, even before a flush.
const MAX_BYTES: usize = 1 << 20;

/// The lines that a store has accepted, but not written yet.
#[derive(Debug, Default)]
pub struct Pending(Mutex<Vec<u8>>);

impl Pending {
    /// Adds a line. Returns whether the store must be flushed now.
    pub fn push(&self, line: &[u8]) -> bool {
        let mut lines = lock(&self.0);
        lines.extend_from_slice(line);
        lines.len() >= MAX_BYTES
    }

    /// Passes the lines to `store`, if there are any. They are dropped even if that fails, because their
    /// batch is then not committed.
    ///
    /// # Errors
    /// Returns the error of `store`.
    pub fn flush(&self, store: impl FnOnce(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut pending = lock(&self.0);
        let lines = std::mem::take(&mut *pending);
        if lines.is_empty() {
            return Ok(());
        }
        blocking(|| store(&lines))
    }
}
