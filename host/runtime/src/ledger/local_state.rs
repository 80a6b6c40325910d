//! The user's state directory: default ledgers, and an entry for each sink that has run here.
//!
//! An entry is only a hint. It lets a sink find its ledger after its settings or working directory have
//! changed, and name the sinks that an operator may have meant to continue.

use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use mz_sink_config::CheckpointStore;
use mz_sink_core::recovery::Runner;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::deployment::Deployment;
use crate::escape::one_line;

/// The most similar sinks that a message names.
const MAX_NAMED: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    sink_id: String,
    component: String,
    objects: Vec<String>,
    /// `checkpoint.store` with an absolute path; `None` if the target has the checkpoint.
    checkpoint: Option<String>,
    /// `None` if it is in PostgreSQL.
    ledger: Option<PathBuf>,
}

pub(super) struct LocalState {
    folder: PathBuf,
    /// The sink id and a digest of its endpoints, because one id can be used with several targets.
    name: String,
    own: Entry,
}

pub(crate) fn state_directory() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    // systemd sets the first for a unit with `StateDirectory=`.
    let of_unit = variable("STATE_DIRECTORY").and_then(|paths| env::split_paths(&paths).next());
    let of_user = variable("XDG_STATE_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(env::home_dir()?.join(".local/state")));
    of_unit.or(of_user.map(|base| base.join("mz-wasm-sink")))
}

impl LocalState {
    /// `None` if there is no state directory, or if `serve` manages the sink's files.
    pub(super) fn of(deployment: &Deployment) -> Option<Self> {
        let config = &deployment.config;
        if config.settings().runner == Runner::Supervisor {
            return None;
        }
        let checkpoint = config.checkpoint.store.as_ref().map(|store| match store {
            CheckpointStore::File(path) => CheckpointStore::File(absolute(path)).to_string(),
            CheckpointStore::Postgres(_) => store.to_string(),
        });
        let digest = hex::encode(&Sha256::digest(config.endpoints())[..8]);
        Some(Self {
            folder: state_directory()?,
            name: format!("{}-{digest}", config.sink_id),
            own: Entry {
                sink_id: config.sink_id.clone(),
                component: deployment.inspection.name.clone(),
                objects: config
                    .source
                    .views()
                    .into_iter()
                    .map(|it| it.object)
                    .collect(),
                checkpoint,
                ledger: None,
            },
        })
    }

    pub(super) fn default_ledger(&self) -> PathBuf {
        self.folder.join(format!("{}.ledger", self.name))
    }

    fn entry_path(&self) -> PathBuf {
        self.folder.join(format!("{}.json", self.name))
    }

    /// The entries whose ledger was not deleted.
    fn entries(&self) -> impl Iterator<Item = (PathBuf, Entry)> {
        let files = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let paths = files.map(|file| file.path());
        paths
            .filter(|path| path.extension().is_some_and(|it| it == "json"))
            .filter_map(|path| read(&path).map(|entry| (path, entry)))
    }

    /// The ledger that the sink used when it last ran with these endpoints.
    pub(super) fn known_ledger(&self) -> Option<PathBuf> {
        read(&self.entry_path())?.ledger
    }

    /// Whether the sink has run with these endpoints and objects.
    pub(super) fn has_read_objects(&self) -> bool {
        read(&self.entry_path()).is_some_and(|entry| entry.objects == self.own.objects)
    }

    /// The ledgers of all sinks with this id.
    pub(super) fn other_ledgers(&self) -> Vec<PathBuf> {
        let same_id = self
            .entries()
            .filter(|(_, it)| it.sink_id == self.own.sink_id);
        same_id.filter_map(|(_, entry)| entry.ledger).collect()
    }

    pub(super) fn register(&self, ledger: Option<PathBuf>) -> io::Result<()> {
        let entry = Entry {
            ledger: ledger.as_deref().map(absolute),
            ..self.own.clone()
        };
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.folder)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.folder)?;
        file.write_all(&serde_json::to_vec_pretty(&entry)?)?;
        file.persist(self.entry_path())?;
        // The same sink with its earlier settings.
        for (path, earlier) in self.entries() {
            if earlier == entry && entry.ledger.is_some() && path != self.entry_path() {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    pub(super) fn unregister(&self) {
        // An entry without its ledger is ignored.
        drop(fs::remove_file(self.entry_path()));
    }

    pub(super) fn describe_earlier(&self) -> String {
        let is_similar = |entry: &Entry| {
            entry.sink_id == self.own.sink_id
                || (entry.component == self.own.component && entry.objects == self.own.objects)
        };
        let mut similar: Vec<_> = self.entries().filter(|(_, it)| is_similar(it)).collect();
        similar.sort_by_key(|(path, _)| (*path != self.entry_path(), path.clone()));
        let describe = |(path, entry): &(PathBuf, Entry)| {
            let id = &entry.sink_id;
            match &entry.checkpoint {
                _ if *path == self.entry_path() && entry.checkpoint == self.own.checkpoint => {
                    String::new()
                }
                Some(store) if *path == self.entry_path() => {
                    format!(". This sink last ran with checkpoint.store = {store:?}")
                }
                Some(store) => format!(
                    ". A similar sink has run on this machine; to continue it instead, use a \
                     configuration file (`mz-wasm-sink init` writes one) with sink_id = {id:?} and \
                     checkpoint.store = {store:?}"
                ),
                None if *id == self.own.sink_id => {
                    ". A sink with this id has run on this machine with a different target".into()
                }
                None => format!(
                    ". A similar sink has run on this machine; to continue it instead, use its \
                     target and sink_id = {id:?}"
                ),
            }
        };
        let mut sentences = Vec::new();
        for sentence in similar.iter().take(MAX_NAMED).map(describe) {
            if !sentences.contains(&sentence) {
                sentences.push(sentence);
            }
        }
        one_line(&sentences.concat())
    }
}

fn read(path: &Path) -> Option<Entry> {
    let entry: Entry = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    entry
        .ledger
        .as_deref()
        .is_none_or(Path::exists)
        .then_some(entry)
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
