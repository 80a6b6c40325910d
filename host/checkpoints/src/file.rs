//! A checkpoint in a file of its own.
//!
//! | file | what it is |
//! | --- | --- |
//! | `NAME` | the checkpoint |
//! | `NAME.previous` | the one before it, for an operator |
//! | `NAME.new` | the next one, until it is renamed |
//! | `NAME.lock` | is locked during each change, not while a worker runs: a worker that was replaced must find this out from the checkpoint |
//!
//! A change is a rename, so a crash leaves the old checkpoint or the new one.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mz_sink_core::batch::SinkError;
use mz_sink_driver::CheckpointStore;
use mz_sink_message::{Message, setting, text};

use crate::disk::{Disk, SystemDisk};
use crate::failure;
use crate::format::{self, Problem};

/// How long a disk may take for one change. A network disk can stand still for ever.
const PATIENCE: Duration = Duration::from_secs(60);

/// A checkpoint in a file.
#[derive(Clone, Debug)]
pub struct FileCheckpoint<D = SystemDisk> {
    disk: D,
    path: PathBuf,
}

impl FileCheckpoint {
    /// Keeps the checkpoint in the file `path`. Nothing is read or written yet.
    pub fn new(path: PathBuf) -> Self {
        Self::on(SystemDisk, path)
    }

    /// Checks that the file could be written, without a change to it.
    ///
    /// # Errors
    /// When it is a folder, or its folder cannot be written to. The text says what to do.
    pub fn check(&self) -> Result<(), Message> {
        if self.path.exists() && !self.path.is_file() {
            return Err(Message::new("is not a regular file").advise("use a dedicated file"));
        }
        match tempfile::tempfile_in(self.folder()) {
            Ok(_) => Ok(()),
            Err(error) => Err(Message::new(format!(
                "cannot write files in {}: {error}",
                self.folder().display()
            ))
            .advise("create the directory, or check its permissions")),
        }
    }
}

impl<D: Disk> FileCheckpoint<D> {
    /// The same on another disk.
    pub fn on(disk: D, path: PathBuf) -> Self {
        Self { disk, path }
    }

    fn folder(&self) -> &Path {
        let folder = self.path.parent();
        let folder = folder.filter(|folder| *folder != Path::new(""));
        folder.unwrap_or(Path::new("."))
    }

