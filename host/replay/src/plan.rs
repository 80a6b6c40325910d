//! Divides the dead letters of a replay into events, which are sent as they were, and keys or rows
//! that are written as their view has them now.

use std::collections::BTreeSet;

use mz_sink_core::catalog::{CatalogError, Object};
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::types::{Envelope, View};

use super::read::{Committed, ReplayOptions, ViewRead};
use super::{Entries, ReplayError, Replayed, Stays, events, follow_up, kept, versions};

/// How far the catalog's write frontier may trail a view's changes, in milliseconds.
const CATALOG_LAG_MS: u64 = 60_000;

/// Returns the events among `entries`, and a read for each view that has other entries or events
/// that may be outdated. `current` has the ids of the events that are known to be their keys' last.
///
/// # Errors
/// Returns an error if an entry is not this sink's or not committed, or its view awaits a snapshot.
pub fn plan<E: From<ReplayError> + From<SessionError>>(
    committed: Committed<'_>,
    config: &SessionConfig,
    entries: impl Into<Entries>,
    current: &BTreeSet<String>,
    options: ReplayOptions,
) -> Result<(Vec<Replayed>, Vec<ViewRead>), E> {
    let frontier = committed.frontier()?;
    let sends_events = options.sends_events(config);
    let mut replayed = Vec::new();
    let mut reads = Vec::new();
    for (index, mut selected) in by_view(committed.views, config, entries.into())? {
        // Only the current rows of keys can do without dead letters.
        if sends_events || options.pairs_rows || config.envelope != Envelope::Upsert {
            selected
                .letters
                .extend(std::mem::take(&mut selected.keys).iter());
        }
        let view = &committed.views[index];
        if config.envelope == Envelope::Upsert && !sends_events {
            backdate_replaced(&mut selected, &committed.objects[index].object);
        }
        if let Some(time) = selected.iter().map(|entry| entry.change.time).max()
            && time >= frontier
        {
            return Err(ReplayError::TooEarly { frontier, time }.into());
        }
        // Such a dead letter has no row to write, and the worker removes it once its key is unique.
        let own_keys = Vec::from_iter(
            selected
                .letters
                .extract_if(.., |letter| letter.is_own_key()),
        );
        if !own_keys.is_empty() {
            let stays = own_keys
                .iter()
                .map(|letter| (letter.id.clone(), Stays::KeyViolation));
            let stays = stays.collect();
            replayed.push(Replayed::new(index as u32, own_keys, Vec::new(), stays));
        }
        if sends_events || options.pairs_rows {
            let indexed = (index as u32, view);
            let events = events::take(
                &mut selected.letters,
                indexed,
                config.envelope,
                options.pairs_rows,
                current,
            );
            replayed.extend(events);
        }
        if selected.is_empty() {
            continue;
        }
        // Refuse to replay while a snapshot is pending: the checkpoint may record settings that the
        // target does not reflect yet.
        let mut recorded = committed.checkpoint.views.iter();
        if !sends_events && recorded.any(|then| then.needs_snapshot && then.name == view.name) {
            let pending = CatalogError::SnapshotPending(view.name.clone());
            return Err(SessionError::from(pending).into());
        }
        let letters = &mut selected.letters;
        replayed.extend(versions::take(letters, &config.sink_id, index as u32, view));
        if selected.is_empty() {
            continue;
        }
        let config = for_current_rows(config, options, &selected.letters);
        reads.push(ViewRead::new(committed, index, config, selected, options)?);
    }
    Ok((replayed, reads))
}

/// Backdates the dead letters that cannot be from `object`, because it has not reached their time. The
/// snapshot of a scheduled view is dated just before its next refresh, and a view that replaces it moves the
/// committed frontier back. Its dead letters would then look like those of a pending write.
fn backdate_replaced(entries: &mut Entries, object: &Object) {
    let Some(frontiers) = &object.frontiers else {
        return;
    };
    let is_ahead =
        |entry: &Entry| entry.change.time.saturating_sub(CATALOG_LAG_MS) > frontiers.write;
    if !entries.iter().any(|entry| is_ahead(&entry)) {
        return;
    }
    let backdated = |mut entry: Entry| {
        if is_ahead(&entry) && !entry.version {
            entry.change.time = 0;
        }
        entry
    };
    *entries = Entries {
        letters: entries.letters.drain(..).map(backdated).collect(),
        keys: entries.keys.iter().map(backdated).collect(),
    };
}

/// Returns the configuration for reading the current rows of `entries`. If the sink gets previous
/// rows and an entry stands only for a key, the result uses the upsert envelope, because only that
/// envelope yields a key's current row.
pub fn for_current_rows<'a>(
    config: &SessionConfig,
    options: ReplayOptions,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> SessionConfig {
    let mut config = config.clone();
    let is_key = |entry: &Entry| {
        entry.is_duplicated_key()
            || entry.category == kept::WRONG
            || follow_up::is_placeholder(entry)
    };
    if options.pairs_rows && entries.into_iter().any(is_key) {
        config.envelope = Envelope::Upsert;
    }
    config
}

/// Groups `entries` by view index, and omits views without entries. Fails if an entry belongs to
/// another sink or an unknown view.
pub fn by_view(
    views: &[View],
    config: &SessionConfig,
    entries: Entries,
) -> Result<Vec<(usize, Entries)>, ReplayError> {
    let index = |sink_id: &str, name: &str| {
        if sink_id != config.sink_id {
            return Err(ReplayError::OtherSink {
                found: sink_id.into(),
                expected: config.sink_id.clone(),
            });
        }
        let index = views.iter().position(|view| view.name == name);
        index.ok_or_else(|| ReplayError::OtherView { view: name.into() })
    };
    let mut of = vec![Entries::default(); views.len()];
    for entry in entries.letters {
        of[index(&entry.sink_id, &entry.view)?].letters.push(entry);
    }
    for group in entries.keys.into_groups() {
        of[index(&group.sink_id, &group.view)?]
            .keys
            .push_group(group);
    }
    let of = of.into_iter().enumerate();
    Ok(of.filter(|(_, entries)| !entries.is_empty()).collect())
}
