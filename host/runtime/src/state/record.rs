//! The file that says whose a ledger and dead letters are.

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
use serde::{Deserialize, Serialize};

use super::address::absolute;
use super::named::Partition;

/// Of the file beside a record that names its successor. Another process writes it.
const SUPERSEDED: &str = "superseded";

/// One sink at one address. Entries of releases without identities parse as records without an owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Where it was read from.
    #[serde(skip)]
    pub(super) path: PathBuf,
    pub(super) sink_id: String,
    pub(super) owner: Option<Owner>,
    /// That of the configuration, which the owner's can be derived from.
    pub(super) address: Option<AddressDigest>,
    pub(super) target: Option<TargetDigest>,
    /// Set once a worker is known to be the last that has written there.
    pub(super) location: Option<LocationDigest>,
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
    /// In a named store of dead letters.
    pub(super) partition: Partition,
    /// Whether the files are still those of another address, which must be copied before any write.
    pub(super) is_borrowed: bool,
    /// The id of a sink that has written to the same place since.
    #[serde(skip)]
    pub(super) superseded_by: Option<String>,
}

impl Record {
    pub(super) fn read(path: PathBuf) -> Option<Self> {
        let mut record: Self = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        let folder = path.parent()?;
        let local = |file: &Path| local_copy(file, folder, &record.sink_id);
        let checkpoint = record.checkpoint_file().and_then(local);
        // Under `run`, releases that record no numbers kept writing to the original of a copied directory.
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

    /// The records in a folder, the one that was claimed last first.
    pub(super) fn all_in(folder: &Path) -> Vec<Self> {
        let mut paths: Vec<_> = files(folder).collect();
        paths.retain(|path| path.extension().is_some_and(|it| it == "json"));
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
        self.address.or(self.owner.map(|it| it.address))
    }

    pub(super) fn checkpoint_file(&self) -> Option<&Path> {
        Some(Path::new(self.checkpoint.as_ref()?.strip_prefix("file:")?))
    }

    /// Whether its checkpoint file shows that there is nothing to continue.
    pub(super) fn has_never_committed(&self) -> bool {
        let text = self
            .checkpoint_file()
            .and_then(|it| fs::read_to_string(it).ok());
        // The first line is the file's header.
        let stored = text.as_deref().and_then(|it| it.lines().nth(1));
        let found = stored.and_then(|it| Checkpoint::parse(it, &self.sink_id).ok());
        found.is_some_and(|it| it.frontier.is_none())
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.ledger.iter().chain(&self.dead_letters)
    }
}

fn modified(file: &Path) -> Option<SystemTime> {
    file.metadata().ok()?.modified().ok()
}

/// Finds a file of another state directory in the copy of that directory that `folder` is part of.
fn local_copy(file: &Path, folder: &Path, sink_id: &str) -> Option<PathBuf> {
    let name = file.file_name()?;
    let is_released =
        released_extension(file, sink_id).is_some() || *name == *format!("{sink_id}.ledger");
    let in_folder = (file.parent()?.file_name() == folder.file_name()).then_some(folder);
    let in_root = folder.parent().filter(|_| is_released);
    let mut copies = in_folder
        .into_iter()
        .chain(in_root)
        .map(|folder| folder.join(name));
    copies.find(|copy| copy.exists() && absolute(copy) != absolute(file))
}

/// The extension of `SINK_ID-DIGEST.EXTENSION`, which is how releases without identities name files.
pub(super) fn released_extension<'a>(file: &'a Path, sink_id: &str) -> Option<&'a str> {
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

/// Creates a temporary file in a folder, which is created if necessary. Only the user can read either.
pub(super) fn temporary_in(folder: &Path) -> io::Result<tempfile::NamedTempFile> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)?;
    tempfile::NamedTempFile::new_in(folder)
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(path: &Path, mut content: impl Read) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    let mut file = temporary_in(folder)?;
    io::copy(&mut content, &mut file)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    fs::File::open(folder)?.sync_all()
}
