//! Derives the paths and table keys of a sink's ledger and dead letters from a [`Decision`].

use std::path::{Path, PathBuf};

use mz_sink_config::provenance::LocatedDeadLetters;
use mz_sink_config::{Config, LedgerStore};
use mz_sink_core::owner::Owner;

use super::address::absolute;
use super::decision::{Decision, Partitions, Verdict, decide};
use super::facts::{Configured, Facts, Stored};
use super::home::{DEAD_LETTERS, Home};
use super::named::Partition;
use super::record::Record;

#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) facts: Facts,
    pub(super) decision: Decision,
    pub(super) ledger: Option<Location>,
    pub(super) dead_letters: Option<Location>,
    /// A file of dead letters that a worker of an older release has written since the last claim.
    pub(super) stray_dead_letters: Option<PathBuf>,
    /// The ids of the dead letters that an earlier run at this checkpoint address left in the
    /// table. They are read before the sink is claimed.
    pub(super) outdated_ids: Vec<String>,
}

impl Selection {
    /// Selects the most likely state without reading the checkpoint.
    pub(super) fn presumed(config: &Config) -> Self {
        let home = Home::read(config);
        let facts = Facts::local(config, &home, Configured::of(config, &home));
        Self::new(config, &home, facts)
    }

    pub(super) fn new(config: &Config, home: &Home<'_>, facts: Facts) -> Self {
        let decision = decide(&facts);
        let ledger = match &config.ledger.store {
            Some(LedgerStore::File(path)) => {
                let path = absolute(path);
                let mut partitions = decision.ledger;
                // If the checkpoint has not been read, neither have the ledgers' owner stamps. Take
                // the partition from the local record instead.
                if let Some(file) = &decision.record.ledger
                    && facts.checkpoint == Stored::Unread
                {
                    partitions.own = Partition::of_file(file, &path).unwrap_or_default();
                }
                Some(Location::in_store(&path, partitions))
            }
            Some(_) => None,
            None => Some(Location::default_ledger(home, &decision)),
        };
        let dead_letters = match &facts.named_dead_letters {
            Some(store) => {
                (store.file.as_ref()).map(|file| Location::in_store(file, decision.dead_letters))
            }
            None => (config.dead_letter.path.as_ref())
                .map(|_| Location::default_dead_letters(home, &decision)),
        };
        let has_older_worker = matches!(&facts.checkpoint, Stored::Found(claimed) if claimed.owner.is_none())
            && decision.record.owner.is_some();
        let stray = (has_older_worker && config.has_default_dead_letters())
            .then(|| home.legacy(false).dead_letters);
        Self {
            stray_dead_letters: stray.flatten(),
            outdated_ids: Vec::new(),
            facts,
            decision,
            ledger,
            dead_letters,
        }
    }

    pub(super) fn locations(&self) -> impl Iterator<Item = &Location> {
        self.ledger.iter().chain(&self.dead_letters)
    }

    /// Returns the file that holds the ledger now, unless a database does.
    pub(super) fn ledger_file(&self) -> Option<PathBuf> {
        Some(self.ledger.as_ref()?.readable().clone())
    }

    /// Returns the file that holds the dead letters now, if there is one.
    pub(super) fn dead_letter_file(&self) -> Option<PathBuf> {
        Some(self.dead_letters.as_ref()?.readable().clone())
    }

    pub(super) fn borrows_dead_letters(&self) -> bool {
        self.decision.dead_letters.borrowed.is_some()
            || self
                .dead_letters
                .iter()
                .any(|location| location.borrowed.is_some())
    }

    pub(super) fn borrows_files(&self) -> bool {
        self.locations().any(|file| file.borrowed.is_some())
    }

    pub(super) fn is_borrowed(&self) -> bool {
        self.borrows_dead_letters() || self.borrows_files()
    }

    /// Returns whether the checkpoint already names the selected owner, and no ledger or dead
    /// letters need copying. A CLI command then has nothing to record.
    pub(super) fn is_settled(&self) -> bool {
        let owner = self.facts.claimed().and_then(|claimed| claimed.owner);
        owner == Some(self.decision.owner) && !self.is_borrowed()
    }

    /// Returns whether there are signs that the selected dead letters belong to another copy of the
    /// sink, or to another Materialize environment.
    pub(super) fn is_doubtful(&self) -> bool {
        let facts = &self.facts;
        let record = &self.decision.record;
        self.borrows_dead_letters()
            || record
                .server
                .is_some_and(|server| server != facts.sink.server)
            || (self.decision.verdict == Verdict::New && self.decision.dead_letters.own.is_own())
    }

