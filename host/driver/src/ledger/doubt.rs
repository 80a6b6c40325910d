//! Records in the ledger the rows that an operator's command writes below the committed frontier.
//!
//! These rows have no timestamp that orders them among the worker's changes, so their keys stay *in
//! doubt* (the ledger does not know what the target holds) until they change again or a resync
//! resends them. A leased sink's entries need no timestamp, so its rows are recorded like a piece.

use std::sync::Arc;

use mz_sink_protocol::chunk::Chunk;
use mz_sink_protocol::ledger::{self, Layout, RowCodec, State, Version};
use mz_sink_protocol::session::SessionError;
use mz_sink_protocol::types::{Op, View};

use super::compare::sort_memory;
use super::leased::{Marks, RejectedKeys};
use super::log::Sorter;
use super::{Error, Ledger};
use crate::batch::filtered;
use crate::command_rows::{Refused, Rows};
use crate::mutex::lock;
use crate::sink::Sink;
use crate::writer::{NO_LEDGER, WriteError};

/// How many times an operator's command tries to take over the ledger. Retries are needed because a
/// running worker keeps updating the ledger until it notices the command.
const ATTEMPTS: usize = 10;

impl Ledger {
    /// Writes a command's `rows` with the checkpoint `next`, and records them unless the checkpoint
    /// `held` has no ledger.
    pub(crate) async fn write_command(
        &mut self,
        sink: &mut impl Sink,
        views: &[View],
        mut rows: Box<Rows>,
        (held, next): (Option<&str>, &str),
    ) -> Result<(), WriteError> {
        let mut marks = None;
        match held.and_then(ledger::tag) {
            _ if rows.chunks().is_empty() => {}
            Some(tag) => marks = self.doubt(sink, (held, &tag), views, &mut rows).await?,
            None if self.shares_target => return Err(SessionError::Ledger(NO_LEDGER.into()).into()),
            None => {}
        }
        let (chunks, refused) = (rows.chunks().to_vec(), rows.refused());
        let written = sink
            .write(rows, held.map(str::to_owned), next.to_owned())
            .await;
        if let Some(marks) = marks {
            let rejected = self.rejected_keys(views, &chunks, &refused);
            let settled = async {
                self.settle(marks, rejected, written.is_ok()).await?;
                self.log.publish_and_collect(true).await
            };
            // The marks are stored, so a failure only leaves the keys in doubt.
            if let Err(error) = settled.await {
                self.log.release();
                tracing::warn!(sink_id = %self.sink_id, "the ledger was not updated after a write: {error}");
            }
        }
        Ok(written?)
    }

    fn rejected_keys(
        &self,
        views: &[View],
        chunks: &[Arc<Chunk>],
        refused: &Refused,
    ) -> RejectedKeys {
        let refused = lock(refused);
        let (mut rejected, mut positions) = (RejectedKeys::new(), 0..);
        for chunk in chunks {
            let view = &views[chunk.view as usize];
            let mut codec = self.codec(view);
            let rows = (0..chunk.rows()).zip(&mut positions);
            for (row, _) in rows.filter(|(_, position)| refused.contains_key(position)) {
                let mut key = Vec::new();
                codec.key(chunk, row, &mut key);
                rejected.entry(view.name.clone()).or_default().insert(key);
            }
        }
        rejected
    }

    /// Durably marks the keys of `rows` as in doubt, so that the next resync resends them. For a
    /// leased sink, returns the marks, and first removes the deletes that it must not get.
    async fn doubt(
        &mut self,
        sink: &mut impl Sink,
        (held, tag): (Option<&str>, &str),
        views: &[View],
        rows: &mut Rows,
    ) -> Result<Option<Marks>, WriteError> {
        let mut attempt = 1;
        loop {
            let recorded = async {
                self.fence(sink, held).await?;
                if !self.log.manifest.belongs_to(Some(tag)) {
                    return Err(Error::Outdated(
                        "the ledger no longer matches the checkpoint",
                    ));
                }
                if !self.is_leased {
                    return self
                        .record_doubts(views, rows.chunks())
                        .await
                        .map(|()| None);
                }
                self.migrate(views).await?;
                let (mut is_own, mut own) = (Vec::new(), Vec::new());
                for chunk in rows.chunks() {
                    let view = &views[chunk.view as usize];
                    let flags = self.needed_rows(view, chunk, true, None).await?;
                    own.push(filtered(chunk, &flags));
                    is_own.push(flags);
                }
                // A repair of an unshared target also deletes keys that the sink never put. They
                // get no entry, which would let a resync delete them again.
                if self.shares_target {
                    rows.retain(&is_own);
                }
                self.mark(views, &own, (0, 0)).await.map(Some)
            };
            match recorded.await {
                Ok(marks) => return Ok(marks),
                Err(Error::Displaced) if attempt < ATTEMPTS => attempt += 1,
                Err(Error::Sink(error)) => return Err(error.into()),
                Err(error) => return Err(SessionError::Ledger(error.to_string()).into()),
            }
        }
    }

    async fn record_doubts(&mut self, views: &[View], chunks: &[Arc<Chunk>]) -> Result<(), Error> {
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
