//! The files of one deployed sink: `NAME.toml`, and `NAME.DIGEST.wasm` beside it.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use mz_sink_admin::Problem;
use mz_sink_config::tenants::{Proposal, SinkName};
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
        if files.folder.is_symlink() || files.config().is_symlink() {
            let text = "the sink's file or directory is a symbolic link, so only the operator can change \
                 it";
            return Err(Problem::conflict("not-writable", text));
        }
        Ok(files)
    }

    fn config(&self) -> PathBuf {
        self.folder.join(format!("{}.toml", self.name.sink))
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
        blocking(move || match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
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

    /// Deletes the uploaded components that the configuration does not name, also those that a crash left.
    pub(super) async fn remove_unused_components(&self) {
        let (files, Ok(config)) = (self.clone(), self.read().await) else {
            return;
        };
        let config = config.map(|text| Proposal::new(&self.directory, &self.name, &text));
        // An invalid file may still be corrected.
        let Ok(config) = config.transpose() else {
            return;
        };
        let removed = blocking(move || {
            let used = config.as_ref().and_then(Proposal::component_file);
            for entry in fs::read_dir(&files.folder).into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if files.is_upload(&name) && used != Some(&name) {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        });
        if let Err(problem) = removed.await {
            tracing::warn!("an unused component was not deleted: {}", problem.detail);
        }
    }

    fn is_upload(&self, file: &str) -> bool {
        let digest = file
            .strip_prefix(&self.name.sink)
            .and_then(|it| it.strip_prefix('.'));
        let digest = digest.and_then(|it| it.strip_suffix(".wasm"));
        digest.is_some_and(|it| it.len() == 64 && it.bytes().all(|b| b.is_ascii_hexdigit()))
    }

    fn persist(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        // The umask applies, as for any other file.
        let mut builder = tempfile::Builder::new();
        let builder = builder.permissions(Permissions::from_mode(0o666));
        let mut file = builder.tempfile_in(&self.folder)?;
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.folder)?.sync_all()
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
            let text = format!(
                "the sink's files cannot be changed: {}; {advice}",
                error.kind()
            );
            Problem::conflict("not-writable", text)
        })
}
