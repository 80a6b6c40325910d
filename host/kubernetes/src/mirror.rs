//! A private configuration directory with this pod's assignment.
//!
//! Workers read Secrets from it, and notice rotated ones as with any file. Commands that run in the pod,
//! such as `dlq` and `verify`, find their sink in it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use mz_sink_files::{Durability, Mode};
use tempfile::TempDir;

use crate::assignment::{Assignment, sink_path, tenant_path};
use crate::cluster::Secret;
use crate::documents::SecretKey;

const PREFIX: &str = "mz-wasm-sink-resources-";

/// A file that is locked for as long as the mirror's process lives.
const LOCK: &str = "lock";

pub struct Mirror {
    directory: TempDir,
    _lock: File,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Kept for as long as they exist: after a rejected update, workers use the former ones.
    secret_keys: BTreeSet<SecretKey>,
}

impl Mirror {
    /// Creates an empty directory in `parent`, which is removed when the result is dropped. Also
    /// removes the directories of killed processes, because they contain Secrets.
    pub fn create(parent: &Path) -> io::Result<Self> {
        let entries = fs::read_dir(parent)?.flatten();
        let mirrors =
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
        for path in mirrors
            .map(|entry| entry.path())
            .filter(|path| is_abandoned(path))
        {
            if let Err(error) = fs::remove_dir_all(&path) {
                tracing::warn!("cannot remove {}: {error}", path.display());
            }
        }
        let directory = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let lock = File::create(directory.path().join(LOCK))?;
        lock.lock()?;
        for folder in ["tenants", "sinks"] {
            fs::create_dir(directory.path().join(folder))?;
        }
        Ok(Self {
            directory,
            _lock: lock,
            files: BTreeMap::new(),
            secret_keys: BTreeSet::new(),
        })
    }

    pub fn root(&self) -> &Path {
        self.directory.path()
    }

    /// Writes and removes the files that differ. After an error, the next call continues.
    pub fn update(
        &mut self,
        assignment: &Assignment,
        secret_keys: BTreeSet<SecretKey>,
        secrets: &BTreeMap<String, Secret>,
    ) -> io::Result<()> {
        let root = self.directory.path();
        let folder = |path: &Path| toml::Value::from(&*path.to_string_lossy());
        let serve = format!(
            "state_dir = {}\ncache_dir = {}\ncache_size = \"{}B\"\n",
            folder(&assignment.serve.state_dir),
            folder(&assignment.serve.cache_dir),
            assignment.serve.cache_size,
        );
        // `None` keeps the last document that could be written.
        let mut wanted = BTreeMap::from([(root.join("serve.toml"), Some(serve.as_bytes()))]);
        for (name, tenant) in &assignment.tenants {
            let document = tenant.document.as_ref().ok();
            wanted.insert(tenant_path(root, name), document.map(String::as_bytes));
        }
        for (name, sink) in &assignment.sinks {
            let document = sink.document.as_ref().ok();
            wanted.insert(sink_path(root, name), document.map(String::as_bytes));
        }
        self.secret_keys.extend(secret_keys);
        self.secret_keys.retain(|key| key.value(secrets).is_some());
        let keys = self.secret_keys.iter();
        wanted.extend(keys.map(|key| (key.path(root), key.value(secrets))));

        // One file that cannot be written must not hold up the others.
        let mut outcome = Ok(());
        self.files.retain(|path, _| {
            wanted.contains_key(path)
                || fs::remove_file(path).is_err_and(|error| error.kind() != io::ErrorKind::NotFound)
        });
        for (path, content) in wanted {
            if let Some(content) = content
                && self.files.get(&path).is_none_or(|old| old != content)
            {
                match write_atomically(&path, content) {
                    Ok(()) => drop(self.files.insert(path, content.to_vec())),
                    // Validation rejects such a name, and says so in the status.
                    Err(error) if error.kind() == io::ErrorKind::InvalidFilename => {}
                    Err(error) => outcome = Err(error),
                }
            }
        }
        outcome
    }
}

/// A mirror is locked before it gets its folders, so one with folders and a free lock has no process.
fn is_abandoned(mirror: &Path) -> bool {
    mirror.join("sinks").is_dir()
        && File::open(mirror.join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok())
}

fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    mz_sink_files::replace(path, content, Mode::Private, Durability::Unsynced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_mirror_of_a_killed_process_is_removed() -> io::Result<()> {
        let parent = tempfile::tempdir()?;
        let running = Mirror::create(parent.path())?;
        let [killed, unknown] =
            ["killed", "unknown"].map(|name| parent.path().join(PREFIX.to_owned() + name));
        fs::create_dir_all(killed.join("sinks"))?;
        fs::write(killed.join(LOCK), "")?;
        fs::create_dir_all(unknown.join("sinks"))?;
        let _next = Mirror::create(parent.path())?;
        assert!(running.root().exists() && unknown.exists() && !killed.exists());
        Ok(())
    }
}
