//! Where a sink's last failure is.
//!
//! A sink can fail before its checkpoint has said which sink it is, so the name depends only on the
//! configuration. A copy with another target or another Materialize has its own file.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use mz_sink_config::Config;

use super::home::Home;
use super::{address, record};

const EXTENSION: &str = "failure";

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
pub(crate) fn removable(config: &Config) -> Vec<PathBuf> {
    let (home, own) = (Home::read(config), path(config));
    let targets = home.records.iter().filter_map(|it| it.target);
    let prefixes: Vec<_> = targets.map(|target| format!("{target}-")).collect();
    let is_of_copy = |file: &Path| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        prefixes.iter().any(|it| name.starts_with(it.as_str()))
    };
    record::files(&home.folder)
        .filter(|file| file.extension().is_some_and(|it| it == EXTENSION))
        .filter(|file| *file == own || !is_of_copy(file))
        .collect()
}

/// Replaces the file atomically, with mode 0600. It is not synced, because a sink waits for this.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = record::temporary_in(path.parent().unwrap_or(path))?;
    file.write_all(bytes)?;
    file.persist(path)?;
    Ok(())
}
