//! Functions of the first release that have successors.

use std::io;
use std::path::Path;

use mz_sink_core::batch::SinkError;
use mz_sink_core::session::SessionError;

use crate::SpillFiles;

/// Converts an error of a sink's `open`.
#[deprecated(note = "use `SessionError::of_sink`")]
pub fn sink_error(error: SinkError) -> SessionError {
    SessionError::of_sink("open", error)
}

/// Checks that rows can be spilled into a directory.
///
/// # Errors
/// Returns an error if no file can be created there.
#[deprecated(note = "use `SpillFiles::open`")]
pub fn check_spill_folder(folder: &Path) -> io::Result<()> {
    SpillFiles::open(folder.into()).map(drop)
}
