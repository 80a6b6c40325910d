//! Records in the ledger the rows that an operator's command writes below the committed frontier.
//!
//! These rows have no timestamp that orders them among the worker's changes, so their keys stay *in
//! doubt* (the ledger does not know what the target holds) until they change again or a resync
//! resends them. A leased sink's entries need no timestamp, so its rows are recorded like a piece.

use mz_sink_protocol::ledger::{Layout, RowCodec, State, Version};
use mz_sink_protocol::session::Write;
use mz_sink_protocol::types::Op;

use super::compare::sort_memory;
use super::log::Sorter;
use super::rejections::Rejections;
use super::{Error, Ledger};
use crate::batch::Prepare;

impl Ledger {
    /// Prepares the ledger for a command's `write`, whose expected checkpoint has `tag`. Unless the
    /// sink is leased, this durably marks the keys as in doubt, so that the next resync resends them.
    pub(crate) async fn record_command(
        &mut self,
        prepare: &Prepare,
        write: &Write,
        tag: &str,
    ) -> Result<(), Error> {
        if !self.log.manifest.belongs_to(Some(tag)) {
            return Err(Error::Outdated(
                "the ledger no longer matches the checkpoint",
            ));
        }
        if !self.marks_pieces() {
            return self.record_doubts(write).await;
        }
        self.rejections = Some(Rejections::new(tag, Vec::new(), prepare));
        self.migrate(&write.views).await.map(drop)
    }

    async fn record_doubts(&mut self, write: &Write) -> Result<(), Error> {
        let version = Version::new(self.log.manifest.latest, State::Rejected);
        let (mut tables, mut key) = (self.log.manifest.tables.clone(), Vec::new());
        for (view, index) in write.views.iter().zip(0..) {
            let layout = Layout::of(view, self.envelope);
            // Skip events from before the view's key changed, because they match no row of this
            // table.
            let table = tables.get_mut(&view.name);
            let Some(table) = table.filter(|table| layout.has_key_of(&table.layout)) else {
                continue;
            };
            let mut codec = RowCodec::new(view, &layout, self.log.manifest.seed);
            let mut doubts = Sorter::new(sort_memory(self.memory));
            let chunks = write.segments.iter().flat_map(|segment| &segment.chunk);
            for chunk in chunks.filter(|chunk| chunk.view == index) {
                // Skip a repair's deletes: they can name keys that the sink never wrote, and a
                // resync must not delete those again.
                let is_recorded =
                    |row: &usize| self.mode.sends_events() || chunk.op(*row) == Op::Put;
                for row in (0..chunk.rows()).filter(is_recorded) {
                    codec.key(chunk, row, &mut key);
                    doubts.push(&mut self.log, &key, version).await?;
                }
            }
            table.runs.extend(doubts.finish(&mut self.log).await?);
        }
        self.log.manifest.tables = tables;
        self.log.publish_and_collect(true).await
    }
}
