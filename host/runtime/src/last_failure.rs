//! Stores a sink's last failure in a file that only its owner can read.
//!
//! Responses and traces can quote rows, so they must never reach a log, a metric or a status.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use mz_sink_config::Config;
use mz_sink_message::{Message, Part, command_with};
use mz_sink_sandbox::{CallFailure, FailureRecorder};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::state::failure_file;

/// The value of [`LastFailure::call`] when a source in Materialize has failed, rather than a sink
/// call.
pub(crate) const SOURCE: &str = "source";

/// The sink calls that precede a commit. A successful commit proves that they work.
const BEFORE_COMMIT: [&str; 3] = ["open", "checkpoint", "write"];

/// The stored record of a sink's last failure. It does not implement `Debug`, because it can quote
/// rows.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LastFailure {
    /// When the failure happened, in milliseconds since the Unix epoch.
    pub time: u64,
    /// When the sink recovered from the failure, in milliseconds since the Unix epoch.
    pub recovered_at: Option<u64>,
    /// The name of the sink call that failed, or `source` if a source in Materialize failed.
    pub call: String,
    /// The machine-readable error code.
    pub code: String,
    /// The error message.
    pub message: String,
    /// The message as data, in which commands can be completed for a reader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<Message>,
    /// The method of the HTTP request.
    pub method: Option<String>,
    /// The origin of the request, or the name of the connection or source.
    pub origin: Option<String>,
    /// The HTTP status, the SQLSTATE, Redis's error code, or the source's status.
    pub status: Option<String>,
    /// The start of the response, or the server's message.
    pub response: Option<String>,
    /// Whether `response` holds only the start of a longer response.
    pub is_truncated: bool,
    /// The guest's exception and trace, and the stack of a trap.
    pub trace: Option<String>,
    /// The tenant's allowed `objects` when the failure happened. The failure can quote a row from
    /// any of these objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub granted_objects: Option<Vec<String>>,
}

/// Reads the last failure of a sink, if any. For a tenant's sink, returns `None` once the operator
/// has revoked access to an object whose rows the failure could quote.
///
/// # Errors
/// Returns an error if the failure file cannot be read.
pub fn read(config: &Config) -> Result<Option<LastFailure>, Failure> {
    let stored = read_file(&failure_file::path(config))?;
    Ok(stored.and_then(|mut failure| {
        let then = failure.granted_objects.take().unwrap_or_default();
        let now = config.allowed_objects();
        now.is_none_or(|now| then.iter().all(|pattern| now.contains(pattern)))
            .then_some(failure)
    }))
}

pub(crate) fn read_file(path: &Path) -> Result<Option<LastFailure>, Failure> {
    read_at(path).map_err(|error| file_error(path, "read", &error))
}

/// Returns the failure files that `retire` deletes.
pub fn files(config: &Config) -> Vec<PathBuf> {
    failure_file::removable(config, failure_file::EXTENSION)
}

/// Deletes [`files`], the records of the last runs, and those of delivered dead letters.
///
/// # Errors
/// Returns an error if a file cannot be deleted.
pub fn remove(config: &Config) -> Result<(), Failure> {
    use failure_file::{
        ATTEMPTS_EXTENSION, DELIVERED_EXTENSION, EXTENSION, HOLDER_EXTENSION, RENEWAL_EXTENSION,
        RESEND_EXTENSION, RUN_EXTENSION,
    };
    [
        EXTENSION,
        RUN_EXTENSION,
        DELIVERED_EXTENSION,
        ATTEMPTS_EXTENSION,
        RESEND_EXTENSION,
        HOLDER_EXTENSION,
        RENEWAL_EXTENSION,
    ]
    .into_iter()
    .flat_map(|extension| failure_file::removable(config, extension))
    .try_for_each(|path| remove_at(&path))
}

/// Deletes the last failure of a sink under `serve`, given the sink's state folder.
///
/// # Errors
/// Returns an error if the file cannot be deleted.
pub fn remove_served(folder: &Path) -> Result<(), Failure> {
    remove_at(&folder.join(failure_file::SERVED))
}

fn remove_at(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(file_error(path, "deleted", &error))
        }
        _ => Ok(()),
    }
}

fn file_error(path: &Path, action: &str, error: &io::Error) -> Failure {
    let problem = format!("{} cannot be {action}: {error}", path.display());
    Failure::failed("last-failure", problem).advise("check its permissions, or delete it")
}

