//! The files of one deployed sink.
//!
//! | file | content |
//! | --- | --- |
//! | `NAME.toml` | the current version |
//! | `NAME.toml.previous` | the version that the last deployment replaced |
//! | `NAME.toml.pending` | a copy of the current version, made before a deployment switches it |
//! | `NAME.DIGEST.wasm` | the uploaded component of one of them |
//!
//! A pending version that differs from the current one was replaced, and so becomes the previous one.
//! [`SinkFiles::settle`] applies that rule after every deployment, and before the next in case of a
//! crash.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use mz_sink_admin::Problem;
use mz_sink_config::input;
use mz_sink_config::tenants::SinkName;
use mz_sink_files::{Durability, Mode};
use mz_sink_message::Message;
use sha2::{Digest, Sha256};

#[derive(Clone)]
pub(super) struct SinkFiles {
    directory: PathBuf,
    folder: PathBuf,
    name: SinkName,
}

impl SinkFiles {
    /// `name` must be valid.
    pub(super) fn new(directory: &Path, name: &SinkName) -> Result<Self, Problem> {
        let files = Self {
            directory: directory.to_owned(),
            folder: directory.join("sinks").join(&name.tenant),
            name: name.clone(),
        };
        // A link could lead out of the directory, or belong to a ConfigMap.
        let paths = [files.config(), files.previous(), files.pending()];
        if files.folder.is_symlink() || paths.iter().any(|path| path.is_symlink()) {
            let text = "the sink's file or directory is a symbolic link, so only the operator can change \
                 it";
            return Err(Problem::conflict("not-writable", text));
        }
        if files.has_other_spelling() {
            let text = Message::new(
                "another sink's name differs only in case, which this file system ignores",
            )
            .advise("use that spelling or another name");
            return Err(Problem::conflict("not-writable", text));
        }
        Ok(files)
    }

    /// Whether the path of the configuration opens a file with another name, as it can on macOS.
    fn has_other_spelling(&self) -> bool {
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let own = format!("{}.toml", self.name.sink);
        let names = entries.map(|entry| entry.file_name());
        let similar: Vec<_> = names
            .filter(|name| name.eq_ignore_ascii_case(&own))
            .collect();
        matches!(&similar[..], [only] if *only != *own) && self.exists()
    }

    fn config(&self) -> PathBuf {
        self.folder.join(format!("{}.toml", self.name.sink))
    }

    fn previous(&self) -> PathBuf {
        self.config().with_extension("toml.previous")
    }

    fn pending(&self) -> PathBuf {
        self.config().with_extension("toml.pending")
    }

    pub(super) fn exists(&self) -> bool {
        self.config().exists()
    }

