//! Ledgers in two PostgreSQL tables that any number of sinks and processes share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_connect::ConnectSource;
use mz_sink_core::batch::SinkError;
use mz_sink_core::ledger::Manifest;
use mz_sink_driver::ledger::{LedgerStore, StoreError, StoreFuture, StoredManifest, Update};
use mz_sink_message::Message;
use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, ToSql, Type};

use super::signed;
use crate::connection::{Connection, StatementError};
use crate::session::PATIENCE;
use crate::table::Table;

/// Pages are hashes, so compressing them would only cost time. The lock keeps sinks that start together
/// from failing on each other's new types.
const CREATE: &str = "DO $$ BEGIN \
    PERFORM pg_advisory_xact_lock(hashtextextended('mz_wasm_sink_ledgers', 0)); \
    CREATE TABLE IF NOT EXISTS mz_wasm_sink_ledgers \
        (sink_id text PRIMARY KEY, version text NOT NULL, manifest text NOT NULL); \
    IF to_regclass('mz_wasm_sink_ledger_pages') IS NULL THEN \
        CREATE TABLE mz_wasm_sink_ledger_pages \
            (sink_id text, id bigint, page bytea NOT NULL, PRIMARY KEY (sink_id, id)); \
        ALTER TABLE mz_wasm_sink_ledger_pages ALTER page SET STORAGE EXTERNAL; \
    END IF; END $$";

const LOAD: &str = "SELECT version, manifest FROM mz_wasm_sink_ledgers WHERE sink_id = $1";

const PAGE: &str = "SELECT page FROM mz_wasm_sink_ledger_pages WHERE sink_id = $1 AND id = $2";

/// One statement, so that a paused worker holds no lock. Pages change only if the manifest does.
const COMMIT: &str = "WITH updated AS (UPDATE mz_wasm_sink_ledgers SET version = $3, manifest = $4 \
        WHERE sink_id = $1 AND version = $2 RETURNING 1), \
    inserted AS (INSERT INTO mz_wasm_sink_ledgers SELECT $1, $3, $4 WHERE $2 IS NULL \
        ON CONFLICT DO NOTHING RETURNING 1), \
    applied AS (SELECT FROM updated UNION ALL SELECT FROM inserted), \
    deleted AS (DELETE FROM mz_wasm_sink_ledger_pages USING applied, unnest($5, $6) ids (low, high) \
        WHERE sink_id = $1 AND id >= low AND id < high AND id <> ALL ($7)), \
    added AS (INSERT INTO mz_wasm_sink_ledger_pages \
        SELECT $1, pages.* FROM applied, unnest($7, $8) pages \
        ON CONFLICT (sink_id, id) DO UPDATE SET page = excluded.page) \
    SELECT set_config('synchronous_commit', $9, true) FROM applied";

const REMOVE: &str = "WITH manifest AS (DELETE FROM mz_wasm_sink_ledgers WHERE sink_id = $1) \
    DELETE FROM mz_wasm_sink_ledger_pages WHERE sink_id = $1";

/// One statement sees one version of the ledger, even while a worker writes to it.
const COPY: &str = "WITH copied AS (INSERT INTO mz_wasm_sink_ledgers \
        SELECT $1, version, manifest FROM mz_wasm_sink_ledgers WHERE sink_id = $2 \
        ON CONFLICT DO NOTHING RETURNING 1) \
    INSERT INTO mz_wasm_sink_ledger_pages \
        SELECT $1, id, page FROM mz_wasm_sink_ledger_pages, copied WHERE sink_id = $2";

const LIST: &str = "SELECT sink_id, manifest FROM mz_wasm_sink_ledgers \
    WHERE split_part(sink_id, '@', 1) = split_part($1, '@', 1)";

/// The values of the column `sink_id` that a sink uses: its id, or `ID@ADDRESS` for a copy.
#[derive(Clone, Debug)]
pub struct LedgerKeys {
    /// What it writes.
    pub own: String,
    /// What it reads until its first update, which makes the copy.
    pub borrowed: Option<String>,
}

type Param<'a> = (&'a (dyn ToSql + Sync), Type);

/// The ledger of one sink in PostgreSQL.
pub struct PostgresLedger {
    keys: Arc<Mutex<LedgerKeys>>,
    connection: Connection,
}

