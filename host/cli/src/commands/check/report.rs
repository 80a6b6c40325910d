//! Prints the findings: each as it comes and the errors last, or all as one JSON object.

use std::io::IsTerminal;

use mz_sink_message::plural::counted;
use mz_sink_message::{Finding, Level};
use mz_sink_runtime::Failure;
use serde_json::json;

use crate::output::{self, one_line};
use crate::reader;

/// The format of the JSON object, raised when its meaning changes.
const FORMAT: u32 = 1;

const SCRIPT_HEADING: &str = "-- These are the fixes that change no rows. Review them, and run them as the owner of the tables.";

/// Formats findings for standard output.
#[derive(Clone, Copy)]
pub struct Printer {
    is_json: bool,
    has_colours: bool,
}

impl Printer {
    /// Uses colours if standard output is a terminal.
    pub fn new(is_json: bool) -> Self {
        let is_terminal = std::io::stdout().is_terminal();
        Self {
            is_json,
            has_colours: is_terminal && std::env::var_os("NO_COLOR").is_none(),
        }
    }

    /// Prints a finding unless the output is JSON. An error waits for [`Self::print_errors`].
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn print(&self, finding: &Finding) -> Result<(), Failure> {
        if !self.is_json && finding.level != Level::Error {
            output::print(&self.line(finding))?;
        }
        Ok(())
    }

    /// Prints the errors among `findings`, unless the output is JSON.
    ///
    /// # Errors
    /// Returns an error if they cannot be written.
    pub fn print_errors(&self, findings: &[Finding]) -> Result<(), Failure> {
        let mut errors = findings
            .iter()
            .filter(|finding| !self.is_json && finding.level == Level::Error);
        errors.try_for_each(|error| output::print(&self.line(error)))
    }

    fn line(&self, finding: &Finding) -> String {
        let (word, colour) = match finding.level {
            Level::Ok => ("ok", "32"),
            Level::Skipped => ("skipped", "2"),
            Level::Warning => ("warning", "33"),
            Level::Error => ("error", "31"),
        };
        let word = match self.has_colours {
            true => format!("\u{1b}[{colour}m{word:<8}\u{1b}[0m"),
            false => format!("{word:<8}"),
        };
        let subject = match finding.subject.is_empty() {
            true => String::new(),
            false => format!("{}: ", one_line(&finding.subject)),
        };
        let audience = reader::audience();
        let (problem, remedy) = finding.message.problem_and_remedy(&audience);
        let mut line = format!(
            "{word} {:<12} {subject}{}\n",
            finding.check,
            one_line(&problem)
        );
        if let Some(remedy) = remedy {
            line += &format!(
                "{:22}-> {}\n",
                "",
                reader::with_hidden_note(&remedy, &finding.message, &audience)
            );
        }
        line
    }

    /// Prints the number of errors and warnings and the SQL `script` with fixes, or everything as JSON.
    ///
    /// # Errors
    /// When there is an error among the findings.
    pub fn finish(self, findings: &[Finding], script: Option<String>) -> Result<(), Failure> {
        let count = |level| findings.iter().filter(|f| f.level == level).count();
        let errors = count(Level::Error);
        let warnings = count(Level::Warning);
        let of_errors = counted(errors, "error", "errors");
        let sum = format!("{of_errors}, {}", counted(warnings, "warning", "warnings"));
        if self.is_json {
            let told = json!({
                "format": FORMAT,
                "ok": errors == 0,
                "errors": errors,
                "warnings": warnings,
                "findings": findings,
                "script": script,
            });
            output::print(&output::json(&format!("{told}\n")))?;
        } else {
            output::print(&format!("\n{sum}\n"))?;
            if let Some(script) = script {
                output::print(&format!("\n{SCRIPT_HEADING}\n{script}"))?;
            }
        }
        match errors {
            0 => Ok(()),
            _ => Err(Failure::failed("check", format!("{sum} found"))),
        }
    }
}
