//! Stores a sink's pause in its state folder.
//!
//! Every process that has the sink reads the file before it starts a worker, and then once a second.
//! A pause therefore outlasts a restart, and reaches each process that shares the folder. Other
//! machines learn of it [through the checkpoint](SharedCheckpoint).

mod share;

use std::path::Path;

use mz_sink_admin::Pause;
use mz_sink_message::Message;
use mz_sink_runtime::state::pause_file;

use crate::deploy::remove_optional;
pub use share::SharedCheckpoint;

/// Returns the pause in the file at `path`, unless it has ended. A file without valid content still
/// pauses the sink, because earlier releases wrote an empty one.
pub fn read(path: &Path) -> Option<Pause> {
    let content = match std::fs::read(path) {
        Ok(content) => content,
        Err(_) if path.exists() => Vec::new(),
        Err(_) => return None,
    };
    let mut pause: Pause = serde_json::from_slice(&content).unwrap_or_default();
    pause.is_local &= pause.stored() != pause_file::shared(path).map(|shared| shared.pause);
    (!pause.has_ended()).then_some(pause)
}

/// Stores `pause`.
///
/// # Errors
/// Returns an error if the file cannot be written.
pub fn write(path: &Path, pause: &Pause) -> Result<(), Message> {
    let content = serde_json::json!(pause).to_string();
    pause_file::write(path, content.as_bytes()).map_err(|error| unwritable(path, &error))
}

/// Removes the pause, and ends any pause in the checkpoint that began until `time`.
///
/// # Errors
/// Returns an error if the folder cannot be changed.
pub fn resume(path: &Path, time: u64) -> Result<(), Message> {
    let resumed = pause_file::record_resumed(path, time).and_then(|()| remove_optional(path));
    resumed.map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &std::io::Error) -> Message {
    Message::new(format!("{} cannot be written: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_empty_file_of_an_earlier_release_is_a_pause_and_an_ended_pause_is_none() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("paused");
        assert_eq!(read(&path), None);
        std::fs::write(&path, "").unwrap();
        assert_eq!(read(&path), Some(Pause::default()));
        assert_eq!(read(&path.join("below-a-file")), None);
        write(&path, &Pause::new(Some("over"), Some(1))).unwrap();
        assert_eq!(read(&path), None);
    }
}
