//! Where a sink's last failure and the record of its last run are.
//!
//! A sink can fail before its checkpoint has said which sink it is, so the name depends only on the
//! configuration. A copy with another target or another Materialize has its own file.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use mz_sink_config::Config;

use super::home::{Home, state_directory};
use super::{address, record};

pub(crate) const EXTENSION: &str = "failure";

/// The record of the last run has the name of the failure, with this extension.
pub(crate) const RUN_EXTENSION: &str = "run";

/// The name under `serve`, where each sink has a folder of its own.
pub(crate) const SERVED: &str = "last.failure";

pub(crate) fn path(config: &Config) -> PathBuf {
    let home = Home::read(config);
    if home.is_served {
        return home.folder.join(SERVED);
    }
    let (target, server) = (address::of_target(config), address::of_server(config));
    home.folder.join(format!("{target}-{server}.{EXTENSION}"))
}

/// The sink's own file, and those with its id that no recorded copy has, as after a corrected setting.
pub(crate) fn removable(config: &Config, extension: &str) -> Vec<PathBuf> {
    let (home, own) = (Home::read(config), path(config).with_extension(extension));
    let targets = home.records.iter().filter_map(|it| it.target);
    let prefixes: Vec<_> = targets.map(|target| format!("{target}-")).collect();
    let is_of_copy = |file: &Path| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        prefixes.iter().any(|it| name.starts_with(it.as_str()))
    };
    record::files(&home.folder)
        .filter(|file| file.extension().is_some_and(|it| it == extension))
        .filter(|file| *file == own || !is_of_copy(file))
        .collect()
}

/// The records of the last runs of all this user's sinks.
pub(crate) fn all_runs() -> Vec<PathBuf> {
    let root = state_directory().unwrap_or_else(|| ".".into());
    let has_extension = |path: &Path, extension: &str| path.extension() == Some(extension.as_ref());
    let folders = record::files(&root).filter(|folder| has_extension(folder, "sink"));
    let files = folders.flat_map(|folder| record::files(&folder).collect::<Vec<_>>());
    files
        .filter(|file| has_extension(file, RUN_EXTENSION))
        .collect()
}

/// [`write`] for a file that is locked from the moment it appears until the result is dropped.
pub(crate) fn write_locked(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let mut file = record::temporary_in(path.parent().unwrap_or(path))?;
    file.as_file().lock()?;
    file.write_all(bytes)?;
    Ok(file.persist(path)?)
}

/// Replaces the file atomically, with mode 0600. It is not synced, because a sink waits for this.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = record::temporary_in(path.parent().unwrap_or(path))?;
    file.write_all(bytes)?;
    file.persist(path)?;
    Ok(())
}
