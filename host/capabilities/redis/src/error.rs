//! Why a request has no replies.

use mz_sink_message::Message;
use mz_sink_sandbox::Reporter;

use crate::bindings::wire;

/// The cases of the contract's `redis-error`, with their remedies.
#[derive(Debug)]
pub(crate) enum RedisError {
    Denied(Message),
    NotSent(Message),
    OutcomeUnknown(Message),
    Limit(Message),
    Invalid(Message),
}

impl RedisError {
    pub(crate) fn message_mut(&mut self) -> &mut Message {
        match self {
            Self::Denied(message)
            | Self::NotSent(message)
            | Self::OutcomeUnknown(message)
            | Self::Limit(message)
            | Self::Invalid(message) => message,
        }
    }

    pub(crate) fn into_message(mut self) -> Message {
        std::mem::take(self.message_mut())
    }

    /// Converts the error for the guest.
    pub(crate) fn pass_on(self, reporter: &Reporter) -> wire::RedisError {
        use wire::RedisError as Guest;
        match self {
            Self::Denied(message) => Guest::Denied(reporter.pass_on(message)),
            Self::NotSent(message) => Guest::NotSent(reporter.pass_on(message)),
            Self::OutcomeUnknown(message) => Guest::OutcomeUnknown(reporter.pass_on(message)),
            Self::Limit(message) => Guest::Limit(reporter.pass_on(message)),
            Self::Invalid(message) => Guest::Invalid(reporter.pass_on(message)),
        }
    }
}
