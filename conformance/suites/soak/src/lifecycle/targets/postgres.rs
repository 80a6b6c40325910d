//! A database of its own in the real PostgreSQL that all seeds share.

use std::collections::BTreeMap;

use anyhow::Result;
use postgres_server::Database;
use serde_json::Value;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::{Edit, Gate, Row, Sink, Target, Traits};
use crate::lifecycle::row::{KEY, SIZE_LIMIT, VALUE, key_sql};
use crate::lifecycle::source::PINNED_KEY;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Table {
    Keyed,
    Keyless,
    /// The user has created it, with a column of their own.
    OfUser,
    /// It has soft deletes, and a key can be NULL.
    Archive,
}

const DELETED_AT: &str = "deleted_at";

/// The first key of the marked rows that never return to the view.
const FIRST_ARCHIVED_KEY: usize = 3_000_000;

pub struct Postgres {
    table: Table,
    database: Database<'static>,
    client: Client,
    gate: Gate,
}

impl Postgres {
    pub async fn start(table: Table) -> Result<Self> {
        let database = postgres_server::database().await?;
        let client = database.connect().await?;
        let mut create = format!(
            "CREATE TABLE items_archive (name text, value text);
             CREATE TABLE orders ({KEY} int PRIMARY KEY, {VALUE} text);
             INSERT INTO orders VALUES (77, 'mine');"
        );
        if table == Table::OfUser {
            create +=
                &format!("CREATE TABLE items ({KEY} int PRIMARY KEY, {VALUE} text, note text)");
        }
        client.batch_execute(&create).await?;
        Ok(Self {
            table,
            gate: Gate::start(database.cluster().address()).await?,
            database,
            client,
        })
    }

    /// The rows of a table as JSON; none if it does not exist.
    async fn read(&self, table: &str) -> Result<Vec<Value>> {
        let select = format!("SELECT to_json(t)::text FROM {table} t");
        let rows = match self.client.query_typed(&select, &[]).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Vec::new(),
            rows => rows?,
        };
        let parse = |row: &tokio_postgres::Row| Ok(serde_json::from_str(row.get(0))?);
        rows.iter().map(parse).collect()
    }

    /// Replaces the database `to` with a copy of `from`, which must have no sessions.
    async fn copy(&mut self, from: &str, to: &str) -> Result<()> {
        let admin = self.database.cluster().connect().await?;
        let name = self.database.name();
        self.gate.close();
        for statement in [
            format!(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'"
            ),
            format!("DROP DATABASE IF EXISTS {to} WITH (FORCE)"),
            format!("CREATE DATABASE {to} TEMPLATE {from} OWNER {name}"),
        ] {
            admin.batch_execute(&statement).await?;
        }
        self.client = self.database.connect().await?;
        self.gate.open();
        Ok(())
    }

    fn names(&self) -> (String, String) {
        let name = self.database.name();
        (name.to_owned(), format!("{name}_backup"))
    }
}

fn has_key(key: i64) -> String {
    format!("{KEY} IS NOT DISTINCT FROM {}", key_sql(key))
}

impl Target for Postgres {
    fn traits(&self) -> Traits {
        Traits {
            is_keyed: self.table != Table::Keyless,
            stores_null_keys: self.table == Table::Archive,
            keeps_deleted_rows: self.table == Table::Archive,
            shares_rows: self.table == Table::OfUser,
            has_ledger: false,
            has_tables: true,
            keeps_removed_columns: true,
            keeps_inherited_place: true,
            replace_setting: Some("on_existing"),
            ..Traits::KEYED_STORE
        }
    }

    fn config(&self, sink: &Sink) -> String {
        let name = self.database.name();
        let url = postgres_server::url(self.gate.address(sink), name, name);
        let mut config = format!(
            "component.file = 'builtin:postgres'\npostgres.main.url = '{url}'\n\
             sink.on_violation = 'reject'\n"
        );
        if self.table == Table::Archive {
            config += &format!("sink.soft_delete_column = '{DELETED_AT}'\n");
        }
        if sink.has(Edit::Table) {
            config += "sink.tables.items.name = 'orders'\n";
        }
        if sink.has(Edit::Setting) {
            config += &format!("sink.tables.items.types.{VALUE} = 'varchar(100000)'");
        }
        config
    }

