//! Validates the commands of a guest.

use mz_sink_message::Message;
use mz_sink_sandbox::budget::{Budget, Permit};
use redis::{Arg, Cmd, Pipeline};

use crate::bindings::wire::{self, Argument};
use crate::config::Endpoint;
use crate::error::RedisError;

/// These would change the user or the database, leave state for the next call, or break the pairing of
/// commands and replies.
const STATEFUL: [&str; 24] = [
    "ASKING",
    "AUTH",
    "CLIENT",
    "DISCARD",
    "EXEC",
    "HELLO",
    "MONITOR",
    "MULTI",
    "PSUBSCRIBE",
    "PSYNC",
    "PUNSUBSCRIBE",
    "QUIT",
    "READONLY",
    "READWRITE",
    "REPLCONF",
    "RESET",
    "SELECT",
    "SSUBSCRIBE",
    "SUBSCRIBE",
    "SUNSUBSCRIBE",
    "SYNC",
    "UNSUBSCRIBE",
    "UNWATCH",
    "WATCH",
];

const SCRIPTS: [&str; 6] = [
    "EVAL",
    "EVALSHA",
    "EVAL_RO",
    "EVALSHA_RO",
    "FCALL",
    "FCALL_RO",
];

/// The bytes that an argument takes beside its content.
const ARGUMENT_OVERHEAD: usize = 32;

/// How often the arguments are in memory while they are sent: as commands, routed, packed and buffered.
pub(crate) const COPIES: usize = 4;

/// Commands that may be sent.
pub(crate) struct Request {
    pub(crate) commands: Pipeline,
    /// Whether the first command is MULTI and the last is EXEC.
    pub(crate) is_transaction: bool,
    pub(crate) bytes: usize,
    _permit: Permit,
}

impl Request {
    pub(crate) fn new(
        commands: Vec<wire::Command>,
        is_transaction: bool,
        endpoint: &Endpoint,
        budget: &Budget,
    ) -> Result<Self, RedisError> {
        let bytes = size(&commands);
        let allowed = endpoint.max_request();
        if bytes > allowed {
            return Err(RedisError::Limit(
                Message::new(format!(
                    "the request is {bytes} bytes, but capabilities.redis.{}.max_request allows \
                     only {allowed}",
                    endpoint.name
                ))
                .advise("raise that limit"),
            ));
        }
        let permit = budget
            .take(bytes * COPIES)
            .map_err(|exceeded| RedisError::Limit(exceeded.message()))?;
        let mut pipeline = Pipeline::with_capacity(commands.len() + 2);
        if is_transaction {
            pipeline.cmd("MULTI");
        }
        for arguments in commands {
            pipeline.add_command(validated(&arguments)?);
        }
        if is_transaction {
            pipeline.cmd("EXEC");
        }
        Ok(Self {
            commands: pipeline,
            is_transaction,
            bytes,
            _permit: permit,
        })
    }
}

/// The bytes of one copy of the commands.
pub(crate) fn size(commands: &[wire::Command]) -> usize {
    let arguments = commands.iter().flatten();
    arguments
        .map(|argument| argument.bytes().len() + ARGUMENT_OVERHEAD)
        .sum()
}

fn validated(arguments: &[Argument]) -> Result<Cmd, RedisError> {
    let mut command = Cmd::with_capacity(
        arguments.len(),
        arguments
            .iter()
            .map(|argument| argument.bytes().len())
            .sum(),
    );
    for argument in arguments {
        command.arg(argument.bytes());
    }
    if arguments.is_empty() {
        return Err(RedisError::Invalid("a command is empty".into()));
    }
    let is_debugger = is_word(&command, 0, "SCRIPT") && is_word(&command, 1, "DEBUG");
    let stateful = STATEFUL.into_iter().find(|name| is_word(&command, 0, name));
    match stateful.or(is_debugger.then_some("SCRIPT DEBUG")) {
        Some(name) => Err(RedisError::Invalid(
            format!("{name} is not allowed, because it changes the state of the connection").into(),
        )),
        None => Ok(command),
    }
}

impl Argument {
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

pub(crate) fn argument(command: &Cmd, index: usize) -> Option<&[u8]> {
    match command.args_iter().nth(index)? {
        Arg::Simple(bytes) => Some(bytes),
        _ => None,
    }
}

pub(crate) fn is_word(command: &Cmd, index: usize, word: &str) -> bool {
    argument(command, index).is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes()))
}

/// Guesses a command's first key. If that is wrong, the server redirects it.
pub(crate) fn first_key(command: &Cmd) -> &[u8] {
    let is_script = SCRIPTS.iter().any(|name| is_word(command, 0, name));
    argument(command, if is_script { 3 } else { 1 }).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(words: &str) -> Result<Cmd, RedisError> {
        let arguments: Vec<_> = words
            .split_whitespace()
            .map(|word| Argument::Text(word.into()))
            .collect();
        validated(&arguments)
    }

    #[test]
    fn commands_that_change_the_connection_are_refused_in_any_case() {
        for words in [
            "",
            "auth admin guess",
            "Select 1",
            "HELLO 3",
            "client reply off",
            "script debug sync",
            "MULTI",
        ] {
            assert!(
                matches!(command(words), Err(RedisError::Invalid(_))),
                "{words}"
            );
        }
    }

    #[test]
    fn a_script_is_routed_by_its_first_key() {
        for (words, key) in [
            ("GET k", "k"),
            ("eval body 1 k v", "k"),
            ("script load x", "load"),
            ("PING", ""),
        ] {
            assert_eq!(first_key(&command(words).expect("allowed")), key.as_bytes());
        }
    }
}
