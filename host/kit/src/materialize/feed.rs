//! A connection to the server of a run.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_driver::{BlockEnd, RowBlock, Source};
use mz_sink_protocol::catalog::Table;
use mz_sink_protocol::decode::Fields;
use mz_sink_protocol::server_error::{ErrorKind, ServerError};
use tokio::sync::watch;
use tokio::time::Instant;

use super::World;
use super::cursor::{Cursor, StreamRow};
use super::statement::Subscribe;

/// How often an idle view repeats its progress row, because a comparison waits for one.
const PULSE: Duration = Duration::from_millis(1);

/// One connection.
pub(crate) struct Feed {
    world: World,
    changed: watch::Receiver<()>,
    cursor: Option<Cursor>,
    /// When the running FETCH ends; `None` without a timeout.
    deadline: Option<Instant>,
    has_pulse: bool,
}

impl World {
    /// A connection for a worker.
    pub(crate) fn feed(&self) -> Feed {
        Feed {
            world: self.clone(),
            changed: self.changed.subscribe(),
            cursor: None,
            deadline: None,
            has_pulse: false,
        }
    }

    /// A connection for a comparison, which sends progress again and again.
    pub(crate) fn feed_to_compare(&self) -> Feed {
        Feed {
            has_pulse: true,
            ..self.feed()
        }
    }
}

/// Rows that were sent together.
#[derive(Default)]
pub(crate) struct Rows {
    names: Arc<Vec<String>>,
    rows: Vec<StreamRow>,
}

/// A borrowed row of the simulated subscription, as [`Rows`] yields it.
pub(crate) struct OneRow<'a>(&'a StreamRow);

impl Fields for OneRow<'_> {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, index: usize) -> Option<&[u8]> {
        self.0[index].as_deref().map(str::as_bytes)
    }
}

impl RowBlock for Rows {
    type Row<'a> = OneRow<'a>;

    fn names(&self) -> &[String] {
        &self.names
    }

    fn rows(&self) -> impl Iterator<Item = OneRow<'_>> {
        self.rows.iter().map(OneRow)
    }
}

fn connection_error(message: &str) -> ServerError {
    ServerError {
        kind: ErrorKind::Connection,
        code: None,
        message: message.into(),
        detail: None,
        hint: None,
    }
}

impl Source for Feed {
    type Block = Rows;

    async fn connect(&mut self) -> Result<(), ServerError> {
        self.cursor = None;
        Ok(())
    }

    async fn run(&mut self, sql: &str) -> Result<Table, ServerError> {
        let state = self.world.state();
        if let Some(subscribe) = Subscribe::parse(sql) {
            self.cursor = Some(Cursor::new(subscribe, &state)?);
        }
        state.answer(sql)
    }

    async fn fetch(&mut self, sql: &str) -> Result<(), ServerError> {
        let timeout = sql.split_once("timeout = '").and_then(|(_, rest)| {
            let (millis, _) = rest.split_once("ms")?;
            millis.parse().ok()
        });
        self.deadline = timeout.map(|millis| Instant::now() + Duration::from_millis(millis));
        Ok(())
    }

    async fn next_block(
        &mut self,
        block: &mut Rows,
        silence: Duration,
    ) -> Result<BlockEnd, ServerError> {
        let silent = Instant::now() + silence;
        loop {
            self.changed.borrow_and_update();
            let cursor = self.cursor.as_mut();
            let cursor = cursor.ok_or_else(|| connection_error("there is no cursor"))?;
            if cursor.is_over() {
                return Ok(BlockEnd::Complete);
            }
            let rows = cursor.next(&self.world.state())?;
            if !rows.is_empty() {
                (block.names, block.rows) = (cursor.names.clone(), rows);
                return Ok(BlockEnd::More);
            }
            let until = self.deadline.unwrap_or(silent).min(silent);
            tokio::select! {
                changed = self.changed.changed() => {
                    changed.map_err(|_| connection_error("the run is over"))?;
                }
                () = tokio::time::sleep(PULSE), if self.has_pulse => {
                    (block.names, block.rows) = (cursor.names.clone(), vec![cursor.progress()]);
                    return Ok(BlockEnd::More);
                }
                () = tokio::time::sleep_until(until) => {
                    return match self.deadline {
                        Some(_) => Ok(BlockEnd::Complete),
                        None => Err(connection_error("the server went silent")),
                    };
                }
            }
        }
    }

    async fn disconnect(&mut self) {
        self.cursor = None;
    }
}
