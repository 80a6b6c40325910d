//! A ledger in a SQLite database of its own.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mz_sink_driver::ledger::{LedgerStore, StoreError, StoreFuture, StoredManifest, Update};
use mz_sink_message::{Message, setting};
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension as _, TransactionBehavior};

use super::signed;

/// `mzwl`, which marks the file as a ledger.
const APPLICATION_ID: u32 = 0x6d7a_776c;

/// Pages are read once and in order, so a cache would not help. On macOS, only `fullfsync` flushes the
/// drive's cache, as the standard library does for a checkpoint file.
const SETTINGS: &str =
    "PRAGMA cache_size = -256; PRAGMA journal_size_limit = 4194304; PRAGMA fullfsync = ON";

const CREATE: &str = "CREATE TABLE IF NOT EXISTS manifest (version TEXT NOT NULL, json TEXT NOT NULL); \
    CREATE TABLE IF NOT EXISTS pages (id INTEGER PRIMARY KEY, page BLOB NOT NULL)";

/// How long to wait for another worker's update.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error("it is another program's database")]
    Foreign,
}

#[derive(Debug)]
struct Database {
    path: PathBuf,
    /// With the inode that it has opened.
    open: Option<(Connection, u64)>,
}

impl Database {
    fn new(path: PathBuf) -> Self {
        Self { path, open: None }
    }

