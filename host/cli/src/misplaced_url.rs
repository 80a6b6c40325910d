//! Refuses a URL in place of a name before any error can print its password or token.

use std::path::Path;

use clap::error::ContextKind;
use clap::{ArgMatches, Command};
use mz_sink_message::Message;
use mz_sink_message::redact::HIDDEN;
use mz_sink_runtime::Failure;

/// The error for an argument of `command`, if it is a URL that names no component.
fn refusal(command: &str, argument: &str) -> Option<Message> {
    let (scheme, _) = argument.split_once("://")?;
    let is_scheme = !scheme.is_empty()
        && (scheme.chars()).all(|c| c.is_ascii_alphanumeric() || "+:".contains(c));
    if !is_scheme || scheme == "oci" || Path::new(argument).exists() {
        return None;
    }
    let advice = match command {
        "tail" | "record" => "pass Materialize's URL with --url, or set MATERIALIZE_URL",
        "run" | "init" | "check" => {
            "pass the target's URL with --to, and Materialize's in MATERIALIZE_URL. A component is \
             a built-in sink, a .wasm file or an oci:// reference"
        }
        _ => "pass a URL with its option, such as --to for a target or --server for a server",
    };
    let problem = format!("the URL {scheme}://{HIDDEN} cannot be a positional argument");
    Some(Message::new(problem).advise(advice))
}

/// Checks the positional arguments that clap has accepted.
///
/// # Errors
/// Returns an error if one is a URL.
pub fn check(mut command: &Command, mut matches: &ArgMatches) -> Result<(), Failure> {
    let name = matches.subcommand_name().unwrap_or_default();
    while let Some((inner, inner_matches)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(inner)
    {
        command = subcommand;
        matches = inner_matches;
    }
    let found = command
        .get_positionals()
        .filter_map(|argument| matches.get_raw(argument.get_id().as_str()))
        .flatten()
        .find_map(|value| refusal(name, &value.to_string_lossy()));
    found.map_or(Ok(()), |message| Err(Failure::usage("arguments", message)))
}

/// Replaces an error of clap that quotes such an argument.
pub fn hidden(error: clap::Error) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string);
    let argument = context(ContextKind::InvalidArg);
    let is_positional =
        (argument.as_ref()).is_some_and(|argument| argument.starts_with(['<', '[']));
    let value = if is_positional {
        context(ContextKind::InvalidValue)
    } else {
        None
    };
    let quoted = (value.or(argument)).or_else(|| context(ContextKind::InvalidSubcommand));
    let command = std::env::args_os().nth(1).unwrap_or_default();
    let Some(message) = quoted.and_then(|value| refusal(&command.to_string_lossy(), &value)) else {
        return error;
    };
    let layout = message.layout(&Default::default());
    let help = layout.help.unwrap_or_default();
    let text = format!("{}\n  help: {help}\n", layout.summary);
    clap::Error::raw(error.kind(), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_and_queries_are_not_refused() {
        for argument in ["oci://r/n@sha256:0", "a.wasm", "SELECT 'https://h/p'"] {
            assert_eq!(refusal("tail", argument), None);
        }
    }
}
