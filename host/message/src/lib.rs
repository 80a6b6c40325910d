//! The text of errors and log lines: messages with typed remedies, and bounds for untrusted text.
//!
//! Like the protocol, this crate must not contain I/O, async, a clock or randomness.

pub mod excerpt;
mod message;
pub mod names;
pub mod plural;
pub mod redact;

pub use message::{
    Audience, CLOSE_QUOTE, Form, Layout, Message, PROGRAM, Part, advice_start, assign, command,
    command_with, ends_in_quotation, foreign, own_words_start, quotation, quoted_setting,
    resembles_advice, setting, shell_word, short_command, text,
};
