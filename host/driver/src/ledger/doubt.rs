//! Records in the ledger the rows that an operator's command writes below the committed frontier.
//!
//! These rows have no timestamp that orders them among the worker's changes, so their keys stay *in
//! doubt* (the ledger does not know what the target holds) until they change again or a resync
//! resends them.

use std::sync::Arc;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::ledger::{self, Layout, RowCodec, State, Version};
use mz_sink_core::session::SessionError;
use mz_sink_core::types::{Op, View};

use super::compare::sort_memory;
use super::log::Sorter;
use super::{Error, Ledger};
use crate::sink::Sink;

/// How many times an operator's command tries to take over the ledger. Retries are needed because a
/// running worker keeps updating the ledger until it notices the command.
const ATTEMPTS: usize = 10;

impl Ledger {
    /// Durably marks the keys of `chunks` as in doubt, so that the next resync resends them. Does
    /// nothing if the checkpoint `held` has no ledger.
    pub(crate) async fn doubt(
        &mut self,
        sink: &mut impl Sink,
        held: Option<&str>,
        views: &[View],
        chunks: &[Arc<Chunk>],
    ) -> Result<(), SessionError> {
        let Some(tag) = held.and_then(ledger::tag).filter(|_| !chunks.is_empty()) else {
            return Ok(());
        };
        let mut attempt = 1;
        loop {
            let recorded = async {
                self.fence(sink, held, Some(&tag)).await?;
                self.record_doubts(&tag, views, chunks).await
            };
            match recorded.await {
                Ok(()) => return Ok(()),
                Err(Error::Displaced) if attempt < ATTEMPTS => attempt += 1,
                Err(Error::Sink(error)) => return Err(SessionError::of_sink("checkpoint", error)),
                Err(error) => return Err(SessionError::Ledger(error.to_string())),
            }
        }
    }

    async fn record_doubts(
        &mut self,
        tag: &str,
        views: &[View],
        chunks: &[Arc<Chunk>],
    ) -> Result<(), Error> {
        if !self.log.manifest.belongs_to(Some(tag)) {
            return Err(Error::Outdated(
                "the ledger no longer matches the checkpoint",
            ));
        }
        let version = Version::new(self.log.manifest.latest, State::Rejected);
        let (mut tables, mut key) = (self.log.manifest.tables.clone(), Vec::new());
        for (view, index) in views.iter().zip(0..) {
            let layout = Layout::of(view, self.envelope);
            // Skip events from before the view's key changed, because they match no row of this
            // table.
            let table = tables.get_mut(&view.name);
            let Some(table) = table.filter(|table| layout.has_key_of(&table.layout)) else {
                continue;
            };
            let mut codec = RowCodec::new(view, &layout, self.log.manifest.seed);
            let mut doubts = Sorter::new(sort_memory(self.memory));
            for chunk in chunks.iter().filter(|chunk| chunk.view == index) {
                // Skip a repair's deletes: they can name keys that the sink never wrote, and a
                // resync must not delete those again.
                let is_recorded = |row: &usize| self.sends_events || chunk.op(*row) == Op::Put;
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
