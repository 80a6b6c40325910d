//! Implements [`Sink`]: opens the tables, and coordinates the steps of a write.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::embeddings::{check_service, check_transforms, lost_source};
use mz_sink_guest::postgres::{Outcome, Postgres, PostgresError, Refusal, Statement, Value};
use mz_sink_guest::row_loss::Tallied;
use mz_sink_guest::{
    Batch, Clock, Context, Description, Diagnose, Error, Guarantee, Http, Info, Level, Log, Result,
    Sink, StoredView, View,
};

use crate::catalog::{Fingerprint, Relation};
use crate::checkpoint::{self, Checkpoint};
use crate::claim::Claim;
use crate::config::{OnViolation, Settings};
use crate::conversion::Conversion;
use crate::deletes::Blocked;
use crate::history::holes;
use crate::names::{self, qualified};
use crate::null_key::NullKey;
use crate::occupancy::LastCommit;
use crate::rejected;
use crate::schema_change::Ddl;
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{bulk, careful, fast, fit, ownership, prepare, refusal, schema_change};

/// How often one write starts again because others have altered a table.
const MAX_RELOADS: usize = 3;

/// The SQLSTATE for a value that a binary COPY cannot read.
const INVALID_BINARY: &str = "22P03";

/// The PostgreSQL sink. `H` provides the connections and a log.
pub struct TableSink<H> {
    pub(crate) host: H,
    pub(crate) config: Settings,
    pub(crate) views: Vec<View>,
    pub(crate) tables: Vec<Table>,
    /// The catalog entry of each table, as of its last check.
    pub(crate) relations: Vec<Relation>,
    /// The views whose tables have lost their data and need a snapshot.
    pub(crate) recreated: BTreeSet<usize>,
    /// Whether a table may have lost rows, and the host has yet to learn that.
    pub(crate) is_suspect: bool,
    /// The views whose tables are [pruned](crate::occupancy::Condition::is_pruned).
    pub(crate) pruned: BTreeSet<usize>,
    pub(crate) checkpoint: Checkpoint,
    /// Why no rows can be written, unless a snapshot changes the tables or the host leaves columns out.
    pub(crate) missing: Option<Error>,
    /// A table is gone and no snapshot is due, another sink has taken one over, or one conflicts with
    /// `soft_delete_column`. `checkpoint` reports this instead of `open`, so that `resnapshot` and `retire` still work.
    obstacle: Option<Error>,
    /// An error of `open` about a table that another sink id writes. The first write reports it.
    pub(crate) postponed: Option<Error>,
    /// Whether a write has claimed, altered or removed a table, so that `relations` is outdated.
    pub(crate) has_altered: bool,
    /// The decisions of the current write about NULL in keys, by view.
    pub(crate) null_keys: BTreeMap<usize, NullKey>,
    /// The checkpoint that this instance has last written, and the tables that had rows then.
    pub(crate) last_commit: Option<LastCommit>,
    /// How many writes have found the checkpoint table without the columns of that record, until one stores it.
    pub(crate) unrecorded_writes: u64,
    /// Whether the server has refused a [bulk] write, so that this instance attempts no more.
    avoids_bulk: bool,
    /// The error for every write with data, if a view has lost the sources of a transform. `open` does
    /// not return it, so that the sink can still be retired.
    lost_source: Option<Error>,
}

/// The capabilities that the sink uses. It needs HTTP and the clock only for embeddings.
pub trait Host: Postgres + Log + Http + Clock + Clone {}

impl<H: Postgres + Log + Http + Clock + Clone> Host for H {}

impl<H: Host> Sink for TableSink<H> {
    type Host = H;
    type Config = Settings;

    fn describe() -> Description {
        let version = env!("CARGO_PKG_VERSION");
        Description::keyed("postgres", version, Guarantee::Transactional)
    }

    fn open(host: H, context: Context<Settings>) -> Result<(Self, Option<String>)> {
        check_transforms(&context.config.transforms, &context.views)?;
        let (mut sink, stored) = Self::open_tables(host, context)?;
        sink.prepare_staging()?;
        sink.lost_source = lost_source(&sink.config.transforms, &sink.views, stored.as_deref());
        Ok((sink, stored))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        self.obstacle.clone().map_or(Ok(()), Err)?;
        let outcome = self.run(self.checkpoint.read_latest())?;
        if outcome.rows.first().and_then(|row| row.get(1)) == Some(&Value::Bool(true)) {
            return Err(refusal::read_only());
        }
        Ok(outcome.text().map(str::to_owned))
    }

