//! The last failure of a sink, in a file that only its user can read. Internal to the host; not a stable API.
//!
//! Responses and traces can quote rows, so they must never reach a log, a metric or a status.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use mz_sink_config::Config;
use mz_sink_core::message::{Audience, Part, command_with};
use mz_sink_sandbox::{CallFailure, FailureRecorder};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::state::failure_file;

/// Stands for the call when a source in Materialize has failed.
pub(crate) const SOURCE: &str = "source";

/// The calls that a commit shows to work.
const BEFORE_COMMIT: [&str; 3] = ["open", "checkpoint", "write"];

/// What is stored. It can quote rows, so it has no `Debug`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LastFailure {
    /// When it happened, in milliseconds since the Unix epoch.
    pub time: u64,
    /// When the sink got past it.
    pub recovered_at: Option<u64>,
    /// The call of the component, or `source`.
    pub call: String,
    /// The code of the error.
    pub code: String,
    /// The message of the error.
    pub message: String,
    /// The method of the HTTP request.
    pub method: Option<String>,
    /// The origin of the request, or the name of the connection or source.
    pub origin: Option<String>,
    /// The HTTP status, the SQLSTATE, Redis's error code, or the source's status.
    pub status: Option<String>,
    /// The start of the response, or the server's message.
    pub response: Option<String>,
    /// Whether the response was longer.
    pub is_truncated: bool,
    /// The guest's exception and trace, and the stack of a trap.
    pub trace: Option<String>,
    /// The tenant's `objects` at the time. The failure can quote a row of any of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub granted_objects: Option<Vec<String>>,
}

/// Reads the last failure of a sink, if it has had one. A tenant's is withheld once the operator has
/// revoked any object that it could quote.
///
/// # Errors
/// Returns an error if its file cannot be read.
pub fn read(config: &Config) -> Result<Option<LastFailure>, Failure> {
    let stored = read_file(&failure_file::path(config))?;
    Ok(stored.and_then(|mut failure| {
        let then = failure.granted_objects.take().unwrap_or_default();
        let now = config.source_settings().allowed_objects;
        now.is_none_or(|now| then.iter().all(|pattern| now.contains(pattern)))
            .then_some(failure)
    }))
}

pub(crate) fn read_file(path: &Path) -> Result<Option<LastFailure>, Failure> {
    read_at(path).map_err(|error| file_error(path, "read", &error))
}

/// The files that `retire` deletes.
pub fn files(config: &Config) -> Vec<PathBuf> {
    failure_file::removable(config, failure_file::EXTENSION)
}

/// Deletes [`files`], and the records of the last runs.
///
/// # Errors
/// Returns an error if one cannot be deleted.
pub fn remove(config: &Config) -> Result<(), Failure> {
    let runs = failure_file::removable(config, failure_file::RUN_EXTENSION);
    files(config)
        .iter()
        .chain(&runs)
        .try_for_each(|path| remove_at(path))
}

/// Deletes the last failure of a served sink that has this state folder.
///
/// # Errors
/// As [`remove`].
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
        // The parser's error could quote the content.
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

/// The command that shows the last failure.
pub(crate) fn show_command() -> Part {
    command_with("status", ["--failure"])
}

/// Writes the file. A sink runs all the same if it cannot be written.
pub(crate) struct FailureFile {
    path: PathBuf,
    granted_objects: Option<Vec<String>>,
    /// The call of the stored failure until it is recovered from, so that a success costs no I/O.
    unrecovered: Mutex<Option<String>>,
}

impl FailureFile {
    pub(crate) fn new(config: &Config) -> Self {
        Self::at(
            failure_file::path(config),
            config.source_settings().allowed_objects,
        )
    }

    fn at(path: PathBuf, granted_objects: Option<Vec<String>>) -> Self {
        let stored = read_at(&path).ok().flatten();
        let stored = stored.filter(|it| it.recovered_at.is_none());
        Self {
            unrecovered: Mutex::new(stored.map(|it| it.call)),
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

    /// Marks the stored failure as past, if it is one of these calls.
    pub(crate) fn recovered(&self, calls: &[&str]) {
        let mut unrecovered = self.unrecovered();
        if unrecovered
            .take_if(|it| calls.contains(&it.as_str()))
            .is_none()
        {
            return;
        }
        // A command may have stored another failure since.
        if let Ok(Some(mut stored)) = read_at(&self.path)
            && stored.recovered_at.is_none()
            && calls.contains(&stored.call.as_str())
        {
            stored.recovered_at = Some(now_ms());
            self.write(&stored);
        }
    }

    /// Notes that the committed frontier has advanced.
    pub(crate) fn committed(&self) {
        self.recovered(&BEFORE_COMMIT);
    }
}

impl FailureRecorder for FailureFile {
    fn failed(&self, failure: CallFailure) -> Option<String> {
        let mut stored = LastFailure {
            time: now_ms(),
            call: failure.call.into(),
            code: failure.code,
            message: failure.message,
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
            .then(|| Audience::default().command_line("status", " --failure"))
    }

    fn succeeded(&self, call: &'static str) {
        // A claim is a write too, and succeeds even if the target still refuses the rows.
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
    fn a_failure_is_past_once_a_later_process_gets_beyond_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.sink/a.failure");
        let file = || FailureFile::at(path.clone(), None);
        let is_past = || read_at(&path).unwrap().unwrap().recovered_at.is_some();
        assert_eq!(
            file().failed(failure("write")).as_deref(),
            Some("mz-wasm-sink status --failure")
        );
        let mode = path.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        file().succeeded("open");
        file().succeeded("write");
        assert!(!is_past());
        file().committed();
        assert!(is_past());
        file().failed(failure("list"));
        file().committed();
        assert!(!is_past());
        file().succeeded("list");
        assert!(is_past());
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