fn read_at(path: &Path) -> io::Result<Option<LastFailure>> {
    match fs::read(path) {
        // Discard the parser's error, because it could quote row values from the file.
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|_| io::Error::other("it is damaged")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

/// Records a sink's failures in its failure file. Write errors are logged and do not stop the sink.
pub(crate) struct FailureFile {
    path: PathBuf,
    granted_objects: Option<Vec<String>>,
    /// The name of the last call that failed, or `None` once the sink has recovered. It is cached
    /// so that a successful call needs no file I/O.
    unrecovered: Mutex<Option<String>>,
}

impl FailureFile {
    pub(crate) fn new(config: &Config) -> Self {
        Self::at(failure_file::path(config), config.allowed_objects())
    }

    fn at(path: PathBuf, granted_objects: Option<Vec<String>>) -> Self {
        let stored = read_at(&path).ok().flatten();
        let stored = stored.filter(|failure| failure.recovered_at.is_none());
        Self {
            unrecovered: Mutex::new(stored.map(|failure| failure.call)),
            path,
            granted_objects,
        }
    }

    fn unrecovered(&self) -> MutexGuard<'_, Option<String>> {
        (self.unrecovered.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, failure: &LastFailure) -> bool {
        let bytes = serde_json::to_vec(failure).map_err(io::Error::other);
        let written = bytes.and_then(|bytes| failure_file::write(&self.path, &bytes));
        if let Err(error) = &written {
            tracing::debug!(%error, "the last failure cannot be stored");
        }
        written.is_ok()
    }

    /// Marks the stored failure as recovered if the call that failed is in `calls`.
    pub(crate) fn recovered(&self, calls: &[&str]) {
        let mut unrecovered = self.unrecovered();
        if unrecovered
            .take_if(|call| calls.contains(&call.as_str()))
            .is_none()
        {
            return;
        }
        // Check which call the failure file names, because a separate CLI process may have stored a
        // different failure since this process last wrote the file.
        if let Ok(Some(mut stored)) = read_at(&self.path)
            && stored.recovered_at.is_none()
            && calls.contains(&stored.call.as_str())
        {
            stored.recovered_at = Some(now_ms());
            self.write(&stored);
        }
    }

    /// Marks a stored failure of `open`, `checkpoint` or `write` as recovered. Called after each
    /// commit.
    pub(crate) fn committed(&self) {
        self.recovered(&BEFORE_COMMIT);
    }
}

impl FailureRecorder for FailureFile {
    fn failed(&self, failure: CallFailure) -> Option<Part> {
        let mut stored = LastFailure {
            time: now_ms(),
            call: failure.call.into(),
            code: failure.code,
            message: failure.message.to_string(),
            parts: Some(failure.message),
            trace: failure.trace,
            granted_objects: self.granted_objects.clone(),
            ..LastFailure::default()
        };
        if let Some(response) = failure.response {
            stored.method = response.method;
            stored.origin = Some(response.origin);
            stored.response = response.status.is_some().then_some(response.body);
            stored.status = response.status;
            stored.is_truncated = response.is_truncated;
        }
        let mut unrecovered = self.unrecovered();
        *unrecovered = Some(failure.call.into());
        self.write(&stored)
            .then(|| command_with("status", ["--failure"]))
    }

    fn succeeded(&self, call: &'static str) {
        // A successful `write` does not prove recovery. Claiming the sink also calls `write`, and
        // succeeds even if the target still rejects the rows.
        if call != "write" {
            self.recovered(&[call]);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn failure(call: &'static str) -> CallFailure {
        CallFailure {
            call,
            code: "code".into(),
            message: "message".into(),
            response: None,
            trace: Some("trace".into()),
        }
    }

    #[test]
    fn a_failure_is_marked_recovered_once_a_later_process_succeeds() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.sink/a.failure");
        let file = || FailureFile::at(path.clone(), None);
        let is_recovered = || read_at(&path).unwrap().unwrap().recovered_at.is_some();
        assert_eq!(
            file().failed(failure("write")),
            Some(command_with("status", ["--failure"]))
        );
        let mode = path.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        file().succeeded("open");
        file().succeeded("write");
        assert!(!is_recovered());
        file().committed();
        assert!(is_recovered());
        file().failed(failure("list"));
        file().committed();
        assert!(!is_recovered());
        file().succeeded("list");
        assert!(is_recovered());
    }

    #[test]
    fn a_file_that_cannot_be_written_or_read_stops_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.failure");
        fs::write(&path, r#"{"time":"a row"}"#).unwrap();
        assert_eq!(read_at(&path).err().unwrap().to_string(), "it is damaged");
        let below_a_file = FailureFile::at(path.join("b"), None);
        assert_eq!(below_a_file.failed(failure("open")), None);
        FailureFile::at(path.clone(), None).failed(failure("open"));
        assert_eq!(read_at(&path).unwrap().unwrap().call, "open");
    }
}
