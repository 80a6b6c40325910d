//! Tracks the keys for which a shared target has rejected every put. A target record with such a
//! key belongs to another writer, so no delete is sent when the row leaves the view.

use std::collections::HashSet;
use std::sync::Arc;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::ledger::{Layout, RowCodec, Run, State, Table};
use mz_sink_core::types::{Op, View};

use super::scan::Scan;
use super::{Error, Ledger};

impl Ledger {
    /// Returns whether each row of `chunk` may be sent. A delete is withheld if the target has
    /// never accepted its key.
    pub(crate) fn deliverable(&self, views: &[View], chunk: &Chunk) -> Vec<bool> {
        let (view, mut is_deliverable) = (&views[chunk.view as usize], vec![true; chunk.rows()]);
        let Some(never_put) = self.log.manifest.never_put.get(&view.name) else {
            return is_deliverable;
        };
        let (mut codec, mut key) = (self.key_codec(view), Vec::new());
        for row in (0..chunk.rows()).filter(|row| chunk.op(*row) == Op::Delete) {
            codec.key(chunk, row, &mut key);
            is_deliverable[row] = !never_put.contains(&key);
        }
        if let rows @ 1.. = is_deliverable.iter().filter(|is_kept| !**is_kept).count() {
            tracing::info!(
                sink_id = %self.sink_id,
                view = %view.name,
                rows,
                "sending no delete for rows that the target has never accepted"
            );
        }
        is_deliverable
    }

    /// Updates a view's set of never-accepted keys after a batch has committed. `marks` are the
    /// batch's runs, and `rejected` the keys that the sink rejected.
    pub(super) async fn track_puts(
        &mut self,
        name: &str,
        table: &Table,
        marks: &[Run],
        mut rejected: HashSet<&[u8]>,
    ) -> Result<(), Error> {
        if rejected.is_empty() && !self.log.manifest.never_put.contains_key(name) {
            return Ok(());
        }
        let is_mark = |run: &Run| marks.iter().any(|mark| mark.pages == run.pages);
        let (batch, earlier): (Vec<_>, Vec<_>) = table.runs.iter().cloned().partition(is_mark);
        let mut never_put = self
            .log
            .manifest
            .never_put
            .get(name)
            .cloned()
            .unwrap_or_default();
        let mut scan = Scan::open(&mut self.log, &batch, None).await?;
        while scan.advance(&mut self.log).await? {
            let is_put = scan
                .versions
                .iter()
                .any(|version| matches!(version.state, State::Present(_)));
            if is_put && !rejected.contains(&*scan.key) {
                never_put.remove(&scan.key);
            }
        }
        // The ledger has no index and must be scanned, so check only keys that are rejected for the
        // first time.
        rejected.retain(|key| !never_put.contains(key));
        let mut scan = Scan::open(&mut self.log, &earlier, None).await?;
        while !rejected.is_empty() && scan.advance(&mut self.log).await? {
            if scan
                .versions
                .iter()
                .any(|version| version.state != State::Deleted)
            {
                rejected.remove(&*scan.key);
            }
        }
        if !rejected.iter().all(|key| never_put.insert(key)) {
            tracing::warn!(
                sink_id = %self.sink_id,
                view = %name,
                "too many new rows were rejected to remember them all, so their keys get a delete \
                 when they leave the view"
            );
        }
        self.log.manifest.never_put.insert(name.into(), never_put);
        Ok(())
    }

    /// Updates the sets of never-accepted keys after a command has written `chunks`. `rejected` has
    /// the positions of the rejected rows.
    pub(crate) async fn track_replayed_puts(
        &mut self,
        views: &[View],
        chunks: &[Arc<Chunk>],
        rejected: &HashSet<u64>,
    ) {
        let (before, mut positions, mut key) =
            (self.log.manifest.never_put.clone(), 0.., Vec::new());
        for chunk in chunks.iter().filter(|_| !before.is_empty()) {
            let view = &views[chunk.view as usize];
            let mut codec = self.key_codec(view);
            for (row, position) in (0..chunk.rows()).zip(&mut positions) {
                if let Some(never_put) = self.log.manifest.never_put.get_mut(&view.name)
                    && !rejected.contains(&position)
                {
                    codec.key(chunk, row, &mut key);
                    never_put.remove(&key);
                }
            }
        }
        if self.log.manifest.never_put != before
            && let Err(error) = self.log.publish(0, true).await
        {
            tracing::warn!(
                sink_id = %self.sink_id,
                "possible leftovers: the ledger has not recorded that the target accepted these rows: {error}"
            );
        }
    }

    pub(super) fn key_codec(&self, view: &View) -> RowCodec {
        RowCodec::new(view, &Layout::of(view, self.envelope), 0)
    }
}
