//! A sink's ledger and dead letters, found from its checkpoint. Internal to the host; not a stable API.
//!
//! A checkpoint at a new address has either moved or been cloned, and nothing says which. So the sink
//! *borrows* the files of the old address, and copies them once its claim has fenced their writer.

mod address;
mod home;
mod record;
mod selection;

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_checkpoints::ledger::{FileLedger, LedgerKeys, PostgresLedger};
use mz_sink_config::Config;
use mz_sink_connect::ConnectSource;
use mz_sink_core::ledger::{self, Manifest};
use mz_sink_core::owner::{Owner, Stamp};
use mz_sink_core::recovery::{Runner, SinkSpec};
use mz_sink_core::session::SessionError;
use mz_sink_core::types::View;
use mz_sink_driver::ledger::{LedgerOptions, LedgerStore};
use mz_sink_driver::state::{FindFuture, SinkState};

use crate::dead_letters::store;
use crate::failure::Failure;
use crate::load;
use home::{Home, Location};
use record::Record;
use selection::{Selection, ledger_keys, manifest_in, search};

/// Sets `dead_letter.path`, if the configuration names no place, to the most likely default file. If its
/// folder cannot be written, it stays unset.
pub fn keep_by_default(config: &mut Config) {
    if config.dead_letter.path.is_none() && config.dead_letter_store.is_none() {
        let path = guess_dead_letters(config);
        let folder = path.parent().unwrap_or(&path);
        // A mistyped folder of the checkpoint must not be created.
        let may_exist = Home::read(config).folder == folder || folder.exists();
        if path.exists() || (may_exist && record::temporary_in(folder).is_ok()) {
            config.set_default_dead_letters(Some(path));
        }
    }
}

fn guess(config: &Config) -> Location {
    let home = Home::read(config);
    let selected = Selection::new(&home, home.guess(), None);
    home.default_dead_letters(&selected.found, selected.owner)
}

/// The default file of dead letters while the checkpoint is unknown.
pub(crate) fn guess_dead_letters(config: &Config) -> PathBuf {
    guess(config).readable().clone()
}

/// The file that replaces a derived checkpoint file that does not exist here: the one that the sink
/// has used from another directory, or with `may_create` a new one in the state directory.
pub(crate) fn checkpoint_elsewhere(config: &Config, may_create: bool) -> Option<PathBuf> {
    let home = Home::read(config);
    let local = home.checkpoint_file().filter(|it| !it.exists())?;
    let default = home.folder.join(local.file_name()?);
    let own = home
        .records
        .iter()
        .filter(|it| it.target == Some(home.target));
    let used = own.filter_map(|it| it.checkpoint.as_ref()?.strip_prefix("file:"));
    let found = used
        .map(PathBuf::from)
        .chain([default.clone()])
        .find(|it| it.exists());
    found.or_else(|| (may_create && record::temporary_in(&home.folder).is_ok()).then_some(default))
}

/// Whether that file is of another address.
pub(crate) fn is_guess_borrowed(config: &Config) -> bool {
    guess(config).borrowed.is_some()
}

/// Whether only the checkpoint can tell which dead letters are this sink's.
pub(crate) fn is_ambiguous(config: &Config) -> bool {
    config.has_default_dead_letters() && !Home::read(config).is_unambiguous()
}

/// The state of one deployment. Until a sink of that deployment has been opened, it is a guess.
#[derive(Clone)]
pub struct State {
    config: Arc<Config>,
    component: String,
    spec: SinkSpec,
    /// Follows the selection.
    ledger_file: FileLedger,
    ledger_keys: Arc<Mutex<LedgerKeys>>,
    ledger_database: Option<(String, ConnectSource)>,
    selection: Arc<Mutex<Selection>>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.selection.fmt(f)
    }
}

fn unwritable(path: &Path) -> impl FnOnce(io::Error) -> SessionError {
    move |error| {
        SessionError::Ledger(format!(
            "the sink's state cannot be copied to {}: {error}",
            path.display()
        ))
    }
}

