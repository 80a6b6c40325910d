//! Stores the result of the last comparison, and any open suspicion, beside the sink's record, so
//! that each copy of a sink has its own.
//!
//! A suspicion is an empty file. A comparison renames it when it begins and deletes it when it has a
//! result, so that neither a crash nor an earlier comparison can end a suspicion.

use std::path::{Path, PathBuf};
use std::{fs, io};

use mz_sink_compare::verification::{Verdict, Verification};
use mz_sink_config::Config;
use mz_sink_driver::Progress;

use super::State;
use super::home::Home;
use super::record::{self, Record};
use super::selection::{Selection, as_configured};

const RESULT: &str = "verified";
const SUSPICION: &str = "suspect";
const EXAMINED_SUSPICION: &str = "comparing";

/// Deletes the files of the sink whose record is at `record`.
pub(super) fn remove_files(record: &Path) {
    for extension in [RESULT, SUSPICION, EXAMINED_SUSPICION] {
        drop(fs::remove_file(record.with_extension(extension)));
    }
}

fn read(file: &Path) -> Option<Verification> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

impl State {
    pub(crate) fn verification_file(&self) -> PathBuf {
        let owner = self.selected().decision.owner;
        let record = Home::read(&self.config).record_file(owner);
        record.with_extension(RESULT)
    }

    /// Shows the last comparison result and later ones in `progress`, without loading the component.
    /// If comparisons are disabled, the last result counts only if it shows damage. Does blocking I/O.
    pub fn show_presumed_verification(config: &Config, progress: &Progress) {
        // An unset `on_start` counts as enabled, because its default depends on the component.
        let is_enabled = config.verify.interval.is_some() || config.verify.on_start != Some(false);
        let config = as_configured(config);
        let owner = Selection::presumed(&config).decision.owner;
        let record = Home::read(&config).record_file(owner);
        let file = record.with_extension(RESULT);
        progress.follow_verification(&file);
        if let Some(last) = read(&file).filter(|last| is_enabled || last.is_damaged()) {
            progress.inherit_verification(last);
        }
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

    /// Records that the sink doubts its target. Does blocking I/O.
    pub(crate) fn store_suspicion(&self) -> io::Result<()> {
        let file = self.verification_file().with_extension(SUSPICION);
        record::replace(&file, io::empty())
    }

    /// Returns whether a suspicion awaits the result of a comparison. Does blocking I/O.
    pub(crate) fn has_suspicion(&self) -> bool {
        let file = self.verification_file();
        file.with_extension(SUSPICION).exists() || file.with_extension(EXAMINED_SUSPICION).exists()
    }

    /// Assigns the stored suspicion, if any, to a full comparison that begins now. Does blocking I/O.
    pub(crate) fn examine_suspicion(&self) {
        let file = self.verification_file();
        let examined = file.with_extension(EXAMINED_SUSPICION);
        drop(fs::rename(file.with_extension(SUSPICION), examined));
    }

    /// Ends the examined suspicion, once the comparison's result is stored. Does blocking I/O.
    pub(crate) fn end_suspicion(&self) {
        let examined = self.verification_file().with_extension(EXAMINED_SUSPICION);
        drop(fs::remove_file(examined));
    }

    /// Deletes the stored result if it reports a problem. Does blocking I/O.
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
