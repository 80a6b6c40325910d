//! A Materialize with one table, which can be read at any time in its history.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mz_sink_core::catalog::Table;
use mz_sink_core::server_error::ServerError;
use mz_sink_driver::{BlockEnd, Source};

use crate::support::{Block, TextRow, catalog, delete, progress, upsert};

pub type Rows = BTreeMap<u64, String>;

/// Sets the value of a key, or deletes the key.
pub type Change = (u64, Option<String>);

#[derive(Default)]
pub struct History {
    pub now: u64,
    changes: Vec<(u64, Change)>,
}

impl History {
    /// Commits a transaction, and lets time pass.
    pub fn commit(&mut self, changes: impl IntoIterator<Item = Change>) {
        let time = self.now + 10;
        self.changes
            .extend(changes.into_iter().map(|change| (time, change)));
        self.now += 20;
    }

    pub fn rows_at(&self, time: u64) -> Rows {
        let changes = self.changes.iter().filter(|(at, _)| *at <= time);
        let last = BTreeMap::from_iter(changes.map(|(_, change)| change.clone()));
        last.into_iter()
            .filter_map(|(id, value)| Some((id, value?)))
            .collect()
    }

    fn subscribe(&self, sql: &str) -> Vec<TextRow> {
        let number = |clause| {
            sql.split_once(clause)?
                .1
                .split(' ')
                .next()?
                .parse::<u64>()
                .ok()
        };
        let start = number("AS OF ").unwrap_or(self.now);
        let end = number("UP TO ").unwrap_or(self.now + 1);
        let mut rows = vec![progress(start)];
        if !sql.contains("SNAPSHOT = false") {
            rows.extend(
                self.rows_at(start)
                    .iter()
                    .map(|(id, value)| upsert(start, *id, value)),
            );
        }
        let changes = self
            .changes
            .iter()
            .filter(|(time, _)| (start + 1..end).contains(time));
        rows.extend(changes.map(|(time, (id, value))| match value {
            Some(value) => upsert(*time, *id, value),
            None => delete(*time, *id),
        }));
        rows.push(progress(end));
        rows
    }
}

pub struct Connection {
    history: Arc<Mutex<History>>,
    unread: Vec<TextRow>,
    has_end: bool,
}

impl Connection {
    pub fn new(history: &Arc<Mutex<History>>) -> Self {
        Self {
            history: history.clone(),
            unread: Vec::new(),
            has_end: false,
        }
    }
}

impl Source for Connection {
    type Block = Block;

    async fn connect(&mut self) -> Result<(), ServerError> {
        Ok(())
    }

    async fn run(&mut self, sql: &str) -> Result<Table, ServerError> {
        if sql.contains("SUBSCRIBE") {
            self.unread = self.history.lock().unwrap().subscribe(sql);
            self.has_end = sql.contains("UP TO");
        }
        if sql.contains("mz_now()") {
            let now = self.history.lock().unwrap().now.to_string();
            return Ok(Table {
                rows: vec![vec![Some(now)]],
            });
        }
        Ok(catalog(sql))
    }

    async fn fetch(&mut self, _: &str) -> Result<(), ServerError> {
        Ok(())
    }

    async fn next_block(
        &mut self,
        block: &mut Block,
        _: Duration,
    ) -> Result<BlockEnd, ServerError> {
        block.0 = std::mem::take(&mut self.unread);
        match (block.0.is_empty(), self.has_end) {
            (false, _) => Ok(BlockEnd::More),
            (true, true) => Ok(BlockEnd::Complete),
            (true, false) => std::future::pending().await,
        }
    }

    async fn disconnect(&mut self) {}
}