    fn gate(&self) -> &Gate {
        &self.gate
    }

    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>> {
        let rows = self.read("mz_wasm_sink").await?;
        let row = rows.iter().find(|row| row["sink_id"] == sink.id.as_str());
        Ok(row.and_then(|row| Some(row["checkpoint"].as_str()?.to_owned())))
    }

    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        for stored in self.read(sink.view_name()).await? {
            if !stored[DELETED_AT].is_null() {
                continue;
            }
            let count = stored["mz_count"].as_i64().unwrap_or(1);
            anyhow::ensure!(count > 0, "a row has no positive count\n{count}");
            rows.extend(vec![Row::from_json(&stored, VALUE)?; count.try_into()?]);
        }
        Ok(rows)
    }

    async fn add_user_data(&self, number: usize) -> Result<()> {
        let mut sql = format!("INSERT INTO items_archive VALUES ('row {number}', 'mine');");
        if self.table == Table::OfUser {
            sql += &format!("UPDATE items SET note = 'note {number}' WHERE {KEY} = {PINNED_KEY}");
        }
        if self.table == Table::Archive && !self.read("items").await?.is_empty() {
            sql += &format!(
                "INSERT INTO items ({KEY}, {VALUE}, {DELETED_AT}) VALUES ({}, 'old', now())",
                FIRST_ARCHIVED_KEY + number
            );
        }
        Ok(self.client.batch_execute(&sql).await?)
    }

    async fn user_data(&self) -> Result<BTreeMap<String, String>> {
        let mut sql = "SELECT name, value FROM items_archive".to_owned();
        if self.table == Table::OfUser {
            sql += " UNION ALL SELECT 'the column items.note', data_type FROM information_schema.columns \
                    WHERE table_name = 'items' AND column_name = 'note'";
        }
        let rows = self.client.query_typed(&sql, &[]).await?;
        let mut data: BTreeMap<_, _> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        let orders = Value::from(self.read("orders").await?);
        data.insert("the table orders".to_owned(), orders.to_string());
        for row in self.read("items").await? {
            if let Some(note) = row["note"].as_str() {
                data.insert(format!("the note of row {}", row[KEY]), note.to_owned());
            }
            if row[KEY].as_u64() >= Some(FIRST_ARCHIVED_KEY as u64) {
                let values = format!("{} {}", row[VALUE], row[DELETED_AT]);
                data.insert(format!("the marked row {}", row[KEY]), values);
            }
        }
        Ok(data)
    }

    async fn has_marked_rows(&self) -> Result<bool> {
        let rows = self.read("items").await?;
        Ok(rows.iter().any(|row| !row[DELETED_AT].is_null()))
    }

    async fn tamper(&self, _: &Sink, key: i64) -> Result<()> {
        let update = format!(
            "UPDATE items SET {VALUE} = 'tampered' WHERE {}",
            has_key(key)
        );
        Ok(self.client.batch_execute(&update).await?)
    }

    async fn delete_row(&self, _: &Sink, key: i64) -> Result<()> {
        let delete = format!("DELETE FROM items WHERE {}", has_key(key));
        Ok(self.client.batch_execute(&delete).await?)
    }

    async fn copy_row(&self, _: &Sink, key: i64, to: i64) -> Result<()> {
        let insert = format!(
            "INSERT INTO items SELECT (jsonb_populate_record(t, '{{\"{KEY}\": {to}}}')).* \
             FROM items t WHERE {} ON CONFLICT DO NOTHING",
            has_key(key)
        );
        Ok(self.client.batch_execute(&insert).await?)
    }

    async fn enforce_size_limit(&self, sink: &Sink) -> Result<()> {
        let mut alter = "ALTER TABLE IF EXISTS items DROP CONSTRAINT IF EXISTS small".to_owned();
        if sink.rejects_bad_rows {
            alter += &format!(
                ", ADD CONSTRAINT small CHECK (length({VALUE}) <= {SIZE_LIMIT}) NOT VALID"
            );
        }
        Ok(self.client.batch_execute(&alter).await?)
    }

    async fn execute(&self, statement: &str) -> Result<()> {
        Ok(self.client.batch_execute(statement).await?)
    }

    async fn back_up(&mut self) -> Result<()> {
        let (name, backup) = self.names();
        self.copy(&name, &backup).await
    }

    async fn restore(&mut self) -> Result<()> {
        let (name, backup) = self.names();
        self.copy(&backup, &name).await
    }

    async fn close(&mut self) -> Result<()> {
        let admin = self.database.cluster().connect().await?;
        for name in <[String; 2]>::from(self.names()) {
            let drop = format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)");
            admin.batch_execute(&drop).await?;
        }
        Ok(())
    }
}