    fn write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        if let Some(error) = &self.lost_source
            && batch.info().upper > batch.info().lower
        {
            return Err(error.clone());
        }
        self.write_embedded(batch, expected, next)
    }
}

impl<H: Host> Diagnose for TableSink<H> {
    fn diagnose(&mut self) -> Result<Vec<String>> {
        for transform in &self.config.transforms {
            check_service(&self.host, transform)?;
        }
        // `open` has reported the warnings.
        self.diagnose_writes().map(|()| Vec::new())
    }
}

impl<H: Host> TableSink<H> {
    fn open_tables(host: H, context: Context<Settings>) -> Result<(Self, Option<String>)> {
        let Context {
            sink_id,
            config,
            views,
        } = context;
        names::check("the schema", &config.schema, "correct `schema` in [sink]")?;
        let remedy = "correct `checkpoint_table` in [sink]";
        names::check("the checkpoint table", &config.checkpoint_table, remedy)?;
        let tables = new_tables(&config, &views)?;
        let mut sink = TableSink {
            host,
            checkpoint: Checkpoint {
                table: qualified(&config.schema, &config.checkpoint_table),
                identity: checkpoint::identity(&sink_id, &config.checkpoint_table),
                sink_id,
                has_occupancy: false,
            },
            config,
            views,
            tables: Vec::new(),
            relations: Vec::new(),
            recreated: BTreeSet::new(),
            is_suspect: false,
            pruned: BTreeSet::new(),
            missing: None,
            obstacle: None,
            postponed: None,
            has_altered: false,
            null_keys: BTreeMap::new(),
            last_commit: None,
            unrecorded_writes: 0,
            avoids_bulk: false,
            lost_source: None,
        };
        let stored = sink.prepare(tables).inspect_err(|error| {
            if let Error::Permanent(_) = error {
                sink.report_findings(true);
            }
        })?;
        sink.report_shared_tables();
        rejected::report_requested(&sink.host, sink.config.on_violation);
        sink.report_standing_suspicion();
        let gone = (0..sink.views.len())
            .find(|at| !sink.relations[*at].exists() && sink.is_current(*at, stored.as_deref()))
            .map(|at| prepare::gone(&sink.tables[at]));
        let conflict = match sink.plan_soft_deletes() {
            Err(error @ Error::Permanent(_)) => Some(error),
            planned => planned.map(|_| None)?,
        };
        let displaced = sink.displaced(&sink.relations, stored.as_deref());
        sink.obstacle = displaced.or(gone).or(conflict);
        if sink.obstacle.is_some() || sink.missing.is_some() {
            sink.report_findings(sink.obstacle.is_some());
        } else {
            let _ = sink.report_warnings();
            sink.report_recreated(stored.as_deref());
        }
        if stored.is_none() {
            return Ok((sink, None));
        }
        // Read the checkpoint again: the checks are slow, and a command has to write between two
        // commits of a busy worker.
        let latest = sink.read_checkpoint()?;
        Ok((sink, latest))
    }

    pub(crate) fn write_rows<B: Batch>(
        &mut self,
        batch: &mut B,
        expected: Option<&str>,
        next: &str,
    ) -> Result {
        let batch = &mut Tallied::new(batch);
        self.try_write(batch, expected, next).inspect_err(|error| {
            // Other tables are likely to need their owner too.
            if matches!(error, Error::Permanent(failure) if failure.code == "ddl-refused") {
                self.report_findings(true);
            }
        })
    }
}

impl<H: Host> TableSink<H> {
    /// Tells the host which tables may have rows of the application, so that it records the keys that the
    /// sink writes.
    fn report_shared_tables(&self) {
        for (table, found) in self.tables.iter().zip(&self.relations) {
            if fit::is_shared(table, found) {
                let fields = [("mz:shared-view", table.view.as_str())];
                let message = "the sink has not created this view's table";
                self.host.log(Level::Debug, message, &fields);
            }
        }
    }

