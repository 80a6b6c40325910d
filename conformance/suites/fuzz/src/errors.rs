//! A server can send any error text. Each one gets a class, and only our own texts are shown.

use crate::read;
use mz_sink_core::classify::{Phase, classify};
use mz_sink_core::server_error::{ErrorKind, ServerError};
use mz_sink_core::session::SessionError;

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(input) = read::<(u8, Option<&str>, &str)>(data) else {
        return;
    };
    let (phase, code, message) = input;
    let phase = [Phase::SetUp, Phase::Declare, Phase::Fetch][usize::from(phase) % 3];
    let class = classify(phase, code, message);
    assert_eq!(class, classify(phase, code, message));
    let error = SessionError::Server {
        class,
        error: ServerError {
            kind: ErrorKind::Server,
            code: code.map(Into::into),
            message: message.into(),
            detail: None,
            remedy: Vec::new(),
        },
    };
    assert!(!error.code().is_empty());
    assert!(error.to_string().contains(message));
}
