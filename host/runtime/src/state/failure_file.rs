//! Locates and writes the files that hold a sink's last failure and the record of its last run.
//!
//! A sink can fail before its identity is read from the checkpoint, so the file name depends only
//! on the configuration. A copy of the sink with another target or another Materialize has its own
//! file.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use mz_sink_config::Config;
use mz_sink_files::{Durability, Mode};

use super::home::{Home, state_directory};
use super::{address, record};

pub(crate) const EXTENSION: &str = "failure";

/// The extension of the last run's record, whose name is otherwise the same as the failure file's.
pub(crate) const RUN_EXTENSION: &str = "run";

/// The extension of the file that says which dead letters' rows were delivered since.
pub(crate) const DELIVERED_EXTENSION: &str = "delivered";

/// The extension of the file that says which dead letters an unfinished replay has tried.
pub(crate) const ATTEMPTS_EXTENSION: &str = "attempts";

/// The extension of the file with the events that a resend is writing.
pub(crate) const RESEND_EXTENSION: &str = "resend";

/// The extension of the file in which a long write renews its claim.
pub(crate) const RENEWAL_EXTENSION: &str = "renewal";

/// The extension of the file that the holder of an event sink keeps locked.
pub(crate) const HOLDER_EXTENSION: &str = "holder";

/// The name of the failure file under `serve`, where each sink has a folder of its own.
pub(crate) const SERVED: &str = "last.failure";

pub(crate) fn path(config: &Config) -> PathBuf {
    let home = Home::without_records(config);
    if home.is_served {
        return home.folder.join(SERVED);
    }
    let target = address::of_target(config);
    let server = address::of_server(config);
    home.folder.join(format!("{target}-{server}.{EXTENSION}"))
}

/// Returns the path of the file with the events that a resend is writing. A worker must find it even if it
/// reaches Materialize at another address.
pub(crate) fn of_resend(config: &Config) -> PathBuf {
    let home = Home::without_records(config);
    if home.is_served {
        return home.folder.join(SERVED).with_extension(RESEND_EXTENSION);
    }
    let target = address::of_target(config);
    home.folder
        .join(format!("{target}-events.{RESEND_EXTENSION}"))
}

pub(crate) fn create_folder_of(path: &Path) -> io::Result<()> {
    record::create_folder(path.parent().unwrap_or(path))
}

/// Returns the files with `extension` of every copy of the sink, whatever addresses it has used.
pub(crate) fn of_all_copies(config: &Config, extension: &str) -> Vec<PathBuf> {
    record::files_with(&Home::without_records(config).folder, extension)
}

/// Returns the files with `extension` that `retire` may delete. These are the sink's own file, and
/// any orphaned files in its folder. A file is orphaned if no record names its target, for example
/// after a run with a mistyped setting.
pub(crate) fn removable(config: &Config, extension: &str) -> Vec<PathBuf> {
    let home = Home::without_records(config);
    let own = path(config).with_extension(extension);
    // Sink ids that differ only in case share a folder on macOS, so the records of all ids count.
    let records = record::Record::all_in(&home.folder);
    let targets = records.iter().filter_map(|record| record.target);
    let prefixes: Vec<_> = targets.map(|target| format!("{target}-")).collect();
    let is_of_copy = |file: &Path| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        prefixes
            .iter()
            .any(|prefix| name.starts_with(prefix.as_str()))
    };
    let mut files = record::files_with(&home.folder, extension);
    let resend = of_resend(config);
    files.retain(|file| *file == own || *file == resend || !is_of_copy(file));
    files
}

/// Returns the paths of the last-run records of all this user's sinks.
pub(crate) fn all_runs() -> Vec<PathBuf> {
    let root = state_directory().unwrap_or_else(|| ".".into());
    let folders = record::files_with(&root, "sink").into_iter();
    let runs = folders.flat_map(|folder| record::files_with(&folder, RUN_EXTENSION));
    runs.collect()
}

/// Like [`write`], but the file is locked from the moment it appears until the returned handle is
/// dropped.
pub(crate) fn write_locked(path: &Path, bytes: &[u8]) -> io::Result<File> {
    write_with(path, |file| {
        file.lock()?;
        file.write_all(bytes)
    })
}

/// Replaces the file atomically, with mode 0600. Skips `fsync`, because the sink is blocked during
/// the write.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_with(path, |file| file.write_all(bytes)).map(drop)
}

/// Like [`write`], with content that `fill` writes.
pub(crate) fn write_with(
    path: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<File> {
    create_folder_of(path)?;
    mz_sink_files::replace_with(path, fill, Mode::Private, Durability::Unsynced)
}
