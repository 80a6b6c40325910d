//! A connection to the server of a run.

use std::time::Duration;

use materialize_model::cursor::{Block, Cursor};
use materialize_model::errors::connection_lost;
use materialize_model::statement::{Subscribe, fetch_timeout};
use mz_sink_core::catalog::Table;
use mz_sink_core::server_error::ServerError;
use mz_sink_driver::{BlockEnd, Source};
use tokio::sync::watch;
use tokio::time::Instant;

use super::World;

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

impl Source for Feed {
    type Block = Block;

    async fn connect(&mut self) -> Result<(), ServerError> {
        self.cursor = None;
        Ok(())
    }

    async fn run(&mut self, sql: &str) -> Result<Table, ServerError> {
        let state = self.world.state();
        if let Some(subscribe) = Subscribe::parse(sql)
            && subscribe.query.is_none()
        {
            self.cursor = Some(state.declare(subscribe)?);
        }
        state.answer(sql)
    }

    async fn fetch(&mut self, sql: &str) -> Result<(), ServerError> {
        self.deadline = fetch_timeout(sql).map(|timeout| Instant::now() + timeout);
        Ok(())
    }

    async fn next_block(
        &mut self,
        block: &mut Block,
        silence: Duration,
    ) -> Result<BlockEnd, ServerError> {
        let silent = Instant::now() + silence;
        loop {
            self.changed.borrow_and_update();
            let cursor = self.cursor.as_mut();
            let cursor = cursor.ok_or_else(|| connection_lost("there is no cursor"))?;
            if cursor.is_at_bound() {
                return Ok(BlockEnd::Complete);
            }
            let ready = self.world.state().fetch(cursor)?;
            if !ready.rows.is_empty() {
                *block = ready;
                return Ok(BlockEnd::More);
            }
            let until = self.deadline.unwrap_or(silent).min(silent);
            tokio::select! {
                changed = self.changed.changed() => {
                    changed.map_err(|_| connection_lost("the run is over"))?;
                }
                () = tokio::time::sleep(PULSE), if self.has_pulse => {
                    cursor.push_progress(cursor.frontier().unwrap_or(0));
                    *block = cursor.take(1);
                    return Ok(BlockEnd::More);
                }
                () = tokio::time::sleep_until(until) => {
                    return match self.deadline {
                        Some(_) => Ok(BlockEnd::Complete),
                        None => Err(connection_lost("the server went silent")),
                    };
                }
            }
        }
    }

    async fn disconnect(&mut self) {
        self.cursor = None;
    }
}
