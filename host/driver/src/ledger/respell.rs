//! Prevents a resync from deleting a live row because a Materialize upgrade has changed how its key
//! is printed (its [spelling](mz_sink_core::spelling)).
//!
//! A database table or an event receiver may treat both spellings as the same key. Convergent
//! targets derive their ids from the printed key instead, so there a resync must move the row to
//! its new id.

use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::ledger::{KeyRespeller, Table};
use mz_sink_core::spelling::Spelling;
use mz_sink_core::types::Frontier;

use super::compare::ViewRows;
use super::scan::Scan;
use super::{Error, Ledger};

impl Ledger {
    pub(super) fn compares_keys_by_meaning(&self) -> bool {
        self.mode.sends_events() || self.mode == DeliveryMode::Transactional
    }
}

impl ViewRows<'_> {
    /// Rewrites the keys of `table` in the new spelling if Materialize has been upgraded, so that
    /// they can be compared with a snapshot. Returns whether they were rewritten.
    pub(super) async fn respell(
        &mut self,
        table: &mut Table,
        committed: Frontier,
    ) -> Result<bool, Error> {
        let Some(respeller) = table.layout.respeller(self.view) else {
            return Ok(false);
        };
        if !self.is_outdated(table, &respeller).await? {
            return Ok(false);
        }
        let upgrade = |key: &[u8], out: &mut Vec<u8>| respeller.upgrade(key, out);
        table.runs = self.rewrite(table, committed, 0..0, upgrade).await?;
        Ok(true)
    }

    /// Whether `table` has keys in the old spelling although Materialize now prints the new
    /// spelling. Returns false if the new spelling occurs in neither `table` nor the snapshot,
    /// because no live row can be affected then.
    async fn is_outdated(
        &mut self,
        table: &Table,
        respeller: &KeyRespeller,
    ) -> Result<bool, Error> {
        let mut has_old = false;
        let mut has_new = false;
        let mut scan = Scan::open(self.log, &table.runs, None).await?;
        while !(has_old && has_new) && scan.advance(self.log).await? {
            let spelling = respeller.spelling(&scan.key)?;
            has_old |= spelling == Some(Spelling::Old);
            has_new |= spelling == Some(Spelling::New);
        }
        if !has_old || has_new {
            return Ok(has_old);
        }
        self.reader.seek_view(self.index);
        while let Some(chunk) = self.next().await? {
            if let Some(spelling) = Spelling::of_chunk(self.view, &chunk) {
                return Ok(spelling == Spelling::New);
            }
        }
        Ok(false)
    }
}
