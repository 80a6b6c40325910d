//! Finds the withheld rows that an event sink has delivered, although they have dead letters.

use mz_sink_core::chunk::Chunk;
use mz_sink_core::ledger::{Entries, Layout, Plan, RowCodec, State, reduce};
use mz_sink_core::types::{CLOSED, Frontier, View};
use mz_sink_replay::events::push_change;

use super::letters::letters_of;
use super::{Error, Ledger};

/// The puts of the rows that have dead letters as withheld rows.
pub(crate) struct Withheld {
    /// The rows that the ledger shows at the receiver.
    pub(crate) delivered: Chunk,
    pub(crate) others: Chunk,
}

impl Ledger {
    /// Returns whether an earlier attempt has recorded the batch of `plan`.
    pub(crate) fn has_recorded(&self, plan: &Plan) -> bool {
        let pending = self.pending.as_ref();
        pending.is_some_and(|pending| pending.plan.tag == plan.tag)
    }

    /// Returns the rows that were withheld from `view` before `upper`, or `None` if the ledger cannot
    /// tell which of them the receiver has.
    pub(crate) async fn withheld_rows(
        &mut self,
        view: &View,
        upper: Frontier,
    ) -> Result<Option<Withheld>, Error> {
        // A missing ledger proves nothing.
        if self.unavailable.is_some() || self.log.peek().await.is_err() {
            return Ok(None);
        }
        let Some(table) = self.log.manifest.tables.get(&view.name).cloned() else {
            return Ok(None);
        };
        let layout = Layout::of(view, self.envelope).with_digests_of(&table.layout);
        if layout != table.layout {
            return Ok(None);
        }
        let mut withheld = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
        letters_of(&self.dead_letters, view, |letter| {
            let is_wanted = letter.is_withheld() && letter.change.time < upper;
            is_wanted.then(|| push_change(&mut withheld, view, self.envelope, &letter))
        })?;
        let mut codec = RowCodec::new(view, &layout, self.log.manifest.seed);
        let mut keys = vec![Vec::new(); withheld.rows()];
        for (row, key) in keys.iter_mut().enumerate() {
            codec.key(&withheld, row, key);
        }
        let found = self.log.look_up(&table.runs, &keys).await?;
        let mut delivered = withheld.empty_like();
        let mut others = withheld.empty_like();
        for (row, entries) in found.iter().enumerate() {
            if has_row(entries, codec.version(&withheld, row).state) {
                delivered.push_from(&withheld, row);
            } else {
                others.push_from(&withheld, row);
            }
        }
        Ok(Some(Withheld { delivered, others }))
    }
}

/// Returns whether the `entries` of a key prove that the receiver has the row with this `state`.
fn has_row(entries: &Entries, state: State) -> bool {
    if !matches!(state, State::Counted { .. }) {
        return entries.newest().is_some_and(|newest| newest.state == state);
    }
    let confirmed = entries.0.iter().filter(|(_, is_confirmed)| *is_confirmed);
    let mut versions = confirmed.map(|(version, _)| *version).collect();
    reduce(&mut versions, Some(CLOSED));
    let mut states = versions.iter().map(|version| version.state);
    states.any(|state| matches!(state, State::Counted { diff: 1.., .. }))
}
