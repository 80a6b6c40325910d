//! The properties of a server that an operator should know before a sink writes to it.

use super::client::PostgresClient;
use super::error::PostgresError;
use crate::bindings::wire::{Statement, Value};
use mz_sink_message::Message;
use mz_sink_sandbox::budget::Budget;

/// Enough for one short row.
const MEMORY: usize = 1 << 20;

const FACTS: &str = "SELECT current_setting('server_version'), current_user::text, \
    (SELECT rolsuper FROM pg_roles WHERE rolname = current_user), \
    current_setting('transaction_read_only') = 'on', \
    current_setting('synchronous_commit') = 'off'";

/// A server, as the role of the sink sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerFacts {
    /// Its version, such as `15.18`.
    pub version: String,
    /// The role that is used.
    pub role: String,
    /// The role may do anything on the server.
    pub is_superuser: bool,
    /// Nothing can be written: the server is a standby, or the role is read-only.
    pub is_read_only: bool,
    /// A crash of the server may lose the last commits (`synchronous_commit = off`).
    pub may_lose_commits: bool,
}

impl PostgresClient {
    /// The names of the connections.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.pools.keys().map(String::as_str)
    }

    /// Connects, and asks the server about itself and the role.
    ///
    /// # Errors
    /// A text that says what is wrong and what to do.
    pub async fn facts(&self, name: &str) -> Result<ServerFacts, Message> {
        let facts = Statement {
            sql: FACTS.into(),
            params: Vec::new(),
        };
        let budget = Budget::new(MEMORY, Default::default());
        let outcome = self.run(name, facts, &budget).await;
        let outcome = outcome.map_err(|error| match error {
            PostgresError::Refused(refusal, _) => refusal.message.into(),
            PostgresError::Limit(exceeded) => exceeded.message(),
            PostgresError::Denied(text)
            | PostgresError::NotAdmitted(_, text)
            | PostgresError::Lost(text)
            | PostgresError::OutcomeUnknown(text)
            | PostgresError::Invalid(text) => text,
        })?;
        let row = outcome.rows.first().map(Vec::as_slice).unwrap_or_default();
        let text = |at: usize| match row.get(at) {
            Some(Value::Text(text)) => text.clone(),
            _ => String::new(),
        };
        let is = |at: usize| matches!(row.get(at), Some(Value::Boolean(true)));
        Ok(ServerFacts {
            version: text(0),
            role: text(1),
            is_superuser: is(2),
            is_read_only: is(3),
            may_lose_commits: is(4),
        })
    }
}
