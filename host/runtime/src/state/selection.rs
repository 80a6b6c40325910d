//! The files and keys that follow from a decision, and the copying of borrowed ones.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use mz_sink_config::provenance::LocatedDeadLetters;
use mz_sink_config::{Config, LedgerStore};

use super::address::absolute;
use super::decision::{Decision, Partitions, Verdict, decide};
use super::facts::{Configured, Facts, Stored};
use super::home::{Home, Location};
use super::named::Partition;
use super::record;

#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) facts: Facts,
    pub(super) decision: Decision,
    pub(super) ledger: Option<Location>,
    pub(super) dead_letters: Option<Location>,
    /// What an older worker has rejected since the last claim.
    pub(super) stray_dead_letters: Option<PathBuf>,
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

    pub(super) fn is_borrowed(&self) -> bool {
        self.borrows_dead_letters() || self.locations().any(|it| it.borrowed.is_some())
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
            // Another machine may use the same store.
            [] => {
                (facts.named_letters.as_ref()).is_none_or(|it| sink.is_served && it.file.is_some())
            }
            [only] => {
                sink.is_served
                    || (only.target == Some(sink.target) && only.credentials == sink.credentials)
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

pub(super) fn take_dead_letters(
    own: &Path,
    borrowed: Option<PathBuf>,
    stray: Option<PathBuf>,
) -> io::Result<()> {
    if let Some(borrowed) = borrowed.filter(|it| it.exists()) {
        // They are from an earlier time at this address, or from a clone that was here.
        if own.metadata().is_ok_and(|it| it.len() > 0) {
            let replaced = own.with_added_extension("replaced");
            fs::rename(own, &replaced)?;
            tracing::warn!(
                "the dead letters of an earlier run at this address are now in {}",
                replaced.display()
            );
        }
        record::replace(own, File::open(borrowed)?)?;
    }
    if let Some(stray) = stray {
        let mut lines = if own.exists() {
            fs::read(own)?
        } else {
            Vec::new()
        };
        lines.truncate(
            lines
                .iter()
                .rposition(|it| *it == b'\n')
                .map_or(0, |at| at + 1),
        );
        record::replace(own, lines.as_slice().chain(File::open(&stray)?))?;
        fs::remove_file(stray)?;
    }
    Ok(())
}
