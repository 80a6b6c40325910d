//! The text of errors and log lines: messages with typed remedies, and bounds for untrusted text.
//!
//! Like the protocol, this crate must not contain I/O, async, a clock or randomness.

pub mod excerpt;
mod finding;
mod message;
pub mod names;
pub mod plural;
pub mod redact;

pub use finding::{Finding, Level};
pub use message::{
    Audience, Form, Layout, Message, PROGRAM, Part, assign, assign_all_in, assign_in, command,
    command_with, fill, quoted_setting, setting, shell_word, short_command, text,
};
