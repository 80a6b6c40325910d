//! A worker's connection to the model of Materialize.

use std::time::Duration;

use materialize_model::cursor::{Block, TextRow};
use materialize_model::errors::{connection_lost, server_error};
use materialize_model::statement::fetch_timeout;
use mz_sink_core::catalog::Table;
use mz_sink_core::server_error::ServerError;
use mz_sink_driver::{BlockEnd, Source};
use tokio::time::Instant;

use crate::dice::Dice;
use crate::ids::WorkerId;
use crate::point::point;
use crate::profile::{Fault, KEPT_HOLD_LIMIT, Kind};
use crate::state::Shared;
use crate::worker::Mark;
use crate::world::Session;

/// One connection. A reconnect belongs to the same worker.
pub(crate) struct ModelSource {
    sim: Shared,
    worker: WorkerId,
    dice: Dice,
    session: Option<Session>,
    /// When the running FETCH ends; `None` without a timeout.
    deadline: Option<Instant>,
    /// The response to a query that was sent like a FETCH.
    response: Option<Table>,
    /// How long the server computes it.
    delay: Duration,
}

impl ModelSource {
    pub(crate) fn new(sim: Shared, worker: WorkerId, dice: Dice) -> Self {
        Self {
            sim,
            worker,
            dice,
            session: None,
            deadline: None,
            response: None,
            delay: Duration::ZERO,
        }
    }

    async fn pass(&mut self, most: u64) {
        let millis = self.dice.within(1..=most);
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }

    /// Waits while the server does not answer, but at most for `silence`.
    async fn answering(&mut self, silence: Duration) -> Result<(), ServerError> {
        let until = self.sim.state().world.hangs_until;
        let wait = until.saturating_sub(self.sim.millis());
        if wait == 0 {
            return Ok(());
        }
        let wait = Duration::from_millis(wait);
        tokio::time::sleep(wait.min(silence)).await;
        if wait > silence {
            return Err(connection_lost("the server went silent"));
        }
        Ok(())
    }

    /// Returns the session if its connection is open.
    fn alive(&mut self) -> Result<&mut Session, ServerError> {
        let lost = || connection_lost("the connection was closed");
        let session = self.session.as_mut().ok_or_else(lost)?;
        if self.sim.state().world.connections.contains(&session.id) {
            Ok(session)
        } else {
            Err(lost())
        }
    }

    /// Returns a fault of the server during a FETCH.
    fn trouble(&mut self) -> Option<ServerError> {
        let state = self.sim.state();
        if !self.dice.chance(state.profile.trouble / 2) {
            return None;
        }
        let fault = self.dice.pick(&[
            Fault::Disconnect,
            Fault::Disconnect,
            Fault::FellBehind,
            Fault::Poisoned,
        ]);
        let rare = fault != Fault::Poisoned || self.dice.chance(100);
        if !state.may(fault) || !rare {
            return None;
        }
        Some(match fault {
            Fault::Disconnect => connection_lost("connection reset by peer"),
            Fault::FellBehind if self.dice.chance(500) => {
                server_error("53200", "SUBSCRIBE fell behind its limits")
            }
            Fault::FellBehind => server_error("XX000", "SUBSCRIBE fell behind its limits"),
            _ => match self.dice.below(3) {
                0 => server_error("57014", "canceling statement due to user request"),
                // Idempotency keys rely on the same timestamps being refused each time.
                1 if state.profile.kind != Kind::AtLeastOnce => {
                    server_error("XX000", "result exceeds max size of 1.0 MiB")
                }
                _ => server_error("XX000", "Evaluation error: division by zero"),
            },
        })
    }

    /// Adds an error to the trace and to the worker's record, and then returns it.
    fn report<T>(&mut self, what: &str, result: Result<T, ServerError>) -> Result<T, ServerError> {
        if let Err(error) = &result {
            self.sim.note(format_args!(
                "worker {} {what}: {} {error}",
                self.worker,
                error.code.as_deref().unwrap_or("lost")
            ));
            self.sim.state().workers[self.worker].source_failed(error);
            let must_resume = {
                let state = self.sim.state();
                // A very slow write can outlast every hold that covers the committed frontier.
                let frontier = state.targets[state.workers[self.worker].target].frontier;
                let lag = frontier.map_or(0, |at| state.world.clock.saturating_sub(at));
                let has_expired = Duration::from_millis(lag) >= KEPT_HOLD_LIMIT;
                self.worker == 0 && state.profile.keeps_holds && !state.calm && !has_expired
            };
            if must_resume && error.code.as_deref() == Some("22000") {
                self.sim
                    .broken("history was lost although no hold was".into());
            }
        }
        result
    }

