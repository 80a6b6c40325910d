//! The errors of the library's API, and those that clients get.

/// An error of the simulator's own API. Clients never get it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SimError {
    /// The listening socket could not be opened or asked for its address.
    #[error("cannot listen on {address}: {source}; choose another address or port 0")]
    Listen {
        /// The address as given.
        address: String,
        /// What the operating system said.
        source: std::io::Error,
    },
    /// The certificate or key given for TLS cannot be used.
    #[error("the TLS certificate or key cannot be used: {0}; give one PEM chain and one PEM key")]
    Tls(String),
    /// No object of this name.
    #[error("there is no object {0:?}; create it first, names are [database.][schema.]name")]
    UnknownObject(String),
    /// An object of this name exists.
    #[error("an object {0:?} exists already; drop it first or use another name")]
    Exists(String),
    /// A type name that the simulator does not know.
    #[error(
        "unknown type {0:?}; use a name as in CREATE TABLE, or give the OID with Column::exact"
    )]
    UnknownType(String),
    /// A change whose row has the wrong number of values.
    #[error("a row for {object:?} must have {expected} values, this one has {got}")]
    Width {
        /// The object.
        object: String,
        /// Number of columns of the object.
        expected: usize,
        /// Number of values given.
        got: usize,
    },
    /// Only tables and materialized views that a test created can be changed.
    #[error("{0:?} cannot be changed: it follows a recording, a generator, or is constant")]
    NotWritable(String),
    /// A recorded stream cannot be read.
    #[error("cannot replay {file}: {reason}")]
    Recording {
        /// The file.
        file: String,
        /// What is wrong, with the line number if it is known.
        reason: String,
    },
}

/// A name in the form that the server uses in its messages: in double quotes, where a backslash
/// precedes each quote of the name.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\\\""))
}

/// An error as the client sees it.
#[derive(Debug, Clone)]
pub(crate) struct SqlError {
    pub(crate) severity: &'static str,
    pub(crate) code: &'static str,
    pub(crate) message: String,
    pub(crate) detail: Option<String>,
    pub(crate) hint: Option<&'static str>,
    /// The position in the statement, in characters from 1.
    pub(crate) position: Option<usize>,
}

impl SqlError {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            severity: "ERROR",
            code,
            message: message.into(),
            detail: None,
            hint: None,
            position: None,
        }
    }

    pub(crate) fn fatal(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            severity: "FATAL",
            ..Self::new(code, message)
        }
    }

    pub(crate) fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    pub(crate) fn hint(mut self, hint: &'static str) -> Self {
        self.hint = Some(hint);
        self
    }

    pub(crate) fn syntax(message: impl Into<String>) -> Self {
        Self::new("42601", message)
    }

    pub(crate) fn unsupported(what: impl std::fmt::Display) -> Self {
        Self::new("0A000", format!("the simulator does not support {what}"))
    }

    pub(crate) fn unknown_item(name: &str) -> Self {
        Self::new("XX000", format!("unknown catalog item '{name}'"))
    }
}
