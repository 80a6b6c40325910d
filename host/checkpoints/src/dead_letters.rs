//! Dead letters in a PostgreSQL table that any number of sinks and processes share.
//!
//! A row holds one line of the dead-letter file, so both stores have the same format. Workers delete only
//! superseded or resolved rows, and commands only rows that they have read, so neither locks out the other.

mod writer;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use mz_sink_connect::{ConnectSource, Connected, READ_ONLY, SessionInfo, connect};
use mz_sink_core::dead_letter::index::Index;
use mz_sink_core::dead_letter::{self, Entry, KEY_VIOLATION, ReadError, WITHHELD};
use mz_sink_core::server_error::ServerError;
use mz_sink_driver::new_index;
use mz_sink_message::{Message, quoted_setting, text};
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use crate::connection::read_only_server;
use crate::session::Session;
pub use writer::TableDeadLetters;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS mz_wasm_sink_dead_letters (sink_id text, id text, \
    position bigint GENERATED ALWAYS AS IDENTITY, letter text NOT NULL, PRIMARY KEY (sink_id, id))";

/// The rows must be durable before the sink commits past them, whatever the server's default is.
const INSERT: &str = "INSERT INTO mz_wasm_sink_dead_letters (sink_id, id, letter) \
    SELECT $1, id, letter FROM set_config('synchronous_commit', 'on', true), \
        unnest(string_to_array($2, ' '), string_to_array($3, chr(10))) AS letters (id, letter) \
    ON CONFLICT DO NOTHING RETURNING id";

/// The rows after the id `$2`, up to about 4 MB. Only the primary key has an index, so the order is not
/// that of their positions.
const READ_PAGE: &str = "SELECT id, position, letter FROM ( \
        SELECT *, sum(octet_length(letter)) OVER (ORDER BY id) - octet_length(letter) AS earlier_bytes \
        FROM (SELECT id, position, letter FROM mz_wasm_sink_dead_letters \
            WHERE sink_id = $1 AND id > $2 ORDER BY id LIMIT 2000) AS candidates) AS page \
    WHERE earlier_bytes < 4000000 ORDER BY id";

/// Uses the primary key for each id, whatever the statistics say.
const READ_IDS: &str = "SELECT letter FROM unnest(string_to_array($2, ' ')) AS wanted (id), \
    LATERAL (SELECT letter FROM mz_wasm_sink_dead_letters \
        WHERE sink_id = $1 AND id = wanted.id OFFSET 0) AS letters";

const RANK: &str =
    "SELECT count(*) FROM mz_wasm_sink_dead_letters WHERE sink_id = $1 AND position <= $2::bigint";

/// Changes with every write to the table, a few seconds later at most. It has no row if the server
/// keeps no such statistics.
const WRITE_COUNT: &str = "SELECT n_tup_ins + n_tup_upd + n_tup_del + pg_relation_filenode(relid)::bigint \
    FROM pg_catalog.pg_stat_all_tables WHERE relid = to_regclass('mz_wasm_sink_dead_letters') \
        AND pg_relation_filenode(relid) IS NOT NULL AND $1 IS NOT NULL \
        AND current_setting('track_counts')::bool AND NOT pg_is_in_recovery()";

const SEARCH: &str = "SELECT letter FROM mz_wasm_sink_dead_letters \
    WHERE sink_id = $1 AND strpos(letter, $2) > 0 AND strpos(letter, $3) = 0";

const DELETE: &str = "DELETE FROM mz_wasm_sink_dead_letters \
    WHERE sink_id = $1 AND id = ANY (string_to_array($2, ' '))";

/// The lock ends with the session, which is idle during a replay.
const LOCK: &str = "SELECT CASE WHEN current_setting('idle_session_timeout', true) <> '0' \
        THEN set_config('idle_session_timeout', '0', false) END \
    WHERE pg_try_advisory_lock(hashtextextended('mz_wasm_sink_dead_letters ' || $1, 0))";

