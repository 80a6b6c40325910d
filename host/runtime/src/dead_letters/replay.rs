//! Replays the selected dead letters in parts that fit the memory, and removes those that were written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::dead_letter::index::digest;
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_driver::RepairHooks;
use mz_sink_message::plural;
use mz_sink_replay::read::ReplayOptions;
use mz_sink_replay::{Entries, Replayed, Stays};

use super::attempts::Attempts;
use super::delivered::Reopened;
use super::{
    LetterStore, MEMORY_PER_BYTE, MEMORY_PER_KEY, MIN_PART_BYTES, Selected, counted,
    replay_options, rewrite,
};
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::worker::spill_files;

/// The combined results of the parts of a replay.
#[derive(Default)]
struct Tally {
    /// The digests of the ids of the dead letters that were written.
    done: BTreeSet<u128>,
    rows: usize,
    kept: BTreeMap<Stays, usize>,
    /// The rejected keys, for a sink whose ledger does not order a replay.
    attempts: Option<Attempts>,
}

impl Tally {
    fn add(&mut self, replayed: &[Replayed]) {
        if let Some(attempts) = &mut self.attempts {
            attempts.add(replayed);
        }
        self.rows += replayed.iter().map(Replayed::rows_written).sum::<usize>();
        for (entry, stays) in replayed.iter().flat_map(Replayed::outcomes) {
            match stays {
                Some(why) => *self.kept.entry(why).or_default() += 1,
                None => drop(self.done.insert(digest(&entry.id))),
            }
        }
    }

    fn report(&self, is_dry_run: bool) -> String {
        let rows = plural::counted(self.rows, "row", "rows");
        let verb = if is_dry_run {
            "would be replayed"
        } else {
            "replayed"
        };
        let mut text = format!("{} {verb} with {rows}\n", counted(self.done.len()));
        for (why, count) in &self.kept {
            text += &format!("{} kept: {why}\n", counted(*count));
        }
        text
    }
}

/// Replays the `selected` entries and removes those that were written. Returns a summary, and whether all
/// were written.
///
/// # Errors
/// Returns an error if a part fails. The entries that were written until then are removed.
pub async fn replay_into(
    store: &mut dyn LetterStore,
    deployment: &Deployment,
    mut selected: Selected,
    is_dry_run: bool,
) -> Result<(String, bool), Failure> {
    let options = ReplayOptions {
        is_rehearsal: is_dry_run,
        ..replay_options(deployment)
    };
    let session = deployment.session();
    let sends_events = options.sends_events(&session) || options.pairs_rows;
    // A target that counts rows is compared as a whole, or else refuses a second replay of a timestamp.
    let part_bytes = if session.envelope == Envelope::Diff && !sends_events {
        usize::MAX
    } else {
        (deployment.config.buffer.memory as usize).max(MIN_PART_BYTES)
    };
    let needs_only_keys = session.envelope == Envelope::Upsert && !sends_events;
    let cost: fn(usize) -> usize = if needs_only_keys && !selected.has_versions {
        |_| MEMORY_PER_KEY
    } else {
        |length| length * MEMORY_PER_BYTE
    };
    let mut tally = Tally::default();
    if session.guarantee == Guarantee::AtLeastOnce && !is_dry_run {
        selected.postpone(tally.attempts.insert(Attempts::read(&deployment.config)));
    }
    let parts = selected.parts(part_bytes, cost);
    let outcome = async {
        for part in &parts {
            let mut entries = Entries::default();
            for letter in selected.read(part) {
                let letter = letter?;
                if needs_only_keys && !letter.version && !letter.is_own_key() {
                    entries.push_key(letter);
                } else {
                    entries.letters.push(letter);
                }
            }
            replay_part(deployment, entries, options, sends_events, &mut tally).await?;
        }
        Ok::<_, Failure>(())
    }
    .await;
    if let Some(attempts) = &mut tally.attempts {
        if outcome.is_ok() {
            attempts.forget(selected.keys());
        }
        attempts.store();
    }
    let done = tally.done.len();
    if !is_dry_run && (outcome.is_ok() || done > 0) {
        store.retain(&|entry| !tally.done.contains(&digest(&entry.id)))?;
    }
    // Only a transactional target has constraints between rows.
    let is_split = parts.len() > 1 && session.guarantee == Guarantee::Transactional;
    let mebibytes = selected.bytes(cost).div_ceil(1 << 20);
    let hint = format!(
        "the replay had {} parts. If their rows depend on each other, as with a foreign key, set \
         buffer.memory to {mebibytes}MiB for a single part",
        parts.len()
    );
    let Err(mut failure) = outcome else {
        let mut report = tally.report(is_dry_run);
        if is_split && tally.kept.contains_key(&Stays::Refused) {
            report += &format!("{hint}\n");
        }
        return Ok((report, tally.kept.is_empty()));
    };
    if is_split && failure.code() == "sink-permanent" {
        failure = failure.map_message(|message| message.after(format!("{hint}. The failure: ")));
    }
    if done == 0 || is_dry_run {
        return Err(failure);
    }
    let left = selected.len() - done;
    let progress = format!(
        "{} replayed, and {left} left for the next replay: ",
        counted(done)
    );
    Err(failure.map_message(|message| message.after(&progress)))
}

/// Writes one part, and adds what it has written to `tally`, also if it fails.
async fn replay_part(
    deployment: &Deployment,
    entries: Entries,
    options: ReplayOptions,
    sends_events: bool,
    tally: &mut Tally,
) -> Result<(), Failure> {
    let spill = Arc::new(spill_files(&deployment.config)?);
    // An old event makes the receiver wrong until the current row has followed it, even if this
    // process dies in between.
    let reopened = (sends_events && !options.is_rehearsal)
        .then(|| Reopened::new(&deployment.config, &entries.letters));
    let mut delivered = Vec::new();
    let hooks = RepairHooks {
        delivered: Some(&mut delivered),
        spill: Some(spill),
        ..RepairHooks::default()
    };
    let outcome = rewrite(deployment, entries, options, hooks).await;
    if let Some(reopened) = reopened {
        let has_written = outcome.is_ok() || !delivered.is_empty();
        let untouched = outcome.as_deref().map(untouched_keys).unwrap_or_default();
        reopened.restore(|key| !has_written || untouched.contains(key));
    }
    tally.add(outcome.as_ref().unwrap_or(&delivered));
    outcome.map(drop)
}

/// Returns the keys whose only event a finished replay has not delivered. A rejection does not show which
/// of several events of a key it has hit.
fn untouched_keys(replayed: &[Replayed]) -> BTreeSet<&str> {
    let mut seen = BTreeSet::new();
    let mut untouched = BTreeSet::new();
    for (group, entry) in replayed_entries(replayed) {
        let is_undelivered = group
            .stays(entry)
            .is_some_and(|why| why != Stays::NoFollowUp);
        if seen.insert(&entry.key) && is_undelivered {
            untouched.insert(entry.key.as_str());
        } else {
            untouched.remove(entry.key.as_str());
        }
    }
    untouched
}

/// Iterates over all replayed dead letters, each paired with the replay result of its view.
fn replayed_entries(replayed: &[Replayed]) -> impl Iterator<Item = (&Replayed, &Entry)> {
    let all = replayed.iter();
    all.flat_map(|replayed| replayed.entries.iter().map(move |entry| (replayed, entry)))
}
