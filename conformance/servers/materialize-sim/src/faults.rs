//! The faults that tests can inject, and the errors that clients get for them.
//!
//! No fault changes the data: rows and timestamps stay the same, and an affected stream is only
//! late, or ends.
//!
//! | fault | ordered by |
//! | --- | --- |
//! | a connection drops at byte n | `cut_next_subscription`, `cut_next_connection` |
//! | all connections drop; the server is away | `kill_connections`; `stop` and `start` |
//! | only subscriptions or only holds drop | `kill_subscriptions`, `kill_holds` |
//! | the connection limit is reached | `set_logins`; `ALTER SYSTEM SET max_connections` |
//! | a cluster has no replica | `pause_cluster`; `ALTER CLUSTER .. SET (REPLICATION FACTOR 0)` |
//! | the first FETCH fails | `fail_next_subscription`; `DROP ..` after DECLARE |
//! | the shard of a new object is not listed yet | `hide_shards` |
//! | nothing is answered; one stream is silent | `stall`; `stall_stream`, `stall_names` |
//! | an object lags behind the others | `hold_frontier` |
//! | credentials expire, sessions idle, a balancer has no upstream | `end_sessions`, `set_logins`, `set_password`; `SET idle_in_transaction_session_timeout` |
//! | a statement is cancelled | `cancel_statements`; a cancel request, `pg_cancel_backend` |
//! | a client falls behind | `set_max_buffered_bytes`, `fail_subscriptions` |
//! | a batch is too large | `set_max_result_size`; `ALTER SYSTEM SET max_result_size` |
//! | a dataflow fails | `poison` and `cure`; a view that divides by zero |
//! | the outcome of a write is unknown | `fail_next_write` |
//! | history is lost | `compact`, `set_retention`, `set_clock`; `ALTER .. SET (RETAIN HISTORY ..)` |
//! | an index takes the place of an object | `create_index`; `CREATE INDEX`, before or while it is read |
//! | an object or its cluster goes away | `drop_object`, `drop_cluster`; `DROP ..` |
//! | names or definitions change | `swap_schemas`, `swap_objects`, `rename`, `replace`; `ALTER SCHEMA .. SWAP`, `.. RENAME TO`, `.. APPLY REPLACEMENT` |
//! | privileges are missing | `ALTER SYSTEM SET enable_rbac_checks`, `GRANT`, `REVOKE` |
//! | the catalog does not answer | `fail_catalog` |
//! | only names subscriptions fail, drop or are silent | `fail_names_subscriptions`, `kill_names_subscriptions`; `pause_cluster("mz_catalog_server")` |
//! | one AS OF for several objects is in the past | `set_serializable_lag` |

use crate::error::SqlError;

/// An error of the server. A call to [`Control`](crate::Control) sends it to clients.
///
/// The constructors have the codes and texts of real servers.
#[derive(Debug, Clone)]
pub struct Failure(SqlError);

impl Failure {
    /// Any SQLSTATE and text.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self(SqlError::new(code, message))
    }

    /// The client did not read fast enough, so the server stopped buffering rows for it.
    pub fn fell_behind() -> Self {
        Self::new("53200", FELL_BEHIND)
    }

    /// The same as [`Failure::fell_behind`], with the SQLSTATE of some other versions.
    pub fn fell_behind_as_internal_error() -> Self {
        Self::new("XX000", FELL_BEHIND)
    }

    /// The error for a dropped object in later versions than the recorded one.
    pub fn relation_dropped_on_later_versions(name: &str) -> Self {
        Self::new("42704", format!("relation '{name}' was dropped"))
    }

    /// The error for a batch above `max_result_size` in later versions than the recorded one.
    pub fn result_too_large_on_later_versions(limit: &str) -> Self {
        Self::new("XX000", format!("total result exceeds max size of {limit}"))
    }

    /// Credentials have expired during a session.
    pub fn authentication_expired() -> Self {
        Self(SqlError::fatal("28000", "authentication expired"))
    }

    /// The load balancer has no server to connect to.
    pub fn no_upstream() -> Self {
        Self(SqlError::fatal("08004", "upstream server not available"))
    }

    /// The cluster of the catalog has no replica. Subscriptions to objects are not affected.
    pub fn no_catalog_replica() -> Self {
        let text = "CLUSTER \"mz_catalog_server\" has no replicas available to service request";
        Self::new("0A000", text)
    }

    /// A cluster has no replica.
    pub fn no_replica(cluster: &str) -> Self {
        let text = format!("CLUSTER \"{cluster}\" has no replicas available to service request");
        Self(SqlError::new("0A000", text).hint(
            "Use ALTER CLUSTER to adjust the replication factor of the cluster. \
             Example:`ALTER CLUSTER <cluster-name> SET (REPLICATION FACTOR 1)`",
        ))
    }

    /// A login would exceed `max_connections`.
    pub fn connection_limit(current: usize, limit: usize) -> Self {
        let text = format!(
            "creating connection would violate max_connections limit \
             (desired: {}, limit: {limit}, current: {current})",
            current + 1
        );
        let hint = "Drop an existing connection or contact support to request a limit increase.";
        Self(SqlError::fatal("53000", text).hint(hint))
    }

    /// The query policy of `cluster` has refused a statement. Only the code and the first two words of the
    /// real text are known, and that its hint suggests an index.
    pub fn query_rejected(cluster: &str) -> Self {
        let text =
            format!("query rejected: the policy no_dataflows of {cluster} forbids dataflows");
        Self(SqlError::new("53000", text).hint("Create an index on the queried object."))
    }

    /// The password is wrong, or the login service is down.
    pub fn invalid_password() -> Self {
        Self(SqlError::fatal("28P01", "invalid password"))
    }

    /// No object has this catalog id.
    pub fn invalid_id(id: &str) -> Self {
        Self::new("XX000", format!("invalid id {id}"))
    }

    /// A session was idle in its transaction for too long.
    pub fn idle_in_transaction() -> Self {
        let text = "terminating connection due to idle-in-transaction timeout";
        Self(SqlError::fatal("25P03", text))
    }

    pub(crate) fn error(&self) -> SqlError {
        self.0.clone()
    }

    /// The same error, but it also ends the session.
    pub(crate) fn fatal(&self) -> SqlError {
        let mut error = self.error();
        error.severity = "FATAL";
        error
    }
}

/// Only the first three words of the real text are known. Nothing may depend on the rest.
const FELL_BEHIND: &str = "SUBSCRIBE fell behind: the client does not read fast enough";

/// What happens to new connections.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub enum Logins {
    /// They may log in.
    #[default]
    Accepted,
    /// Their sockets are closed without a message, as if there were no server.
    Closed,
    /// They get this error and are closed.
    Refused(Failure),
}

/// The faults of one object.
#[derive(Default)]
pub(crate) struct Faults {
    /// Its dataflow fails, in running and new subscriptions, until this is removed.
    pub(crate) poison: Option<Failure>,
    /// Its streams send nothing.
    pub(crate) stalled: bool,
    /// The index of the slices that send nothing.
    pub(crate) stalled_slice: Option<u32>,
    /// Subscriptions that started with a smaller number have failed.
    pub(crate) generation: u64,
    pub(crate) failure: Option<Failure>,
    /// The first FETCH of the next subscription fails.
    pub(crate) fail_next: Option<Failure>,
    /// The connection of the next subscription is closed after this many bytes.
    pub(crate) cut_next_after: Option<u64>,
}
