//! The SQL of a checkpoint table, in PostgreSQL and in Materialize.

use mz_sink_connect::SessionInfo;
use mz_sink_core::server_error::ServerError;
use mz_sink_core::statements::{literal, session_settings};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use crate::session::Session;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS mz_wasm_sink (sink_id text PRIMARY KEY, \
    checkpoint text NOT NULL, frontier numeric(20), committed_at timestamptz NOT NULL DEFAULT now())";

const READ: &str = "SELECT checkpoint FROM mz_wasm_sink WHERE sink_id = $1";

const INSERT: &str = "INSERT INTO mz_wasm_sink (sink_id, checkpoint, frontier) \
    VALUES ($1, $2, $3::numeric) ON CONFLICT (sink_id) DO NOTHING RETURNING 1";

/// The text has the epoch and a nonce, so comparing it compares them.
const UPDATE: &str = "UPDATE mz_wasm_sink SET checkpoint = $2, frontier = $3::numeric, \
    committed_at = now() WHERE sink_id = $1 AND checkpoint = $4 RETURNING 1";

const REMOVE: &str = "DELETE FROM mz_wasm_sink WHERE sink_id = $1 AND checkpoint = $2 RETURNING 1";

const UNDEFINED_TABLE: &str = "42P01";

/// An operation on the row of one sink.
#[derive(Clone, Copy)]
pub(crate) enum Statement<'a> {
    CreateTable,
    Read,
    Replace {
        expected: Option<&'a str>,
        next: &'a str,
        frontier: Option<&'a str>,
    },
    Remove {
        expected: &'a str,
    },
}

/// The result of a [`Statement`].
#[derive(Default)]
pub(crate) struct Rows {
    /// Rows read or changed.
    pub(crate) count: u64,
    pub(crate) checkpoint: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) enum Table {
    /// `mz_wasm_sink`, over a connection in `[postgres]`.
    Postgres { connection: String },
    /// `name` is quoted.
    Materialize {
        name: String,
        cluster: Option<String>,
    },
}

impl Table {
    /// Prepares a new connection.
    pub(crate) async fn configure(&self, client: &Client) -> Result<SessionInfo, Error> {
        let Self::Materialize { cluster, .. } = self else {
            return SessionInfo::read(client).await;
        };
        // A role's default may allow stale reads, which would defeat fencing.
        for statement in session_settings(cluster.as_deref()) {
            client.batch_execute(&statement).await?;
        }
        Ok(SessionInfo::default())
    }

    pub(crate) async fn execute(
        &self,
        session: Session<'_>,
        sink_id: &str,
        statement: Statement<'_>,
    ) -> Result<Rows, Error> {
        match self {
            Self::Postgres { .. } => postgres(session, sink_id, statement).await,
            Self::Materialize { name, .. } => {
                materialize(session.client, name, sink_id, statement).await
            }
        }
    }

    pub(crate) fn is_missing(&self, error: &ServerError) -> bool {
        error.code.as_deref() == Some(UNDEFINED_TABLE)
            || error.message.starts_with("unknown catalog item")
    }

    /// The name of the connection, for messages.
    pub(crate) fn connection(&self) -> String {
        match self {
            Self::Postgres { connection } => format!("postgres.{connection}"),
            Self::Materialize { .. } => "materialize.url".into(),
        }
    }

    /// What makes the table usable.
    pub(crate) fn advice(&self) -> String {
        match self {
            Self::Postgres { .. } => {
                "grant its role CREATE on the schema, or SELECT, INSERT, UPDATE and DELETE on the table mz_wasm_sink".into()
            }
            Self::Materialize { name, .. } => format!(
                "run `{}`, and grant SELECT, INSERT, UPDATE and DELETE on it to the role",
                create(name)
            ),
        }
    }
}

async fn postgres(
    session: Session<'_>,
    sink_id: &str,
    statement: Statement<'_>,
) -> Result<Rows, Error> {
    let id = Some(sink_id);
    let (sql, values) = match statement {
        Statement::CreateTable => (CREATE, vec![]),
        Statement::Read => (READ, vec![id]),
        Statement::Replace {
            expected: None,
            next,
            frontier,
        } => (INSERT, vec![id, Some(next), frontier]),
        Statement::Replace {
            expected,
            next,
            frontier,
        } => (UPDATE, vec![id, Some(next), frontier, expected]),
        Statement::Remove { expected } => (REMOVE, vec![id, Some(expected)]),
    };
    let params: Vec<_> = values
        .iter()
        .map(|value| (value as &(dyn ToSql + Sync), Type::TEXT))
        .collect();
    let rows = session.query(sql, &params).await?;
    Ok(Rows {
        count: rows.len() as u64,
        checkpoint: rows.first().and_then(|row| row.try_get(0).ok()),
    })
}

fn create(table: &str) -> String {
    format!("CREATE TABLE {table} (sink_id text NOT NULL, checkpoint text NOT NULL)")
}

/// Materialize has no unique constraints, but it serializes statements that read and write a table. The
/// recording `checkpoint_table` shows this.
async fn materialize(
    client: &Client,
    table: &str,
    sink_id: &str,
    statement: Statement<'_>,
) -> Result<Rows, Error> {
    let id = literal(sink_id);
    let row = format!("WHERE sink_id = {id}");
    let sql = match statement {
        Statement::CreateTable => create(table),
        Statement::Read => format!("SELECT checkpoint FROM {table} {row}"),
        Statement::Replace {
            expected: None,
            next,
            ..
        } => format!(
            "INSERT INTO {table} SELECT {id}, {} WHERE NOT EXISTS (SELECT 1 FROM {table} {row})",
            literal(next)
        ),
        Statement::Replace {
            expected: Some(expected),
            next,
            ..
        } => format!(
            "UPDATE {table} SET checkpoint = {} {row} AND checkpoint = {}",
            literal(next),
            literal(expected)
        ),
        Statement::Remove { expected } => format!(
            "DELETE FROM {table} {row} AND checkpoint = {}",
            literal(expected)
        ),
    };
    let mut rows = Rows::default();
    for message in client.simple_query(&sql).await? {
        match message {
            SimpleQueryMessage::Row(row) => rows.checkpoint = row.try_get(0)?.map(Into::into),
            SimpleQueryMessage::CommandComplete(count) => rows.count = count,
            _ => {}
        }
    }
    Ok(rows)
}
