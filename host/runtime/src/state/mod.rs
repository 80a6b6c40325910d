//! Determines which sink a configuration refers to, and where its ledger and dead letters are.
//!
//! ```text
//!  configuration, records, checkpoint, stamps ─> Facts ─decide─> Decision ─> Selection ─> claim
//! ```
//!
//! A sink's *address* is a digest of where its checkpoint is stored. A *record* is a file on this
//! machine that lists a sink's state, and a *stamp* names the owner inside a store.
//!
//! A checkpoint at a new address may have moved, been cloned, or merely be reached by another
//! route, and these cases look the same. So a worker *borrows* the state of the old address, and
//! copies it with its claim. A command leaves the owner as it is. State in the checkpoint's own
//! database needs no copy.

pub(crate) mod address;
mod claim;
mod decision;
mod facts;
pub(crate) mod failure_file;
mod holder;
mod home;
mod named;
pub mod pause_file;
pub(crate) mod record;
mod routing;
mod selection;
mod verification;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_checkpoints::ledger::{FileLedger, LedgerKeys, PostgresLedger};
use mz_sink_config::Config;
use mz_sink_config::provenance::Resolution;
use mz_sink_connect::ConnectSource;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::Guarantee;
use mz_sink_driver::ledger::LedgerStore;
use mz_sink_driver::state::Intent;
use mz_sink_sandbox::Inspection;

use crate::dead_letters::ownership;
use crate::failure::Failure;
use crate::load;
use decision::Verdict;
use home::Home;
use routing::Routes;
use selection::{Location, Selection, as_configured};

/// The maximum length of a component's name in a checkpoint.
const MAX_NAME_CHARS: usize = 128;

/// Sets `dead_letter.path` to the most likely default file, unless the configuration names a file
/// or a table. The path stays unset if the file's folder is not writable. Every deployment and every
/// function that reads dead letters applies this default itself.
pub fn keep_by_default(config: &mut Config) {
    if lacks_dead_letter_store(config) {
        let home = Home::read(config);
        let location = Location::default_dead_letters(&home, &Selection::presumed(config).decision);
        let path = location.readable().clone();
        let folder = path.parent().unwrap_or(&path);
        // Never create a folder other than the sink's own state folder. If the checkpoint file's
        // folder is missing, its path may have a typo.
        let may_exist = home.folder == folder || folder.exists();
        if path.exists() || (may_exist && record::temporary_in(folder).is_ok()) {
            config.set_default_dead_letters(Some(path));
        }
    }
}

fn lacks_dead_letter_store(config: &Config) -> bool {
    config.dead_letter.path.is_none() && config.dead_letter.store.is_none()
}

/// The best guess at where a sink's dead letters are, made without reading its checkpoint.
pub(crate) struct Presumed {
    /// The configuration with the guessed dead-letter file or table key filled in.
    pub(crate) config: Config,
    /// Whether the guessed location is the only one possible.
    pub(crate) is_certain: bool,
    /// Whether there are signs that the guessed dead letters belong to another copy of the sink, or
    /// to another Materialize environment.
    pub(crate) is_doubtful: bool,
    /// Whether any sink with this id has run on this machine.
    pub(crate) has_records: bool,
}

pub(crate) fn presume(config: &Config) -> Presumed {
    let mut config = as_configured(config);
    keep_by_default(&mut config);
    let selected = Selection::presumed(&config);
    Presumed {
        config: selected.locate(&config),
        is_certain: selected.is_certain(),
        is_doubtful: selected.is_doubtful(),
        has_records: !selected.facts.records.is_empty(),
    }
}

/// Returns `config` with the dead-letter location that [`presume`] guesses, or `None` if `config`
/// already has the right location. Skips the guess where possible, because status pages call this
/// often.
pub(crate) fn relocated(config: &Config) -> Option<Config> {
    let has_partitions =
        || (Home::read(config).records.iter()).any(|record| record.partition.is_own());
    let is_open = config.provenance.dead_letters.is_none()
        && (config.has_default_dead_letters()
            || lacks_dead_letter_store(config)
            || has_partitions());
    is_open.then(|| presume(config).config)
}