    /// Returns whether the selected dead-letter location is the only one possible, and matches the
    /// whole configuration.
    pub(super) fn is_certain(&self) -> bool {
        let facts = &self.facts;
        let sink = &self.facts.sink;
        let is_only = match &facts.records[..] {
            [] => sink.is_served && sink.relative_address.is_none(),
            [_] if sink.is_served => true,
            // A local record is conclusive only for the default file, because another machine may
            // also use a configured store.
            [only] if facts.named_dead_letters.is_none() => {
                only.target == Some(sink.target) && only.credentials == sink.credentials
            }
            _ => false,
        };
        is_only && self.decision.verdict != Verdict::Copy && !self.is_doubtful()
    }

    /// Returns `config` with the selected dead-letter file or table key filled in.
    pub(super) fn locate(&self, config: &Config) -> Config {
        let mut config = config.clone();
        let partition = self.decision.dead_letters.readable();
        let is_default = config.has_default_dead_letters();
        config.provenance.dead_letters = Some(LocatedDeadLetters {
            configured: config.dead_letter.path.clone(),
            is_default,
            key: partition.key(&config.sink_id),
        });
        if is_default || partition.is_own() {
            config.set_default_dead_letters(None);
            config.dead_letter.path = self.dead_letter_file();
        }
        config
    }
}

/// Undoes [`Selection::locate`], restoring the dead-letter path that was configured.
pub(super) fn as_configured(config: &Config) -> Config {
    let mut config = config.clone();
    match config.provenance.dead_letters.take() {
        Some(located) if located.is_default => config.set_default_dead_letters(located.configured),
        Some(located) => config.dead_letter.path = located.configured,
        None => {}
    }
    config
}

/// The location of a sink's ledger file or dead-letter file.
#[derive(Clone, Debug)]
pub(super) struct Location {
    pub(super) own: PathBuf,
    /// The file from the sink's previous checkpoint address. It is read instead of `own` until it
    /// is copied there, which happens when the sink is claimed.
    pub(super) borrowed: Option<PathBuf>,
}

impl Location {
    pub(super) fn readable(&self) -> &PathBuf {
        self.borrowed.as_ref().unwrap_or(&self.own)
    }

    fn default_ledger(home: &Home<'_>, decision: &Decision) -> Self {
        let known = &decision.record.ledger;
        let beside = home.ledger_beside_checkpoint();
        Self::by_default(home, decision, known.as_ref(), beside, "ledger")
    }

    pub(super) fn default_dead_letters(home: &Home<'_>, decision: &Decision) -> Self {
        let known = decision.record.dead_letters.as_ref();
        let beside = home
            .checkpoint_file()
            .map(|checkpoint| checkpoint.with_extension(DEAD_LETTERS));
        Self::by_default(home, decision, known, beside, DEAD_LETTERS)
    }

    fn by_default(
        home: &Home<'_>,
        decision: &Decision,
        known: Option<&PathBuf>,
        beside_checkpoint: Option<PathBuf>,
        extension: &str,
    ) -> Self {
        let has_used = |file: &PathBuf| {
            let is_here = |owner: Owner| owner.address == decision.owner.address;
            let records = home.records.iter();
            let own =
                records.filter(|record| !record.is_borrowed && record.owner.is_some_and(is_here));
            own.flat_map(Record::files).any(|used| used == file)
        };
        // Detect a file that was moved together with the checkpoint: it lies beside the checkpoint,
        // but no record for this address lists it.
        let has_moved = beside_checkpoint
            .as_ref()
            .is_some_and(|file| file.exists() && !decision.record.is_borrowed && !has_used(file));
        let own = beside_checkpoint.unwrap_or_else(|| home.file(decision.owner, extension));
        let known = known.filter(|file| !has_moved && file.exists() && **file != own);
        let (own, borrowed) = if decision.borrows_record() {
            (own, known.cloned())
        } else {
            (known.cloned().unwrap_or(own), None)
        };
        Self { own, borrowed }
    }

    fn in_store(named: &Path, partitions: Partitions) -> Self {
        Self {
            own: partitions.own.file(named),
            borrowed: partitions.borrowed.map(|partition| partition.file(named)),
        }
    }
}
