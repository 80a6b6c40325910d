//! How tests wait for an event: they poll for it, with one deadline that only detects a hang.
//!
//! ```ignore
//! let mut wait = Wait::new("three requests");
//! while server.count() < 3 {
//!     wait.pending_on(&mut host, server.count()).await?;
//! }
//! ```
//!
//! Wait for the event that the next step depends on, not for a sign that usually comes with it. A
//! poll can miss a state that passes, so make such a state last by holding a server's response.

use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::{Instant, sleep};

/// How long a test waits for anything. The machine may be busy with other work.
pub const PATIENCE: Duration = Duration::from_secs(420);

const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The number of lines of a process's output that a report shows.
const RECENT_LINES: usize = 100;

/// A process that is expected to bring about an event.
pub trait Process {
    /// Whether the process still runs.
    ///
    /// # Errors
    /// Returns an error if the system does not say.
    fn runs(&mut self) -> Result<bool>;

    /// The output so far.
    fn output(&self) -> String;
}

/// One wait for an event. Call a `pending` method after each poll that does not find the event.
#[derive(Debug)]
pub struct Wait {
    event: String,
    limit: Duration,
    started: Instant,
    last_poll: Instant,
    progress: u64,
    has_process_ended: bool,
}

impl Wait {
    /// Starts to wait. `event` completes the phrase "waiting for".
    pub fn new(event: impl Into<String>) -> Self {
        let now = Instant::now();
        Self {
            event: event.into(),
            limit: PATIENCE,
            started: now,
            last_poll: now,
            progress: 0,
            has_process_ended: false,
        }
    }

    /// Replaces [`PATIENCE`], for an event that follows minutes of work, such as a build.
    #[must_use]
    pub fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Restarts the deadline if `progress` has grown. The count must stop growing in a hang, so a
    /// log that reports retries does not qualify.
    pub fn record_progress(&mut self, progress: u64) {
        if progress > self.progress {
            self.progress = progress;
            self.started = self.last_poll;
        }
    }

    /// Pauses until the next poll. `observed` is what the last poll found instead, or `()`.
    ///
    /// # Errors
    /// Returns a report if the deadline had passed when the last poll began.
    pub async fn pending(&mut self, observed: impl Debug) -> Result<()> {
        if self.last_poll - self.started > self.limit {
            bail!(self.report(&format!("{:?} passed", self.limit), &observed));
        }
        // Costly polls back off, to leave the processor to the program under test.
        let pause = 2 * self.last_poll.elapsed();
        sleep(pause.clamp(MIN_PAUSE, MAX_PAUSE)).await;
        self.last_poll = Instant::now();
        Ok(())
    }

    /// As [`Self::pending`], for an event that `process` brings about.
    ///
    /// # Errors
    /// Returns a report with the recent output if time is up, or the process ended without the event.
    pub async fn pending_on(
        &mut self,
        process: &mut impl Process,
        observed: impl Debug,
    ) -> Result<()> {
        let report = if self.has_process_ended {
            self.report("the process ended", &observed)
        } else {
            // The event may have come between the last poll and the end, so one more poll follows.
            self.has_process_ended = !process.runs()?;
            match self.pending(observed).await {
                Ok(()) => return Ok(()),
                Err(report) => report.to_string(),
            }
        };
        let output = process.output();
        let lines: Vec<_> = output.lines().collect();
        let recent = lines[lines.len().saturating_sub(RECENT_LINES)..].join("\n");
        bail!("{report}\nrecent output:\n{recent}")
    }

    fn report(&self, reason: &str, observed: &dyn Debug) -> String {
        let report = format!("{reason} while waiting for {}", self.event);
        match format!("{observed:?}").as_str() {
            "()" => report,
            observed => format!("{report}\nlast observed: {}", observed.replace("\\n", "\n")),
        }
    }
}

/// Waits until `has_happened` returns true, for a condition that has no value to report.
///
/// # Panics
/// Panics with the report of [`Wait::pending`].
pub async fn until(event: &str, mut has_happened: impl AsyncFnMut() -> bool) {
    let mut wait = Wait::new(event);
    while !has_happened().await {
        if let Err(report) = wait.pending(()).await {
            panic!("{report}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Exited;

    impl Process for Exited {
        fn runs(&mut self) -> Result<bool> {
            Ok(false)
        }

        fn output(&self) -> String {
            format!("forgotten\n{}", "recent\n".repeat(RECENT_LINES))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_reports_the_event_and_the_last_observation() {
        let mut wait = Wait::new("a commit");
        let report = loop {
            if let Err(report) = wait.pending(Some(7)).await {
                break report.to_string();
            }
        };
        let expected = "420s passed while waiting for a commit\nlast observed: Some(7)";
        assert_eq!(report, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_counts_from_the_last_progress() {
        let mut wait = Wait::new("a commit");
        for progress in 1..=3 {
            sleep(PATIENCE * 2 / 3).await;
            wait.record_progress(progress);
            assert!(wait.pending(()).await.is_ok());
        }
        sleep(PATIENCE).await;
        // The poll that begins after the deadline is the last one.
        assert!(wait.pending(()).await.is_ok());
        wait.record_progress(3);
        assert!(wait.pending(()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_the_process_allows_one_more_poll() {
        let mut wait = Wait::new("a commit");
        assert!(wait.pending_on(&mut Exited, ()).await.is_ok());
        let report = wait.pending_on(&mut Exited, ()).await.expect_err("ended");
        let expected = "the process ended while waiting for a commit\nrecent output:";
        let recent = "\nrecent".repeat(RECENT_LINES);
        assert_eq!(report.to_string(), format!("{expected}{recent}"));
    }
}