/// Sinks with one id can share a database. The first to start gets the rows with that id alone.
const CREATE_OWNERS: &str = "CREATE TABLE IF NOT EXISTS mz_wasm_sink_dead_letter_owners \
    (sink_id text PRIMARY KEY, stamp text NOT NULL)";

const READ_STAMP: &str = "SELECT stamp FROM mz_wasm_sink_dead_letter_owners WHERE sink_id = $1";

const WRITE_STAMP: &str = "INSERT INTO mz_wasm_sink_dead_letter_owners VALUES ($1, $2) \
    ON CONFLICT (sink_id) DO UPDATE SET stamp = $2 WHERE mz_wasm_sink_dead_letter_owners.stamp = $3";

const DELETE_STAMP: &str = "DELETE FROM mz_wasm_sink_dead_letter_owners WHERE sink_id = $1";

/// Adds the rows of another key, and returns the ids that only this key has.
const COPY: &str = "WITH copied AS (INSERT INTO mz_wasm_sink_dead_letters (sink_id, id, letter) \
        SELECT $1, id, letter FROM mz_wasm_sink_dead_letters WHERE sink_id = $2 \
        ORDER BY position ON CONFLICT DO NOTHING) \
    SELECT id FROM mz_wasm_sink_dead_letters WHERE sink_id = $1 \
    EXCEPT SELECT id FROM mz_wasm_sink_dead_letters WHERE sink_id = $2";

const SET_ASIDE: &str = "WITH replaced AS (DELETE FROM mz_wasm_sink_dead_letters \
        WHERE sink_id = $1 AND id = ANY (string_to_array($2, ' ')) RETURNING *) \
    INSERT INTO mz_wasm_sink_dead_letters (sink_id, id, letter) \
    SELECT $1 || '@replaced', id, letter FROM replaced ORDER BY position ON CONFLICT DO NOTHING";

const MOVE: &str = "WITH moved AS (DELETE FROM mz_wasm_sink_dead_letters \
        WHERE sink_id = $1 RETURNING *) \
    INSERT INTO mz_wasm_sink_dead_letters (sink_id, id, letter) \
    SELECT $2, id, letter FROM moved ORDER BY position ON CONFLICT DO NOTHING";

const OTHER_KEYS: &str = "SELECT sink_id, count(*) FROM mz_wasm_sink_dead_letters other \
    WHERE split_part(sink_id, '@', 1) = split_part($1, '@', 1) AND NOT EXISTS \
        (SELECT FROM mz_wasm_sink_dead_letters WHERE sink_id = $1 AND id = other.id) \
    GROUP BY sink_id ORDER BY sink_id";

const UNDEFINED_TABLE: &str = "42P01";

/// The time limit for connecting, and for each statement.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Callers block, possibly on the only thread of their runtime, so connections need another one.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("dead-letters")
        .enable_all()
        .build()
});

/// Why the table cannot be used. Never contains row values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeadLetterTableError {
    /// The server cannot be reached. A statement may have been carried out.
    #[error("{}", self.message())]
    Unavailable(Message),
    /// The server refused a statement.
    #[error(
        "the table mz_wasm_sink_dead_letters cannot be used: {}; the role of dead_letter.store \
         needs to create it, or to select, insert and delete its rows",
        .0.message
    )]
    Refused(ServerError),
    /// Another command holds the lock.
    #[error("{}", self.message())]
    Locked,
    /// A row is not a dead letter.
    #[error("{}", self.message())]
    Content(ReadError),
    /// The sink has reached its limit.
    #[error("{}", self.message())]
    Full {
        /// Bytes with the new dead letter.
        size: u64,
        /// The limit.
        max: u64,
    },
}

