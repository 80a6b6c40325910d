//! Tests of runs that must end by themselves.

use crate::host::split_at_error;
use crate::{API_KEY, Ended, PATIENCE, Table, World, edited};

/// A password. No output of the program may contain it.
pub const CANARY: &str = "canary-password-93ab";

impl Ended {
    /// Checks that the program ended normally, and returns its output.
    ///
    /// # Panics
    /// When it did not. The message shows the output.
    #[track_caller]
    pub fn assert_clean(self) -> String {
        assert_eq!(self.code, Some(0), "{}", self.output);
        self.output
    }

    /// The final error with its indented lines; empty if there is none.
    #[must_use]
    pub fn error(&self) -> &str {
        split_at_error(&self.output).1.trim_end()
    }

    /// Whether the output contains the text, even where the layout of an error has replaced a
    /// separator in it with a line break.
    #[must_use]
    pub fn says(&self, text: &str) -> bool {
        let joined = |text: &str| {
            let separators = ["\n  help: ", "\n  ", "; ", ". ", ": "];
            let text = text.to_lowercase();
            separators
                .iter()
                .fold(text, |text, separator| text.replace(separator, "\n"))
        };
        self.output.contains(text) || joined(self.error()).contains(&joined(text))
    }

    /// Checks the exit code, that the output contains all these texts, and that it contains no
    /// secret.
    ///
    /// # Panics
    /// When one of these checks fails. The message shows the output.
    #[track_caller]
    pub fn assert(&self, code: i32, says: &[&str]) {
        let output = &self.output;
        assert_eq!(self.code, Some(code), "{output}");
        for text in says {
            assert!(self.says(text), "{text:?} is not in:\n{output}");
        }
        for secret in [API_KEY, CANARY] {
            assert!(!output.contains(secret), "a secret is shown:\n{output}");
        }
        assert!(!output.contains("panicked"), "{output}");
        let errors = output.lines().filter(|line| line.starts_with("error"));
        assert_eq!(errors.count(), usize::from(code != 0), "{output}");
        // Whatever a server or a component reports, the error comes last: a summary, and at most
        // two lines of detail and one of help before the notes.
        let more: Vec<_> = self.error().lines().skip(1).collect();
        assert!(more.iter().all(|line| line.starts_with("  ")), "{output}");
        let notes = more.iter().filter(|line| line.starts_with("  note: "));
        assert!(more.len() - notes.count() <= 3, "{output}");
        let controls = |c: char| c.is_control() && c != '\n';
        assert!(!output.contains(controls), "{output:?}");
    }
}

/// Creates a table `(k int, v text)` with one row, and its configuration with two retries.
///
/// # Errors
/// When a server cannot be started.
pub async fn small_world() -> anyhow::Result<(World, Table, String)> {
    let world = World::start().await?;
    let table = world.table(&[("k", "int"), ("v", "text")]).await?;
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    world.sql(&[&insert]).await?;
    let config = edited(&world.config(&table)?, "attempts = 10", "attempts = 2");
    Ok((world, table, config))
}

/// Checks that a run ends by itself with this exit code and these texts, and commits nothing.
///
/// # Panics
/// When this is not the case.
pub async fn refused(world: &World, config: &str, code: i32, says: &[&str]) {
    let host = world.host_with(config).expect("a process");
    let ended = host.end(PATIENCE).await.expect("an end");
    // The faults are meant for the program, not for the request below.
    world.turbopuffer.clear_faults();
    ended.assert(code, says);
    let committed = world.target.committed().await.expect("an answer");
    assert_eq!(committed, None);
}