/// Returns a checkpoint file to use if the derived one does not exist in the working directory.
/// Prefers a file that the sink has used from another directory. Otherwise returns a path in the
/// state directory, if that file exists or `may_create` is set.
pub(crate) fn derived_checkpoint(config: &Config, may_create: bool) -> Option<PathBuf> {
    let home = Home::read(config);
    let local = home.checkpoint_file().filter(|file| !file.exists())?;
    let default = home.folder.join(local.file_name()?);
    let mut facts = Selection::presumed(config).facts;
    let target = Some(facts.sink.target);
    (facts.records).retain(|record| {
        record.target == target && record.checkpoint_file().is_some_and(Path::exists)
    });
    let record = decision::decide(&facts).record;
    let used = if record.owner.is_some() {
        record.checkpoint_file()
    } else {
        None
    };
    let is_usable =
        || default.exists() || (may_create && record::temporary_in(&home.folder).is_ok());
    (used.map(PathBuf::from)).or_else(|| is_usable().then(|| default.clone()))
}

/// Returns how `--from` and `--query` names have resolved on this machine, with each sink's latest
/// record first.
pub(crate) fn resolutions(config: &Config) -> Vec<Resolution> {
    let home = Home::read(config);
    let records = home.records.iter().cloned().chain(home.neighbors());
    records.flat_map(|record| record.names).collect()
}

/// Returns the names of the views that the sink had at its last start on this machine. Does
/// blocking I/O.
pub fn recorded_views(config: &Config) -> Vec<String> {
    let latest = Home::read(config).records.into_iter().next();
    let views = latest.into_iter().flat_map(|record| record.views);
    views.map(|view| view.name).collect()
}

/// Returns the path of the file that a `run --once` of this sink locks.
pub(crate) fn once_file(config: &Config) -> PathBuf {
    let home = Home::without_records(config);
    let beside = home
        .checkpoint_file()
        .map(|checkpoint| checkpoint.with_added_extension("once"));
    let address = address::of_checkpoint(config);
    let server = address::of_server(config);
    beside.unwrap_or_else(|| {
        // Create the folder. An error is ignored here, because opening the lock file reports it.
        drop(record::temporary_in(&home.folder));
        home.folder.join(format!("{address}-{server}.once"))
    })
}

/// Locates the ledger and the dead letters of one deployment. Until the sink is opened and its
/// checkpoint is read, the locations are a best guess.
#[derive(Clone)]
pub struct State {
    config: Arc<Config>,
    spec: SinkSpec,
    /// The ledger file, whose path is updated whenever `selection` changes.
    ledger_file: FileLedger,
    ledger_keys: Arc<Mutex<LedgerKeys>>,
    ledger_database: Option<(String, ConnectSource)>,
    selection: Arc<Mutex<Selection>>,
    has_warned: Arc<AtomicBool>,
    may_move: Arc<AtomicBool>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.selection.fmt(f)
    }
}

impl State {
    pub(crate) fn new(
        config: &Config,
        inspection: &Inspection,
        spec: SinkSpec,
    ) -> Result<Self, Failure> {
        let config = Arc::new(as_configured(config));
        let database = config.ledger.connection().map(|name| {
            let connect = load::store_connection(&config, "ledger.store", name);
            connect.map(|connect| (name.clone(), connect))
        });
        let mut selection = Selection::presumed(&config);
        let sink = &mut selection.facts.sink;
        sink.component = Some(inspection.name.chars().take(MAX_NAME_CHARS).collect());
        sink.sends_events = inspection.guarantee == Guarantee::AtLeastOnce;
        sink.has_typed_values = spec.schema.value_form().is_typed();
        sink.numbers = Some(spec.schema.settings.numbers_digest());
        sink.is_leased = crate::spec::is_leased(inspection);
        sink.keeps_ledger = spec.keeps_ledger();
        let schema = serde_json::from_str(&inspection.config_schema).unwrap_or_default();
        sink.routes = Routes::new(
            &config,
            &schema,
            &inspection.declaration,
            sink.sends_events,
            sink.is_leased,
        );
        Ok(Self {
            ledger_keys: Arc::new(Mutex::new(LedgerKeys {
                own: config.sink_id.clone(),
                borrowed: None,
            })),
            ledger_database: database.transpose()?,
            ledger_file: FileLedger::new(selection.ledger_file().unwrap_or_default()),
            selection: Arc::new(Mutex::new(selection)),
            has_warned: Arc::default(),
            may_move: Arc::default(),
            config,
            spec,
        })
    }

