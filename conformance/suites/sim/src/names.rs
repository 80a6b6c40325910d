//! The connection of a worker's name watch, which reports swaps with a random delay.

use std::collections::BTreeSet;
use std::time::Duration;

use materialize_model::cursor::{Block, TextRow};
use mz_sink_core::catalog::Table;
use mz_sink_core::server_error::ServerError;
use mz_sink_driver::{BlockEnd, Source};

use crate::dice::Dice;
use crate::state::Shared;

/// Serves only the subscription of [`mz_sink_core::statements::subscribe_names`], without faults.
pub(crate) struct NameSource {
    sim: Shared,
    dice: Dice,
    /// The last statement, which lists the watched names once the cursor is declared.
    statement: String,
    /// The id and the name of each object that the subscription has sent.
    sent: BTreeSet<(u64, String)>,
    /// The timestamp of the next changes. It is 0 before the first row.
    time: u64,
}

impl NameSource {
    pub(crate) fn new(sim: Shared, dice: Dice) -> Self {
        Self {
            sim,
            dice,
            statement: String::new(),
            sent: BTreeSet::new(),
            time: 0,
        }
    }

    fn row(&self, values: &[&str]) -> TextRow {
        let time = self.time.to_string();
        let values = std::iter::once(time.as_str()).chain(values.iter().copied());
        values.map(|value| Some(value.into())).collect()
    }
}

impl Source for NameSource {
    type Block = Block;

    async fn connect(&mut self) -> Result<(), ServerError> {
        (self.sent, self.time) = Default::default();
        Ok(())
    }

    async fn run(&mut self, sql: &str) -> Result<Table, ServerError> {
        sql.clone_into(&mut self.statement);
        Ok(Table::default())
    }

    async fn fetch(&mut self, _sql: &str) -> Result<(), ServerError> {
        Ok(())
    }

    async fn next_block(
        &mut self,
        block: &mut Block,
        _silence: Duration,
    ) -> Result<BlockEnd, ServerError> {
        tokio::time::sleep(Duration::from_millis(self.dice.within(1..=3_000))).await;
        let state = self.sim.state();
        let objects = state.world.objects.iter();
        let current: BTreeSet<_> = objects
            .filter(|object| self.statement.contains(&format!("'{}'", object.name)))
            .map(|object| (object.id, object.name.clone()))
            .collect();
        let mut rows = Vec::from_iter((self.time == 0).then(|| self.row(&["t"])));
        for (diff, changed) in [("-1", &self.sent - &current), ("1", &current - &self.sent)] {
            for (id, name) in changed {
                rows.push(self.row(&["f", diff, &format!("u{id}"), "db", "s", &name]));
            }
        }
        self.sent = current;
        self.time += 1;
        rows.push(self.row(&["t"]));
        block.rows = rows;
        Ok(BlockEnd::Complete)
    }

    async fn disconnect(&mut self) {}
}
