//! One client's session: its transaction, its cursors, and its responses.

use std::collections::HashMap;
use std::sync::Arc;

use pgwire::messages::response::{EmptyQueryResponse, TransactionStatus};
use pgwire::messages::startup::{BackendKeyData, ParameterStatus, SecretKey};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};
use tokio::sync::{Notify, watch};

use crate::backend::{Activity, Backend};
use crate::cursor::Cursor;
use crate::error::{SqlError, quoted};
use crate::faults::Failure;
use crate::hold::Hold;
use crate::object::Object;
use crate::parser::parse;
use crate::startup::Client;
use crate::statement::Statement;
use crate::types::{Column, TEXT};
use crate::variables::{Variables, byte_size};
use crate::wire::{Stop, Wire};
use crate::world::{World, Writes};
use crate::{datarow, lexer};

pub(crate) struct Session {
    pub(crate) world: Arc<World>,
    pub(crate) wire: Wire,
    pub(crate) variables: Variables,
    pub(crate) user: String,
    pub(crate) transaction: TransactionStatus,
    pub(crate) cursors: HashMap<String, Cursor>,
    /// The timestamp of a transaction that has read objects. Such a transaction cannot SUBSCRIBE.
    pub(crate) read_at: Option<u64>,
    /// The changes that a transaction has written. Such a transaction cannot read.
    pub(crate) writes: Writes,
    /// Whether the current query has several statements.
    pub(crate) is_one_of_several: bool,
    /// The read holds of a transaction that has read objects.
    pub(crate) holds: Vec<Hold>,
    /// Whether the transaction is SERIALIZABLE, which may read a little in the past.
    pub(crate) serializable: bool,
    pub(crate) cancel: Arc<Notify>,
    /// Signals that the server ends every session.
    pub(crate) ended: watch::Receiver<Option<Failure>>,
    /// The value in `mz_sessions`.
    pub(crate) session_id: String,
    pub(crate) pid: i32,
    /// They end with the session.
    pub(crate) temporary_views: Vec<Arc<Object>>,
}

impl Session {
    pub(crate) fn new(
        world: Arc<World>,
        wire: Wire,
        client: &Client,
        version: &str,
        pid: i32,
    ) -> Self {
        let user = client.parameters.get("user").cloned().unwrap_or_default();
        let role_defaults = world
            .inner()
            .role_defaults
            .get(&user)
            .cloned()
            .unwrap_or_default();
        let variables = Variables::new(version, &role_defaults, &client.parameters);
        let ended = world.ended.subscribe();
        let started = world.inner().now();
        Self {
            world,
            wire,
            variables,
            user,
            transaction: TransactionStatus::Idle,
            cursors: HashMap::new(),
            read_at: None,
            writes: Writes::new(),
            is_one_of_several: false,
            holds: Vec::new(),
            serializable: false,
            cancel: Arc::new(Notify::new()),
            ended,
            session_id: format!(
                "{:08x}-{:04x}-7000-8000-{pid:012x}",
                started >> 16 & 0xffff_ffff,
                started & 0xffff
            ),
            pid,
            temporary_views: Vec::new(),
        }
    }

    /// Serves the client until it disconnects.
    pub(crate) async fn run(mut self) {
        let key = self.pid.wrapping_mul(7919);
        let close = Arc::new(Notify::new());
        let backend = Backend {
            key,
            user: self.user.clone(),
            activity: Activity::Other,
            cancel: self.cancel.clone(),
            close: close.clone(),
        };
        self.world.inner().backends.insert(self.pid, backend);
        let served = tokio::select! {
            () = close.notified() => return,
            served = self.serve(key) => served,
        };
        if let Err(Stop::Sql(error)) = served {
            self.wire.error(&error);
            // This fails if the client has already disconnected.
            let _ = self.wire.flush().await;
        }
    }

    pub(crate) fn set_activity(&self, activity: Activity) {
        if let Some(backend) = self.world.inner().backends.get_mut(&self.pid) {
            backend.activity = activity;
        }
    }

    fn welcome(&mut self, key: i32) {
        for (name, value) in self.variables.reported() {
            let status = ParameterStatus::new(name.to_owned(), value.to_owned());
            self.wire.put(PgWireBackendMessage::ParameterStatus(status));
        }
        let backend = BackendKeyData::new(self.pid, SecretKey::I32(key));
        self.wire.put(PgWireBackendMessage::BackendKeyData(backend));
        let label = if self.variables.search_path().count() > 1 {
            "Search path"
        } else {
            "Schema"
        };
        let environment = self.world.inner().environment_id.clone();
        let text = format!(
            "connected to Materialize {}\n  Environment ID: {environment}\n  Region: simulated\n  User: {}\n  Cluster: {}\n  Database: {}\n  {label}: {}\n  Session UUID: {}\n\nIssue a SQL query to get started. Need help?\n  View documentation: https://materialize.com/s/docs\n  Join our Slack community: https://materialize.com/s/chat\n    ",
            self.variables
                .get("mz_version")
                .split(' ')
                .next()
                .unwrap_or_default(),
            self.user,
            self.variables.get("cluster"),
            self.variables.get("database"),
            self.variables.get("search_path"),
            self.session_id,
        );
        self.wire.notice("00000", text);
        self.wire.ready(self.transaction);
    }