    async fn try_connect(&mut self) -> Result<(), ServerError> {
        point(&self.sim, self.worker, "connect").await;
        self.disconnect().await;
        self.pass(20).await;
        self.answering(Duration::from_secs(10)).await?;
        let elapsed = self.sim.millis();
        let id = self.sim.state().world.connect(elapsed)?;
        self.session = Some(Session::new(id));
        point(&self.sim, self.worker, "connected").await;
        Ok(())
    }

    async fn try_run(&mut self, sql: &str) -> Result<Table, ServerError> {
        // Only now it is certain that the worker knows of its connection.
        self.sim.state().workers[self.worker].mark(Mark::Connected);
        point(&self.sim, self.worker, "statement").await;
        self.pass(5).await;
        self.answering(Duration::from_secs(30)).await?;
        self.alive()?;
        let session = self
            .session
            .as_mut()
            .ok_or_else(|| connection_lost("not connected"))?;
        let table = self.sim.state().world.answer(session, sql)?;
        self.sim.note(format_args!(
            "worker {} ran {}: {} row(s)",
            self.worker,
            gist(sql),
            table.rows.len()
        ));
        if sql.contains("UP TO") {
            self.sim.state().count(
                match (sql.contains("crc32"), sql.contains("SNAPSHOT = false")) {
                    (true, true) => "a slice of changes",
                    (true, false) => "a slice of a snapshot",
                    (false, true) => "a window",
                    (false, false) => "a bounded snapshot",
                },
            );
        }
        if sql == mz_sink_core::statements::ENVIRONMENT {
            self.sim.state().count("a check of the environment");
        }
        if sql.starts_with("SELECT * ") && !table.rows.is_empty() {
            self.sim.state().count(if sql.contains("get_bit") {
                "rows restored by bucket"
            } else {
                "a row restored"
            });
        }
        if sql.contains("mz_indexes") && table.rows.iter().any(|row| row[0].is_some()) {
            self.sim.state().workers[self.worker].mark(Mark::SawIndex);
        }
        let views = self.sim.state().profile.views;
        if sql.contains("mz_object_fully_qualified_names") && table.rows.len() < views {
            self.sim.state().workers[self.worker].mark(Mark::SawNoObject);
        }
        point(&self.sim, self.worker, "statement done").await;
        Ok(table)
    }

    async fn try_fetch(&mut self, sql: &str) -> Result<(), ServerError> {
        self.response = None;
        if !sql.starts_with("FETCH") {
            self.response = Some(self.try_run(sql).await?);
            let mut state = self.sim.state();
            let may_be_slow = state.profile.has_slow_lookups && !state.calm;
            if may_be_slow && sql.starts_with("SELECT * ") && self.dice.chance(100) {
                state.count("a slow lookup");
                self.delay = Duration::from_secs(65);
            }
            return Ok(());
        }
        point(&self.sim, self.worker, "fetch").await;
        self.pass(3).await;
        self.deadline = fetch_timeout(sql).map(|timeout| Instant::now() + timeout);
        self.alive()?;
        let mut state = self.sim.state();
        let cursor = self.session.as_mut().and_then(|s| s.cursor.as_mut());
        let Some(cursor) = cursor else {
            return Err(server_error("34000", "cursor does not exist"));
        };
        cursor.start(&mut state.world, &mut self.dice)
    }

    /// Returns the rows that can be sent now. An empty block means that there are none, and `None`
    /// means that the stream has ended.
    fn rows(&mut self) -> Result<Option<Block>, ServerError> {
        self.alive()?;
        let most = self.dice.within(1..=12) as usize;
        let state = self.sim.state();
        let Some(cursor) = self.session.as_mut().and_then(|s| s.cursor.as_mut()) else {
            return Err(server_error("34000", "cursor does not exist"));
        };
        let there = state.world.objects.iter().any(|o| {
            // A replacement keeps the shard, so the stream continues.
            o.id == cursor.object.id || o.shard == cursor.object.shard
        });
        if !there {
            let name = &cursor.object.name;
            return Err(if self.dice.chance(500) {
                server_error("42704", &format!("relation 'db.s.{name}' was dropped"))
            } else {
                server_error(
                    "XX000",
                    &format!(
                        "subscribe has been terminated because underlying relation \"db.s.{name}\" was dropped"
                    ),
                )
            });
        }
        cursor.fetch(most, &state.world, &mut self.dice)
    }