    fn beside(&self, ending: &str) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(ending);
        name.into()
    }

    /// The checkpoint, as a crash of the machine would leave it, too.
    fn durable(&self) -> Result<Option<String>, SinkError> {
        let synced = self.disk.sync_folder(self.folder());
        synced.map_err(|error| self.failed("read", &error))?;
        self.stored()
    }

    fn stored(&self) -> Result<Option<String>, SinkError> {
        let content = self.disk.read(&self.path);
        let content = content.map_err(|error| self.failed("read", &error))?;
        let decoded = content.map(|content| format::decode(&content));
        decoded.transpose().map_err(|problem| {
            let shown = self.path.display();
            let restore = if self.beside(".previous").exists() {
                format!("replace it with {shown}.previous to resend the changes since then, or ")
            } else {
                String::new()
            };
            let remedy = format!(
                "{restore}delete it to start again with a snapshot. If the next start then fails, \
                 follow its advice"
            );
            SinkError::Store(match problem {
                Problem::Foreign => Message::new(format!(
                    "{shown} is not a checkpoint, so no command overwrites it"
                ))
                .advise_with(
                    "name another file in {}. If it was this sink's checkpoint, {}",
                    [setting("checkpoint.store"), text(remedy)],
                ),
                Problem::Newer(format) => Message::new(format!(
                    "{shown} has format {format}, which is newer than this version"
                ))
                .advise("run the version that wrote it, or a newer one"),
                Problem::Damaged => {
                    Message::new(format!("{shown} was edited or is corrupt")).advise(remedy)
                }
            })
        })
    }

    /// Locks the file, if the expected checkpoint is stored.
    fn lock(&self, expected: Option<&str>) -> Result<D::Lock, SinkError> {
        let lock = self.disk.lock(&self.beside(".lock"));
        let lock = lock.map_err(|error| self.failed("locked", &error))?;
        if self.stored()?.as_deref() != expected {
            return Err(SinkError::Conflict(self.durable()?));
        }
        Ok(lock)
    }

    fn prepare_now(&self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        let _lock = self.lock(expected)?;
        let written = self.write(&self.beside(".new"), next);
        written.map_err(|error| self.failed("written", &error))
    }

    fn replace_now(&self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        let _lock = self.lock(expected)?;
        let new = self.beside(".new");
        let changed = self.prepared(&new, next).and_then(|()| match expected {
            Some(expected) => self.keep_previous(expected),
            None => Ok(()),
        });
        changed.map_err(|error| self.failed("written", &error))?;
        let renamed = self.disk.rename(&new, &self.path);
        let durable = renamed.and_then(|()| self.disk.sync_folder(self.folder()));
        durable.map_err(|error| {
            let shown = self.path.display();
            let text = format!("it is unknown whether {shown} was written: {error}");
            SinkError::Unknown(failure(text))
        })
    }

    /// Removes the checkpoint last, so that this can be repeated. The lock stays: another process may
    /// wait for it.
    fn remove_now(&self, expected: &str) -> Result<(), SinkError> {
        let _lock = self.lock(Some(expected))?;
        let files = [
            self.beside(".previous"),
            self.beside(".new"),
            self.path.clone(),
        ];
        let removed = files.iter().try_for_each(|file| self.disk.remove(file));
        let removed = removed.and_then(|()| self.disk.sync_folder(self.folder()));
        removed.map_err(|error| self.failed("removed", &error))
    }

    /// Writes the next checkpoint, unless [`Self::prepare_now`] has done it. Another worker may have
    /// prepared its own since.
    fn prepared(&self, new: &Path, next: &str) -> io::Result<()> {
        let content = self.disk.read(new)?;
        match content.is_some_and(|content| content == format::encode(next).as_bytes()) {
            true => Ok(()),
            false => self.write(new, next),
        }
    }

    fn keep_previous(&self, checkpoint: &str) -> io::Result<()> {
        let previous = self.beside(".previous");
        self.disk.remove(&previous)?;
        // Not every file system has links.
        let linked = self.disk.link(&self.path, &previous);
        linked.or_else(|_| self.write(&previous, checkpoint))
    }

    fn write(&self, path: &Path, checkpoint: &str) -> io::Result<()> {
        self.disk.remove(path)?;
        let mut file = self.disk.create(path)?;
        let content = format::encode(checkpoint);
        self.disk.write(&mut file, content.as_bytes())?;
        self.disk.sync(&file)
    }

    /// Nothing was changed.
    fn failed(&self, what: &str, error: &io::Error) -> SinkError {
        let shown = self.path.display();
        SinkError::Retryable(failure(format!(
            "the checkpoint {shown} cannot be {what}: {error}"
        )))
    }

    /// Runs an operation on a thread that may wait for the disk. If it is given up, it may still be
    /// carried out later.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, SinkError> + Send + 'static,
    ) -> Result<T, SinkError> {
        let store = self.clone();
        let working = tokio::task::spawn_blocking(move || work(&store));
        let given_up = match tokio::time::timeout(PATIENCE, working).await {
            Ok(Ok(result)) => return result,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the disk did not respond within {PATIENCE:?}"),
        };
        let shown = self.path.display();
        Err(SinkError::Unknown(failure(format!("{shown}: {given_up}"))))
    }
}

impl<D: Disk> CheckpointStore for FileCheckpoint<D> {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        self.run(Self::durable).await
    }

    async fn prepare(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        let expected = expected.map(str::to_owned);
        let next = next.to_owned();
        self.run(move |store| store.prepare_now(expected.as_deref(), &next))
            .await
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        let expected = expected.map(str::to_owned);
        let next = next.to_owned();
        self.run(move |store| store.replace_now(expected.as_deref(), &next))
            .await
    }

    async fn remove(&mut self, expected: &str) -> Result<(), SinkError> {
        let expected = expected.to_owned();
        self.run(move |store| store.remove_now(&expected)).await
    }
}
