//! One transaction. It begins with the checkpoint, and its statements are sent in as few round trips
//! as possible.

use std::collections::BTreeMap;

use mz_sink_guest::postgres::{Outcome, PostgresError, Refusal, Statement, Transaction, Value};
use mz_sink_guest::{Error, PullError};

use crate::catalog::Fingerprint;
use crate::culprit::RowKey;
use crate::read_back::FORMATS;
use crate::refusal;
use crate::schema_change::{Ddl, IN_USE, name_locked};

/// Statements wait until they have this many bytes, and are then sent together.
const MOST_BYTES: usize = 4 << 20;

/// Overrides settings of the role or database that would silently change a write: row security
/// would skip hidden rows, and `array_nulls = off` would read NULL as a string. JIT is off because
/// it takes longer than the recursive queries whose estimates trigger it.
const SETTINGS: &str = "SELECT set_config('row_security', 'off', true), \
     set_config('array_nulls', 'on', true), set_config('jit', 'off', true)";

/// Undoes an attempt. A savepoint that is not released keeps an entry in the server's lock table.
const UNDO: [&str; 2] = ["ROLLBACK TO SAVEPOINT rows", "RELEASE SAVEPOINT rows"];

/// Why the transaction must be rolled back.
pub(crate) enum Stop {
    /// The stored checkpoint is not the expected one.
    Conflict,
    /// A table is not as it was when the sink checked it.
    Drifted,
    /// The key of the view with this index has a NULL, and its table may have to change for that.
    NullKey(usize),
    /// So many rows were rejected that readers may [lose too many](crate::row_loss).
    Withheld,
    /// The database refused a statement.
    Refused(Refusal),
    /// A row cannot be written, and `on_violation` does not let the sink continue.
    Row(Error, Option<RowKey>),
    Error(Error),
}

impl From<PostgresError> for Stop {
    fn from(error: PostgresError) -> Self {
        match error {
            PostgresError::Refused(refusal) => Stop::Refused(refusal),
            error => Stop::Error(error.into()),
        }
    }
}

impl From<PullError> for Stop {
    fn from(error: PullError) -> Self {
        Stop::Error(error.into())
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Stop::Error(error)
    }
}

/// A transaction that replaces the checkpoint. When it is dropped, it is rolled back.
pub(crate) struct Work<T> {
    transaction: T,
    waiting: Vec<Statement>,
    bytes: usize,
    /// Whether the checkpoint is known to be replaced.
    has_checkpoint: bool,
    fingerprint: Fingerprint,
    /// Whether the fingerprint was compared after the last write. A write locks its table against
    /// ALTER and DROP, so from then on the result holds until the commit.
    is_compared: bool,
    /// Whether an [attempt](Self::attempt) is running, which leaves the comparison to the commit.
    is_attempt: bool,
    /// The views whose tables the transaction changes, each with the number of puts that it is known to have sent.
    pub changed: BTreeMap<usize, u64>,
    /// The number of rows that each of some `waiting` statements should affect, by the statement's index.
    expected_rows: BTreeMap<usize, u64>,
    /// Whether a trigger has skipped an insert or an update.
    pub is_incomplete: bool,
    /// For each shared table that a snapshot replaces, the number of its rows that the view lacks.
    pub unmatched: BTreeMap<String, String>,
}

impl<T: Transaction> Work<T> {
    /// `replace` is the statement that replaces the checkpoint. It changes no row if another worker
    /// was faster.
    pub fn new(transaction: T, replace: Statement, fingerprint: Fingerprint) -> Self {
        // Defer constraints, so that rows can swap unique values, and tables that refer to each
        // other can change in any order.
        let deferred = Statement::new("SET CONSTRAINTS ALL DEFERRED");
        Work {
            transaction,
            waiting: vec![replace, deferred, Statement::new(SETTINGS)],
            bytes: 0,
            has_checkpoint: false,
            fingerprint,
            is_compared: false,
            is_attempt: false,
            changed: BTreeMap::new(),
            expected_rows: BTreeMap::new(),
            is_incomplete: false,
            unmatched: BTreeMap::new(),
        }
    }

    /// Adds a statement. It may be sent later.
    pub fn push(&mut self, statement: Statement) -> Result<(), Stop> {
        let sizes = statement.params.iter().map(|param| match param {
            Value::Text(text) => text.len(),
            _ => size_of::<Value>(),
        });
        self.bytes += statement.sql.len() + sizes.sum::<usize>();
        self.waiting.push(statement);
        if self.bytes >= MOST_BYTES {
            self.send()?;
        }
        Ok(())
    }

    /// Adds a statement that affects so many `rows`, unless a trigger skips one.
    pub fn push_counted(&mut self, statement: Statement, rows: u64) -> Result<(), Stop> {
        self.expected_rows.insert(self.waiting.len(), rows);
        self.push(statement)
    }

    /// Notes that the transaction stores so many more `rows` of a view.
    pub fn count_puts(&mut self, view: usize, rows: usize) {
        *self.changed.entry(view).or_default() += rows as u64;
    }

    /// Whether a trigger has skipped a row of any statement that was added so far.
    pub fn has_skipped_rows(&mut self) -> Result<bool, Stop> {
        if !self.expected_rows.is_empty() {
            self.send()?;
        }
        Ok(self.is_incomplete)
    }

    /// Adds several statements.
    pub fn extend(&mut self, statements: impl IntoIterator<Item = Statement>) -> Result<(), Stop> {
        statements
            .into_iter()
            .try_for_each(|statement| self.push(statement))
    }

