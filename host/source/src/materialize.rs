//! Materialize as the driver's source.

use std::path::PathBuf;
use std::time::Duration;

use mz_sink_connect::{ConnectOptions, not_connected, secret};
use mz_sink_core::budget::MemoryBudget;
use mz_sink_core::catalog::{ResolvedObject, Table};
use mz_sink_core::server_error::ServerError;
use mz_sink_driver::BlockEnd;

use crate::{Row, RowBlock, Session};

/// Opens one session after another.
pub struct Materialize {
    options: ConnectOptions,
    /// Read again for every connection, because the password may have been replaced.
    password_file: Option<PathBuf>,
    session: Option<Session>,
    /// The budget for the server's memory, to which large reads are sized.
    pub memory_budget: Option<MemoryBudget>,
    /// The patterns of the objects that may be read. `None` allows all.
    pub allowed_objects: Option<Vec<String>>,
    /// The results of an earlier lookup, which can be reused.
    pub known_objects: Vec<ResolvedObject>,
}

impl Materialize {
    /// Not connected yet.
    pub fn new(options: ConnectOptions, password_file: Option<PathBuf>) -> Self {
        Self {
            options,
            password_file,
            session: None,
            memory_budget: None,
            allowed_objects: None,
            known_objects: Vec::new(),
        }
    }

    /// Another source for the same server and role.
    pub fn unconnected(&self) -> Self {
        Self {
            memory_budget: self.memory_budget,
            allowed_objects: self.allowed_objects.clone(),
            ..Self::new(self.options.clone(), self.password_file.clone())
        }
    }

    /// The version of Materialize, while there is a connection to one.
    pub fn version(&self) -> Option<&str> {
        self.session.as_ref()?.mz_version()
    }

    async fn renew_password(&mut self) -> Result<(), ServerError> {
        let Some(path) = self.password_file.clone() else {
            return Ok(());
        };
        // A file that is a pipe may not answer.
        let read = tokio::task::spawn_blocking(move || secret::from_file(&path));
        let password = read
            .await
            .unwrap_or_else(|_| Err("the password could not be read".into()))
            .map_err(|text| not_connected(format!("materialize.password_file: {text}")))?;
        self.options.set_password(password);
        Ok(())
    }

    fn session(&mut self) -> Result<&mut Session, ServerError> {
        self.session
            .as_mut()
            .ok_or_else(|| not_connected("there is no connection".into()))
    }
}

/// Rows that arrived together.
#[derive(Default)]
pub struct Block(RowBlock);

impl mz_sink_driver::RowBlock for Block {
    type Row<'a> = Row<'a>;

    fn names(&self) -> &[String] {
        self.0.names()
    }

    fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.0.rows()
    }
}

impl mz_sink_driver::Source for Materialize {
    type Block = Block;

    async fn connect(&mut self) -> Result<(), ServerError> {
        self.session = None;
        crate::logins::wait_for_turn(self.options.target()).await;
        self.renew_password().await?;
        self.session = Some(Session::connect(&self.options).await?);
        Ok(())
    }

    fn server_version(&self) -> Option<&str> {
        self.version()
    }

    async fn run(&mut self, sql: &str) -> Result<Table, ServerError> {
        let session = self.session()?;
        session.discard_pipelined();
        session.query(sql).await
    }

    async fn run_pipelined(&mut self, sql: &str, next: &[String]) -> Result<Table, ServerError> {
        self.session()?.query_pipelined(sql, next).await
    }

    async fn fetch(&mut self, sql: &str) -> Result<(), ServerError> {
        self.session()?.fetch(sql).await
    }

    async fn next_block(
        &mut self,
        block: &mut Block,
        silence: Duration,
    ) -> Result<BlockEnd, ServerError> {
        let complete = self.session()?.next_block(&mut block.0, silence).await?;
        Ok(if complete {
            BlockEnd::Complete
        } else {
            BlockEnd::More
        })
    }

    fn is_closed(&self) -> bool {
        self.session.as_ref().is_none_or(Session::is_closed)
    }

    fn allowed_objects(&self) -> Option<&[String]> {
        self.allowed_objects.as_deref()
    }

    fn known_objects(&self) -> &[ResolvedObject] {
        &self.known_objects
    }

    fn memory_budget(&self) -> Option<MemoryBudget> {
        self.memory_budget
    }

    async fn disconnect(&mut self) {
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }
}
