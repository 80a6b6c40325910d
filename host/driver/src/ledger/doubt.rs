//! Records in the ledger the rows that an operator's command writes below the committed frontier.
//!
//! These rows have no timestamp that orders them among the worker's changes, so their keys stay *in
//! doubt* (the ledger does not know what the target holds) until they change again or a resync
//! resends them. The exceptions are a replayed event that is still the last change of its key, and the
//! current row that follows an outdated one. A leased sink's entries need no timestamp, so its rows are recorded like a piece.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::ledger::{Layout, RowCodec, State, Version};
use mz_sink_core::session::Write;
use mz_sink_core::types::{Op, Timestamp, View};

use super::compare::sort_memory;
use super::letters::key_of;
use super::log::Sorter;
use super::rejections::Rejections;
use super::{Error, Ledger, MISMATCHED};
use crate::batch::Prepare;

/// A replayed event that is the last change of its key.
pub(super) struct Replayed {
    view: String,
    key: Vec<u8>,
    time: Timestamp,
    /// The entry that replaces the key's doubt once the event is delivered.
    version: Version,
    /// The event's position in the command's write.
    position: u64,
}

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
            return Err(MISMATCHED);
        }
        self.rejections = Some(Rejections::new(tag, Vec::new(), prepare));
        if !self.marks_pieces() {
            self.replayed = self.last_changes(write).await?;
            return self.record_doubts(prepare, write).await;
        }
        let now = self.log.manifest.next_sequence();
        self.command_start.get_or_insert(now);
        self.migrate(&write.views).await.map(drop)
    }

    /// Returns the ids of the `letters` that are the last events of their keys, if the ledger
    /// belongs to the checkpoint with `tag`.
    pub(crate) async fn last_events(
        &mut self,
        tag: Option<&str>,
        views: &[View],
        letters: &[Entry],
    ) -> Result<BTreeSet<String>, Error> {
        let mut ids = BTreeSet::new();
        if !self.mode.sends_events() {
            return Ok(ids);
        }
        self.log.peek().await?;
        if !self.log.manifest.belongs_to(tag) {
            return Ok(ids);
        }
        for view in views {
            let Some(table) = self.table(view).cloned() else {
                continue;
            };
            let codec = self.codec(view);
            // The ledger has no entry for a withheld row, only for the row that was sent instead.
            let events = letters
                .iter()
                .filter(|letter| letter.view == view.name && !letter.is_withheld());
            let (events, keys): (Vec<_>, Vec<_>) = events
                .filter_map(|letter| Some((letter, key_of(letter, view, &codec)?)))
                .unzip();
            let found = self.log.look_up(&table.runs, &keys).await?;
            for (event, entries) in events.into_iter().zip(found) {
                if entries.doubt() == Some(event.change.time) {
                    ids.insert(event.id.clone());
                }
            }
        }
        Ok(ids)
    }

    async fn last_changes(&mut self, write: &Write) -> Result<Vec<Replayed>, Error> {
        let mut replayed = Vec::new();
        let mut positions = 0..;
        // The merge that confirms them would also confirm the marks of an unfinished batch.
        let can_confirm = self.mode.sends_events() && self.log.manifest.tags.len() == 1;
        let chunks = write.segments.iter().flat_map(|segment| &segment.chunk);
        if can_confirm {
            for chunk in chunks {
                let view = &write.views[chunk.view as usize];
                let layout = Layout::of(view, self.envelope);
                let has_layout = self.table(view).is_some_and(|table| table.layout == layout);
                let rows = Vec::from_iter((0..chunk.rows()).map(|row| (&**chunk, row)));
                let records = self.records(view, &rows).await?.into_iter();
                let mut codec = self.codec(view);
                for ((row, (version, record)), position) in records.enumerate().zip(&mut positions)
                {
                    // A key's current row is dated at the committed frontier, which is after its doubt.
                    let doubt = record.entries.doubt().filter(|time| *time <= version.time);
                    if has_layout && let Some(doubt) = doubt {
                        let mut key = Vec::new();
                        codec.key(chunk, row, &mut key);
                        replayed.push(Replayed {
                            view: view.name.clone(),
                            key,
                            time: version.time,
                            version: Version::new(doubt, version.state),
                            position,
                        });
                    }
                }
            }
        }
        Ok(replayed)
    }

    /// Confirms the replayed events that are the last changes of their keys, so that no resync sends
    /// their rows again. After an error, their keys only stay in doubt.
    pub(crate) async fn confirm_replayed(
        &mut self,
        write: &Write,
        is_settled: impl Fn(u64) -> bool,
    ) {
        let mut replayed = std::mem::take(&mut self.replayed);
        replayed.retain(|event| {
            let is_rejected =
                |all: &Arc<Rejections>| all.contains(&event.view, &event.key, event.time);
            is_settled(event.position) && !self.rejections.as_ref().is_some_and(is_rejected)
        });
        for view in write.views.iter() {
            let of_view = replayed.iter().filter(|event| event.view == view.name);
            let delivered =
                BTreeMap::from_iter(of_view.map(|event| (&event.key[..], event.version)));
            if !delivered.is_empty()
                && let Err(error) = self.replace_entries(&view.name, &delivered).await
            {
                return self.abandon_progress(&error);
            }
        }
    }

    /// Rewrites a table, because no new entry outranks a rejection of the same change.
    async fn replace_entries(
        &mut self,
        name: &str,
        new: &BTreeMap<&[u8], Version>,
    ) -> Result<(), Error> {
        let Some(mut table) = self.log.manifest.tables.get(name).cloned() else {
            return Ok(());
        };
        let merged = self.log.merge(&table.runs, None, |key, versions| {
            new.get(key)
                .into_iter()
                .for_each(|version| versions.fill(*version));
            Ok(true)
        });
        table.runs = vec![merged.await?];
        self.log.manifest.tables.insert(name.into(), table);
        self.log.publish_and_collect(false).await
    }

    async fn record_doubts(&mut self, prepare: &Prepare, write: &Write) -> Result<(), Error> {
        let version = Version::new(self.log.manifest.latest, State::Rejected);
        let mut tables = self.log.manifest.tables.clone();
        let mut key = Vec::new();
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
            let current = self.replayed.iter().filter(|event| event.view == view.name);
            let current = BTreeSet::from_iter(current.map(|event| &event.key));
            for segment in write
                .segments
                .iter()
                .filter(|segment| segment.view == index)
            {
                let chunk = &*prepare.rows_of(segment).map_err(crate::batch::lost)?;
                // Skip a repair's deletes: they can name keys that the sink never wrote, and a
                // resync must not delete those again.
                let is_recorded =
                    |row: &usize| self.mode.sends_events() || chunk.op(*row) == Op::Put;
                for row in (0..chunk.rows()).filter(is_recorded) {
                    codec.key(chunk, row, &mut key);
                    if !current.contains(&key) {
                        doubts.push(&mut self.log, &key, version).await?;
                    }
                }
            }
            table.runs.extend(doubts.finish(&mut self.log).await?);
        }
        self.log.manifest.tables = tables;
        self.log.publish_and_collect(true).await
    }
}
