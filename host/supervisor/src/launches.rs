//! Records how each running process was started, so that other commands can find its sinks by name.
//!
//! A record is a file beside the user's admin sockets, locked for as long as its process lives. Other
//! users' records are never read, because a configuration can name commands to run.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::PathBuf;

use mz_sink_admin::socket_folder;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

const SUFFIX: &str = ".launch";

/// The configuration that a process was started with. Paths are absolute.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Launch {
    /// A `serve` process, with the directory that it serves.
    Serve(PathBuf),
    /// A `run` process, with its one sink.
    Run {
        /// The sink's id.
        sink_id: String,
        /// The component in the form of a command-line argument: a file, built-in sink or image.
        component: PathBuf,
        /// The sink's configuration file.
        file: PathBuf,
        /// A derived configuration, which stands in for the file, or the edits that flags made to it.
        derived: Option<String>,
    },
}

impl Launch {
    /// Publishes this launch record until the returned file is dropped. A failure is only logged,
    /// because sinks can run without the record.
    #[must_use]
    pub fn publish(&self) -> Option<NamedTempFile> {
        // Listing the records also removes the stale ones that killed processes have left.
        Self::running();
        self.write()
            .inspect_err(|error| tracing::warn!("`status NAME` cannot find this process: {error}"))
            .ok()
    }

    fn write(&self) -> io::Result<NamedTempFile> {
        let folder = socket_folder().map_err(io::Error::other)?;
        let mut file = tempfile::Builder::new()
            .suffix(SUFFIX)
            .tempfile_in(folder)?;
        file.as_file().lock()?;
        file.write_all(&serde_json::to_vec(self)?)?;
        Ok(file)
    }

    /// The launches of this user's running processes.
    pub(crate) fn running() -> Vec<Self> {
        let entries = socket_folder()
            .ok()
            .and_then(|folder| fs::read_dir(folder).ok());
        let paths = entries
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let records = paths.filter(|path| path.to_string_lossy().ends_with(SUFFIX));
        records.filter_map(Self::read).collect()
    }

    fn read(path: PathBuf) -> Option<Self> {
        // A record is locked before it is written, so a complete record without a lock is stale.
        let launch = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        match File::open(&path).ok()?.try_lock_shared() {
            Err(TryLockError::WouldBlock) => Some(launch),
            Err(TryLockError::Error(_)) => None,
            Ok(()) => {
                // Another reader may have removed it already.
                let _ = fs::remove_file(path);
                None
            }
        }
    }
}
