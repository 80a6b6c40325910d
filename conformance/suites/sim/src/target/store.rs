//! The target of a deployment: its contents, and what is known about it.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_core::types::Envelope;
use mz_sink_driver::ledger::MemoryLedger;

use super::change::Letter;
use super::documents::Documents;
use super::effects::Effects;
use super::expected::Expected;
use super::tables::Tables;
use crate::ids::{TargetId, WorkerId};
use crate::profile::{Duplicates, Kind, Profile};
use crate::world::Key;

/// The contents of a target. They depend on its kind.
#[derive(Clone, Debug)]
pub(crate) enum Store {
    Tables(Tables),
    Documents(Documents),
    Effects(Effects),
}

/// The target of one deployment.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) sink_id: String,
    pub(crate) checkpoint: Option<String>,
    pub(crate) store: Store,
    /// The rows of each view that readers must see; `None` before the first commit.
    pub(crate) expected: Vec<Option<Expected>>,
    /// The frontier of the latest checkpoint.
    pub(crate) frontier: Option<u64>,
    pub(crate) epoch: u64,
    pub(crate) generation: u64,
    /// The worker that changed the checkpoint last.
    pub(crate) writer: Option<WorkerId>,
    /// The worker that sent the last row.
    pub(crate) sender: Option<WorkerId>,
    /// The worker that took each epoch.
    pub(crate) epochs: BTreeMap<u64, WorkerId>,
    /// Every stored checkpoint, with its frontier.
    pub(crate) commits: BTreeMap<String, Option<u64>>,
    /// What is in the dead-letter log.
    pub(crate) letters: BTreeSet<Letter>,
    /// The same as the lines of a file, with the values that `verify` needs.
    pub(crate) letter_file: String,
    /// The views and keys that were reported as possible leftovers.
    pub(crate) leftovers: BTreeSet<(usize, Key)>,
    /// Batches that were skipped after all retries: the worker, and the bounds of the batch.
    pub(crate) given_up: BTreeSet<(WorkerId, u64, u64)>,
    /// Requests that have not been applied yet.
    pub(crate) in_flight: u64,
    /// The ledger on each of two machines.
    pub(crate) ledgers: [MemoryLedger; 2],
    pub(crate) ledger_backup: Option<MemoryLedger>,
    pub(crate) backup: Option<Box<Target>>,
    /// The end of the newest batch of which a leased sink has written anything.
    pub(crate) written_until: u64,
    /// The views that a leased sink has changed since they were last checked.
    pub(crate) written_views: BTreeSet<usize>,
    /// The view and the time of each snapshot or resync that an event sink got, until one commits.
    pub(crate) open_loads: BTreeSet<(usize, u64)>,
    pub(super) is_leased: bool,
    pub(super) has_ledger: bool,
    pub(super) upsert: bool,
    /// Whether workers watch keys for duplicates.
    pub(super) duplicates: Duplicates,
}

impl Target {
    pub(crate) fn new(number: TargetId, profile: &Profile) -> Self {
        let upsert = profile.envelope == Envelope::Upsert;
        Self {
            sink_id: format!("sink-{number}"),
            checkpoint: None,
            store: match profile.kind {
                Kind::Transactional => Store::Tables(Tables::new(profile.views, upsert)),
                _ if profile.is_leased() => Store::Documents(Documents::receiver(profile.views)),
                Kind::Convergent => Store::Documents(Documents::new(profile.views)),
                // A receiver that ignores events older than the last one for their key.
                Kind::AtLeastOnce if upsert => Store::Documents(Documents::receiver(profile.views)),
                Kind::AtLeastOnce => Store::Effects(Effects::default()),
            },
            expected: (0..profile.views).map(|_| None).collect(),
            frontier: None,
            epoch: 0,
            generation: 0,
            writer: None,
            sender: None,
            epochs: BTreeMap::new(),
            commits: BTreeMap::new(),
            letters: BTreeSet::new(),
            letter_file: String::new(),
            leftovers: BTreeSet::new(),
            given_up: BTreeSet::new(),
            in_flight: 0,
            ledgers: Default::default(),
            ledger_backup: None,
            backup: None,
            written_until: 0,
            written_views: BTreeSet::new(),
            open_loads: BTreeSet::new(),
            is_leased: profile.is_leased(),
            has_ledger: profile.ledgers.is_some(),
            upsert,
            duplicates: profile.duplicates(),
        }
    }
}