impl DeadLetterTableError {
    /// What is wrong, and what to do.
    pub fn message(&self) -> Message {
        match self {
            Self::Unavailable(why) => why
                .clone()
                .after("the database of dead_letter.store is unavailable: "),
            Self::Locked => {
                Message::new("another dlq command is working on the dead letters of this sink")
                    .advise("wait for it")
            }
            Self::Content(error) => error
                .message()
                .after("mz_wasm_sink_dead_letters, ordered by position: "),
            Self::Full { size, max } => Message::with(
                "the dead letters would grow to {} bytes, but {} allows {}",
                [
                    text(size),
                    quoted_setting("limits.dead_letter_file"),
                    text(max),
                ],
            )
            .advise("remove some with `mz-wasm-sink dlq`, or raise the limit"),
            Self::Refused(_) => Message::new(self),
        }
    }
}

use DeadLetterTableError as Error;

impl Error {
    fn is_missing_table(&self) -> bool {
        matches!(self, Self::Refused(error) if error.code.as_deref() == Some(UNDEFINED_TABLE))
    }
}

/// The dead letters of one sink. All methods block, and the first one connects.
pub struct DeadLetterTable {
    sink_id: String,
    connect: ConnectSource,
    connected: Option<(Arc<Connected>, SessionInfo)>,
}

impl DeadLetterTable {
    /// Creates the store without connecting. The table is created with the first dead letter.
    pub fn new(sink_id: String, connect: ConnectSource) -> Self {
        Self {
            sink_id,
            connect,
            connected: None,
        }
    }

    /// Keeps other commands from locking the sink's dead letters until this is dropped.
    ///
    /// # Errors
    /// Returns [`DeadLetterTableError::Locked`] if one has the lock.
    pub fn lock(&mut self) -> Result<(), Error> {
        if self.query(LOCK, &[])?.is_empty() {
            return Err(Error::Locked);
        }
        Ok(())
    }

    /// Reads whose the rows with this key are.
    pub fn stamp(&mut self) -> Result<Option<String>, Error> {
        let rows = self.query_if_exists(READ_STAMP, &[])?;
        Ok(rows.first().and_then(|row| row.try_get(0).ok()))
    }

    /// Stores a stamp, unless another one than `expected` is there.
    pub fn set_stamp(&mut self, expected: Option<&str>, stamp: &str) -> Result<(), Error> {
        let values = [stamp, expected.unwrap_or_default()];
        match self.query(WRITE_STAMP, &values) {
            Err(error) if error.is_missing_table() => {
                // Another sink may create it at the same time.
                drop(self.execute(CREATE_OWNERS, Vec::new()));
                self.query(WRITE_STAMP, &values).map(drop)
            }
            written => written.map(drop),
        }
    }

    /// Deletes the stamp.
    pub fn remove_stamp(&mut self) -> Result<(), Error> {
        self.query_if_exists(DELETE_STAMP, &[]).map(drop)
    }

    /// Adds the dead letters of another key, and returns the ids that it lacks.
    pub fn copy_from(&mut self, key: &str) -> Result<Vec<String>, Error> {
        let rows = self.query_if_exists(COPY, &[key])?;
        Ok(rows.iter().filter_map(|row| row.try_get(0).ok()).collect())
    }

    /// Moves dead letters to the key `KEY@replaced`.
    pub fn set_aside(&mut self, ids: &[String]) -> Result<(), Error> {
        self.query_if_exists(SET_ASIDE, &[&ids.join(" ")]).map(drop)
    }

    /// Atomically moves all dead letters to `key`, which must have none.
    ///
    /// # Errors
    /// Returns an error if the table cannot be written.
    pub fn move_to(&mut self, key: &str) -> Result<(), Error> {
        self.query_if_exists(MOVE, &[key]).map(drop)
    }

    /// The other keys of the same sink id, each with its number of rows that this key lacks.
    pub fn other_keys(&mut self) -> Result<Vec<(String, i64)>, Error> {
        let rows = self.query_if_exists(OTHER_KEYS, &[])?;
        let parse = |row: &Row| Some((row.try_get(0).ok()?, row.try_get(1).ok()?));
        Ok(rows.iter().filter_map(parse).collect())
    }