    fn folder(&self) -> io::Result<&Path> {
        let parent = self
            .path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        let folder = parent.unwrap_or(Path::new("."));
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)?;
        Ok(folder)
    }

    /// Follows the path, because updates to a deleted file would be lost without an error.
    fn connection(&mut self) -> Result<Option<&mut Connection>, Error> {
        let inode = match fs::metadata(&self.path) {
            Ok(metadata) => metadata.ino(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.open = None;
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        };
        if self.open.as_ref().is_none_or(|(_, open)| *open != inode) {
            self.open = None;
            let connection =
                Connection::open_with_flags(&self.path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
            connection.busy_timeout(BUSY_TIMEOUT)?;
            let query = "SELECT application_id, EXISTS (SELECT 1 FROM sqlite_schema) FROM pragma_application_id";
            let (id, is_used): (u32, bool) =
                connection.query_row(query, [], |row| row.try_into())?;
            if id != APPLICATION_ID && is_used {
                return Err(Error::Foreign);
            }
            if !is_used {
                connection.execute_batch(&format!(
                    "PRAGMA journal_mode = WAL; BEGIN IMMEDIATE; \
                     PRAGMA application_id = {APPLICATION_ID}; {CREATE}; COMMIT"
                ))?;
            }
            connection.execute_batch(SETTINGS)?;
            self.open = Some((connection, inode));
        }
        Ok(self.open.as_mut().map(|(connection, _)| connection))
    }

    fn create(&self) -> io::Result<()> {
        let folder = self.folder()?;
        // Keys are row values.
        match OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&self.path)
        {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => fs::File::open(folder)?.sync_all(),
        }
    }

    fn load(&mut self) -> Result<Option<StoredManifest>, Error> {
        let Some(connection) = self.connection()? else {
            return Ok(None);
        };
        let manifest = connection.query_row("SELECT version, json FROM manifest", [], |row| {
            let (version, json) = row.try_into()?;
            Ok(StoredManifest { version, json })
        });
        Ok(manifest.optional()?)
    }

    fn commit(&mut self, update: &Update) -> Result<bool, Error> {
        if update.expected.is_none() {
            self.create()?;
        }
        let Some(connection) = self.connection()? else {
            return Ok(false);
        };
        let level = if update.is_durable { "FULL" } else { "NORMAL" };
        connection.pragma_update(None, "synchronous", level)?;
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let StoredManifest { version, json } = &update.manifest;
        let sql = match update.expected {
            Some(_) => "UPDATE manifest SET version = ?1, json = ?2 WHERE version = ?3",
            None => "INSERT INTO manifest SELECT ?1, ?2 WHERE (SELECT version FROM manifest) IS ?3",
        };
        if transaction.execute(sql, (version, json, &update.expected))? == 0 {
            return Ok(false);
        }
        for ids in &update.delete {
            let sql = "DELETE FROM pages WHERE id >= ?1 AND id < ?2";
            transaction.execute(sql, (signed(ids.start), signed(ids.end)))?;
        }
        for (id, page) in &update.pages {
            transaction.execute("REPLACE INTO pages VALUES (?1, ?2)", (signed(*id), page))?;
        }
        transaction.commit()?;
        Ok(true)
    }

    /// Replaces `target` atomically, even while a worker writes to this ledger.
    fn copy_to(&mut self, target: &mut Self) -> Result<(), Error> {
        let Some(connection) = self.connection()? else {
            return Ok(());
        };
        let copy = tempfile::NamedTempFile::new_in(target.folder()?)?;
        connection.execute("VACUUM INTO ?1", [copy.path().to_string_lossy()])?;
        Connection::open(copy.path())?.execute_batch("PRAGMA journal_mode = WAL")?;
        copy.as_file().sync_all()?;
        target.remove()?;
        copy.persist(&target.path).map_err(io::Error::from)?;
        Ok(fs::File::open(target.folder()?)?.sync_all()?)
    }

    /// A file that cannot be recognised as a ledger is only renamed.
    fn remove(&mut self) -> Result<(), Error> {
        let is_recognised = match self.connection() {
            Err(Error::Foreign) => return Err(Error::Foreign),
            opened => opened.is_ok(),
        };
        self.open = None;
        let beside = |suffix: &str| {
            let mut name = self.path.clone().into_os_string();
            name.push(suffix);
            PathBuf::from(name)
        };
        if !is_recognised {
            fs::rename(&self.path, beside(".damaged"))?;
        }
        for suffix in ["", "-wal", "-shm"] {
            match fs::remove_file(beside(suffix)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    fn explain(&self, error: &Error) -> StoreError {
        let path = self.path.display();
        let code = match error {
            Error::Sqlite(error) => error.sqlite_error_code(),
            Error::Io(_) | Error::Foreign => None,
        };
        match code {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => StoreError::Corrupt,
            Some(ErrorCode::DatabaseBusy | ErrorCode::FileLockingProtocolFailed) => {
                StoreError::Transient(
                    format!("another process has locked the ledger {path}").into(),
                )
            }
            _ => StoreError::Unusable(
                Message::new(format!("the ledger {path} cannot be used: {error}")).advise_with(
                    "make its directory writable and check its free space, or set {} to another \
                     file",
                    [setting("ledger.store")],
                ),
            ),
        }
    }
}

/// The ledger of one sink in a file. Clones share it.
#[derive(Clone, Debug)]
pub struct FileLedger {
    database: Arc<Mutex<Database>>,
}

impl FileLedger {
    /// Uses the file at `path`, which the first commit creates.
    pub fn new(path: PathBuf) -> Self {
        Self {
            database: Arc::new(Mutex::new(Database::new(path))),
        }
    }

    /// Returns this ledger if it uses the file at `path`, and otherwise one that does. Opening and closing
    /// a database creates and deletes two more files. Blocks during an operation.
    #[must_use]
    pub fn or_at(&self, path: &Path) -> Self {
        let database = self.database.lock().unwrap_or_else(PoisonError::into_inner);
        if database.path == path {
            self.clone()
        } else {
            Self::new(path.into())
        }
    }

    /// Continues with another file. Blocks during an operation.
    pub fn set_path(&self, path: &Path) {
        let mut database = self.database.lock().unwrap_or_else(PoisonError::into_inner);
        if database.path != path {
            *database = Database::new(path.into());
        }
    }

    /// Copies the ledger to `path`, unless it is missing or corrupt. Blocks.
    ///
    /// # Errors
    /// Returns an error if the copy cannot be written.
    pub fn copy_to(&self, path: &Path) -> Result<(), StoreError> {
        let mut database = self.database.lock().unwrap_or_else(PoisonError::into_inner);
        let mut target = Database::new(path.into());
        match database
            .copy_to(&mut target)
            .map_err(|error| target.explain(&error))
        {
            Err(StoreError::Corrupt) => Ok(()),
            copied => copied,
        }
    }

    fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&mut Database) -> Result<T, Error> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let database = self.database.clone();
        Box::pin(async move {
            let done = tokio::task::spawn_blocking(move || {
                let mut database = database.lock().unwrap_or_else(PoisonError::into_inner);
                operation(&mut database).map_err(|error| database.explain(&error))
            });
            let cancelled = |_| StoreError::Transient("a ledger operation was cancelled".into());
            done.await.map_err(cancelled)?
        })
    }
}

impl LedgerStore for FileLedger {
    fn load(&mut self) -> StoreFuture<'_, Option<StoredManifest>> {
        self.run(|database| {
            let manifest = database.load()?;
            if manifest.is_none() {
                // A folder that cannot be written is reported before any rows are read.
                let nearest = database.path.ancestors().skip(1).find(|path| path.exists());
                tempfile::tempfile_in(nearest.unwrap_or(Path::new(".")))?;
            }
            Ok(manifest)
        })
    }

    fn page(&mut self, id: u64) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.run(move |database| {
            let Some(connection) = database.connection()? else {
                return Ok(None);
            };
            let sql = "SELECT page FROM pages WHERE id = ?1";
            Ok(connection
                .query_row(sql, [signed(id)], |row| row.get(0))
                .optional()?)
        })
    }

    fn commit(&mut self, update: Update) -> StoreFuture<'_, bool> {
        self.run(move |database| database.commit(&update))
    }

    fn remove(&mut self) -> StoreFuture<'_, ()> {
        self.run(Database::remove)
    }
}
