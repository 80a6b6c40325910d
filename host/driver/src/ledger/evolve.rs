//! Keeps a ledger table accurate when columns are added to the view of a running event sink.
//!
//! The table remembers its [earlier layouts](Table::earlier). Each step here replaces the table in
//! the same update that records a batch. The new table is accurate whether or not that batch
//! commits.
//!
//! | entries | handling of rows that were delivered without the new columns |
//! | --- | --- |
//! | digests | They are compared in the layout in which they were delivered. |
//! | whole rows | They get NULL in the new columns, and unmatched retractions apply to them. |
//!
//! In both cases, the next resync resends the rows that have a value in a new column, and drops the
//! earlier layouts.

use std::collections::BTreeSet;

use mz_sink_core::checkpoint::{Checkpoint, ViewIdentity};
use mz_sink_core::ledger::{Layout, Mode, Plan, State, Table, Version};
use mz_sink_core::session::Write;
use mz_sink_core::types::View;

use super::compare::ViewRows;
use super::scan::Scan;
use super::{Error, Ledger};
use crate::batch::BatchReader;

impl Ledger {
    /// Returns the views that have gained columns since their ledger tables were written, as of the
    /// last `open`. Always empty for keyed sinks, which take a new snapshot instead.
    pub(crate) fn views_with_added_columns(&self, views: &[View]) -> BTreeSet<u32> {
        let has_added = |view: &View| {
            let table = self.inspected_tables.get(&view.name);
            lacks_columns(table, &Layout::of(view, self.envelope))
        };
        let views = views.iter().zip(0..);
        views
            .filter(|(view, _)| self.mode.sends_events() && has_added(view))
            .map(|(_, index)| index)
            .collect()
    }

    /// Whether columns were added to the view before `write`, and no resync has sent their values
    /// yet.
    pub(super) fn lacks_committed_columns(
        &self,
        table: Option<&Table>,
        write: &Write,
        view: &View,
    ) -> bool {
        self.committed_layout(write, view)
            .is_some_and(|layout| lacks_columns(table, &layout))
    }

    /// Adapts a view's stored `table` to the columns of this batch. Returns whether any entries
    /// were rewritten.
    pub(super) async fn evolve(
        &mut self,
        table: &mut Table,
        reader: &mut BatchReader,
        write: &Write,
        plan: &Plan,
        index: u32,
    ) -> Result<bool, Error> {
        let view = &write.views[index as usize];
        let layout = Layout::of(view, self.envelope);
        let is_whole = write.info.snapshot_of.contains(&index);
        // Check whether the view's columns differ from the table's. Columns can also disappear, if
        // a worker looked the view up just before a column was added. For a snapshot, the
        // checkpoint must already have the new columns. That excludes a swap, after which the
        // checkpoint keeps the old columns until the view's next snapshot.
        let is_narrowed = layout.has_whole_rows() && table.layout.adds_columns_to(&layout);
        let is_altered = (is_narrowed || layout.adds_columns_to(&table.layout))
            && (!is_whole || self.committed_layout(write, view).as_ref() == Some(&layout));
        // If the ledger does not match the checkpoint, treat all ledger entries as uncommitted.
        let committed = if plan.mode == Mode::Append {
            write.info.committed
        } else {
            None
        };
        let latest = self.log.manifest.latest;
        let committed = committed.unwrap_or(0);
        let is_compared = plan.resync_of.contains(&index) || (is_whole && self.mode.sends_events());
        let may_respell =
            is_compared && self.compares_keys_by_meaning() && !plan.selections.contains_key(&index);
        let mut rows = ViewRows {
            log: &mut self.log,
            reader,
            index,
            view,
            layout: layout.clone(),
            memory: self.memory,
            duplicates: None,
        };
        let mut has_rewritten = false;
        if layout.has_whole_rows() {
            // A change that was in flight is delivered again with more columns and another ordinal.
            // Drop its old entries, which would otherwise count twice.
            let segments = write
                .segments
                .iter()
                .filter(|segment| segment.view == index && !is_whole);
            let times = segments.map(|segment| segment.min..segment.max.saturating_add(1));
            let repeated = times
                .reduce(|all, next| all.start..next.end)
                .unwrap_or(0..0);
            let may_repeat = !repeated.is_empty() && latest >= repeated.start;
            has_rewritten = is_altered || (may_repeat && !table.earlier.is_empty());
            if has_rewritten {
                let convert =
                    |key: &[u8], out: &mut Vec<u8>| table.layout.convert(key, &layout, out);
                table.runs = rows.rewrite(table, committed, repeated, convert).await?;
            }
        }
        if is_altered {
            let layout = layout.with_digests_of(&table.layout);
            table
                .earlier
                .push(std::mem::replace(&mut table.layout, layout));
        }
        if may_respell {
            has_rewritten |= rows.respell(table, committed).await?;
        }
        if is_whole && table.layout.has_whole_rows() {
            rows.match_retractions(table).await?;
        }
        Ok(has_rewritten)
    }

