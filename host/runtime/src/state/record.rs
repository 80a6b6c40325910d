//! Reads and writes records: the JSON files that say which sink owns a ledger and dead letters.

use std::cmp::Reverse;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mz_sink_config::provenance::Resolution;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::owner::{AddressDigest, Hex, LocationDigest, Owner, ServerDigest, TargetDigest};
use mz_sink_core::types::View;
use mz_sink_files::{Durability, Mode};
use serde::{Deserialize, Serialize};

use super::address::absolute;
use super::named::Partition;

/// The extension of the marker file beside a superseded sink's record. The marker holds the id of
/// the superseding sink. It is a separate file because the superseding sink's process writes it.
const SUPERSEDED: &str = "superseded";

/// The stored description of one sink at one address. Files from older releases, which had no sink
/// identities, parse as records without an owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The path of the record's file.
    #[serde(skip)]
    pub(super) path: PathBuf,
    pub(super) sink_id: String,
    pub(super) owner: Option<Owner>,
    /// The digest of the configured checkpoint location. The address in `owner` may differ, for
    /// example if it also covers the Materialize environment.
    pub(super) address: Option<AddressDigest>,
    pub(super) target: Option<TargetDigest>,
    /// The digest of the target, set once this sink is known to be the last one that wrote to it.
    pub(super) location: Option<LocationDigest>,
    /// The digest of the target without the queries of its URLs, which may hold a token.
    pub(super) base_location: Option<LocationDigest>,
    pub(super) environment: Option<String>,
    pub(super) server: Option<ServerDigest>,
    pub(super) credentials: Option<Hex<2>>,
    /// A digest of the numeric settings, any of which may select a table.
    pub(super) numbers: Option<String>,
    pub(super) component: String,
    pub(super) objects: Vec<String>,
    pub(super) names: Vec<Resolution>,
    pub(super) views: Vec<View>,
    /// `checkpoint.store` with an absolute path; `None` if the target has the checkpoint.
    pub(super) checkpoint: Option<String>,
    pub(super) ledger: Option<PathBuf>,
    pub(super) dead_letters: Option<PathBuf>,
    /// The sink's partition in the configured dead-letter store.
    pub(super) partition: Partition,
    /// Whether the `ledger` and `dead_letters` files still belong to another checkpoint address,
    /// and must be copied before any write.
    pub(super) is_borrowed: bool,
    /// The id of another sink that has written to the same target since this one last ran.
    #[serde(skip)]
    pub(super) superseded_by: Option<String>,
}

impl Record {
    pub(super) fn read(path: PathBuf) -> Option<Self> {
        let mut record: Self = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        let folder = path.parent()?;
        let local = |file: &Path| local_copy(file, folder, &record.sink_id);
        let checkpoint = record.checkpoint_file().and_then(local);
        // If the state directory is a copy, its files may be outdated: `run` in older releases kept
        // writing to the originals. A record without `numbers` comes from such a release.
        let may_be_outdated = record.numbers.is_none()
            && checkpoint.is_none()
            && folder.extension() == Some("sink".as_ref());
        if let Some(file) = checkpoint {
            record.checkpoint = Some(format!("file:{}", absolute(&file).display()));
        }
        for file in record.ledger.iter_mut().chain(&mut record.dead_letters) {
            match local(file) {
                Some(copy) if may_be_outdated && modified(file) > modified(&copy) => {
                    record.is_borrowed = true
                }
                Some(copy) => *file = copy,
                None => {}
            }
        }
        let has_key = |view: &View| view.key.iter().all(|at| *at < view.columns.len());
        record.views.iter().all(has_key).then(|| Self {
            superseded_by: fs::read_to_string(path.with_extension(SUPERSEDED)).ok(),
            path,
            ..record
        })
    }

    /// Reads all records in `folder`, the most recently written first.
    pub(super) fn all_in(folder: &Path) -> Vec<Self> {
        let mut paths = files_with(folder, "json");
        paths.sort_by_cached_key(|path| Reverse(modified(path)));
        paths.into_iter().filter_map(Self::read).collect()
    }

