//! Asks before something is changed.

use std::io::{self, IsTerminal, Write};

use mz_sink_runtime::Failure;

/// Asks on a terminal; elsewhere `--yes` must say it.
///
/// # Errors
/// When there is nobody to ask.
pub fn confirm(question: &str, is_sure: bool) -> Result<bool, Failure> {
    if is_sure {
        return Ok(true);
    }
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(
            "arguments",
            "cannot ask for confirmation because standard input is not a terminal",
        )
        .advise("use --yes to continue"));
    }
    let response = prompt(&format!("{question} [y/N]"))?;
    Ok(matches!(response.as_deref(), Some("y" | "Y" | "yes")))
}

/// As [`confirm`], but a refusal is an error that says `consequence`, so that a script stops there.
///
/// # Errors
/// Returns an error unless the user agrees.
pub fn require(question: &str, is_sure: bool, consequence: &str) -> Result<(), Failure> {
    if confirm(question, is_sure)? {
        return Ok(());
    }
    Err(Failure::failed("declined", consequence))
}

/// Reads one line. Returns `None` if it is empty, or without asking if there is no terminal.
///
/// # Errors
/// Returns an error if the terminal fails.
pub fn prompt(question: &str) -> Result<Option<String>, Failure> {
    if !io::stdin().is_terminal() {
        return Ok(None);
    }
    let mut line = String::new();
    write!(io::stderr(), "{question} ")
        .and_then(|()| io::stdin().read_line(&mut line))
        .map_err(|e| Failure::failed("terminal", e.to_string()))?;
    Ok(Some(line.trim().to_owned()).filter(|line| !line.is_empty()))
}