    fn selected(&self) -> MutexGuard<'_, Selection> {
        self.selection
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that no conflict found while identifying the sink forbids `intent`.
    ///
    /// # Errors
    /// Returns the error that a writer with this intent would get.
    pub fn allows(&self, intent: Intent) -> Result<(), SessionError> {
        self.refuse(&self.selected(), intent)
    }

    /// Returns the configuration with the selected dead-letter file or table key filled in.
    pub fn config(&self) -> Config {
        self.selected().locate(&self.config)
    }

    /// Returns the dead-letter file, or `None` if dead letters are stored in a table or not at all.
    pub fn dead_letter_file(&self) -> Option<PathBuf> {
        self.selected().dead_letter_file()
    }

    /// Returns this sink's value for the `sink_id` column of the dead-letter table.
    pub(crate) fn dead_letter_key(&self) -> String {
        let partition = self.selected().decision.dead_letters.readable();
        partition.key(&self.config.sink_id)
    }

    /// Returns whether the selected ledger or dead letters belong to another checkpoint address.
    /// This sink must then copy them before changing them.
    pub fn is_borrowed(&self) -> bool {
        self.selected().is_borrowed()
    }

    /// Returns whether the dead letters belong to another checkpoint address. This sink's
    /// checkpoint may then be a clone of the one at that address.
    pub(crate) fn borrows_dead_letters(&self) -> bool {
        let selected = self.selected();
        let is_same =
            selected.decision.verdict == Verdict::Copy && selected.facts.has_same_dead_letters();
        selected.borrows_dead_letters() && !is_same
    }

    /// Allows a CLI command to copy the sink's ledger and dead letters to the current checkpoint
    /// address. The caller must ensure that no worker is using them.
    pub(crate) fn allow_move(&self) {
        self.may_move.store(true, Ordering::Relaxed);
    }

    /// Returns whether a sink with this id at another address may use the same dead letters, as was
    /// possible in older releases.
    pub fn shares_dead_letters(&self) -> bool {
        let home = Home::read(&self.config);
        let file = self.dead_letter_file();
        let selected = self.selected();
        let decision = &selected.decision;
        let checkpoint = home.checkpoint_file();
        let mut others = home.records.iter().filter(|record| {
            let is_elsewhere = record
                .owner
                .is_some_and(|owner| owner.address != decision.owner.address);
            let has_checkpoint =
                checkpoint.is_some() && record.checkpoint_file() == checkpoint.as_deref();
            is_elsewhere && !(record.is_borrowed || has_checkpoint || home.is_served)
        });
        let is_unproved =
            decision.verdict == Verdict::New && selected.facts.named_dead_letters.is_some();
        is_unproved
            || !selected.borrows_dead_letters()
                && others.any(|record| {
                    record.dead_letters == file && record.partition == decision.dead_letters.own
                })
    }

    /// Returns the location of the original checkpoint if this sink has moved or was cloned.
    /// Returns `None` otherwise, or if the original checkpoint file no longer exists.
    pub fn original_checkpoint(&self) -> Option<String> {
        let selected = self.selected();
        let record = &selected.decision.record;
        match record.checkpoint_file() {
            _ if selected.decision.verdict != Verdict::Copy => None,
            Some(file) => file.exists().then(|| file.display().to_string()),
            None => Some((record.checkpoint.clone()).unwrap_or("another location".into())),
        }
    }

    /// Returns the id of another sink that has overwritten this leased sink's target, if any.
    pub fn successor(&self) -> Option<String> {
        let decision = &self.selected().decision;
        let id = decision.superseded_by()?;
        let other_writers = decision.other_writers.iter().map(|writer| &writer.sink_id);
        other_writers
            .min_by_key(|other_id| *other_id != id)
            .cloned()
    }