    async fn try_next(
        &mut self,
        block: &mut Block,
        silence: Duration,
    ) -> Result<BlockEnd, ServerError> {
        if let Some(table) = self.response.take() {
            let delay = std::mem::take(&mut self.delay);
            if !delay.is_zero() {
                tokio::time::sleep(delay.min(silence)).await;
                if delay > silence {
                    self.sim.broken("a slow query was given up".into());
                }
                self.alive()?;
            }
            let text = |row: Vec<Option<String>>| {
                row.into_iter().map(|value| value.map(Into::into)).collect()
            };
            block.rows = table.rows.into_iter().map(text).collect();
            return Ok(BlockEnd::Complete);
        }
        let quiet_until = Instant::now() + silence;
        loop {
            point(&self.sim, self.worker, "rows").await;
            self.answering(quiet_until - Instant::now()).await?;
            if let Some(error) = self.trouble() {
                if error.code.is_none()
                    && let Some(session) = &self.session
                {
                    let id = session.id;
                    self.sim.state().world.disconnect(id);
                }
                return Err(error);
            }
            if self.dice.chance(150) {
                // The rows of one timestamp do not all arrive at once.
                self.pass(60).await;
            }
            match self.rows()? {
                None => return Ok(BlockEnd::Complete),
                Some(ready) if !ready.rows.is_empty() => {
                    if has_violation(&ready) {
                        self.sim.state().workers[self.worker].mark(Mark::KeyViolation);
                    }
                    self.sim.note(format_args!(
                        "worker {} gets {} row(s) up to {}",
                        self.worker,
                        ready.rows.len(),
                        last_time(&ready)
                    ));
                    *block = ready;
                    return Ok(BlockEnd::More);
                }
                Some(_) => {}
            }
            let now = Instant::now();
            if self.deadline.is_some_and(|deadline| now >= deadline) {
                return Ok(BlockEnd::Complete);
            }
            if now >= quiet_until {
                return Err(connection_lost("the server went silent"));
            }
            self.pass(400).await;
        }
    }
}

impl Source for ModelSource {
    type Block = Block;

    async fn connect(&mut self) -> Result<(), ServerError> {
        let result = self.try_connect().await;
        self.report("could not connect", result)
    }

    async fn run(&mut self, sql: &str) -> Result<Table, ServerError> {
        let result = self.try_run(sql).await;
        self.report(sql, result)
    }

    async fn fetch(&mut self, sql: &str) -> Result<(), ServerError> {
        let result = self.try_fetch(sql).await;
        self.report(sql, result)
    }

    async fn next_block(
        &mut self,
        block: &mut Block,
        silence: Duration,
    ) -> Result<BlockEnd, ServerError> {
        let result = self.try_next(block, silence).await;
        self.report("was fetching", result)
    }

    fn is_closed(&self) -> bool {
        // Half of the losses are silent.
        let is_noticed = |id| id % 2 == 0 && !self.sim.state().world.connections.contains(&id);
        self.session
            .as_ref()
            .is_none_or(|session| is_noticed(session.id))
    }

    async fn disconnect(&mut self) {
        if let Some(session) = self.session.take() {
            self.sim.state().world.disconnect(session.id);
        }
    }
}

impl Drop for ModelSource {
    /// Tells the server that the client has disconnected.
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            self.sim.state().world.disconnect(session.id);
        }
    }
}

/// Shortens a look-up to the relation that it reads. Other statements are shown in full.
fn gist(sql: &str) -> &str {
    let rest = sql.split_once(" FROM mz_").map_or(sql, |(_, rest)| rest);
    match sql.contains("mz_frontiers f") {
        true => "mz_frontiers",
        false if rest == sql => sql,
        false => rest.split(' ').next().unwrap_or(sql),
    }
}

fn has_violation(block: &Block) -> bool {
    // Only the key watch reads rows without their value.
    let is_watch = block.names.iter().all(|name| name != "value");
    let violation = if is_watch { "1" } else { "key_violation" };
    let violates = |row: &TextRow| row[2].as_deref() == Some(violation);
    block.rows.iter().any(violates)
}

fn last_time(block: &Block) -> &str {
    let last = block.rows.last().and_then(|row| row[0].as_deref());
    last.unwrap_or_default()
}
