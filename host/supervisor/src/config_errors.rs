//! Deduplicates and rate-limits the logging of configuration errors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use mz_sink_config::ConfigError;

/// The most lines about one folder in [`PERIOD`]. A tenant could write any number of files.
const MAX_LINES: usize = 100;
const PERIOD: Duration = Duration::from_secs(3600);

/// A configuration error and the folder of its file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    folder: String,
    text: String,
}

impl From<&ConfigError> for Diagnostic {
    fn from(error: &ConfigError) -> Self {
        let folder = error.file().and_then(|file| file.parent());
        Self {
            folder: folder.map_or_else(String::new, |folder| folder.display().to_string()),
            text: error.to_string(),
        }
    }
}

impl From<&str> for Diagnostic {
    fn from(text: &str) -> Self {
        Self {
            folder: String::new(),
            text: text.to_owned(),
        }
    }
}

/// Tracks which errors were logged.
#[derive(Debug, Default)]
pub struct ErrorLog {
    /// Errors that are not fixed yet.
    errors: BTreeSet<Diagnostic>,
    /// The number of lines about each folder since a time.
    lines: BTreeMap<String, (Instant, usize)>,
}

impl ErrorLog {
    /// Returns the lines to log, given all current errors.
    pub fn new_lines(&mut self, errors: BTreeSet<Diagnostic>, now: Instant) -> Vec<String> {
        self.lines
            .retain(|_, (since, _)| now.duration_since(*since) < PERIOD);
        let mut new = Vec::new();
        for diagnostic in errors.difference(&self.errors) {
            let lines = self.lines.entry(diagnostic.folder.clone());
            let (_, lines) = lines.or_insert((now, 0));
            *lines += 1;
            match *lines {
                ..=MAX_LINES => new.push(diagnostic.text.clone()),
                line if line == MAX_LINES + 1 => new.push(format!(
                    "{} has more errors, which are suppressed for an hour; `mz-wasm-sink plan` \
                     shows all",
                    diagnostic.folder
                )),
                _ => {}
            }
        }
        self.errors = errors;
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors(folder: &str, numbers: std::ops::Range<usize>) -> BTreeSet<Diagnostic> {
        let diagnostic = |number| Diagnostic {
            folder: folder.into(),
            text: format!("{folder}/{number}"),
        };
        numbers.map(diagnostic).collect()
    }

    #[test]
    fn each_is_told_once_and_a_flood_ends() {
        let mut error_log = ErrorLog::default();
        let now = Instant::now();
        assert_eq!(error_log.new_lines(errors("a", 0..2), now).len(), 2);
        assert!(error_log.new_lines(errors("a", 0..2), now).is_empty());
        // They were corrected and made again.
        assert!(error_log.new_lines(errors("a", 0..0), now).is_empty());
        assert_eq!(error_log.new_lines(errors("a", 0..2), now).len(), 2);

        let lines = error_log.new_lines(errors("a", 10..10_000), now);
        assert_eq!(lines.len(), MAX_LINES - 4 + 1);
        assert!(
            lines
                .last()
                .is_some_and(|line| line.contains("more errors"))
        );
        assert!(
            error_log
                .new_lines(errors("a", 20_000..30_000), now)
                .is_empty()
        );
        assert_eq!(
            error_log.new_lines(errors("b", 0..1), now).len(),
            1,
            "others"
        );
        let later = now + PERIOD;
        assert_eq!(error_log.new_lines(errors("a", 0..1), later).len(), 1);
    }
}