    /// Prepares the tables and writes a batch, and begins again whenever a table has changed.
    fn try_write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        let info = batch.info();
        self.obstacle = None;
        let has_data = ownership::has_data(&info);
        self.last_commit
            .take_if(|last| Some(last.checkpoint.as_str()) != expected);
        if has_data {
            self.migrate_occupancy()?;
        }
        if !self.recreated.is_empty() {
            self.find_recreated()?;
        }
        self.null_keys.clear();
        // Each table may need a further attempt for its key, and three for soft deletes.
        let mut reloads = 0;
        let mut own_changes = 0;
        while reloads < MAX_RELOADS && own_changes <= 4 * self.tables.len() + MAX_RELOADS {
            if self.is_migrating() || self.has_altered || self.missing.is_some() {
                let stored = self.prepare(new_tables(&self.config, &self.views)?)?;
                if stored.as_deref() != expected {
                    return Err(Error::Conflict(stored));
                }
            }
            // A fenced worker has judged the tables by an outdated checkpoint, so report the conflict.
            let claims = self.check_ownership(&info, expected, next);
            let claims = claims.or_else(|error| self.check_not_fenced(expected).and(Err(error)))?;
            if !has_data {
                self.check_snapshot_requests(expected, next)?;
            }
            // A run without new data restores the mark too.
            if let Some((view, restore)) = self.lost_mark() {
                self.alter_before_write(view, vec![restore], expected)?;
                own_changes += 1;
                continue;
            }
            if let Some((view, marks)) = self.next_abandoned_columns(&info, expected, next) {
                self.alter_before_write(view, marks, expected)?;
                own_changes += 1;
                continue;
            }
            if has_data && let Some((view, statements)) = self.next_soft_delete_change()? {
                // The change hides that a column was dropped, so the marker must be stored first.
                self.require_snapshots(&info, expected)?;
                self.alter_before_write(view, statements, expected)?;
                own_changes += 1;
                continue;
            }
            self.plan_migration(&info, expected)
                .map_err(|error| self.with_grant(error))?;
            if has_data && let Some(missing) = self.missing.as_ref() {
                return Err(missing.clone());
            }
            self.require_snapshots(&info, expected)?;
            let removals = self.plan_removals(&info, expected, next)?;
            for view in 0..self.tables.len() {
                self.tables[view].null_key = self.null_key(view);
            }
            match self.write_once(batch, expected, next, &claims, removals.as_ref()) {
                Ok(()) => {
                    self.has_altered = removals.is_some() || !claims.is_empty();
                    let is_kept = |view: &usize| !info.snapshot_of.contains(&(*view as u32));
                    self.recreated.retain(is_kept);
                    self.pruned.retain(is_kept);
                    return Ok(());
                }
                Err(Stop::Error(error)) => return Err(error),
                Err(Stop::Conflict) => return Err(Error::Conflict(self.checkpoint()?)),
                Err(Stop::Refused(_) | Stop::Row(..)) if self.may_pass_now(expected)? => {}
                Err(Stop::Refused(refused)) => {
                    let error = refusal::of_write(refused, self.config.on_violation, None);
                    return Err(self.with_grant(error));
                }
                Err(Stop::Row(error, key)) => {
                    if let Some(key) = key {
                        key.report(&self.host);
                    }
                    return Err(error);
                }
                Err(Stop::NullKey(view)) => {
                    self.admit_null_key(view, expected, next)?;
                    own_changes += 1;
                    batch.rewind();
                    continue;
                }
                Err(Stop::Withheld) => {
                    self.check_row_loss(batch)?;
                    own_changes += 1;
                    batch.rewind();
                    continue;
                }
                Err(Stop::Drifted) => {}
            }
            reloads += 1;
            if !self.is_migrating() && self.missing.is_none() {
                self.reload(expected)?;
            }
            batch.rewind();
        }
        let message = "the tables were altered during every write attempt";
        Err(Error::retryable("changing", message))
    }

    /// Whether a refused write may succeed, because the tables are no longer as the sink has checked them.
    fn may_pass_now(&mut self, expected: Option<&str>) -> Result<bool> {
        // A fenced worker's rows may be refused before its checkpoint is compared.
        self.check_not_fenced(expected)?;
        let fingerprint = Fingerprint::new(&self.tables, &self.relations);
        Ok(self.run(fingerprint.query)?.rows != fingerprint.expected)
    }

    /// Fails with a conflict unless the `expected` checkpoint is stored.
    pub(crate) fn check_not_fenced(&mut self, expected: Option<&str>) -> Result {
        match self.checkpoint()? {
            found if found.as_deref() == expected => Ok(()),
            found => Err(Error::Conflict(found)),
        }
    }

    /// Writes a batch into the tables as they were last checked.
    fn write_once<B: Batch>(
        &mut self,
        batch: &mut B,
        expected: Option<&str>,
        next: &str,
        claims: &[Claim],
        removals: Option<&Ddl>,
    ) -> Result<(), Stop> {
        let info = batch.info();
        let is_bulk =
            !self.avoids_bulk && info.snapshot_of.is_empty() && info.rows >= bulk::MIN_BATCH_ROWS;
        let mut work = self.begin(&info, expected, next, claims, removals)?;
        let committed = fast::write(&mut work, &self.tables, batch, &self.config, is_bulk)
            .and_then(|blocked| self.commit(work, batch, &blocked, &info, next));
        match committed {
            Err(Stop::Refused(refusal)) if is_bulk && bulk::may_have_caused(&refusal) => {
                let text =
                    "the database refused a large batch; writing changes without temporary tables";
                self.host
                    .log(Level::Info, text, &[("sqlstate", &refusal.code)]);
                self.avoids_bulk = true;
                batch.rewind();
                self.write_once(batch, expected, next, claims, removals)
            }
            Err(Stop::Refused(refusal)) if self.can_be_careful(&refusal, &info) => {
                let reason = refusal::reason(&refusal);
                let text = "the database refused a row; retrying the batch to isolate it";
                self.warn(text, &[("by", &reason)]);
                let begin = || self.begin(&info, expected, next, claims, removals);
                let (work, blocked) = careful::write(begin, &self.tables, batch, &self.config)?;
                self.commit(work, batch, &blocked, &info, next)
            }
            outcome => outcome,
        }
    }

    /// Commits the rows of a batch with the record of the tables, and logs the warnings about them.
    fn commit(
        &mut self,
        mut work: Work<H::Transaction>,
        batch: &mut impl Batch,
        blocked: &Blocked,
        info: &Info,
        next: &str,
    ) -> Result<(), Stop> {
        self.withhold_if_suspect(&mut work, batch)?;
        self.clear_removed_columns(&mut work, batch)?;
        let record = if ownership::has_data(info) {
            Some(self.record_occupancy(&mut work, info)?)
        } else {
            self.last_commit.clone()
        };
        self.unmark_repaired(&mut work, next)?;
        // The stop for a table that has lost its data comes only with the next rows, which can be days away.
        let postpones_stop = !self.recreated.is_empty() && !ownership::has_data(info);
        if work.has_skipped_rows()? || self.is_suspect || postpones_stop {
            self.report_suspicion();
            self.is_suspect = false;
        }
        let unmatched = std::mem::take(&mut work.unmatched);
        work.commit()?;
        for (table, rows) in unmatched {
            let message = "a snapshot has removed the rows that its view lacks from a table that the \
                           sink has not created, including any rows of the application";
            let fields = [("table", table.as_str()), ("rows", rows.as_str())];
            self.warn(message, &fields);
        }
        self.last_commit = record.map(|record| record.at(next));
        if self.checkpoint.has_occupancy && ownership::has_data(info) {
            self.unrecorded_writes = 0;
        }
        if blocked.rows > 0 {
            let text = "keeping stale rows: they were deleted from their views, but other rows of the \
                        sink still reference them";
            let rows = blocked.rows.to_string();
            let by = blocked.constraints.join(", ");
            self.warn(text, &[("rows", &rows), ("by", &by)]);
        }
        Ok(())
    }

    pub(crate) fn warn(&self, message: &str, fields: &[(&str, &str)]) {
        self.host.log(Level::Warn, message, fields);
    }

    pub(crate) fn run(&self, statement: Statement) -> Result<Outcome> {
        let outcome = self.host.run(&self.config.connection, statement);
        outcome.map_err(of_repeatable)
    }

    /// The stored checkpoint. Unlike [`Sink::checkpoint`], this neither reports an obstacle nor refuses a standby.
    pub(crate) fn read_checkpoint(&self) -> Result<Option<String>> {
        Ok(self.run(self.checkpoint.read())?.text().map(str::to_owned))
    }

    /// Whether the checkpoint `stored` has the view `at` as it is now.
    pub(crate) fn is_current(&self, at: usize, stored: Option<&str>) -> bool {
        let view = &self.views[at];
        StoredView::find(stored, &view.name).is_some_and(|former| former.is_current(view))
    }

    /// Begins a transaction with the statement that replaces or locks the checkpoint.
    pub(crate) fn begin_with(
        &self,
        first: Statement,
    ) -> Result<Work<H::Transaction>, PostgresError> {
        let transaction = self.host.begin(&self.config.connection)?;
        let fingerprint = Fingerprint::new(&self.tables, &self.relations);
        Ok(Work::new(transaction, first, fingerprint))
    }

    fn begin(
        &self,
        info: &Info,
        expected: Option<&str>,
        next: &str,
        claims: &[Claim],
        removals: Option<&Ddl>,
    ) -> Result<Work<H::Transaction>, Stop> {
        let mut work = self.begin_with(self.checkpoint.replace(expected, next, info))?;
        for view in info.snapshot_of.iter().map(|view| *view as usize) {
            work.changed.insert(view, 0);
            if self.recreated.contains(&view) || self.tables[view].ddl.is_some() {
                work.push(self.checkpoint.unmark(&self.tables[view].name))?;
            }
            if !self.relations[view].exists() {
                // A dropped table of the same name may have left a record.
                let remove = self.checkpoint.remove_soft_deletes(&self.tables[view].name);
                work.push(Statement::new(remove))?;
            }
        }
        if info.rows > 0 {
            work.extend(self.clear_staging(info.is_repair()))?;
        }
        for claim in claims {
            claim.apply(&mut work, &self.config.schema)?;
        }
        if let Some(ddl) = removals {
            work.alter(ddl)?;
        }
        // Set the time zone only if needed, because the application's defaults and triggers see it
        // too.
        let columns = self.tables.iter().flat_map(|table| &table.columns);
        let mut conversions = columns.filter_map(|column| column.conversion.as_ref());
        if conversions.any(Conversion::uses_time_zone) {
            work.push(Statement::new("SET LOCAL timezone = 'UTC'"))?;
        }
        Ok(work)
    }

    /// Whether a second attempt may succeed, or can at least identify the refused row.
    fn can_be_careful(&self, refusal: &Refusal, info: &Info) -> bool {
        // The sink's encoder has refused a malformed value, which an array could turn into another one.
        let is_malformed = refusal.code == INVALID_BINARY
            && info.snapshot_of.len() == self.tables.len()
            && self.config.on_violation == OnViolation::Stop;
        refusal::is_about_rows(refusal) && !is_malformed || refusal.code == schema_change::IN_USE
    }
}

/// Converts the error of an idempotent statement, which is retryable if its outcome is unknown.
pub(crate) fn of_repeatable(error: PostgresError) -> Error {
    match error {
        PostgresError::Refused(refused) => refusal::error(refused),
        PostgresError::OutcomeUnknown(text) => Error::retryable("no-answer", text),
        error => error.into(),
    }
}

/// The table of each view, before it is checked against the catalog.
pub(crate) fn new_tables(config: &Settings, views: &[View]) -> Result<Vec<Table>> {
    let tables = views.iter().map(|view| Table::new(config, view));
    let tables = tables.collect::<Result<Vec<_>>>()?;
    // Each view needs a table of its own.
    let holes = holes::table_name(config);
    let mut names = BTreeSet::from([&config.checkpoint_table]);
    if tables.iter().any(|table| table.history.is_some()) {
        names.insert(&holes);
    }
    if let Some(table) = tables.iter().find(|table| !names.insert(&table.name)) {
        let message = format!("the table {} is used twice", table.sql);
        return Err(Error::permanent("same-table", message).advise(format!(
            "set another `name` in [sink.tables.{:?}]",
            table.view
        )));
    }
    Ok(tables)
}
