//! Applies the SDK's [rule for rejected snapshots](row_loss).
//!
//! A transaction no longer sees the rows that it has removed. A suspect one is therefore rolled back
//! before the readers' rows are counted, and is repeated if it passes.

use mz_sink_guest::postgres::{PostgresError, Statement, Transaction};
use mz_sink_guest::row_loss::{self, OnRejectedSnapshot, Readers};
use mz_sink_guest::{Batch, Chunk, Result};

use crate::changes::Changes;
use crate::config::OnExisting;
use crate::refusal;
use crate::sink::{Host, TableSink, of_repeatable};
use crate::work::{Stop, Work};

impl<H: Host> TableSink<H> {
    /// Stops a transaction that has written all its rows, if it may have to be withheld.
    pub(crate) fn withhold_if_suspect<T: Transaction>(
        &self,
        work: &mut Work<T>,
        batch: &impl Batch,
    ) -> Result<(), Stop> {
        if self.suspect_views(batch).is_empty() {
            return Ok(());
        }
        // A conflict or a refused row comes first.
        work.send()?;
        Err(Stop::Withheld)
    }

    /// Fails if the batch would take too many rows from readers. Otherwise it is not withheld again.
    pub(crate) fn check_row_loss(&self, batch: &mut impl Batch) -> Result {
        let tally = batch.tally().unwrap_or_default();
        for view in self.suspect_views(batch) {
            row_loss::check(batch, &tally, view, &self.tables[view].view, self)?;
            tally.pass(view);
        }
        Ok(())
    }

    fn suspect_views(&self, batch: &impl Batch) -> Vec<usize> {
        let were_empty =
            batch.info().committed.is_none() && self.config.on_existing == OnExisting::Refuse;
        if were_empty || self.config.on_rejected_snapshot == OnRejectedSnapshot::Accept {
            return Vec::new();
        }
        let tally = batch.tally().unwrap_or_default();
        let is_suspect = |view: &usize| tally.is_suspect(*view) && self.relations[*view].exists();
        (0..self.tables.len()).filter(is_suspect).collect()
    }
}

impl<H: Host> Readers for TableSink<H> {
    fn count(&self, view: usize) -> Result<u64> {
        let table = &self.tables[view];
        let outcome = self.run(Statement::new(format!(
            "SELECT count(*)::text FROM {} AS t WHERE true{}",
            table.own_rows,
            table.and_is_live()
        )))?;
        Ok(parse_count(outcome.text()))
    }

    fn count_keys(&self, chunk: &Chunk, rows: &[u32]) -> Result<u64> {
        let table = &self.tables[chunk.view()];
        let changes = Changes::new(table, chunk, rows.iter().map(|row| *row as usize));
        let storable = [changes.puts, changes.gone, changes.stale].concat();
        if storable.is_empty() {
            return Ok(0);
        }
        let Statement { sql, params } = table.keys(chunk, &storable);
        let sql = format!(
            "SELECT count(*)::text FROM {} AS t, {sql} WHERE {}{}",
            table.own_rows,
            table.joins()[0],
            table.and_is_live()
        );
        match self
            .host
            .run(&self.config.connection, Statement { sql, params })
        {
            // The table awaits its new key, or cannot hold one of the keys.
            Err(PostgresError::Refused(refused))
                if refusal::is_invalid_input(&refused) || refused.code.starts_with("42") =>
            {
                Ok(0)
            }
            outcome => Ok(parse_count(outcome.map_err(of_repeatable)?.text())),
        }
    }

    fn keeps_rejected(&self, view: usize) -> bool {
        self.tables[view].keeps_stale_rows
    }
}

fn parse_count(text: Option<&str>) -> u64 {
    text.and_then(|count| count.parse().ok()).unwrap_or(0)
}
