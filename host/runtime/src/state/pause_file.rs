//! Locates and writes the file that keeps a sink paused.
//!
//! The path depends only on the sink's id, so that a pause outlasts a change of the sink's settings.

use std::io;
use std::path::{Path, PathBuf};

use mz_sink_config::Config;

use super::home::{Home, state_directory};
use super::record;

/// The name of the file in the sink's state folder.
pub const NAME: &str = "paused";

/// Returns the path of the sink's pause file.
pub fn path(config: &Config) -> PathBuf {
    Home::without_records(config).folder.join(NAME)
}

/// Returns the path for the sink of `run` with this id, if it has a state folder on this machine.
pub fn path_of_id(sink_id: &str) -> Option<PathBuf> {
    let folder = state_directory()?.join(format!("{sink_id}.sink"));
    (!sink_id.contains('/') && folder.is_dir()).then(|| folder.join(NAME))
}

/// Replaces the file atomically and durably.
///
/// # Errors
/// Returns an error if the file or its folder cannot be written.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    record::create_folder(path.parent().unwrap_or(path))?;
    record::replace(path, content)
}
