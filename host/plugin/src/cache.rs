//! Compiled components on disk, so that a restart does not compile again.
//!
//! ```text
//!   <digest of the compiled bytes>-<compiler and settings>.cwasm = an artifact with its seal
//! ```
//!
//! An artifact is machine code. It is run only from a directory and a file that nobody else can
//! write to, and only when its seal is right; anything else is compiled again and written over.
//! The modification time of an entry is the time of its last use.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use mz_sink_files::{Durability, Mode, PARTIAL_PREFIX};
use mz_sink_message::Message;
use wasmtime::component::Component;

use crate::artifact::{Artifact, Origin};
use crate::error::LoadError;

/// The file name suffix of cache entries.
const SUFFIX: &str = ".cwasm";
/// A partial file that is older than this was left by a crash.
const STALE: Duration = Duration::from_secs(60 * 60);

/// A directory of compiled components that only this user can write to.
#[derive(Clone, Debug)]
pub(crate) struct Cache {
    dir: PathBuf,
    /// The maximum total size of the entries, in bytes.
    size: u64,
}

impl Cache {
    /// Creates the directory if it is missing, and checks who can write to it.
    pub(crate) fn open(dir: PathBuf, size: u64) -> Result<Self, LoadError> {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir)
            .map_err(|e| refused(&dir, format!("it cannot be created: {e}")))?;
        check(&dir)?;
        Ok(Self { dir, size })
    }

    fn entry(&self, origin: &Origin) -> PathBuf {
        self.dir.join(format!("{}{SUFFIX}", origin.name()))
    }

    /// The compiled form of the component of this origin, if there is a valid one.
    pub(crate) fn get(&self, engine: &wasmtime::Engine, origin: &Origin) -> Option<Component> {
        let path = self.entry(origin);
        // The permissions of the directory may have changed since the start.
        if let Err(error) = check(&self.dir) {
            tracing::warn!(%error, "the component cache is not used");
            return None;
        }
        // Opening a pipe would block until somebody writes to it.
        std::fs::metadata(&path).ok().filter(Metadata::is_file)?;
        let mut file = File::open(&path).ok()?;
        // This checks the opened file and not the path, which may lead to another file by now.
        let found = file.metadata().ok()?;
        if !is_ours(&found, user()) {
            tracing::warn!(
                path = %path.display(),
                "recompiling a cache entry that another user could have written"
            );
            return None;
        }
        let mut bytes = Vec::new();
        // A longer file cannot be a valid entry, and could fill the memory.
        if found.len() <= self.size {
            file.read_to_end(&mut bytes).ok()?;
        }
        let Some(artifact) = Artifact::of_own_bytes(origin, bytes) else {
            tracing::warn!(path = %path.display(), "recompiling a corrupt cache entry");
            return None;
        };
        // The modification time drives LRU eviction. If it cannot be set, this entry may be evicted
        // too early.
        let _ = file.set_modified(SystemTime::now());
        artifact
            .load(engine)
            .inspect_err(|error| {
                tracing::warn!(path = %path.display(), %error, "recompiling a cache entry");
            })
            .ok()
    }

    /// Stores an artifact. A failure is only logged, because it merely costs a recompilation.
    pub(crate) fn put(&self, origin: &Origin, artifact: &Artifact) {
        let path = self.entry(origin);
        let kept = match artifact.as_bytes().len() as u64 > self.size {
            true => Err(io::Error::other("it is larger than `component.cache_size`")),
            false => self.write(&path, artifact).and_then(|()| self.trim()),
        };
        if let Err(error) = kept {
            tracing::warn!(path = %path.display(), %error, "the compiled component was not cached");
        }
    }

    fn write(&self, path: &Path, artifact: &Artifact) -> io::Result<()> {
        // No fsync is needed: an entry that a crash has damaged fails the seal check.
        mz_sink_files::replace(
            path,
            artifact.as_bytes(),
            Mode::Private,
            Durability::Unsynced,
        )
    }

    /// Removes the least recently used entries until the rest is small enough, and partial files
    /// that a crash has left.
    fn trim(&self) -> io::Result<()> {
        let mut entries = Vec::new();
        for entry in std::fs::read_dir(&self.dir)? {
            let entry = entry?;
            // Another process may have removed the entry.
            let Ok(found) = entry.metadata() else {
                continue;
            };
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let used = found.modified()?;
            if name.ends_with(SUFFIX) {
                entries.push((used, found.len(), entry.path()));
            } else if name.starts_with(PARTIAL_PREFIX)
                && used.elapsed().is_ok_and(|age| age > STALE)
            {
                remove(&entry.path())?;
            }
        }
        entries.sort_by(|(a, ..), (b, ..)| b.cmp(a));
        let mut sum: u64 = 0;
        for (_, size, path) in entries {
            sum = sum.saturating_add(size);
            if sum > self.size {
                remove(&path)?;
            }
        }
        Ok(())
    }
}

/// Removes a file that another process may remove at the same time.
fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the effective user id of this process.
fn user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Whether an entry is a file that `user` alone can write to. `write` creates files with mode 0600.
/// A copy of the cache may have 0644.
fn is_ours(entry: &Metadata, user: u32) -> bool {
    entry.is_file() && entry.uid() == user && matches!(entry.mode() & 0o7777, 0o600 | 0o644)
}

/// Refuses a directory that someone else could put machine code into.
fn check(dir: &Path) -> Result<(), LoadError> {
    let found =
        std::fs::metadata(dir).map_err(|e| refused(dir, format!("cannot check it: {e}")))?;
    if !found.is_dir() {
        return Err(refused(dir, "it is not a directory"));
    }
    let user = user();
    let uid = found.uid();
    if uid != user {
        return Err(refused(
            dir,
            Message::new(format!(
                "it is owned by user {uid}, not by the current user {user}"
            ))
            .advise(format!(
                "run this command as the owner, for example with `sudo -u '#{uid}'`"
            )),
        ));
    }
    if found.mode() & 0o022 != 0 {
        return Err(refused(
            dir,
            Message::new("it is writable by its group or others").advise("run `chmod go-w` on it"),
        ));
    }
    Ok(())
}

fn refused(dir: &Path, reason: impl Into<Message>) -> LoadError {
    LoadError::CacheDirectory {
        path: dir.to_owned(),
        reason: reason.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_of_another_user_and_one_that_is_no_file_are_not_ours() {
        let dir = tempfile::tempdir().expect("a directory");
        let entry = tempfile::NamedTempFile::new_in(dir.path()).expect("a file");
        let found = entry.as_file().metadata().expect("it");
        assert!(is_ours(&found, user()));
        assert!(!is_ours(&found, user() + 1));
        let found = std::fs::metadata(dir.path()).expect("it");
        assert!(!is_ours(&found, user()));
    }
}
