//! Access to Redis and Valkey through the named connections that the operator has configured.
//!
//! ```
//! use mz_sink_guest::redis::{Command, Redis};
//!
//! fn cache(host: &impl Redis, key: &str, value: &str) -> mz_sink_guest::Result {
//!     host.command("main", Command::new("SET").arg(key).arg(value))?.checked()?;
//!     Ok(())
//! }
//! ```
//!
//! In a cluster, each command goes to the primary of its first key, and only the commands for one
//! slot keep their order. SCAN covers all primaries, so treat its cursor as an opaque string.

use std::fmt;

use crate::Error;

/// The capability to use Redis.
pub trait Redis {
    /// Sends the commands together, and returns one reply for each. An error reply does not stop
    /// later commands.
    fn pipeline(&self, connection: &str, commands: Vec<Command>) -> Result<Vec<Reply>, RedisError>;

    /// Runs the commands like [`Self::pipeline`], but between MULTI and EXEC. If the server refuses
    /// to queue a command, no command runs and every reply is an error; [`Reply::all_checked`]
    /// returns the error of the refused command. A command that fails while running does not roll
    /// back the others.
    fn transaction(
        &self,
        connection: &str,
        commands: Vec<Command>,
    ) -> Result<Vec<Reply>, RedisError>;

    /// Returns whether the connection is to a cluster, where the keys of a script or a transaction
    /// must be in one slot.
    fn is_cluster(&self, connection: &str) -> Result<bool, RedisError>;

    /// Declares the ACL rules that the sink needs, such as `~user:*` and `+set`. The `mz-wasm-sink
    /// check` command prints them.
    fn declare_acl(&self, connection: &str, rules: &[String]);

    /// Starts a [`Self::pipeline`] without waiting for its replies. Any other call on this
    /// connection first waits until the pipeline has ended. Only the most recently started pipeline
    /// can be finished.
    fn start_pipeline(
        &self,
        connection: &str,
        commands: Vec<Command>,
    ) -> Result<StartedPipeline, RedisError> {
        Ok(StartedPipeline(self.pipeline(connection, commands)?))
    }

    /// Like [`Self::start_pipeline`], but up to 64 pipelines can be unfinished, so that they share
    /// a round trip. They run in order, and must be finished in that order.
    fn queue_pipeline(
        &self,
        connection: &str,
        commands: Vec<Command>,
    ) -> Result<StartedPipeline, RedisError> {
        Ok(StartedPipeline(self.pipeline(connection, commands)?))
    }

    /// Waits for the replies of [`Self::start_pipeline`].
    fn finish_pipeline(
        &self,
        connection: &str,
        started: StartedPipeline,
    ) -> Result<Vec<Reply>, RedisError> {
        let _ = connection;
        Ok(started.0)
    }

    /// Runs one command.
    fn command(&self, connection: &str, command: Command) -> Result<Reply, RedisError> {
        Ok(self
            .pipeline(connection, vec![command])?
            .pop()
            .unwrap_or(Reply::Nil))
    }
}

/// A pipeline whose replies have not been read.
#[must_use]
pub struct StartedPipeline(pub(crate) Vec<Reply>);

/// A Redis command: its name, followed by its arguments.
#[derive(Clone, PartialEq, Eq)]
pub struct Command(pub Vec<Vec<u8>>);

impl Command {
    /// Creates a command without arguments.
    pub fn new(name: &str) -> Self {
        Self(vec![name.into()])
    }

    /// Creates an EVAL command for a Lua script with these keys. Further arguments become the
    /// script's `ARGV`.
    pub fn eval(script: &str, keys: Vec<Vec<u8>>) -> Self {
        Self::new("EVAL")
            .arg(script)
            .arg(keys.len().to_string())
            .args(keys)
    }

    /// Appends an argument.
    #[must_use]
    pub fn arg(mut self, argument: impl Into<Vec<u8>>) -> Self {
        self.0.push(argument.into());
        self
    }

