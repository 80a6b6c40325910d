//! Stores the result of a worker's last comparison beside its record, so that each copy of a sink has its
//! own.

use std::path::{Path, PathBuf};
use std::{fs, io};

use mz_sink_config::Config;
use mz_sink_core::verification::{Verdict, Verification};

use super::State;
use super::home::Home;
use super::record::{self, Record};
use super::selection::{Selection, as_configured};

pub(super) const EXTENSION: &str = "verified";

fn read(file: &Path) -> Option<Verification> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

impl State {
    fn verification_file(&self) -> PathBuf {
        let owner = self.selected().decision.owner;
        let record = Home::read(&self.config).record_file(owner);
        record.with_extension(EXTENSION)
    }

    /// The stored result of a sink whose component is not loaded, unless its comparisons are off. Blocks.
    pub fn presumed_verification(config: &Config) -> Option<Verification> {
        // Only the component knows whether it is compared at startup by default.
        if config.verify.interval.is_none() && config.verify.on_start == Some(false) {
            return None;
        }
        let config = as_configured(config);
        let owner = Selection::presumed(&config).decision.owner;
        let record = Home::read(&config).record_file(owner);
        read(&record.with_extension(EXTENSION))
    }

    /// The stored result. A damaged one counts as missing, which only causes a comparison. Blocks.
    pub fn verification(&self) -> Option<Verification> {
        read(&self.verification_file())
    }

    /// Blocks.
    pub(crate) fn store_verification(&self, result: &Verification) -> io::Result<()> {
        record::replace(&self.verification_file(), &serde_json::to_vec(result)?[..])
    }

    /// Removes a stored alert that a later comparison has disproved. Blocks.
    pub(crate) fn clear_verification_alert(&self) -> io::Result<()> {
        match self
            .verification()
            .map(|last| (last.verdict, last.unrepaired))
        {
            Some((Verdict::Differs | Verdict::Failed, _) | (_, Some(_))) => {
                fs::remove_file(self.verification_file())
            }
            _ => Ok(()),
        }
    }

    /// Whether this machine or tenant has another sink that writes the same rows, or whose rows a
    /// repair that `deletes` could take for extra ones. Blocks.
    pub(crate) fn has_other_writer(&self, deletes: bool) -> bool {
        let mut facts = self.selected().facts.clone();
        // A sink may have started since this one did.
        facts.neighbors = Home::read(&self.config).neighbors();
        let sink = &facts.sink;
        // Nothing says that a leased sink keeps the rows of different views apart.
        let shares_target = |it: &Record| it.location == Some(sink.location);
        (deletes && sink.is_leased && facts.neighbors.iter().any(shares_target))
            || !facts.possible_rivals().is_empty()
    }
}
