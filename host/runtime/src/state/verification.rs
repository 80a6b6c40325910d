//! Stores the result of a worker's last comparison beside the sink's record, so that each copy of a
//! sink has its own result.

use std::path::{Path, PathBuf};
use std::{fs, io};

use mz_sink_compare::verification::{Verdict, Verification};
use mz_sink_config::Config;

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

    /// Reads the last comparison result without loading the component. Returns `None` if
    /// comparisons are disabled. Does blocking I/O.
    pub fn presumed_verification(config: &Config) -> Option<Verification> {
        // An unset `on_start` counts as enabled, because its default depends on the component.
        if config.verify.interval.is_none() && config.verify.on_start == Some(false) {
            return None;
        }
        let config = as_configured(config);
        let owner = Selection::presumed(&config).decision.owner;
        let record = Home::read(&config).record_file(owner);
        read(&record.with_extension(EXTENSION))
    }

    /// Reads the last comparison result. A corrupt file counts as missing, which only causes
    /// another comparison. Does blocking I/O.
    pub fn verification(&self) -> Option<Verification> {
        read(&self.verification_file())
    }

    /// Stores `result` as the last comparison result. Does blocking I/O.
    pub(crate) fn store_verification(&self, result: &Verification) -> io::Result<()> {
        record::replace(&self.verification_file(), &serde_json::to_vec(result)?[..])
    }

    /// Deletes the stored result if it reports a problem. Called after a later comparison has found
    /// no differences. Does blocking I/O.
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

    /// Returns whether another sink of this machine or tenant writes the same rows. Set `deletes`
    /// if the planned repair deletes rows. Another sink then also counts if its rows could be
    /// mistaken for extra rows. Does blocking I/O.
    pub(crate) fn has_other_writer(&self, deletes: bool) -> bool {
        let mut facts = self.selected().facts.clone();
        // Read the records again, because another sink may have started after this one.
        facts.neighbors = Home::read(&self.config).neighbors();
        let sink = &facts.sink;
        // A leased sink may mix the rows of different views in its target, so any sink with the
        // same target counts.
        let shares_target = |neighbor: &Record| neighbor.location == Some(sink.location);
        (deletes && sink.is_leased && facts.neighbors.iter().any(shares_target))
            || !facts.possible_other_writers().is_empty()
    }
}
