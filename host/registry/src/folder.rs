//! What was fetched before, so that a restart needs no registry.
//!
//! ```text
//!   sha256-<digest>.json            a manifest
//!   sha256-<digest>.sigstore.json   the signatures of that manifest that were accepted last
//!   sha256-<digest>.wasm            a component
//! ```
//!
//! Manifests and components are compared with their digests whenever they are used, and signatures
//! with the key. So a damaged file is only fetched again. The modification time of a file is the time
//! of its last use.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;

use crate::error::FetchError;

/// How the names of files begin while they are written.
const PARTIAL: &str = ".partial-";
/// A partial file that is older than this was left by a crash.
const STALE: Duration = Duration::from_secs(60 * 60);

/// Files of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Manifest,
    Signature,
    Component,
}

impl Kind {
    fn suffix(self) -> &'static str {
        match self {
            Self::Manifest => ".json",
            Self::Signature => ".sigstore.json",
            Self::Component => ".wasm",
        }
    }
}

/// The folder with everything that was fetched.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    path: PathBuf,
    /// Bytes of all files together, at most.
    size: u64,
}

/// A file that is being written.
pub(crate) struct Partial {
    file: NamedTempFile,
    digest: Sha256,
    pub written: u64,
}

impl Folder {
    /// The folder is created when something is written.
    pub fn new(path: PathBuf, size: u64) -> Self {
        Self { path, size }
    }

    /// The path of a file. `digest` begins with `sha256:`.
    pub fn file(&self, kind: Kind, digest: &str) -> PathBuf {
        let name = digest.replacen(':', "-", 1);
        self.path.join(format!("{name}{}", kind.suffix()))
    }

    /// Reads a short file, if there is one.
    pub fn read(&self, kind: Kind, digest: &str, limit: u64) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let file = open(&self.file(kind, digest))?;
        file.take(limit.saturating_add(1))
            .read_to_end(&mut bytes)
            .ok()?;
        (bytes.len() as u64 <= limit).then_some(bytes)
    }

    /// The path of a component, if it is there and has this digest and size.
    pub fn component(&self, digest: &str, size: u64) -> Option<PathBuf> {
        let path = self.file(Kind::Component, digest);
        let mut file = open(&path)?;
        // A file of another size is damaged, and could be very long.
        if file.metadata().ok()?.len() != size {
            return None;
        }
        let mut hasher = Sha256::new();
        let mut part = vec![0; 1 << 16];
        loop {
            match file.read(&mut part).ok()? {
                0 => return (text(hasher) == digest).then_some(path),
                length => hasher.update(&part[..length]),
            }
        }
    }

    /// Writes a short file.
    pub fn write(&self, kind: Kind, digest: &str, bytes: &[u8]) -> Result<(), FetchError> {
        let mut partial = self.begin()?;
        partial.push(bytes).map_err(|source| self.failed(source))?;
        self.keep(kind, digest, partial).map(drop)
    }

    /// Begins a file. It goes away if it is not kept.
    pub fn begin(&self) -> Result<Partial, FetchError> {
        let created = fs::create_dir_all(&self.path).and_then(|()| {
            tempfile::Builder::new()
                .prefix(PARTIAL)
                .tempfile_in(&self.path)
        });
        Ok(Partial {
            file: created.map_err(|source| self.failed(source))?,
            digest: Sha256::new(),
            written: 0,
        })
    }

    /// Gives a complete file its name.
    pub fn keep(&self, kind: Kind, digest: &str, file: Partial) -> Result<PathBuf, FetchError> {
        let path = self.file(kind, digest);
        // This needs no sync: what a crash has damaged has another digest.
        match file.file.persist(&path) {
            Ok(_) => Ok(path),
            Err(error) => Err(self.failed(error.error)),
        }
    }

    /// Marks files as used now, and removes the least recently used others until the rest is small
    /// enough.
    pub fn used(&self, files: &[PathBuf]) {
        for file in files {
            // If this fails, the file may be removed too early, and is then fetched again.
            let _ = File::open(file).and_then(|file| file.set_modified(SystemTime::now()));
        }
        if let Err(error) = self.trim(files) {
            tracing::warn!(folder = %self.path.display(), %error, "could not remove old components from the cache");
        }
    }

    fn trim(&self, used: &[PathBuf]) -> io::Result<()> {
        let mut others = Vec::new();
        let mut sum: u64 = 0;
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // Another process may have removed it. A folder belongs to a tenant.
            let Some(found) = entry.metadata().ok().filter(Metadata::is_file) else {
                continue;
            };
            let path = entry.path();
            let modified = found.modified()?;
            if entry.file_name().to_string_lossy().starts_with(PARTIAL) {
                if modified.elapsed().is_ok_and(|age| age > STALE) {
                    remove(&path)?;
                }
            } else if used.contains(&path) {
                sum = sum.saturating_add(found.len());
            } else {
                others.push((modified, found.len(), path));
            }
        }
        others.sort_by(|(a, ..), (b, ..)| b.cmp(a));
        for (_, size, path) in others {
            sum = sum.saturating_add(size);
            if sum > self.size {
                remove(&path)?;
            }
        }
        Ok(())
    }

    /// The error for a file that cannot be written.
    pub fn failed(&self, source: io::Error) -> FetchError {
        FetchError::Folder {
            path: self.path.clone(),
            source,
        }
    }
}

