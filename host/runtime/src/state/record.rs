//! The file that says whose a ledger and dead letters are.

use std::cmp::Reverse;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use mz_sink_core::owner::{Hex, Owner};
use mz_sink_core::types::View;
use serde::{Deserialize, Serialize};

/// One sink at one address. Entries of releases without identities parse as records without an owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Where it was read from.
    #[serde(skip)]
    pub(super) path: PathBuf,
    pub(super) sink_id: String,
    pub(super) owner: Option<Owner>,
    pub(super) target: Option<Hex<8>>,
    pub(super) component: String,
    pub(super) objects: Vec<String>,
    pub(super) views: Vec<View>,
    /// `checkpoint.store` with an absolute path; `None` if the target has the checkpoint.
    pub(super) checkpoint: Option<String>,
    pub(super) ledger: Option<PathBuf>,
    pub(super) dead_letters: Option<PathBuf>,
    /// Whether the files are still those of another address, which must be copied before any write.
    pub(super) is_borrowed: bool,
}

impl Record {
    pub(super) fn read(path: PathBuf) -> Option<Self> {
        let record: Self = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        let has_key = |view: &View| view.key.iter().all(|at| *at < view.columns.len());
        record
            .views
            .iter()
            .all(has_key)
            .then_some(Self { path, ..record })
    }

    /// The records in a folder, the one that was claimed last first.
    pub(super) fn all_in(folder: &Path) -> Vec<Self> {
        let mut paths: Vec<_> = files(folder).collect();
        paths.retain(|path| path.extension().is_some_and(|it| it == "json"));
        paths.sort_by_cached_key(|path| Reverse(path.metadata().and_then(|it| it.modified()).ok()));
        paths.into_iter().filter_map(Self::read).collect()
    }

    pub(super) fn write(&self) -> io::Result<()> {
        replace(&self.path, &serde_json::to_vec_pretty(self)?[..])
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.ledger.iter().chain(&self.dead_letters)
    }
}

pub(super) fn files(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.map(|file| file.path())
}

/// Creates a temporary file in a folder, which is created if necessary. Only the user can read either.
pub(super) fn temporary_in(folder: &Path) -> io::Result<tempfile::NamedTempFile> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)?;
    tempfile::NamedTempFile::new_in(folder)
}

/// Replaces a file atomically and durably.
pub(super) fn replace(path: &Path, mut content: impl Read) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    let mut file = temporary_in(folder)?;
    io::copy(&mut content, &mut file)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    fs::File::open(folder)?.sync_all()
}
