//! Limits the log lines about stored dead letters.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use mz_sink_core::dead_letter::Refused;
use mz_sink_message::plural::counted;
use mz_sink_message::{Message, command};
use tokio::time::Instant;

use super::{DeadLetters as _, LogDeadLetters};
use crate::mutex::lock;

/// The number of rejected rows that get a line of their own in each [`WINDOW`].
const MAX_LINES: u64 = 10;
const WINDOW: Duration = Duration::from_secs(60);

/// Logs the first rejected rows of each minute, and sums up the others.
#[derive(Debug)]
pub struct RejectionLog {
    /// Writes the line of a single row.
    pub log: LogDeadLetters,
    window: Mutex<Window>,
}

#[derive(Debug, Default)]
struct Window {
    start: Option<Instant>,
    lines: u64,
    /// The rows that no line has mentioned yet.
    unlogged: u64,
    summarized_at: Option<Instant>,
}

impl RejectionLog {
    /// Creates a log whose first minute begins with the first rejected row.
    pub fn new(log: LogDeadLetters) -> Self {
        let window = Mutex::default();
        Self { log, window }
    }

    /// Logs or counts a row that was stored as a dead letter.
    pub fn stored(&self, refused: &Refused<'_>) -> io::Result<()> {
        let mut window = lock(&self.window);
        if window.start.is_none_or(|start| start.elapsed() >= WINDOW) {
            window.start = Some(Instant::now());
            window.lines = 0;
        }
        if window.lines == MAX_LINES {
            window.unlogged += 1;
            return Ok(());
        }
        window.lines += 1;
        self.log.keep(refused).map(drop)
    }

    /// Logs how many rows were only counted, at most once a minute.
    pub fn summarize(&self) {
        let mut window = lock(&self.window);
        if window.unlogged == 0 || window.summarized_at.is_some_and(|at| at.elapsed() < WINDOW) {
            return;
        }
        window.summarized_at = Some(Instant::now());
        let rows = counted(window.unlogged, "more row was", "more rows were");
        window.unlogged = 0;
        let message = Message::new(format!("{rows} not delivered to the target"))
            .advise_with("see why with {}", [command("dlq list")]);
        tracing::warn!(message = message.logged(), sink_id = %self.log.sink_id);
    }
}

impl Drop for RejectionLog {
    fn drop(&mut self) {
        lock(&self.window).summarized_at = None;
        self.summarize();
    }
}