    /// Returns a number that changes soon after any sink's dead letters do, without reading one. Returns
    /// `None` if the server cannot tell.
    ///
    /// # Errors
    /// Returns an error if the server is unavailable.
    pub fn write_count(&mut self) -> Result<Option<i64>, Error> {
        let rows = self.query(WRITE_COUNT, &[])?;
        Ok(rows.first().and_then(|row| row.try_get(0).ok()))
    }

    /// Indexes the sink's rows, for [`Self::for_each`] and [`Self::retain`].
    ///
    /// # Errors
    /// Returns an error if the table cannot be read, or a row is damaged.
    pub fn index(&mut self) -> Result<Index, Error> {
        let mut index = new_index();
        let scanned = self.scan(|row| {
            index.add(&row.map_err(Error::Content)?);
            Ok(())
        });
        match scanned {
            Err(Error::Content(error)) => Err(Error::Content(self.with_rank(error)?)),
            scanned => scanned.map(|()| index),
        }
    }

    /// Replaces the position in `error` by the row's number among the sink's rows.
    fn with_rank(&mut self, mut error: ReadError) -> Result<ReadError, Error> {
        if let ReadError::Damaged { line } | ReadError::NewerFormat { line, .. } = &mut error {
            let rows = self.query(RANK, &[&line.to_string()])?;
            let rank = rows.first().and_then(|row| row.try_get::<_, i64>(0).ok());
            *line = rank.unwrap_or_default() as usize;
        }
        Ok(error)
    }

    /// Calls `visit` with each dead letter that `index` has seen, in no particular order.
    ///
    /// # Errors
    /// Returns an error if the table cannot be read.
    pub fn for_each(&mut self, index: &Index, mut visit: impl FnMut(Entry)) -> Result<(), Error> {
        self.scan(|row| {
            let letter = row
                .ok()
                .filter(|entry| index.is_live(entry) && !entry.displaced);
            letter.into_iter().for_each(&mut visit);
            Ok(())
        })
    }

    /// Atomically deletes the superseded rows, and those that `index` has seen and `keeps` rejects.
    /// Later rows stay.
    ///
    /// # Errors
    /// Returns an error if the table cannot be written.
    pub fn retain(&mut self, index: &Index, keeps: impl Fn(&Entry) -> bool) -> Result<(), Error> {
        let mut removed = Vec::new();
        self.scan(|row| {
            if let Ok(entry) = row
                && (index.is_superseded(&entry) || (index.is_live(&entry) && !keeps(&entry)))
            {
                removed.push(entry.id);
            }
            Ok(())
        })?;
        self.delete(&removed)
    }

    /// Parses all of the sink's rows, with one page in memory at a time.
    fn scan(
        &mut self,
        mut visit: impl FnMut(Result<Entry, ReadError>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut after = String::new();
        loop {
            let rows = self.query_if_exists(READ_PAGE, &[&after])?;
            for row in &rows {
                let position = row.try_get::<_, i64>(1).unwrap_or_default();
                let line = row.try_get::<_, &str>(2).unwrap_or_default();
                visit(dead_letter::entry(line.trim_end(), position as usize))?;
            }
            match rows.last().and_then(|row| row.try_get(0).ok()) {
                Some(id) => after = id,
                None => return Ok(()),
            }
        }
    }

    fn delete(&mut self, ids: &[String]) -> Result<(), Error> {
        self.query_if_exists(DELETE, &[&ids.join(" ")]).map(drop)
    }

    /// Returns the lines with these ids.
    fn lines(&mut self, ids: &[String]) -> Result<Vec<String>, Error> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let rows = self.query_if_exists(READ_IDS, &[&ids.join(" ")])?;
        Ok(rows.iter().filter_map(|row| row.try_get(0).ok()).collect())
    }

