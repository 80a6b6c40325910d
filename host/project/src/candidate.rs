//! A new build, which replaces the project's component only after its caller has loaded it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mz_sink_files::{Durability, Mode};
use tempfile::TempDir;

use crate::build::Built;
use crate::error::Error;
use crate::stale;

/// A component in a temporary folder. Dropping it leaves the project as it was.
#[derive(Debug)]
pub struct Candidate {
    file: PathBuf,
    destination: Built,
    started: SystemTime,
    _folder: TempDir,
}

impl Candidate {
    /// Reserves a file for a build that starts now.
    pub(crate) fn new(destination: Built) -> Result<Self, Error> {
        let folder = tempfile::Builder::new().prefix("mz-sink-build-").tempdir();
        let folder = folder.map_err(Error::file(std::env::temp_dir()))?;
        let name = destination.component.file_name();
        Ok(Self {
            file: folder.path().join(name.unwrap_or("sink.wasm".as_ref())),
            destination,
            started: SystemTime::now(),
            _folder: folder,
        })
    }

    /// The temporary file.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// The file that [`Self::install`] replaces.
    #[must_use]
    pub fn destination(&self) -> &Path {
        &self.destination.component
    }

    /// Whether the project's component already has the same bytes.
    #[must_use]
    pub fn is_installed(&self) -> bool {
        let files = [&self.file, &self.destination.component];
        let sizes = files.map(|file| fs::metadata(file).map(|found| found.len()));
        matches!(sizes, [Ok(new), Ok(old)] if new == old)
            && matches!(files.map(fs::read), [Ok(new), Ok(old)] if new == old)
    }

    /// Replaces the project's component atomically. An equal component stays untouched.
    ///
    /// # Errors
    /// Returns an error if the component cannot be written.
    pub fn install(self) -> Result<Built, Error> {
        let component = &self.destination.component;
        if self.is_installed() {
            stale::mark_current(component, self.started);
            return Ok(self.destination);
        }
        let copy = || {
            let built = fs::File::open(&self.file)?;
            let mode = Mode::Exact(built.metadata()?.permissions());
            mz_sink_files::replace(component, built, mode, Durability::Unsynced)
        };
        copy().map_err(Error::file(component))?;
        Ok(self.destination)
    }
}
