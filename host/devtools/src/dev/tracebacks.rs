//! Shows the sink's exceptions. They may quote rows, but here the author has typed those.

use std::future::ready;
use std::sync::{Mutex, PoisonError};

use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposer, Pause};

/// Holds the last traceback, so that retries do not repeat it.
#[derive(Default)]
pub(super) struct Tracebacks(Mutex<Vec<String>>);

impl Interposer for Tracebacks {
    fn before(&self, _: Call<'_>) -> (u64, Pause<FaultAction>) {
        (0, Box::pin(ready(FaultAction::Passes)))
    }

    fn after(&self, _: u64, _: CallOutcome<'_>) -> Pause<()> {
        Box::pin(ready(()))
    }

    fn traceback(&self, lines: Vec<String>) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if *last != lines {
            for line in &lines {
                tracing::error!(target: "sink", "{line}");
            }
            *last = lines;
        }
    }
}
