//! Requests, responses and their errors.

use super::denial::Denial;
use std::time::Duration;

use mz_sink_message::{Message, quoted_setting, text};
use mz_sink_sandbox::Exceeded;
use mz_sink_sandbox::budget::Held;

/// A request as the guest makes it. May hold rows, so it has no `Debug`.
pub struct Request {
    /// The method, in capitals.
    pub method: String,
    /// The whole URL.
    pub url: String,
    /// Names and values; values may hold `{{secret:NAME}}` or `{{sign:NAME}}`.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
    /// Time allowed, in milliseconds, if less than the host allows.
    pub timeout_ms: Option<u32>,
}

/// The response to a request.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// Names in lower case, and values.
    pub headers: Held<Vec<(String, String)>>,
    /// The body, in the host's memory.
    pub body: Held<Vec<u8>>,
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HttpError {
    /// Not granted.
    Denied(Denial),
    /// Certainly not processed by the server.
    NotSent(Message),
    /// May have been processed.
    MaybeSent(Message),
    /// A limit of the host.
    Limit(Exceeded),
    /// The sink is faster than the operator or the server allows.
    TooFast {
        /// The setting of the rate that is used up, or the origin that has responded with 429.
        setting: String,
        /// How long the request would have to wait.
        wait: Duration,
    },
    /// The body is too large to pass the rate limit within the request's timeout.
    NeverFits {
        /// The setting of that rate limit.
        setting: String,
    },
    /// Not a request that can be sent.
    Invalid(Message),
}

impl HttpError {
    /// What a guest may know about the error.
    pub(crate) fn guest_message(&self) -> Message {
        match self {
            Self::Denied(denial) => format!("denied: {}", denial.code).into(),
            Self::NotSent(text) | Self::MaybeSent(text) | Self::Invalid(text) => text.clone(),
            Self::Limit(exceeded) => exceeded.message(),
            Self::TooFast { setting, wait } => {
                Message::new(format!("the rate limit `{setting}` is exhausted"))
                    .advise(format!("try again in {:.1}s", wait.as_secs_f64()))
            }
            Self::NeverFits { setting } => Message::with(
                "the body is larger than `{}` allows within {}",
                [text(setting), quoted_setting("limits.http_timeout")],
            )
            .advise("make it smaller, or ask the operator to raise one of them"),
        }
    }
}

impl From<Exceeded> for HttpError {
    fn from(exceeded: Exceeded) -> Self {
        Self::Limit(exceeded)
    }
}

impl From<Denial> for HttpError {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}