    async fn serve(&mut self, key: i32) -> Result<(), Stop> {
        self.welcome(key);
        self.wire.flush().await?;
        // After an error in the extended protocol, everything up to Sync is skipped.
        let mut skip_to_sync = false;
        loop {
            match self.next_message().await? {
                PgWireFrontendMessage::Terminate(_) => return Ok(()),
                PgWireFrontendMessage::Query(query) => {
                    self.query(&query.query).await?;
                    self.world.inner().sent_row_bytes += std::mem::take(&mut self.wire.row_bytes);
                    self.wire.ready(self.transaction);
                }
                PgWireFrontendMessage::Sync(_) => {
                    skip_to_sync = false;
                    self.wire.ready(self.transaction);
                }
                PgWireFrontendMessage::Flush(_) => {}
                message if message.is_extended_query() => {
                    if !skip_to_sync {
                        self.fail(SqlError::unsupported(
                            "the extended query protocol; send simple queries",
                        ))?;
                    }
                    skip_to_sync = true;
                }
                _ => return Err(SqlError::fatal("08P01", "unexpected message").into()),
            }
            self.until_not_stalled().await;
            self.wire.flush().await?;
        }
    }

    async fn next_message(&mut self) -> Result<PgWireFrontendMessage, Stop> {
        let idle_limit = match self.transaction {
            TransactionStatus::Idle => None,
            _ => self.variables.idle_in_transaction(),
        };
        let limit = idle_limit.map(|limit| self.world.deadline(limit));
        tokio::select! {
            biased;
            error = ended(&mut self.ended) => Err(error.into()),
            () = self.world.reached(limit) => Err(Failure::idle_in_transaction().fatal().into()),
            message = self.wire.receive() => message,
        }
    }

    /// Waits while a test makes the server hang.
    pub(crate) async fn until_not_stalled(&self) {
        // The sender cannot be dropped, because it is in the world that this session holds.
        let _ = self
            .world
            .stalled
            .subscribe()
            .wait_for(|stalled| !stalled)
            .await;
    }

    /// Runs the statements of a simple query, up to the first error.
    async fn query(&mut self, sql: &str) -> Result<(), Stop> {
        if self.is_about_names(sql) {
            self.world.inner().names.statements.push(sql.to_owned());
        } else {
            self.world.inner().statements.push(sql.to_owned());
        }
        self.until_not_stalled().await;
        let statements = match lexer::statements(sql) {
            Ok(statements) => statements,
            Err(error) => return self.fail(error),
        };
        if statements.is_empty() {
            self.wire.put(PgWireBackendMessage::EmptyQueryResponse(
                EmptyQueryResponse::new(),
            ));
        }
        self.is_one_of_several = statements.len() > 1;
        for tokens in statements {
            let end = tokens.last().map_or(0, |token| token.end);
            let text = &sql[tokens[0].start..end];
            let result = match parse(&tokens) {
                Ok(statement) => self.execute(statement, text).await,
                Err(error) => Err(error.into()),
            };
            match result {
                Ok(()) => {}
                Err(Stop::Sql(error)) => return self.fail(error),
                Err(Stop::Gone) => return Err(Stop::Gone),
            }
        }
        // The implicit transaction ends with the query, unless a BEGIN has taken it over.
        match self.transaction {
            TransactionStatus::Idle => self.commit().or_else(|error| self.fail(error)),
            _ => Ok(()),
        }
    }

    /// Sends an error to the client, and marks its transaction as failed.
    fn fail(&mut self, error: SqlError) -> Result<(), Stop> {
        if error.severity == "FATAL" {
            return Err(error.into());
        }
        self.wire.error(&error);
        self.writes.clear();
        if self.transaction != TransactionStatus::Idle {
            self.transaction = TransactionStatus::Error;
            self.cursors.clear();
        }
        Ok(())
    }

    /// Waits while a test holds the statement `text`.
    async fn until_released(&self, text: &str) {
        let mut changed = self.world.changed.subscribe();
        let is_held = || {
            let part = &self.world.inner().held_statements;
            part.as_ref().is_some_and(|part| text.contains(part))
        };
        while is_held() && changed.changed().await.is_ok() {}
    }

