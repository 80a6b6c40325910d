//! Errors as the core gets them.

use mz_sink_protocol::server_error::{ErrorKind, ServerError};

pub(crate) fn server_error(code: &str, message: &str) -> ServerError {
    ServerError {
        kind: ErrorKind::Server,
        code: Some(code.into()),
        message: message.into(),
        detail: None,
        hint: None,
    }
}

/// An error without a code, because the connection itself failed.
pub(crate) fn connection_lost(message: &str) -> ServerError {
    ServerError {
        kind: ErrorKind::Connection,
        code: None,
        message: message.into(),
        detail: None,
        hint: None,
    }
}