impl State {
    pub(crate) fn new(config: &Config, component: &str, spec: SinkSpec) -> Result<Self, Failure> {
        let config = Arc::new(config.clone());
        let database = config.ledger.connection().map(|name| {
            let missing = || {
                config.wrong(
                    "ledger.store",
                    format!("there is no [postgres.{name}]; add it"),
                )
            };
            let connection = config.postgres.get(name).ok_or_else(missing)?;
            Ok::<_, Failure>((
                name.clone(),
                load::connect_source(&config, name, connection)?,
            ))
        });
        let home = Home::read(&config);
        let selection = Selection::new(&home, home.guess(), None);
        let path = selection.ledger.as_ref().map(|it| it.readable().clone());
        Ok(Self {
            ledger_keys: Arc::new(Mutex::new(LedgerKeys {
                own: config.sink_id.clone(),
                borrowed: None,
            })),
            ledger_database: database.transpose()?,
            ledger_file: FileLedger::new(path.unwrap_or_default(), Vec::new()),
            selection: Arc::new(Mutex::new(selection)),
            component: component.into(),
            config,
            spec,
        })
    }

    /// Whether a copied configuration could name the same ledger. `serve` gives each sink its own.
    fn may_share_ledger(&self) -> bool {
        self.config.ledger.store.is_some() && self.spec.settings().runner == Runner::Standalone
    }

    fn selected(&self) -> MutexGuard<'_, Selection> {
        self.selection
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The configuration with the selected file of dead letters.
    pub fn config(&self) -> Config {
        let mut config = Config::clone(&self.config);
        if config.has_default_dead_letters() {
            config.set_default_dead_letters(None);
            config.dead_letter.path = self.dead_letter_file();
        }
        config
    }

    /// The file of dead letters, unless they are in a table or not stored.
    pub fn dead_letter_file(&self) -> Option<PathBuf> {
        Some(self.selected().dead_letters.as_ref()?.readable().clone())
    }

    /// Whether the files are those of another address, which this sink must not change.
    pub fn is_borrowed(&self) -> bool {
        self.selected().is_borrowed()
    }

    /// Whether this sink id has run at another address with the same store of dead letters.
    pub fn shares_dead_letters(&self) -> bool {
        let (home, file) = (Home::read(&self.config), self.dead_letter_file());
        let mut others = home
            .records
            .iter()
            .filter(|it| !home.is_here(it) && !it.is_borrowed);
        let is_borrowed = self
            .selected()
            .dead_letters
            .iter()
            .any(|it| it.borrowed.is_some());
        !is_borrowed && others.any(|it| it.dead_letters == file)
    }

    /// The checkpoint file that borrowed files belong to, if it still exists.
    pub fn lender(&self) -> Option<PathBuf> {
        let selected = self.selected();
        let file = Path::new(selected.found.checkpoint.as_ref()?.strip_prefix("file:")?);
        (selected.is_borrowed() && file.exists()).then(|| file.into())
    }

    /// Whether the ledger is this sink's to delete, once it has made its copy of a borrowed one.
    pub(crate) fn owns(&self, ledger: &Manifest) -> bool {
        let selected = self.selected();
        let is_here = ledger
            .stamp
            .as_ref()
            .is_none_or(|it| it.owner == selected.owner);
        !selected.has_foreign_ledger && (is_here || selected.is_ledger_private)
    }

    /// The files of this sink id that belong to other addresses or sinks.
    pub fn other_files(&self) -> Vec<PathBuf> {
        let (mut files, selected) = (Home::read(&self.config).all_files(), self.selected());
        files.retain(|file| selected.locations().all(|it| it.readable() != file));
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
        Some(self.selected().ledger.as_ref()?.readable().clone())
    }

    pub(crate) fn ledger_location(&self) -> String {
        match &self.ledger_database {
            Some((name, _)) => format!("postgres:{name}"),
            None => format!("file:{}", self.ledger_file().unwrap_or_default().display()),
        }
    }

    /// Deletes the sink's record, so that it gets a new identity if it starts again.
    pub fn forget(&self) {
        let home = Home::read(&self.config);
        // A record whose files are gone does no harm.
        drop(fs::remove_file(&self.selected().found.path));
        drop(fs::remove_file(home.released(false).path));
    }

