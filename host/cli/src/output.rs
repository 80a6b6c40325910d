//! The only place that writes to standard output and standard error.
//!
//! `println!` and `eprintln!` panic when the reader has gone, as `head` does: they are denied in
//! this crate. What comes from servers and components goes through [`one_line`] or [`json`] first.

use std::io::{self, ErrorKind, Write};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use indicatif::ProgressBar;
use mz_sink_admin::Diagnostic;
use mz_sink_message::Message;
use mz_sink_runtime::Failure;
pub use mz_sink_runtime::escape::{json, one_line};

/// Writes to standard output. It is no failure if the reader has closed the pipe.
///
/// # Errors
/// When it cannot be written for any other reason, such as a full disk.
pub fn print(text: &str) -> Result<(), Failure> {
    write(io::stdout().lock(), text)
}

fn write(mut out: impl Write, text: &str) -> Result<(), Failure> {
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(Failure::failed(
            "output",
            Message::new(format!("cannot write to standard output: {error}"))
                .advise("check the file or device that it is redirected to"),
        )),
        _ => Ok(()),
    }
}

/// A time of Materialize, in UTC.
pub fn time(millis: u64) -> String {
    match SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(millis)) {
        // The years that have four digits.
        Some(time) if millis < 253_402_300_800_000 => {
            humantime::format_rfc3339_millis(time).to_string()
        }
        _ => millis.to_string(),
    }
}

/// Writes a line for people to standard error. If that is closed, there is no other place to report
/// it, and the command continues.
pub fn tell(line: &str) {
    drop(try_tell(line));
}

/// As [`tell`], but returns an error if standard error is closed.
pub fn try_tell(line: &str) -> io::Result<()> {
    let mut line = one_line(line);
    line.push('\n');
    above_live_line(|| io::stderr().lock().write_all(line.as_bytes()))
}

/// Writes an error to standard error. If that is closed, there is no other place to report it.
pub fn error(error: &Failure) {
    let lines = error_lines(error);
    drop(above_live_line(|| {
        writeln!(io::stderr().lock(), "{}", lines.join("\n"))
    }));
}

fn error_lines(error: &Failure) -> Vec<String> {
    let diagnostic = Diagnostic::new(error.code(), error.message(), &error.audience());
    Vec::from_iter(diagnostic.lines().iter().map(|line| one_line(line)))
}

/// Where log lines go: standard error. A reader that has gone stops the log, not the program.
pub struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let written = above_live_line(|| io::stderr().lock().write_all(line));
        // There is no other place to report a failure.
        drop(written);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The line that changes in place, while there is one.
static LIVE: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// The last line of the terminal, which changes in place. Dropping this removes it.
pub struct LiveLine(ProgressBar);

impl LiveLine {
    /// Shows the line.
    pub fn new(bar: ProgressBar) -> Self {
        *LIVE.lock().unwrap_or_else(PoisonError::into_inner) = Some(bar.clone());
        Self(bar)
    }

    /// Replaces the text.
    pub fn set(&self, text: String) {
        self.0.set_message(text);
    }
}

impl Drop for LiveLine {
    fn drop(&mut self) {
        *LIVE.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.0.finish_and_clear();
    }
}

/// Takes the live line away while something else is written. Otherwise each log line would leave a
/// copy of it on the terminal.
fn above_live_line<T>(write: impl FnOnce() -> T) -> T {
    let live = LIVE.lock().unwrap_or_else(PoisonError::into_inner).clone();
    match live {
        Some(bar) => bar.suspend(write),
        None => write(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    struct Broken(ErrorKind);

    impl Write for Broken {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn an_error_message_cannot_add_lines_or_control_the_terminal() {
        let error = Failure::failed("code", "a\nerror[b]: c\u{1b}");
        assert_eq!(error_lines(&error), ["error[code]: a error[b]: c\\u{1b}"]);
    }

    #[test]
    fn a_reader_that_has_seen_enough_is_no_failure_but_a_full_disk_is() {
        write(Broken(ErrorKind::BrokenPipe), "text").unwrap();
        write(Broken(ErrorKind::StorageFull), "text").unwrap_err();
    }
}