    /// Returns a reason to suspect that the target holds rows that this sink did not write. Returns
    /// `None` if there is no such reason or the sink is not leased. Does blocking I/O.
    pub fn doubt_about_rows(&self) -> Option<String> {
        let mut facts = Some(self.selected().facts.clone()).filter(|facts| facts.sink.is_leased)?;
        if let Some(name) = facts.changed_numbers.first() {
            return Some(format!("{name} has changed, and may select another table"));
        }
        facts.neighbors = Home::read(&self.config).neighbors();
        // Leave out the sinks that are known to write to this target. They were marked as
        // superseded, and take a snapshot before they continue.
        let other_writers = decision::decide(&facts).other_writers;
        let others = facts
            .possible_other_writers()
            .into_iter()
            .filter(|other| !other_writers.contains(other));
        let ids = BTreeSet::from_iter(others.map(|other| other.sink_id));
        let ids = ids.into_iter().reduce(|ids, id| format!("{ids} or {id}"))?;
        Some(format!("the sink {ids} may write to the same table"))
    }

    /// Returns whether the selected ledger belongs to this sink, which may therefore delete it.
    pub(crate) fn owns_ledger(&self) -> bool {
        !self.selected().decision.has_foreign_ledger
    }

    /// Returns the ledger and dead-letter files that have this sink id, but belong to another
    /// checkpoint address or another sink.
    pub fn other_files(&self) -> Vec<PathBuf> {
        let mut files = Home::read(&self.config).all_files();
        let selected = self.selected();
        files.retain(|file| {
            selected
                .locations()
                .all(|location| location.readable() != file)
        });
        files
    }

    fn database(&self) -> Option<PostgresLedger> {
        let (name, connect) = self.ledger_database.clone()?;
        Some(PostgresLedger::following(
            self.ledger_keys.clone(),
            name,
            connect,
        ))
    }

    pub(crate) fn ledger_store(&self) -> Box<dyn LedgerStore> {
        match self.database() {
            Some(database) => Box::new(database),
            None => Box::new(self.ledger_file.clone()),
        }
    }

    pub(crate) fn ledger_file(&self) -> Option<PathBuf> {
        self.selected().ledger_file()
    }

    pub(crate) fn ledger_location(&self) -> String {
        self.location_of(&self.selected())
    }

    fn location_of(&self, selected: &Selection) -> String {
        let file = selected.ledger_file().unwrap_or_default();
        match &self.ledger_database {
            Some((name, _)) => format!("postgres:{name}"),
            None => format!("file:{}", file.display()),
        }
    }

    /// Deletes the sink's record and stamp, so that it gets a new identity if it starts again. Does
    /// blocking I/O.
    pub fn forget(&self) {
        let home = Home::read(&self.config);
        let selected = self.selected();
        let decision = &selected.decision;
        let store = &selected.facts.named_dead_letters;
        // Errors are ignored, because a leftover record is harmless once its files are gone.
        drop(fs::remove_file(&decision.record.path));
        drop(decision.record.set_superseded_by(None));
        verification::remove_files(&decision.record.path);
        drop(fs::remove_file(home.legacy(false).path));
        if store.is_some() && !decision.dead_letters.readable().is_own() {
            ownership::remove_stamp(&self.config);
        }
    }

    /// Returns whether the sink has run before with the objects that are configured.
    pub(crate) fn has_read_objects(&self) -> bool {
        self.config.provenance.has_read_objects
            || self.selected().decision.record.objects == self.objects()
    }

    /// Returns sentences that tell the operator how to continue from this sink's earlier
    /// checkpoint, or from a similar sink's.
    pub(crate) fn earlier_sinks(&self) -> String {
        let home = Home::read(&self.config);
        let selected = self.selected();
        let own = self.record(&home, &selected, &[]);
        home.describe_earlier(&own, &selected.decision.record)
    }

    fn objects(&self) -> Vec<String> {
        self.config
            .source
            .views()
            .into_iter()
            .map(|view| view.object.description())
            .collect()
    }
}