    /// Appends arguments.
    #[must_use]
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        self.0.extend(arguments.into_iter().map(Into::into));
        self
    }
}

// Written by hand so that row values never reach a log.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command of {} words", self.0.len())
    }
}

/// A reply of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// No value.
    Nil,
    /// An integer.
    Int(i64),
    /// A bulk string, or a status such as `OK`.
    Bytes(Vec<u8>),
    /// An error message, with any quoted keys and arguments removed. The first word is the error
    /// code.
    Error(String),
    /// An array.
    Array(Vec<Reply>),
}

/// The codes of transient Redis errors, after which a retry may succeed.
const TRANSIENT: [&str; 11] = [
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "EXECABORT",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOREPLICAS",
    "READONLY",
    "TRYAGAIN",
];

impl Reply {
    /// Returns the reply, or a sink error if it is an error reply. The error is retryable during a
    /// restart, a failover or a lack of memory, and otherwise permanent.
    pub fn checked(self) -> Result<Self, Error> {
        let Self::Error(text) = self else {
            return Ok(self);
        };
        // Before Redis 7, an error inside a script has its code in the middle of the message: `ERR
        // Error running script ...: -OOM ...`.
        let is = |code: &str| {
            text.split(' ').next() == Some(code) || text.contains(&format!(" -{code} "))
        };
        Err(if is("OOM") {
            Error::retryable("redis-out-of-memory", "Redis has reached maxmemory")
                .advise("raise it, or delete keys")
        } else if TRANSIENT.into_iter().any(is) {
            Error::retryable("redis-unavailable", format!("Redis replied: {text}"))
        } else if is("NOPERM")
            || text.contains("ACL failure")
            || text.contains("user executing the script")
        {
            Error::permanent("redis-denied", format!("Redis replied: {text}"))
                .advise("`mz-wasm-sink check` prints the ACL that the sink needs")
        } else {
            Error::permanent("redis-refused", format!("Redis replied: {text}"))
        })
    }

    /// Applies [`Self::checked`] to all replies of a pipeline or a transaction.
    pub fn all_checked(replies: Vec<Self>) -> Result<Vec<Self>, Error> {
        // Prefer any other error to EXECABORT, which only says that another command of the
        // transaction was refused.
        let is_cause =
            |reply: &&Self| matches!(reply, Self::Error(text) if !text.starts_with("EXECABORT"));
        replies
            .iter()
            .find(is_cause)
            .cloned()
            .map(Self::checked)
            .transpose()?;
        replies.into_iter().map(Self::checked).collect()
    }

    /// Returns the bytes of a string reply, or `None` for any other reply.
    pub fn into_bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns a string reply as text with invalid UTF-8 replaced, or `None` for any other reply.
    pub fn into_text(self) -> Option<String> {
        self.into_bytes()
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns the elements of an array reply, or an empty vector for any other reply.
    pub fn into_array(self) -> Vec<Self> {
        match self {
            Self::Array(items) => items,
            _ => Vec::new(),
        }
    }
}

/// The error of a Redis call that returned no replies.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RedisError {
    /// No connection of this name is configured.
    #[error("{0}")]
    Denied(String),
    /// No command was run.
    #[error("{0}")]
    NotSent(String),
    /// Any of the commands may have run, or may still run.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// The commands or their replies exceed a limit of the host. The commands may have been run.
    #[error("{0}")]
    Limit(String),
    /// A command is empty, or would change the state of the connection.
    #[error("{0}")]
    Invalid(String),
}

impl From<RedisError> for Error {
    fn from(error: RedisError) -> Self {
        match error {
            RedisError::Denied(message) => Error::permanent("redis-denied", message),
            RedisError::NotSent(message) => Error::retryable("redis-unavailable", message),
            RedisError::OutcomeUnknown(message) => Error::unknown("redis-outcome-unknown", message),
            RedisError::Limit(message) => Error::permanent("redis-limit", message),
            RedisError::Invalid(message) => Error::permanent("redis-invalid", message),
        }
    }
}
