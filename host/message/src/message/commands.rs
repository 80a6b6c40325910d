//! The commands that a message can advise, and those of them that a guest may advise.
//!
//! A guest's command is accepted only if its name and all its options are known, and its arguments
//! are quoted for a shell. So a guest cannot put anything else on a command line of this program
//! that the operator may paste.

use super::{Part, shell_word, text};

/// The start of every command line of this program.
pub const PROGRAM: &str = "mz-wasm-sink ";

/// The commands that a message can advise, as
/// `(name, reads the sink's configuration, can be sent to a server)`.
pub(super) const COMMANDS: [(&str, bool, bool); 22] = [
    ("check", true, false),
    ("checkpoint accept-component", true, false),
    ("checkpoint accept-endpoint", true, false),
    ("checkpoint export", true, false),
    ("checkpoint import", false, false),
    ("checkpoint reset", true, false),
    ("checkpoint show", true, false),
    ("dlq discard", true, true),
    ("dlq list", true, true),
    ("dlq replay", true, true),
    ("dlq show", true, true),
    ("logs", false, true),
    ("pause", false, true),
    ("remove", false, true),
    ("resend", true, true),
    ("resnapshot", true, true),
    ("restart", false, true),
    ("resume", false, true),
    ("retire", true, false),
    ("rollback", false, true),
    ("status", true, true),
    ("verify", true, true),
];

/// Commands that delete or repeat data, or override a safeguard. Only the host's own messages may
/// suggest them.
const RESERVED: [&str; 9] = [
    "checkpoint accept-component",
    "checkpoint accept-endpoint",
    "checkpoint import",
    "checkpoint reset",
    "dlq discard",
    "remove",
    "resend",
    "retire",
    "rollback",
];

/// Subcommands that a guest may mention without arguments. They stay plain text, because rendering
/// need not add arguments to select a sink.
const MENTIONS: [&str; 12] = [
    "build",
    "dev",
    "dlq",
    "example-config",
    "init",
    "inspect",
    "new",
    "plan",
    "run",
    "sinks",
    "tail",
    "test",
];

/// Splits `line` into unquoted words. Returns `None` unless each word is preceded by a space and
/// quoted exactly as [`shell_word`] would quote it.
pub(super) fn shell_words(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::<String>::new();
    let mut is_quoted = false;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '\'' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(String::new()),
            '\\' if !is_quoted => words.last_mut()?.push(characters.next()?),
            _ => words.last_mut()?.push(character),
        }
    }
    let requoted = words.iter().flat_map(|word| [" ".into(), shell_word(word)]);
    (requoted.collect::<String>() == line).then_some(words)
}

fn split_name(line: &str) -> Option<(&'static str, &str)> {
    COMMANDS.iter().find_map(|&(name, ..)| {
        let arguments = line.strip_prefix(name)?;
        (arguments.is_empty() || arguments.starts_with(' ')).then_some((name, arguments))
    })
}

fn are_known_options(name: &str, words: &[String]) -> bool {
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let is_known = match (name, word) {
            ("resnapshot" | "verify", "--view") => {
                words.next().is_some_and(|view| !view.starts_with('-'))
            }
            ("status", "--failure" | "--rows" | "--json")
            | ("verify", "--repair")
            | ("dlq replay", "--all" | "--dry-run") => true,
            _ => false,
        };
        if !is_known {
            return false;
        }
    }
    true
}

/// Returns the part for `line`, a command line without the program's name. Returns `None` if a
/// guest may not advise the command.
pub(super) fn advised_by_guest(line: &str) -> Option<Part> {
    if MENTIONS.contains(&line) {
        return Some(text(format!("`{PROGRAM}{line}`")));
    }
    let (name, arguments) = split_name(line)?;
    if RESERVED.contains(&name) || !are_known_options(name, &shell_words(arguments)?) {
        return None;
    }
    Some(Part::Command {
        name,
        arguments: arguments.into(),
        is_short: false,
    })
}

/// Returns whether `text` has a command of this program, apart from the harmless [`MENTIONS`].
pub(super) fn has_command(text: &str) -> bool {
    text.match_indices(PROGRAM).any(|(start, _)| {
        let rest = &text[start + PROGRAM.len()..];
        let line = rest.split_once('`').map(|(line, _)| line);
        if line.is_some_and(|line| MENTIONS.contains(&line)) {
            return false;
        }
        // The program's name also occurs in prose, and in the comments that sinks put on tables.
        let is_code = start == 0 || text[..start].ends_with('`');
        let mut names = COMMANDS.iter().map(|(name, ..)| *name).chain(MENTIONS);
        let first_word = |name: &'static str| name.split(' ').next().unwrap_or(name);
        is_code || rest.starts_with('-') || names.any(|name| rest.starts_with(first_word(name)))
    })
}