    /// Whether the sink has run on this machine with the objects that it names now.
    pub(crate) fn has_read_objects(&self) -> bool {
        self.selected().found.objects == self.objects()
    }

    /// Sentences that say how to continue this sink's earlier checkpoint, or that of a similar sink.
    pub(crate) fn earlier_sinks(&self) -> String {
        let (home, selected) = (Home::read(&self.config), self.selected());
        home.describe_earlier(&self.record(&home, &selected, &[]), &selected.found)
    }

    fn objects(&self) -> Vec<String> {
        self.config
            .source
            .views()
            .into_iter()
            .map(|it| it.object)
            .collect()
    }

    fn record(&self, home: &Home<'_>, selected: &Selection, views: &[View]) -> Record {
        let readable = |location: &Option<Location>| Some(location.as_ref()?.readable().clone());
        Record {
            path: home.file(selected.owner, "json"),
            sink_id: self.config.sink_id.clone(),
            owner: Some(selected.owner),
            target: Some(home.target),
            component: self.component.clone(),
            objects: self.objects(),
            views: views.to_vec(),
            checkpoint: address::checkpoint_store(&self.config),
            ledger: readable(&selected.ledger).filter(|_| !selected.has_foreign_ledger),
            dead_letters: readable(&selected.dead_letters),
            is_borrowed: selected.is_borrowed(),
        }
    }

    async fn select(&self, stored: Option<&str>) -> Result<Stamp, SessionError> {
        let home = Home::read(&self.config);
        let found = search(&home, stored).await;
        let (claimed, tag) = (stored.and_then(Owner::of), stored.and_then(ledger::tag));
        let known = claimed.or(found.owner);
        let may_be_shared = self.may_share_ledger();
        let earlier = self.selected().clone();
        let (mut ledger, mut rows) = (None, Vec::new());
        if known.is_none() || may_be_shared {
            if let Some(mut database) = self.database() {
                // The worker reports an unusable store, and retries an unreachable one.
                rows = database.list().await.unwrap_or_default();
                ledger = rows
                    .iter()
                    .find(|it| it.0 == self.config.sink_id)
                    .map(|it| it.1.clone());
            } else if let Some(file) = home.ledger(&found, known.unwrap_or(earlier.owner)) {
                ledger = manifest_in(Some(file.readable())).await;
            }
        }
        let stamped = ledger.as_ref().and_then(|ledger| {
            let stamp = ledger
                .stamp
                .as_ref()
                .filter(|it| it.sink_id == self.config.sink_id)?;
            let is_own =
                !may_be_shared || stamp.target == home.target || ledger.belongs_to(tag.as_deref());
            is_own.then_some(stamp.owner)
        });
        // The identity that a new sink has drawn is already in its log.
        let drawn = earlier.found.owner.is_none().then_some(earlier.owner);
        let mut selected = Selection::new(&home, found, known.or(stamped).or(drawn));
        if claimed.is_none()
            && stored.is_some()
            && selected.found.owner.is_some()
            && self.config.has_default_dead_letters()
        {
            selected.stray_dead_letters = home.released(false).dead_letters;
        }
        let stamp = Stamp {
            sink_id: self.config.sink_id.clone(),
            owner: selected.owner,
            target: home.target,
        };
        rows.retain(|_| may_be_shared);
        let keys = ledger_keys(&rows, &stamp, stored);
        let found_stamp = ledger.as_ref().and_then(|it| it.stamp.as_ref());
        let is_copy = |file: &PathBuf| {
            found_stamp.is_none_or(|it| it.is_same_sink(&stamp))
                && file
                    .extension()
                    .is_some_and(|it| *it == *home.address.to_string())
        };
        let file = selected.ledger.as_ref();
        let may_be_shared = may_be_shared
            && keys.own == stamp.sink_id
            && !file.map(Location::readable).is_some_and(is_copy);
        let is_borrowed = file.is_some_and(|it| it.borrowed.is_some());
        selected.is_ledger_private = !may_be_shared || is_borrowed || stored.is_none();
        selected.has_foreign_ledger = ledger.filter(|_| may_be_shared).is_some_and(|ledger| {
            if ledger.stamp.is_none() {
                // A release has recorded the owner of its ledger only in the state directory.
                let file = selected.ledger.as_ref().map(Location::readable);
                return stored.is_none()
                    && file.is_some_and(|file| home.is_released_by_other(file));
            }
            // Without a checkpoint, the session reports that it is lost.
            let is_lost =
                stored.is_none() && stamped.is_some_and(|it| it.identity == stamp.owner.identity);
            !is_lost && !stamp.may_use(&ledger, tag.as_deref())
        });
        if selected.has_foreign_ledger && self.spec.keeps_ledger() {
            return Err(SessionError::ForeignState(self.ledger_location()));
        }
        if let Some(ledger) = &selected.ledger {
            self.ledger_file.set_path(ledger.readable());
        }
        *self
            .ledger_keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = keys;
        *self.selected() = selected;
        Ok(stamp)
    }

