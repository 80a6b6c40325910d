//! The files and keys that follow from a decision.

use std::path::{Path, PathBuf};

use mz_sink_config::provenance::LocatedDeadLetters;
use mz_sink_config::{Config, LedgerStore};

use super::address::absolute;
use super::decision::{Decision, Partitions, Verdict, decide};
use super::facts::{Configured, Facts, Stored};
use super::home::{Home, Location};
use super::named::Partition;

#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) facts: Facts,
    pub(super) decision: Decision,
    pub(super) ledger: Option<Location>,
    pub(super) dead_letters: Option<Location>,
    /// What an older worker has rejected since the last claim.
    pub(super) stray_dead_letters: Option<PathBuf>,
    /// The ids that an earlier run at this address has left in the table, as found before the claim.
    pub(super) outdated_ids: Vec<String>,
}

impl Selection {
    /// The likeliest state while the checkpoint is unknown.
    pub(super) fn presumed(config: &Config) -> Self {
        let home = Home::read(config);
        let facts = Facts::local(config, &home, Configured::of(config, &home));
        Self::new(config, &home, facts)
    }

    pub(super) fn new(config: &Config, home: &Home<'_>, facts: Facts) -> Self {
        let decision = decide(&facts);
        let ledger = match &config.ledger.store {
            Some(LedgerStore::File(path)) => {
                let (path, mut partitions) = (absolute(path), decision.ledger);
                // Their stamps have not been read.
                if let Some(file) = &decision.record.ledger
                    && facts.checkpoint == Stored::Unread
                {
                    partitions.own = Partition::of_file(file, &path).unwrap_or_default();
                }
                Some(Location::in_store(&path, partitions))
            }
            Some(_) => None,
            None => Some(home.default_ledger(&decision)),
        };
        let dead_letters = match &facts.named_letters {
            Some(store) => {
                (store.file.as_ref()).map(|it| Location::in_store(it, decision.dead_letters))
            }
            None => {
                (config.dead_letter.path.as_ref()).map(|_| home.default_dead_letters(&decision))
            }
        };
        let has_older_worker = matches!(&facts.checkpoint, Stored::Found(it) if it.owner.is_none())
            && decision.record.owner.is_some();
        let stray = (has_older_worker && config.has_default_dead_letters())
            .then(|| home.released(false).dead_letters);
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

    pub(super) fn borrows_dead_letters(&self) -> bool {
        self.decision.dead_letters.borrowed.is_some()
            || self.dead_letters.iter().any(|it| it.borrowed.is_some())
    }

    pub(super) fn borrows_files(&self) -> bool {
        self.locations().any(|file| file.borrowed.is_some())
    }

    pub(super) fn is_borrowed(&self) -> bool {
        self.borrows_dead_letters() || self.borrows_files()
    }

    /// Whether the checkpoint already names this state, so that a command has nothing to record.
    pub(super) fn is_settled(&self) -> bool {
        let owner = self.facts.claimed().and_then(|claimed| claimed.owner);
        owner == Some(self.decision.owner) && !self.is_borrowed()
    }

    /// Whether presumed dead letters may well be those of another copy or environment.
    pub(super) fn is_doubtful(&self) -> bool {
        let (facts, record) = (&self.facts, &self.decision.record);
        self.borrows_dead_letters()
            || record.server.is_some_and(|it| it != facts.sink.server)
            || (self.decision.verdict == Verdict::New && self.decision.dead_letters.own.is_own())
    }

    /// Whether presumed dead letters are the only candidates, and match the whole configuration.
    pub(super) fn is_certain(&self) -> bool {
        let (facts, sink) = (&self.facts, &self.facts.sink);
        let is_only = match &facts.records[..] {
            [] => sink.is_served && sink.relative_address.is_none(),
            [_] if sink.is_served => true,
            // A record is only a hint about a store that another machine may use.
            [only] if facts.named_letters.is_none() => {
                only.target == Some(sink.target) && only.credentials == sink.credentials
            }
            _ => false,
        };
        is_only && self.decision.verdict != Verdict::Copy && !self.is_doubtful()
    }

    /// `config` with the file or the key of these dead letters.
    pub(super) fn locate(&self, config: &Config) -> Config {
        let (mut config, partition) = (config.clone(), self.decision.dead_letters.readable());
        let is_default = config.has_default_dead_letters();
        config.provenance.dead_letters = Some(LocatedDeadLetters {
            configured: config.dead_letter.path.clone(),
            is_default,
            key: partition.key(&config.sink_id),
        });
        if is_default || partition.is_own() {
            config.set_default_dead_letters(None);
            config.dead_letter.path = self.dead_letters.as_ref().map(|it| it.readable().clone());
        }
        config
    }
}

/// The inverse of [`Selection::locate`].
pub(super) fn as_configured(config: &Config) -> Config {
    let mut config = config.clone();
    match config.provenance.dead_letters.take() {
        Some(located) if located.is_default => config.set_default_dead_letters(located.configured),
        Some(located) => config.dead_letter.path = located.configured,
        None => {}
    }
    config
}

impl Location {
    fn in_store(named: &Path, partitions: Partitions) -> Self {
        Self {
            own: partitions.own.file(named),
            borrowed: partitions.borrowed.map(|it| it.file(named)),
        }
    }
}
