//! Errors that prevent testing.

use mz_sink_message::Message;

/// The kit cannot test this. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    /// No test has this id.
    #[error("{0}")]
    Selection(Message),
    /// The target, the configuration or a scenario is wrong.
    #[error("{0}")]
    Target(Message),
}
