//! The place where the processes of a user can be found: a folder with a unix socket for each.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mz_sink_message::Message;

/// A place that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// The system refused.
    #[error("{path} cannot be used: {error}")]
    Io {
        /// The folder or the socket.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// Somebody else could put a socket there.
    #[error("{}", self.message())]
    NotOwn(PathBuf),
    /// Another process listens there.
    #[error("{}", self.message())]
    InUse(PathBuf),
    /// The path has a file of another kind.
    #[error("{}", self.message())]
    NotASocket(PathBuf),
}

impl SocketError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::NotOwn(path) => Message::new(format!(
                "{} must be a directory that is owned by you and accessible only to you",
                path.display()
            ))
            .advise("remove it, or set XDG_RUNTIME_DIR"),
            Self::InUse(path) => {
                Message::new(format!("{} is in use by another process", path.display()))
                    .advise("choose another path")
            }
            Self::NotASocket(path) => Message::new(format!("{} is not a socket", path.display()))
                .advise("choose another path"),
            other => Message::new(other),
        }
    }
}

pub(crate) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> SocketError {
    let path = path.to_owned();
    move |error| SocketError::Io { path, error }
}

/// The folder of the service, as the systemd unit has it.
const OF_SERVICE: &str = "/run/mz-wasm-sink";

/// A socket refuses connections between `bind` and `listen`, so a younger one may belong to a process
/// that is starting.
const MIN_STALE_AGE: Duration = Duration::from_secs(60);

/// The folder in which each process of this user has its socket.
///
/// # Errors
/// When it cannot be made, or others could use it.
pub fn folder() -> Result<PathBuf, SocketError> {
    let user = rustix::process::geteuid().as_raw();
    let variable = |name| std::env::var_os(name).filter(|path| !path.is_empty());
    let path = if variable("RUNTIME_DIRECTORY").is_some_and(|path| path == OF_SERVICE) {
        OF_SERVICE.into()
    } else if let Some(runtime) = variable("XDG_RUNTIME_DIR") {
        PathBuf::from(runtime).join("mz-wasm-sink")
    } else {
        std::env::temp_dir().join(format!("mz-wasm-sink-{user}"))
    };
    match DirBuilder::new().mode(0o700).create(&path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(io_error(&path)(error)),
        _ => {
            // In a folder for everybody, somebody else may have made it, or a link in its place.
            let about = fs::symlink_metadata(&path).map_err(io_error(&path))?;
            let is_own = about.is_dir() && about.uid() == user && about.mode() & 0o077 == 0;
            is_own
                .then(|| path.clone())
                .ok_or(SocketError::NotOwn(path))
        }
    }
}

/// Removes a socket that a process has left when it was killed.
///
/// # Errors
/// When a process listens on it, or it is something else.
pub(crate) fn clear(path: &Path) -> Result<(), SocketError> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error(path)(error)),
        Ok(about) if !std::os::unix::fs::FileTypeExt::is_socket(&about.file_type()) => {
            return Err(SocketError::NotASocket(path.to_owned()));
        }
        Ok(_) => {}
    }
    match UnixStream::connect(path) {
        Ok(_) => Err(SocketError::InUse(path.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).map_err(io_error(path))
        }
        Err(error) => Err(io_error(path)(error)),
    }
}

/// Lets only the owner use a socket.
pub(crate) fn protect(path: &Path) -> Result<(), SocketError> {
    fs::set_permissions(path, Permissions::from_mode(0o600)).map_err(io_error(path))
}

/// The sockets of all running processes that this user may reach. Those that were left by killed ones
/// are removed.
///
/// # Errors
/// When the folder cannot be read.
pub fn sockets() -> Result<Vec<PathBuf>, SocketError> {
    let folder = folder()?;
    let own = fs::read_dir(&folder).map_err(io_error(&folder))?;
    // Only root and the user of the service can read this one.
    let of_service = if folder == Path::new(OF_SERVICE) {
        None
    } else {
        fs::read_dir(OF_SERVICE).ok()
    };
    let entries = own.chain(of_service.into_iter().flatten());
    let paths = entries.flatten().map(|entry| entry.path());
    let mut running: Vec<_> = paths.filter(|path| probe(path)).collect();
    running.sort();
    Ok(running)
}

/// Returns whether a process listens on a socket, and removes one that is stale.
fn probe(path: &Path) -> bool {
    let modified = fs::symlink_metadata(path).and_then(|about| about.modified());
    if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MIN_STALE_AGE)) {
        matches!(clear(path), Err(SocketError::InUse(_)))
    } else {
        UnixStream::connect(path).is_ok()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::net::UnixListener;

    #[test]
    fn only_what_a_killed_process_has_left_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.sock");
        clear(&path).unwrap();
        let listener = UnixListener::bind(&path).unwrap();
        assert!(matches!(clear(&path), Err(SocketError::InUse(_))));
        drop(listener);
        clear(&path).unwrap();
        assert!(!path.exists());
        fs::write(&path, "mine").unwrap();
        assert!(matches!(clear(&path), Err(SocketError::NotASocket(_))));
        assert!(path.exists());
    }

    #[test]
    fn a_listing_keeps_a_socket_that_may_not_be_listening_yet() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.sock");
        let listener = UnixListener::bind(&path).unwrap();
        assert!(probe(&path));
        drop(listener);
        assert!(!probe(&path));
        assert!(path.exists());

        let long_ago = rustix::fs::Timespec::default();
        let times = rustix::fs::Timestamps {
            last_access: long_ago,
            last_modification: long_ago,
        };
        rustix::fs::utimensat(rustix::fs::CWD, &path, &times, rustix::fs::AtFlags::empty())
            .unwrap();
        assert!(!probe(&path));
        assert!(!path.exists());
    }
}