    pub(super) fn relative<'a>(&self, path: &'a Path) -> &'a Path {
        path.strip_prefix(&self.folder).unwrap_or(path)
    }

    /// The current configuration, if there is one.
    pub(super) async fn read(&self) -> Result<Option<String>, Problem> {
        let path = self.config();
        blocking(move || read_optional(&path)).await
    }

    /// The previous configuration, if there is one. Call [`Self::settle`] first.
    pub(super) async fn read_previous(&self) -> Result<Option<String>, Problem> {
        let path = self.previous();
        blocking(move || read_optional(&path)).await
    }

    /// Saves the configuration that is about to be replaced.
    pub(super) async fn save_pending(&self, text: String) -> Result<(), Problem> {
        let files = self.clone();
        blocking(move || files.persist(&files.pending(), text.as_bytes())).await
    }

    /// Resolves a pending version. A sink that no longer exists loses its previous one.
    pub(super) async fn settle(&self) -> Result<(), Problem> {
        let files = self.clone();
        blocking(move || {
            let current = read_optional(&files.config())?;
            let pending = read_optional(&files.pending())?;
            if current.is_none() {
                remove_optional(&files.previous())?;
            } else if pending.is_some() && pending != current {
                fs::rename(files.pending(), files.previous())?;
                return files.sync();
            }
            remove_optional(&files.pending())
        })
        .await
    }

    /// Atomically replaces or removes the configuration.
    pub(super) async fn write(&self, text: Option<String>) -> Result<(), Problem> {
        let files = self.clone();
        blocking(move || {
            // `apply` takes the same lock.
            let directory = File::open(&files.directory)?;
            directory.lock()?;
            match text {
                Some(text) => files.persist(&files.config(), text.as_bytes()),
                None => fs::remove_file(files.config()).and_then(|()| files.sync()),
            }
        })
        .await
    }

    /// Writes a component that nothing refers to yet, and returns its name.
    pub(super) async fn stage_component(&self, bytes: Vec<u8>) -> Result<PathBuf, Problem> {
        let files = self.clone();
        blocking(move || {
            let name = format!(
                "{}.{}.wasm",
                files.name.sink,
                hex::encode(Sha256::digest(&bytes))
            );
            let path = files.folder.join(&name);
            // Rewriting an identical component would restart the sink.
            if !fs::read(&path).is_ok_and(|present| present == bytes) {
                files.persist(&path, &bytes)?;
            }
            Ok(name.into())
        })
        .await
    }

    /// Settles the versions, and deletes the uploaded components that neither names, also those that
    /// a crash left. The next deployment retries after a failure.
    pub(super) async fn clean_up(&self) {
        let files = self.clone();
        let removed = async {
            self.settle().await?;
            blocking(move || files.remove_unused_components()).await
        };
        if let Err(problem) = removed.await {
            tracing::warn!("an unused version was not deleted: {}", problem.detail);
        }
    }

    fn remove_unused_components(&self) -> io::Result<()> {
        let mut versions = Vec::new();
        for path in [self.config(), self.previous()] {
            versions.extend(read_optional(&path)?);
        }
        for entry in fs::read_dir(&self.folder).into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // Searching instead of parsing also keeps the component of a file with an error.
            if self.is_upload(&name) && !versions.iter().any(|text| text.contains(&name)) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn is_upload(&self, file: &str) -> bool {
        let digest = file
            .strip_prefix(&self.name.sink)
            .and_then(|rest| rest.strip_prefix('.'));
        let digest = digest.and_then(|digest| digest.strip_suffix(".wasm"));
        digest.is_some_and(|digest| {
            digest.len() == 64 && digest.bytes().all(|b| b.is_ascii_hexdigit())
        })
    }

    fn persist(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        mz_sink_files::replace(path, bytes, Mode::Default, Durability::Synced)
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.folder)?.sync_all()
    }
}

fn read_optional(path: &Path) -> io::Result<Option<String>> {
    match input::read_text(path, input::MAX_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

pub(crate) fn remove_optional(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Problem> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|error| {
            let advice = match error.kind() {
                io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                    "the operator must give `serve` write access to the `sinks` directory"
                }
                _ => "contact the operator",
            };
            let text = Message::new(format!(
                "the sink's files cannot be changed: {}",
                error.kind()
            ))
            .advise(advice);
            Problem::conflict("not-writable", text)
        })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_name_in_another_case_never_reaches_the_files_of_a_sink() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().join("sinks/acme");
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("orders.toml"), "").unwrap();
        let exists = |sink: &str| {
            let name = SinkName {
                tenant: "acme".into(),
                sink: sink.into(),
            };
            Some(SinkFiles::new(directory.path(), &name).ok()?.exists())
        };
        assert_eq!(exists("orders"), Some(true));
        let ignores_case = folder.join("Orders.toml").exists();
        assert_eq!(exists("Orders"), (!ignores_case).then_some(false));
    }

    /// Each row is a state in which a deployment of `v3` over `v2`, or a removal, can crash.
    #[tokio::test]
    async fn a_crash_at_any_step_keeps_the_right_previous_version() {
        for (step, current, pending, expected) in [
            ("staged", Some(2), None, Some(1)),
            ("saved, or restored", Some(2), Some(2), Some(1)),
            ("switched", Some(3), Some(2), Some(2)),
            ("switched by a rollback", Some(1), Some(2), Some(2)),
            ("removed", None, Some(2), None),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let name = SinkName {
                tenant: "acme".into(),
                sink: "a".into(),
            };
            let files = SinkFiles::new(directory.path(), &name).unwrap();
            let mut components = Vec::new();
            for version in 0..=3 {
                components.push(files.stage_component(vec![version]).await.unwrap());
            }
            let text = |version: usize| format!("component.file = {:?}", components[version]);
            for (path, version) in [
                (files.config(), current),
                (files.pending(), pending),
                (files.previous(), Some(1)),
            ] {
                if let Some(version) = version {
                    fs::write(path, text(version)).unwrap();
                }
            }
            files.clean_up().await;
            let previous = files.read_previous().await.unwrap();
            assert_eq!(previous, expected.map(text), "{step}");
            assert!(!files.pending().exists(), "{step}");
            for (version, component) in components.iter().enumerate() {
                let is_used = [current, expected].contains(&Some(version));
                assert_eq!(files.folder.join(component).exists(), is_used, "{step}");
            }
        }
    }
}