impl Partial {
    /// Adds bytes at the end.
    pub fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.digest.update(bytes);
        self.written += bytes.len() as u64;
        self.file.write_all(bytes)
    }

    /// The digest of everything so far.
    pub fn digest(&self) -> String {
        text(self.digest.clone())
    }
}

/// `sha256:` and the SHA-256 of some bytes in hex.
pub(crate) fn digest(bytes: &[u8]) -> String {
    text(Sha256::new_with_prefix(bytes))
}

fn text(hasher: Sha256) -> String {
    format!("sha256:{}", hex::encode(hasher.finalize()))
}

/// Opens a regular file. Opening a pipe would block until somebody writes to it.
fn open(path: &Path) -> Option<File> {
    fs::metadata(path).ok().filter(Metadata::is_file)?;
    File::open(path).ok()
}

/// Removes a file that another process may remove at the same time.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn folder(size: u64) -> (tempfile::TempDir, Folder) {
        let parent = tempfile::tempdir().unwrap();
        let folder = Folder::new(parent.path().join("a/b"), size);
        (parent, folder)
    }

    #[test]
    fn a_component_is_used_only_with_its_own_digest_and_size() {
        let (_parent, folder) = folder(1000);
        let named = digest(b"component");
        assert_eq!(folder.component(&named, 9), None);
        folder.write(Kind::Component, &named, b"component").unwrap();
        let path = folder.component(&named, 9).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"component");
        assert_eq!(folder.component(&named, 8), None);
        fs::write(&path, b"componenT").unwrap();
        assert_eq!(folder.component(&named, 9), None);
    }

    #[test]
    fn the_least_recently_used_files_go_first_and_those_in_use_stay() {
        let (_parent, folder) = folder(10);
        let write = |name: &str, age: u64| {
            folder.write(Kind::Manifest, name, b"12345").unwrap();
            let path = folder.file(Kind::Manifest, name);
            let then = SystemTime::now() - Duration::from_secs(age);
            File::open(&path).unwrap().set_modified(then).unwrap();
            path
        };
        let old = write("old", 20);
        let new = write("new", 10);
        let used = write("used", 30);
        folder.used(std::slice::from_ref(&used));
        assert_eq!(
            [&old, &new, &used].map(|path| path.exists()),
            [false, true, true]
        );
        // One that is larger than everything together is kept as long as it is used.
        let small = Folder { size: 1, ..folder };
        small.used(std::slice::from_ref(&used));
        assert!(used.exists() && !new.exists());
    }
}
