//! Locates and writes the files about a sink's pause.
//!
//! | file | content |
//! | --- | --- |
//! | `paused` | the pause, for as long as it keeps the sink from running on this machine |
//! | `paused.shared` | the last pause that this machine has copied to the checkpoint |
//! | `resumed` | the time of the last `resume`, which ends an earlier pause in the checkpoint |
//!
//! The paths depend only on the sink's id, so that a pause outlasts a change of the sink's settings.

use std::io;
use std::path::{Path, PathBuf};

use mz_sink_config::Config;
use mz_sink_core::checkpoint::{PauseClock, StoredPause};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::home::{Home, state_directory};
use super::record;

/// The name of the file in the sink's state folder.
pub const NAME: &str = "paused";

const SHARED: &str = "paused.shared";
const RESUMED: &str = "resumed";

/// A pause that this machine has stored in the checkpoint.
#[derive(Serialize, Deserialize)]
pub struct SharedPause {
    /// The pause.
    pub pause: StoredPause,
    /// The epoch of that checkpoint, or 0 if the sink had none.
    pub epoch: u64,
}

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

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

/// Records beside the pause file at `path` that the checkpoint has `pause`.
///
/// # Errors
/// Returns the errors of [`write`].
pub fn record_shared(path: &Path, pause: &SharedPause) -> io::Result<()> {
    write(&path.with_file_name(SHARED), &serde_json::to_vec(pause)?)
}

/// Returns the pause that [`record_shared`] has recorded last.
pub fn shared(path: &Path) -> Option<SharedPause> {
    read(&path.with_file_name(SHARED))
}

/// Records beside the pause file at `path` that the sink was resumed at `time`.
///
/// # Errors
/// Returns the errors of [`write`].
pub fn record_resumed(path: &Path, time: u64) -> io::Result<()> {
    write(&path.with_file_name(RESUMED), time.to_string().as_bytes())
}

/// Returns the times that end a pause in the checkpoint for the machine with the pause file at `path`.
pub fn clock(path: &Path) -> PauseClock {
    PauseClock {
        now: crate::last_failure::now_ms(),
        resumed_at: read(&path.with_file_name(RESUMED)).unwrap_or(0),
    }
}