    /// Sends the queued statements and this one, and returns this one's outcome.
    pub fn run(&mut self, statement: Statement) -> Result<Outcome, Stop> {
        self.waiting.push(statement);
        Ok(self.send()?.pop().unwrap_or_default())
    }

    /// Sends the queued statements.
    pub fn send(&mut self) -> Result<Vec<Outcome>, Stop> {
        if self.waiting.is_empty() {
            return Ok(Vec::new());
        }
        self.send_and_compare()
    }

    fn send_and_compare(&mut self) -> Result<Vec<Outcome>, Stop> {
        self.bytes = 0;
        let mut statements = std::mem::take(&mut self.waiting);
        statements.extend((!self.is_attempt).then(|| self.fingerprint.query.clone()));
        let expected_rows = std::mem::take(&mut self.expected_rows);
        let mut outcomes = self.transaction.run_all(statements)?;
        for (at, rows) in expected_rows {
            self.is_incomplete |= outcomes.get(at).is_some_and(|done| done.affected < rows);
        }
        if self.is_attempt {
            return Ok(outcomes);
        }
        if !self.has_checkpoint && outcomes.first().is_none_or(|first| first.affected == 0) {
            return Err(Stop::Conflict);
        }
        self.has_checkpoint = true;
        let current = outcomes.pop().unwrap_or_default();
        if current.rows != self.fingerprint.expected {
            return Err(Stop::Drifted);
        }
        self.is_compared = true;
        Ok(outcomes)
    }

    /// Changes a table. Its readers wait from here until the commit.
    pub fn alter(&mut self, ddl: &Ddl) -> Result<(), Stop> {
        self.run_ddl(ddl, |_| false)
    }

    /// Like [`Self::alter`], but after rows have been written. A changed column makes the server check its
    /// foreign keys at once, even deferred ones, so the same statements may succeed before those rows.
    pub fn alter_after_rows(&mut self, ddl: &Ddl) -> Result<(), Stop> {
        self.run_ddl(ddl, refusal::is_of_foreign_key)
    }

    /// A refusal becomes an error with advice, unless the careful path `may_avoid` it or the table is in use.
    fn run_ddl(&mut self, ddl: &Ddl, may_avoid: fn(&Refusal) -> bool) -> Result<(), Stop> {
        // A fenced worker stops here, before it asks for the lock.
        let timeout = format!("SET LOCAL lock_timeout = {}", ddl.lock_timeout_ms);
        self.run(Statement::new(timeout))?;
        if let Some(table) = &ddl.lock {
            self.run(Statement::new(format!("LOCK TABLE {table}")))
                .map_err(name_locked(table))?;
        }
        let mut statements = Vec::from_iter(ddl.statements.iter().map(Statement::new));
        statements.push(self.fingerprint.query.clone());
        match self.transaction.run_all(statements) {
            Err(PostgresError::Refused(refused))
                if refused.code != IN_USE && !may_avoid(&refused) =>
            {
                return Err(ddl.explain(refused).into());
            }
            outcomes => self.fingerprint.expected = outcomes?.pop().unwrap_or_default().rows,
        }
        Ok(())
    }

    /// Starts a COPY.
    pub fn copy_in(&mut self, sql: &str) -> Result<T::CopyIn, Stop> {
        self.send()?;
        self.is_compared = false;
        Ok(self.transaction.copy_in(sql)?)
    }

    /// Calls `write` in a savepoint. If that is refused because of a row, rolls back to the savepoint and
    /// returns the refusal.
    pub fn attempt(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Result<Option<Refusal>, Stop> {
        self.send()?;
        self.is_compared = false;
        self.is_attempt = true;
        self.waiting.push(Statement::new("SAVEPOINT rows"));
        let written = write(self).and_then(|()| self.run(Statement::new("RELEASE SAVEPOINT rows")));
        self.is_attempt = false;
        match written {
            Err(Stop::Refused(refusal)) if refusal::is_about_rows(&refusal) => {
                self.transaction.run_all(UNDO.map(Statement::new).into())?;
                Ok(Some(refusal))
            }
            other => other.map(|_| None),
        }
    }

    /// Runs a query that casts row values, with the settings in which they are read back. Returns the
    /// refusal if a value is invalid. The transaction continues with its own settings.
    pub fn probe(
        &mut self,
        query: Statement,
        is_invalid: fn(&Refusal) -> bool,
    ) -> Result<Result<Outcome, Refusal>, Stop> {
        self.send()?;
        let savepoint = ["SAVEPOINT rows", FORMATS].map(Statement::new);
        let statements = Vec::from_iter(savepoint.into_iter().chain([query]));
        let result = match self.transaction.run_all(statements) {
            Ok(mut outcomes) => Ok(outcomes.pop().unwrap_or_default()),
            Err(PostgresError::Refused(refusal)) if is_invalid(&refusal) => Err(refusal),
            Err(error) => return Err(error.into()),
        };
        self.transaction.run_all(UNDO.map(Statement::new).into())?;
        Ok(result)
    }

    /// Sends the queued statements, and commits.
    pub fn commit(mut self) -> Result<(), Stop> {
        if !self.waiting.is_empty() || !self.is_compared {
            self.send_and_compare()?;
        }
        Ok(self.transaction.commit()?)
    }

    /// Rolls back, and waits until the locks are free.
    pub fn rollback(self) -> Result<(), Stop> {
        Ok(self.transaction.rollback()?)
    }
}
