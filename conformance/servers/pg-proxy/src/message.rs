//! What is recorded about a message.

use std::collections::BTreeMap;

/// The kind of the messages that have none: those before the login, and the answer to a request for
/// TLS.
pub const UNTYPED: char = '-';

/// Who sent a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The client.
    Frontend,
    /// The server.
    Backend,
}

/// A message that the proxy has seen. It has no values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The number of the connection, from 0.
    pub connection: u32,
    /// Who sent it.
    pub from: Side,
    /// The kind that the protocol gives it, or [`UNTYPED`].
    pub kind: char,
    /// The first word of a statement or of the tag of a completed command, in capitals, or the
    /// SQLSTATE of an error.
    pub word: Option<Box<str>>,
}

impl Message {
    /// Describes a message by the first bytes of its body.
    pub(crate) fn new(connection: u32, from: Side, kind: char, body: &[u8]) -> Self {
        let word = match (from, kind) {
            (Side::Frontend, 'Q') | (Side::Backend, 'C') => first_word(body),
            // The name of the prepared statement comes first.
            (Side::Frontend, 'P') => body.split(|byte| *byte == 0).nth(1).and_then(first_word),
            (Side::Backend, 'E') => sqlstate(body),
            _ => None,
        };
        Self {
            connection,
            from,
            kind,
            word,
        }
    }
}

/// How often clients had to wait for an answer: how often a message of the server followed one of
/// the client on the same connection. A client that sends more while the server answers waits less
/// often than this says.
#[must_use]
pub fn round_trips(messages: &[Message]) -> usize {
    let mut last = BTreeMap::new();
    let answers = messages.iter().filter(|message| {
        let before = last.insert(message.connection, message.from);
        message.from == Side::Backend && before == Some(Side::Frontend)
    });
    answers.count()
}

fn first_word(text: &[u8]) -> Option<Box<str>> {
    let text = text.trim_ascii_start();
    let end = text.iter().position(|byte| !byte.is_ascii_alphabetic());
    let word = std::str::from_utf8(&text[..end.unwrap_or(text.len())]).ok()?;
    (!word.is_empty()).then(|| word.to_ascii_uppercase().into())
}

/// An error has fields, each with a letter and a text. `C` is the SQLSTATE.
fn sqlstate(body: &[u8]) -> Option<Box<str>> {
    let mut fields = body.split(|byte| *byte == 0);
    let code = fields.find_map(|field| field.strip_prefix(b"C"))?;
    Some(std::str::from_utf8(code).ok()?.into())
}