    /// Returns the lines about duplicated keys, without the withheld rows. The server reads all rows.
    fn violations(&mut self) -> Result<Vec<String>, Error> {
        let rows = self.query_if_exists(SEARCH, &[KEY_VIOLATION, WITHHELD])?;
        Ok(rows.iter().filter_map(|row| row.try_get(0).ok()).collect())
    }

    /// Returns the ids that are new.
    fn insert(&mut self, entries: &[Entry]) -> Result<BTreeSet<String>, Error> {
        let ids: Vec<_> = entries.iter().map(|entry| entry.id.as_str()).collect();
        let lines: Vec<_> = entries.iter().map(|entry| entry.line.as_str()).collect();
        let ids = ids.join(" ");
        let lines = lines.join("\n");
        let rows = match self.query(INSERT, &[&ids, &lines]) {
            Err(error) if error.is_missing_table() => {
                let created = self.execute(CREATE, Vec::new());
                // If several sinks create it at the same time, PostgreSQL refuses all but one.
                self.query(INSERT, &[&ids, &lines])
                    .map_err(|error| created.err().unwrap_or(error))?
            }
            rows => rows?,
        };
        Ok(rows.iter().filter_map(|row| row.try_get(0).ok()).collect())
    }

    fn query_if_exists(&mut self, sql: &'static str, values: &[&str]) -> Result<Vec<Row>, Error> {
        match self.query(sql, values) {
            Err(error) if error.is_missing_table() => Ok(Vec::new()),
            rows => rows,
        }
    }

    /// Runs a statement whose first parameter is the sink id. All of them are idempotent, so one that
    /// meets a stale connection is repeated on a new one.
    fn query(&mut self, sql: &'static str, values: &[&str]) -> Result<Vec<Row>, Error> {
        let mut parameters = vec![self.sink_id.clone()];
        parameters.extend(values.iter().map(|value| (*value).to_owned()));
        if self.connected.is_some() {
            match self.execute(sql, parameters.clone()) {
                Err(Error::Unavailable(_)) => {}
                rows => return rows,
            }
        }
        self.execute(sql, parameters)
    }

    fn execute(&mut self, sql: &'static str, parameters: Vec<String>) -> Result<Vec<Row>, Error> {
        let (connected, info) = match self.connected.take() {
            Some(connected) => connected,
            None => {
                let mut options = (self.connect)().map_err(Error::Unavailable)?;
                options.prefer_primary();
                let connected = block_on(async move {
                    let connected = connect(&options).await?;
                    let info = SessionInfo::read(&connected.client).await;
                    let info = info.map_err(|error| connected.lost.explain(&error))?;
                    Ok((Arc::new(connected), info))
                })?;
                connected.map_err(|error: ServerError| Error::Unavailable(error.to_message("")))?
            }
        };
        let connection = connected.clone();
        let rows = block_on(async move {
            let typed: Vec<_> = parameters
                .iter()
                .map(|parameter| (parameter as _, Type::TEXT))
                .collect();
            let client = &connection.client;
            let rows = Session { client, info }.query(sql, &typed).await;
            rows.map_err(|error| {
                let explained = connection.lost.explain(&error);
                match error.as_db_error() {
                    Some(refusal) if refusal.code().code() == READ_ONLY => {
                        Error::Unavailable(read_only_server())
                    }
                    Some(refusal) if refusal.severity() == "ERROR" => Error::Refused(explained),
                    _ => Error::Unavailable(explained.message.into()),
                }
            })
        })?;
        if !matches!(rows, Err(Error::Unavailable(_))) {
            self.connected = Some((connected, info));
        }
        rows
    }
}

fn block_on<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Result<T, Error> {
    let runtime = RUNTIME.as_ref();
    let runtime = runtime.map_err(|error| Error::Unavailable(Message::new(error)))?;
    let (sender, result) = mpsc::sync_channel(1);
    let task = runtime.spawn(async move { sender.send(work.await).is_ok() });
    result.recv_timeout(TIMEOUT).map_err(|_| {
        task.abort();
        Error::Unavailable(format!("no response within {TIMEOUT:?}").into())
    })
}
