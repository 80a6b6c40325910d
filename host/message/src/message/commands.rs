//! Decides which commands in an error string are accepted as suggestions to the operator.
//!
//! A command is accepted only if its name and all its options are known, and its arguments are
//! quoted for a shell. So untrusted text cannot put anything else on a command line that the
//! operator may paste. A command of this program that its author may not advise becomes a
//! quotation.

use super::quotation::{ends_in_quotation, quotation};
use super::{Part, shell_word};

/// The start of every command line of this program.
pub const PROGRAM: &str = "mz-wasm-sink ";

/// The commands that a message can advise, as
/// `(name, reads the sink's configuration, can be sent to a server)`.
pub(super) const COMMANDS: [(&str, bool, bool); 21] = [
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
    ("resnapshot", true, true),
    ("restart", false, true),
    ("resume", false, true),
    ("retire", true, false),
    ("rollback", false, true),
    ("status", true, true),
    ("verify", true, true),
];

/// Commands that delete data or override a safeguard. Only the host's own messages may suggest
/// them.
const RESERVED: [&str; 8] = [
    "checkpoint accept-component",
    "checkpoint accept-endpoint",
    "checkpoint import",
    "checkpoint reset",
    "dlq discard",
    "remove",
    "retire",
    "rollback",
];

/// Subcommands that any message may mention without arguments, whoever wrote it. They stay plain
/// text, because rendering need not add arguments to select a sink.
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

/// The source of an error string, which determines the commands that the string may suggest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Author {
    Guest,
    /// A `serve` process. Its commands include the sink's name, and it may relay a guest's text.
    Server,
    Host,
}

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

fn are_known_options(name: &str, words: &[String], author: Author) -> bool {
    let mut words = words.iter().map(String::as_str).peekable();
    if author == Author::Server {
        words.next_if(|word| word.contains(['/', '.']) && word.starts_with(char::is_alphanumeric));
    }
    while let Some(word) = words.next() {
        let is_known = match (name, word) {
            ("resnapshot" | "verify", "--view") => {
                words.next().is_some_and(|view| !view.starts_with('-'))
            }
            ("resnapshot", "--accept-environment") => author == Author::Host,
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

/// Parses `code`, the text between two backticks, as a command. Returns `None` if it is not a known
/// command, or if `author` may not suggest it.
pub(super) fn accepted(code: &str, author: Author) -> Option<Part> {
    let full = code.strip_prefix(PROGRAM);
    let (name, arguments) = split_name(full.unwrap_or(code))?;
    // Only the host may suggest a `RESERVED` command, and there are two exceptions even then. A
    // `retire` command may refer to another sink. A command without the program's name may come
    // from guest text that is embedded in the host's message.
    let may_be_reserved = author == Author::Host && full.is_some() && name != "retire";
    let is_allowed = may_be_reserved || !RESERVED.contains(&name);
    (is_allowed && are_known_options(name, &shell_words(arguments)?, author)).then(|| {
        Part::Command {
            name,
            arguments: arguments.into(),
            is_short: full.is_none(),
        }
    })
}

fn must_quote(code: &str, author: Author) -> bool {
    let full = code.strip_prefix(PROGRAM);
    let line = full.unwrap_or(code);
    if full.is_none() && split_name(line).is_none() {
        return code.contains(PROGRAM);
    }
    if accepted(code, author).is_some() || MENTIONS.contains(&line) {
        return false;
    }
    let is_harmless = shell_words(&format!(" {line}"))
        .is_some_and(|words| !words.iter().any(|word| word == "--yes" || word == "-y"));
    !is_harmless || (full.is_some() && author != Author::Host)
}

/// Wraps each command that `author` may not suggest in a [`quotation`]. These commands then stay
/// inert even if the result is parsed again as the host's own text.
pub(super) fn quote_refused(text: &str, author: Author) -> String {
    let mut result = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('`') {
        let (code, next) = after.split_once('`').unwrap_or((after, ""));
        // Check the text outside backticks too, because a stray backtick can make a command appear
        // to be outside its code span.
        push_checked(&mut result, before, author);
        let is_truncated = code.len() == after.len() && code.contains(PROGRAM);
        if is_truncated || must_quote(code, author) {
            result += &quotation(code);
        } else {
            result += &rest[before.len()..rest.len() - next.len()];
        }
        rest = next;
    }
    push_checked(&mut result, rest, author);
    result
}

/// Appends `text`, which is outside backticks, to `result`. If `text` contains a command that
/// `author` may not suggest, everything from the start of that command becomes a quotation, because
/// its end is unknown.
fn push_checked(result: &mut String, text: &str, author: Author) {
    let is_command = |&start: &usize| {
        let word = text[start + PROGRAM.len()..]
            .split(' ')
            .next()
            .unwrap_or_default();
        let is_known = COMMANDS
            .iter()
            .any(|(name, ..)| name.split(' ').next() == Some(word));
        (start == 0 && result.ends_with('`'))
            || (author != Author::Host && (is_known || MENTIONS.contains(&word)))
    };
    let starts = text.match_indices(PROGRAM).map(|(start, _)| start);
    match starts
        .filter(is_command)
        .find(|&start| !ends_in_quotation(&text[..start]))
    {
        Some(start) => result.extend([&text[..start], &quotation(&text[start..])]),
        None => result.push_str(text),
    }
}
