//! Shows on standard error that a slow step, such as a build, is in progress.

use std::io::IsTerminal as _;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use crate::output::{self, LiveLine};

/// A step that ends sooner is not shown.
const DELAY: Duration = Duration::from_millis(500);
const TICK: Duration = Duration::from_millis(100);

/// A step in progress. Dropping it ends the display.
pub(super) struct Phase {
    end: mpsc::Sender<()>,
    display: Option<JoinHandle<()>>,
}

impl Phase {
    /// The build tools write to the terminal themselves, which would garble a spinner.
    pub(super) fn building() -> Self {
        Self::start("building the sink", false)
    }

    pub(super) fn compiling() -> Self {
        Self::start(
            "compiling the component, which later runs reuse",
            std::io::stderr().is_terminal(),
        )
    }

    pub(super) fn start(label: &'static str, has_spinner: bool) -> Self {
        let (end, ended) = mpsc::channel();
        let started = Instant::now();
        let outlasts = move |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
        let display = std::thread::spawn(move || {
            if !outlasts(DELAY) {
                return;
            }
            if !has_spinner {
                output::tell(&format!("{label}..."));
                return;
            }
            let bar = ProgressBar::new_spinner();
            let line = LiveLine::new(bar.clone());
            while outlasts(TICK) {
                line.set(format!("{label} ({} s)", started.elapsed().as_secs()));
                bar.tick();
            }
        });
        Self {
            end,
            display: Some(display),
        }
    }
}

impl Drop for Phase {
    fn drop(&mut self) {
        // The display may have ended already.
        let _ = self.end.send(());
        let _ = self.display.take().map(JoinHandle::join);
    }
}