    /// Copies borrowed files. Only the writer that has claimed the checkpoint may do that.
    pub(crate) fn take_files(&self) -> Result<(), SessionError> {
        let selected = &mut *self.selected();
        let (mut taken, is_borrowed) = (selected.clone(), selected.is_borrowed());
        if let Some(Location { own, borrowed }) = &mut taken.ledger
            && borrowed.take().is_some()
        {
            let copied = self.ledger_file.copy_to(own);
            copied.map_err(|error| SessionError::Ledger(error.to_string()))?;
            self.ledger_file.set_path(own);
        }
        if let Some(Location { own, borrowed }) = &mut taken.dead_letters {
            take_dead_letters(own, borrowed.take(), taken.stray_dead_letters.take())
                .map_err(unwritable(own))?;
        }
        if is_borrowed {
            let record = self.record(&Home::read(&self.config), &taken, &selected.found.views);
            record.write().map_err(unwritable(&record.path))?;
            tracing::info!(
                sink_id = %self.config.sink_id,
                "the checkpoint has a new address, so the sink continues with a copy of its state; \
                 `status` lists the files of the old one"
            );
        }
        *selected = taken;
        Ok(())
    }
}

fn take_dead_letters(
    own: &Path,
    borrowed: Option<PathBuf>,
    stray: Option<PathBuf>,
) -> io::Result<()> {
    if let Some(borrowed) = borrowed {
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

impl SinkState for State {
    fn spec(&self) -> &SinkSpec {
        &self.spec
    }

    fn find<'a>(&'a self, stored: Option<&'a str>) -> FindFuture<'a> {
        Box::pin(self.select(stored))
    }

    fn reserve(&self) -> Result<(), SessionError> {
        let selected = self.selected();
        if !selected.is_borrowed() {
            return Ok(());
        }
        let record = self.record(&Home::read(&self.config), &selected, &selected.found.views);
        record.write().map_err(unwritable(&record.path))
    }

    fn adopt(&self, views: &[View]) -> Result<(), SessionError> {
        self.take_files()?;
        let (home, mut selected) = (Home::read(&self.config), self.selected());
        let record = self.record(&home, &selected, views);
        // Without it, the names of the default files still follow from the owner.
        if home.records.first() != Some(&record)
            && let Err(error) = record.write()
        {
            tracing::debug!(%error, "the sink was not recorded in its state directory");
        }
        selected.found = record;
        Ok(())
    }

    fn views(&self) -> Vec<View> {
        let has_read_objects = self.has_read_objects();
        let views = has_read_objects.then(|| self.selected().found.views.clone());
        views.unwrap_or_default()
    }

    fn ledger(&self) -> Option<LedgerOptions> {
        let mut options = self
            .spec
            .keeps_ledger()
            .then(|| LedgerOptions::boxed(self.ledger_store()))?;
        options.max_bytes = self.config.ledger.max_size;
        options.may_be_shared = self.may_share_ledger();
        let state = self.clone();
        options.dead_letters = Box::new(move || {
            let config = state.config();
            let letters = store::list(&config, config.dead_letter.path.as_deref());
            Ok(letters
                .map_err(|error| error.to_string())?
                .unwrap_or_default())
        });
        Some(options)
    }
}