    pub(super) fn write(&self) -> io::Result<()> {
        replace(&self.path, &serde_json::to_vec_pretty(self)?[..])
    }

    pub(super) fn set_superseded_by(&self, sink_id: Option<&String>) -> io::Result<()> {
        let path = self.path.with_extension(SUPERSEDED);
        match sink_id {
            Some(_) if sink_id == self.superseded_by.as_ref() => Ok(()),
            Some(id) => replace(&path, id.as_bytes()),
            None if path.is_file() => fs::remove_file(path),
            None => Ok(()),
        }
    }

    pub(super) fn identity(&self) -> Option<Hex<16>> {
        Some(self.owner?.identity)
    }

    pub(super) fn address(&self) -> Option<AddressDigest> {
        self.address.or(self.owner.map(|owner| owner.address))
    }

    pub(super) fn checkpoint_file(&self) -> Option<&Path> {
        Some(Path::new(self.checkpoint.as_ref()?.strip_prefix("file:")?))
    }

    /// Returns whether the sink's checkpoint file exists but has no committed frontier.
    pub(super) fn has_never_committed(&self) -> bool {
        let text = self
            .checkpoint_file()
            .and_then(|file| fs::read_to_string(file).ok());
        // The checkpoint is on the second line, after the file's header.
        let stored = text.as_deref().and_then(|text| text.lines().nth(1));
        let found = stored.and_then(|stored| Checkpoint::parse(stored, &self.sink_id).ok());
        found.is_some_and(|checkpoint| checkpoint.frontier.is_none())
    }

    /// Returns whether the sink may have a checkpoint with a committed frontier.
    pub(super) fn may_have_committed(&self) -> bool {
        self.checkpoint_file().is_none_or(Path::exists) && !self.has_never_committed()
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.ledger.iter().chain(&self.dead_letters)
    }
}

pub(super) fn modified(file: &Path) -> Option<SystemTime> {
    file.metadata().ok()?.modified().ok()
}

/// Finds the local copy of `file` after a state directory was copied. `file` is a path in the
/// original directory, and `folder` is the sink's folder in the copy. Returns `None` if no local
/// copy exists.
fn local_copy(file: &Path, folder: &Path, sink_id: &str) -> Option<PathBuf> {
    let name = file.file_name()?;
    let is_legacy =
        legacy_extension(file, sink_id).is_some() || *name == *format!("{sink_id}.ledger");
    let in_folder = (file.parent()?.file_name() == folder.file_name()).then_some(folder);
    let in_root = if is_legacy { folder.parent() } else { None };
    let mut copies = in_folder
        .into_iter()
        .chain(in_root)
        .map(|folder| folder.join(name));
    copies.find(|copy| copy != file && copy.exists() && absolute(copy) != absolute(file))
}

/// Returns the extension of a file named `SINK_ID-DIGEST.EXTENSION`, as older releases name their
/// files, or `None` for any other name.
pub(super) fn legacy_extension<'a>(file: &'a Path, sink_id: &str) -> Option<&'a str> {
    let name = file.file_name()?.to_str()?.strip_prefix(sink_id)?;
    let (digest, extension) = name.strip_prefix('-')?.split_once('.')?;
    Hex::<8>::try_from(digest.to_owned())
        .ok()
        .and(Some(extension))
}

pub(super) fn files(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.map(|file| file.path())
}

/// Returns the entries of `folder` that have this extension.
pub(crate) fn files_with(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let files = files(folder).filter(|file| file.extension() == Some(extension.as_ref()));
    files.collect()
}

/// Creates `folder` if it is missing. Only the current user can read a new folder.
pub(super) fn create_folder(folder: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
}

/// Creates a private temporary file in `folder`, creating the folder if necessary.
pub(super) fn temporary_in(folder: &Path) -> io::Result<tempfile::NamedTempFile> {
    create_folder(folder)?;
    tempfile::NamedTempFile::new_in(folder)
}

/// Replaces a private file atomically and durably, creating its folder if necessary.
pub(crate) fn replace(path: &Path, content: impl Read) -> io::Result<()> {
    create_folder(path.parent().unwrap_or(path))?;
    mz_sink_files::replace(path, content, Mode::Private, Durability::Synced)
}