impl PostgresLedger {
    /// Uses the connection that the operator calls `name`. Does not connect yet. The `keys` can
    /// change.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    pub fn following(keys: Arc<Mutex<LedgerKeys>>, name: String, connect: ConnectSource) -> Self {
        Self {
            keys,
            connection: Connection::new(Table::Postgres { connection: name }, connect),
        }
    }

    fn keys(&self) -> MutexGuard<'_, LedgerKeys> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The readable manifests of the sink id and of its copies, by key.
    ///
    /// # Errors
    /// Returns an error if the table cannot be read.
    pub async fn list(&mut self) -> Result<Vec<(String, Manifest)>, StoreError> {
        let rows = self.query(LIST, &[]).await?.unwrap_or_default();
        let parse = |row| {
            Some((
                column(row, 0).ok()?,
                Manifest::parse(column(row, 1).ok()?).ok()?,
            ))
        };
        Ok(rows.iter().filter_map(parse).collect())
    }

    /// Runs a statement with the ledger's key as `$1`. Returns `None` if the tables do not exist.
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<Row>>, StoreError> {
        let LedgerKeys { own, borrowed } = self.keys().clone();
        let key = match borrowed {
            Some(borrowed) if [LOAD, PAGE].contains(&sql) => borrowed,
            _ => own,
        };
        let sink_id: Param<'_> = (&key, Type::TEXT);
        let own = (sql != CREATE).then_some(sink_id);
        let params: Vec<_> = own.into_iter().chain(params.iter().cloned()).collect();
        let result = match self.connection.client().await {
            Ok(session) => {
                let result = tokio::time::timeout(PATIENCE, session.query(sql, &params)).await;
                self.connection.finish(result)
            }
            Err(error) => Err(error),
        };
        let name = self.connection.table.connection();
        let unusable = |why: Message| {
            StoreError::Unusable(
                why.after(format!("the ledger cannot be stored through {name}: "))
                    .advise(
                        "allow its role to create the tables mz_wasm_sink_ledgers and \
                         mz_wasm_sink_ledger_pages, or to read and write them",
                    ),
            )
        };
        Err(match result {
            Ok(rows) => return Ok(Some(rows)),
            Err(StatementError::Refused(error)) if self.connection.table.is_missing(&error) => {
                return Ok(None);
            }
            // The detail of an error can quote a page.
            Err(StatementError::Refused(error)) if self.connection.is_temporary(&error) => {
                StoreError::Transient(format!("{name}: {}", error.message).into())
            }
            Err(StatementError::Refused(error)) => unusable(error.message.into()),
            Err(StatementError::NotSent(SinkError::Store(why))) => unusable(why),
            Err(StatementError::NotSent(SinkError::Retryable(failure))) => {
                StoreError::Transient(failure.message)
            }
            Err(StatementError::NotSent(_)) => {
                StoreError::Transient(format!("{name}: not connected").into())
            }
            Err(StatementError::Lost(why)) => StoreError::Transient(why.into()),
        })
    }
}

fn column<'a, T: FromSql<'a>>(row: &'a Row, at: usize) -> Result<T, StoreError> {
    row.try_get(at).map_err(|_| StoreError::Corrupt)
}

impl LedgerStore for PostgresLedger {
    fn load(&mut self) -> StoreFuture<'_, Option<StoredManifest>> {
        Box::pin(async move {
            let rows = self.query(LOAD, &[]).await?.unwrap_or_default();
            let manifest = |row| {
                Ok(StoredManifest {
                    version: column(row, 0)?,
                    json: column(row, 1)?,
                })
            };
            rows.first().map(manifest).transpose()
        })
    }

    fn page(&mut self, id: u64) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            let rows = self.query(PAGE, &[(&signed(id), Type::INT8)]).await?;
            let rows = rows.unwrap_or_default();
            rows.first().map(|row| column(row, 0)).transpose()
        })
    }

    fn commit(&mut self, update: Update) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let borrowed = self.keys().borrowed.clone();
            if let Some(borrowed) = borrowed {
                self.query(REMOVE, &[]).await?;
                self.query(COPY, &[(&borrowed, Type::TEXT)]).await?;
                self.keys().borrowed = None;
            }
            let ranges = update.delete.iter();
            let (lows, highs): (Vec<_>, Vec<_>) = ranges
                .map(|ids| (signed(ids.start), signed(ids.end)))
                .unzip();
            let pages = update.pages.into_iter();
            let (ids, pages): (Vec<_>, Vec<_>) = pages.map(|(id, page)| (signed(id), page)).unzip();
            let synchronous = if update.is_durable { "on" } else { "off" };
            let params: [Param<'_>; 8] = [
                (&update.expected, Type::TEXT),
                (&update.manifest.version, Type::TEXT),
                (&update.manifest.json, Type::TEXT),
                (&lows, Type::INT8_ARRAY),
                (&highs, Type::INT8_ARRAY),
                (&ids, Type::INT8_ARRAY),
                (&pages, Type::BYTEA_ARRAY),
                (&synchronous, Type::TEXT),
            ];
            let mut rows = self.query(COMMIT, &params).await?;
            if rows.is_none() {
                self.query(CREATE, &[]).await?;
                rows = self.query(COMMIT, &params).await?;
            }
            Ok(rows.is_some_and(|rows| !rows.is_empty()))
        })
    }

    fn remove(&mut self) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.query(REMOVE, &[]).await.map(drop) })
    }
}