    async fn execute(&mut self, statement: Statement, text: &str) -> Result<(), Stop> {
        let ends = matches!(statement, Statement::Commit | Statement::Rollback);
        if self.transaction == TransactionStatus::Error && !ends {
            let text =
                "current transaction is aborted, commands ignored until end of transaction block";
            return Err(SqlError::new("25P02", text).into());
        }
        self.fits_in(&statement, text)?;
        self.until_released(text).await;
        let failure = self.world.inner().statement_failure.clone();
        if let Some((_, failure)) = failure.filter(|(part, _)| text.contains(part)) {
            return Err(failure.error().into());
        }
        match statement {
            Statement::Begin { serializable } => {
                self.serializable = serializable;
                if self.transaction != TransactionStatus::Idle {
                    self.wire
                        .notice("25001", "there is already a transaction in progress");
                }
                self.transaction = TransactionStatus::Transaction;
                self.wire.complete("BEGIN");
            }
            Statement::Commit => self.end("COMMIT")?,
            Statement::Rollback => {
                self.writes.clear();
                self.end("ROLLBACK")?;
            }
            Statement::Set { name, value } => {
                self.variables.set(&name, &value)?;
                self.report(&name);
                self.wire.complete("SET");
            }
            Statement::Reset { name } => {
                self.variables.reset(&name)?;
                self.report(&name);
                self.wire.complete("RESET");
            }
            Statement::Show { name } => {
                let name = name.to_ascii_lowercase();
                self.wire
                    .describe(&[Column::exact(&name, "text", TEXT, -1)]);
                let value = match name.as_str() {
                    "max_result_size" => byte_size(self.world.inner().max_result_size),
                    name => self.variables.show(name)?.to_owned(),
                };
                self.answer(&[vec![Some(value)]]).await?;
                self.wire.complete("SELECT 1");
            }
            Statement::Declare { cursor, subscribe } => self.declare(cursor, subscribe)?,
            Statement::Subscribe(subscribe) => self.stream(subscribe).await?,
            Statement::Copy(subscribe) => self.copy(subscribe).await?,
            Statement::Fetch {
                cursor,
                count,
                timeout,
            } => {
                self.fetch(cursor, count, timeout).await?;
            }
            Statement::Close { cursor: None } => {
                self.cursors.clear();
                self.wire.complete("CLOSE CURSOR");
            }
            Statement::Close { cursor: Some(name) } => {
                if self.cursors.remove(&name).is_none() {
                    return Err(no_cursor(&name).into());
                }
                self.wire.complete("CLOSE CURSOR");
            }
            Statement::Select { tokens, as_of } => self.select(tokens, as_of).await?,
            Statement::Size { from, as_of } => self.size(&from, as_of).await?,
            Statement::Hash(query) => self.hash_query(&query).await?,
            Statement::TypesOf { columns, from } => self.types_of(&columns, &from).await?,
            Statement::Explain(explain) => self.explain(explain).await?,
            change => {
                let tag = self.change(change)?;
                self.wire.complete(tag);
            }
        }
        Ok(())
    }

    fn end(&mut self, tag: &str) -> Result<(), SqlError> {
        let failed = self.transaction == TransactionStatus::Error;
        if self.transaction == TransactionStatus::Idle {
            self.wire
                .notice("25P01", "there is no transaction in progress");
        }
        self.transaction = TransactionStatus::Idle;
        self.cursors.clear();
        self.read_at = None;
        self.holds.clear();
        self.set_activity(Activity::Other);
        self.commit()?;
        self.wire.complete(if failed { "ROLLBACK" } else { tag });
        Ok(())
    }

    /// The client is notified when certain variables change.
    fn report(&mut self, name: &str) {
        let found = self
            .variables
            .reported()
            .find(|(known, _)| known.eq_ignore_ascii_case(name));
        if let Some((name, value)) = found {
            let status = ParameterStatus::new(name.to_owned(), value.to_owned());
            self.wire.put(PgWireBackendMessage::ParameterStatus(status));
        }
    }

    /// Sends rows. Their columns were already sent.
    pub(crate) async fn answer(&mut self, rows: &[Vec<Option<String>>]) -> Result<(), Stop> {
        let mut bytes = Vec::new();
        for row in rows {
            datarow::text_row(&mut bytes, row);
        }
        self.wire.send_rows(&bytes).await
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.world.inner().sent_row_bytes += self.wire.row_bytes;
        self.world.inner().backends.remove(&self.pid);
        self.temporary_views.retain(|view| !view.is_dropped());
        if !self.temporary_views.is_empty() {
            self.world.drop_objects(&self.temporary_views);
        }
    }
}

/// Waits until the server ends every session.
pub(crate) async fn ended(ended: &mut watch::Receiver<Option<Failure>>) -> SqlError {
    match ended.changed().await {
        Ok(()) => {
            let failure = ended.borrow_and_update().clone();
            failure
                .unwrap_or_else(Failure::authentication_expired)
                .fatal()
        }
        // The sender cannot be dropped, because it is in the world that the session holds.
        Err(_) => std::future::pending().await,
    }
}

pub(crate) fn no_cursor(name: &str) -> SqlError {
    SqlError::new("34000", format!("cursor {} does not exist", quoted(name)))
}
