//! A private configuration directory with this pod's assignment.
//!
//! Workers read Secrets from it, and notice rotated ones as with any file. Commands that run in the pod,
//! such as `dlq` and `verify`, find their sink in it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempDir};

use crate::assignment::{Assignment, sink_path, tenant_path};
use crate::cluster::Secret;
use crate::documents::SecretKey;

pub struct Mirror {
    directory: TempDir,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Kept for as long as they exist: after a rejected update, workers use the former ones.
    secret_keys: BTreeSet<SecretKey>,
}

impl Mirror {
    /// Creates an empty directory, which is removed when the result is dropped.
    pub fn create() -> io::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("mz-wasm-sink-resources-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;
        for folder in ["tenants", "sinks"] {
            fs::create_dir(directory.path().join(folder))?;
        }
        Ok(Self {
            directory,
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

fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    fs::create_dir_all(folder)?;
    let mut file = NamedTempFile::new_in(folder)?;
    file.write_all(content)?;
    file.persist(path)?;
    Ok(())
}