    fn committed_layout(&self, write: &Write, view: &View) -> Option<Layout> {
        let identity = self.identity_in(write.expected.as_deref()?, view)?;
        Some(Layout::recorded(&identity))
    }

    /// Whether `write` switches the view to another object in Materialize, as in a blue/green
    /// deployment.
    pub(super) fn is_swapped(&self, write: &Write, view: &View) -> bool {
        let shard = |checkpoint: &str| Some(self.identity_in(checkpoint, view)?.shard);
        write.expected.as_deref().and_then(shard) != shard(&write.next)
    }

    fn identity_in(&self, checkpoint: &str, view: &View) -> Option<ViewIdentity> {
        let checkpoint = Checkpoint::parse(checkpoint, &self.sink_id).ok()?;
        checkpoint
            .views
            .into_iter()
            .find(|identity| identity.name == view.name)
    }
}

/// Whether some rows of `table` were delivered with fewer columns than `layout` has.
fn lacks_columns(table: Option<&Table>, layout: &Layout) -> bool {
    table.is_some_and(|table| {
        table
            .layouts()
            .any(|recorded| layout.adds_columns_to(recorded))
    })
}

impl ViewRows<'_> {
    /// Fixes the counts of rows that were delivered before columns were added. The ledger recorded
    /// those rows with NULL in the new columns, so their retractions may match no entry. Moves each
    /// unmatched retraction to the NULL-padded row.
    async fn match_retractions(&mut self, table: &mut Table) -> Result<(), Error> {
        let mut narrow = Vec::new();
        let mut padded = Vec::new();
        let mut ordinal = 0_u32;
        while let Some(earlier) = table.earlier.pop() {
            let mut corrections = self.sorter();
            let mut scan = Scan::open(self.log, &table.runs, None).await?;
            while scan.advance(self.log).await? {
                let count = scan
                    .versions
                    .iter()
                    .fold(0_i64, |sum, version| match version.state {
                        State::Counted { diff, .. } => sum.saturating_add(diff),
                        _ => sum,
                    });
                if count >= 0 {
                    continue;
                }
                narrow.clear();
                padded.clear();
                table.layout.convert(&scan.key, &earlier, &mut narrow)?;
                earlier.convert(&narrow, &table.layout, &mut padded)?;
                for (key, diff) in [(&scan.key, count.saturating_neg()), (&padded, count)] {
                    // Use time 0, so that the entry is never resent as an event, and a fresh
                    // ordinal, because identical entries are deduplicated.
                    ordinal = ordinal.wrapping_add(1);
                    let version = Version::new(0, State::Counted { diff, ordinal });
                    corrections.push(self.log, key, version).await?;
                }
            }
            table.runs.extend(corrections.finish(self.log).await?);
        }
        Ok(())
    }
}
