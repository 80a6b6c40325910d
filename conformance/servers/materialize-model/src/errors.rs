//! Errors as the core gets them.

use mz_sink_core::server_error::{ErrorKind, ServerError};

/// An error response with this SQLSTATE.
pub fn server_error(code: &str, message: &str) -> ServerError {
    ServerError {
        kind: ErrorKind::Server,
        code: Some(code.into()),
        message: message.into(),
        detail: None,
        remedy: Vec::new(),
    }
}

/// An error without a code, because the connection itself failed.
pub fn connection_lost(message: &str) -> ServerError {
    ServerError {
        kind: ErrorKind::Connection,
        code: None,
        message: message.into(),
        detail: None,
        remedy: Vec::new(),
    }
}

/// The error for a time whose history does not exist any more.
pub fn history_lost() -> ServerError {
    server_error("22000", "could not find a valid timestamp for the query")
}
