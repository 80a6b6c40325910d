//! Stores a sink's pause in its state folder.
//!
//! Every process that has the sink reads the file before it starts a worker, and then once a second.
//! A pause therefore outlasts a restart, and reaches each process that shares the folder.

use std::path::Path;

use mz_sink_admin::Pause;
use mz_sink_message::Message;
use mz_sink_runtime::state::pause_file;

use crate::deploy::remove_optional;

/// Returns the pause in the file at `path`, unless it has ended. A file without valid content still
/// pauses the sink, because earlier releases wrote an empty one.
pub fn read(path: &Path) -> Option<Pause> {
    let content = match std::fs::read(path) {
        Ok(content) => content,
        Err(_) if path.exists() => Vec::new(),
        Err(_) => return None,
    };
    let pause: Pause = serde_json::from_slice(&content).unwrap_or_default();
    (!pause.has_ended()).then_some(pause)
}

/// Stores `pause`, or removes the file for `None`.
///
/// # Errors
/// Returns an error if the file cannot be changed.
pub fn write(path: &Path, pause: Option<&Pause>) -> Result<(), Message> {
    let written = match pause {
        Some(pause) => pause_file::write(path, serde_json::json!(pause).to_string().as_bytes()),
        None if path.exists() => remove_optional(path),
        None => Ok(()),
    };
    written.map_err(|error| Message::new(format!("{} cannot be written: {error}", path.display())))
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
        write(&path, Some(&Pause::new(Some("over"), Some(1)))).unwrap();
        assert_eq!(read(&path), None);
    }
}
