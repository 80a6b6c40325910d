//! The deletes of a batch, in an order that is safe under foreign keys.
//!
//! PostgreSQL never defers a referential action. So rows of a table with
//! [children](Table::children) are deleted after the children have moved to their new parents, and
//! for all such tables in one statement: actions run at its end, so cycles need no order. The
//! statement leaves out each row that a remaining row of the sink still depends on.

use std::collections::BTreeMap;

use mz_sink_guest::postgres::{Outcome, Statement, Transaction, Value};
use mz_sink_guest::{Batch, Chunk, Error};
use serde::Deserialize;

use crate::changes::Change;
use crate::config::OnViolation;
use crate::culprit::RowKey;
use crate::json;
use crate::key_set::KeySet;
use crate::lookup::{RESTORE, by_hash};
use crate::names::qualified;
use crate::room::Room;
use crate::table::Table;
use crate::work::{Stop, Work};

/// With more patterns of NULL in one statement, reading the table is cheaper than planning the lookups.
const MAX_PATTERNS: usize = 64;

/// The deletes that have to wait.
pub(crate) struct Deletes<'t> {
    tables: &'t [Table],
    /// By the index of the view.
    pending: BTreeMap<usize, Selection<'t>>,
}

/// Rows of one table.
enum Selection<'t> {
    /// The rows with these keys.
    Only(KeySet<'t>),
    /// The rows whose keys are neither in this set nor in this staging table.
    Except(KeySet<'t>, Option<String>),
}

/// Rows that left their views, but that a remaining row depends on.
#[derive(Default, Deserialize)]
pub(crate) struct Blocked {
    pub rows: u64,
    /// The positions of their deletes in the batch. A snapshot has none.
    positions: Vec<u64>,
    /// The foreign keys through which they are referenced.
    pub constraints: Vec<String>,
    /// The view of one such row, and the text of its key.
    example: Option<(usize, String)>,
}

impl<'t> Deletes<'t> {
    pub fn new(tables: &'t [Table]) -> Self {
        let pending = BTreeMap::new();
        Deletes { tables, pending }
    }

    /// Deletes rows now if that is safe, and otherwise in [`Deletes::run`].
    pub fn remove<T: Transaction>(
        &mut self,
        work: &mut Work<T>,
        chunk: &Chunk,
        rows: &[Change],
    ) -> Result<(), Stop> {
        let view = chunk.view();
        let table = &self.tables[chunk.view()];
        if rows.is_empty() {
            return Ok(());
        }
        if table.children.is_empty() {
            return work.extend(table.remove(chunk, rows));
        }
        let new = || Selection::Only(KeySet::new(table, view));
        if let Selection::Only(keys) = self.pending.entry(view).or_insert_with(new) {
            keys.extend(chunk, rows);
            keys.spill(work)?;
        }
        Ok(())
    }

    /// Like [`Self::remove`], for all rows whose key is neither in `keys` nor in the table
    /// `staged`.
    pub fn retain<T: Transaction>(
        &mut self,
        work: &mut Work<T>,
        view: usize,
        keys: KeySet<'t>,
        staged: Option<String>,
    ) -> Result<(), Stop> {
        let table = &self.tables[view];
        let mut params = Vec::new();
        let absent = absent(&keys, staged.as_deref(), &mut params) + " AND " + RESTORE;
        let name = &table.own_rows;
        let live = table.and_is_live();
        if table.is_shared {
            let sql = format!("SELECT count(*)::text FROM {name} AS t WHERE {absent}{live}");
            work.push(by_hash())?;
            let params = params.clone();
            let counted = work.run(Statement { sql, params })?;
            if let Some(rows) = counted.text().filter(|rows| *rows != "0") {
                work.unmatched.insert(table.sql.clone(), rows.into());
            }
        }
        if !table.children.is_empty() {
            self.pending.insert(view, Selection::Except(keys, staged));
            return Ok(());
        }
        let sql = match table.set_deleted() {
            Some(set) => format!("UPDATE {name} AS t {set} WHERE {absent}{live}"),
            None => format!("DELETE FROM {name} AS t WHERE {absent}"),
        };
        work.extend([by_hash(), Statement { sql, params }])
    }

    /// Like [`Self::remove`], for the rows with these `keys`, which a snapshot has collected.
    pub fn remove_keys<T: Transaction>(
        &mut self,
        work: &mut Work<T>,
        view: usize,
        keys: KeySet<'t>,
    ) -> Result<(), Stop> {
        let table = &self.tables[view];
        if keys.is_empty() {
            return Ok(());
        }
        if !table.children.is_empty() {
            self.pending.insert(view, Selection::Only(keys));
            return Ok(());
        }
        let name = &table.own_rows;
        for matches in table.joins() {
            let mut params = Vec::new();
            let keys = keys.relation(&mut params);
            let condition = format!("{matches} AND {RESTORE}{}", table.and_is_live());
            let sql = match table.set_deleted() {
                Some(set) => format!("UPDATE {name} AS t {set} FROM {keys} WHERE {condition}"),
                None => format!("DELETE FROM {name} AS t USING {keys} WHERE {condition}"),
            };
            work.extend([by_hash(), Statement { sql, params }])?;
        }
        Ok(())
    }

    /// Whether the waiting rows are found by joins of their whole tables. A statement has only one way.
    fn reads_all(&self) -> bool {
        self.pending.values().any(|selection| match selection {
            Selection::Only(keys) => keys.null_patterns.len() > MAX_PATTERNS,
            Selection::Except(..) => true,
        })
    }

    /// Runs a statement that changes waiting rows.
    fn change<T: Transaction>(
        &self,
        work: &mut Work<T>,
        statement: Statement,
    ) -> Result<Outcome, Stop> {
        for (view, selection) in &self.pending {
            let Selection::Only(keys) = selection else {
                work.push(by_hash())?;
                break;
            };
            if self.reads_all() {
                work.push(by_hash())?;
                break;
            }
            for nulls in &keys.null_patterns {
                let relation = || {
                    let mut params = Vec::new();
                    let sql = keys.relation(&mut params);
                    Statement { sql, params }
                };
                work.extend(self.tables[*view].before_change(*nulls, relation))?;
            }
        }
        work.run(statement)
    }

    /// Sets the unique values of the pending deletes to NULL where possible. Returns whether any
    /// changed.
    pub fn make_room<T: Transaction>(&self, work: &mut Work<T>) -> Result<bool, Stop> {
        let mut has_changed = false;
        for (view, selection) in &self.pending {
            let table = &self.tables[*view];
            let Room::SetNull(columns) = &table.room else {
                continue;
            };
            for matches in selection.conditions(table, self.reads_all()) {
                let mut params = Vec::new();
                let sql = format!(
                    "UPDATE {} AS t SET {} FROM ({}) AS n WHERE {matches} AND {RESTORE}",
                    table.own_rows,
                    table.set_null(columns),
                    selection.query(table, self.reads_all(), &mut params),
                );
                has_changed |= self.change(work, Statement { sql, params })?.affected > 0;
            }
        }
        Ok(has_changed)
    }

    /// Deletes the waiting rows that are not blocked. It can be called again after more writes.
    pub fn run<T: Transaction>(&self, work: &mut Work<T>) -> Result<Blocked, Stop> {
        if self.pending.is_empty() {
            return Ok(Blocked::default());
        }
        json::parse(&self.change(work, self.statement())?).map_err(Stop::from)
    }

    /// `gone` has the rows to delete, `edges` the references to them, and `live` the referring rows
    /// that remain, with all their ancestors.
    fn statement(&self) -> Statement {
        let mut params = Vec::new();
        let mut steps = String::new();
        let reads_all = self.reads_all();
        // `OFFSET 0` keeps a subquery from being joined in another order.
        let fence = |is_indexed| (is_indexed && !reads_all).then_some(" OFFSET 0");
        let mut gone = Vec::new();
        let mut edges = Vec::new();
        let mut keys = Vec::new();
        for (view, selection) in &self.pending {
            let table = &self.tables[*view];
            let name = &table.own_rows;
            let rows = selection.query(table, reads_all, &mut params);
            steps += &format!("gone{view} AS ({rows}), ");
            gone.push(format!("SELECT id, pos FROM gone{view}"));
            let key = Vec::from_iter(table.key.iter().map(|at| format!("c{at}"))).join(", ");
            keys.push(format!("SELECT json_build_array({view}, ROW({key})::text) FROM gone{view} JOIN live USING (id)"));
            for (at, matches) in selection.conditions(table, reads_all).iter().enumerate() {
                steps += &format!(
                    "delete{view}_{at} AS (DELETE FROM {name} AS t USING gone{view} AS n \
                     WHERE {matches} AND NOT EXISTS (SELECT FROM live WHERE live.id = n.id)), "
                );
                for key in &table.children {
                    params.push(key.name.as_str().into());
                    edges.push(format!(
                        "SELECT c.id AS child, n.id AS parent, ${}::text AS name FROM gone{view} AS n, \
                         LATERAL (SELECT * FROM {name} AS t WHERE {matches}{}) AS t, \
                         LATERAL (SELECT {} AS id FROM {}{} AS c WHERE {}{}) AS c",
                        params.len(),
                        fence(true).unwrap_or_default(),
                        row_id("c"),
                        if key.is_from_inherited { "ONLY " } else { "" },
                        qualified(&key.schema, &key.table),
                        key.condition,
                        fence(key.is_indexed).unwrap_or_default()
                    ));
                }
            }
        }
        let sql = format!(
            "WITH RECURSIVE {steps} gone AS ({}), edges AS ({}), \
             live (id) AS ((SELECT child FROM edges EXCEPT SELECT id FROM gone) \
               UNION SELECT parent FROM edges JOIN live ON child = live.id) \
             SELECT json_build_object('rows', count(*), \
               'positions', coalesce(json_agg(pos ORDER BY pos) FILTER (WHERE pos IS NOT NULL), '[]'), \
               'example', ({} LIMIT 1), \
               'constraints', ARRAY(SELECT DISTINCT name FROM edges JOIN live ON child = live.id))::text \
             FROM gone JOIN live USING (id) WHERE {RESTORE}",
            gone.join(" UNION ALL "),
            edges.join(" UNION ALL "),
            keys.join(" UNION ALL ")
        );
        Statement { sql, params }
    }
}

impl Selection<'_> {
    /// The disjoint conditions that find the selected rows by their keys.
    fn conditions(&self, table: &Table, reads_all: bool) -> Vec<String> {
        match self {
            Selection::Only(keys) if !reads_all => {
                Vec::from_iter(keys.null_patterns.iter().map(|nulls| table.matches(*nulls)))
            }
            _ => table.joins(),
        }
    }

    /// A query for the identity, the position in the batch and the key of each row.
    fn query(&self, table: &Table, reads_all: bool, params: &mut Vec<Value>) -> String {
        let (position, filters) = match self {
            Selection::Only(keys) => {
                let keys = keys.relation(params);
                let join = |matches| format!("JOIN {keys} ON {matches}");
                let conditions = self.conditions(table, reads_all);
                ("n.pos", conditions.iter().map(join).collect())
            }
            Selection::Except(keys, staged) => {
                let absent = absent(keys, staged.as_deref(), params);
                ("NULL::bigint", vec![format!("WHERE {absent}")])
            }
        };
        let key = |at: &usize| format!("{} AS c{at}", table.columns[*at].operand());
        let key = Vec::from_iter(table.key.iter().map(key)).join(", ");
        let id = row_id("t");
        let name = &table.own_rows;
        let select = |filter| {
            format!("SELECT {id} AS id, {position} AS pos, {key} FROM {name} AS t {filter}")
        };
        Vec::from_iter(filters.iter().map(select)).join(" UNION ALL ")
    }
}

impl Blocked {
    /// Rejects the deletes, or stops, as configured.
    pub fn reject<B: Batch>(&self, batch: &mut B, tables: &[Table]) -> Result<(), Stop> {
        let reason = format!(
            "other rows of the sink still reference it through the foreign keys {:?}",
            self.constraints
        );
        if let Some((view, key)) = &self.example
            && tables[*view].on_violation == OnViolation::Stop
        {
            let key = RowKey::new(&tables[*view], &tables[*view].key, key);
            let table = &tables[*view].sql;
            let message = format!(
                "a row was deleted from its view but cannot be deleted from the table {table}: \
                 {reason}. They are still in their views, or are stale because an update was \
                 rejected"
            );
            let error = Error::permanent("row-refused", message).advise(
                "If they have moved or left since, use `mz-wasm-sink resnapshot` to skip this \
                 state. If the views do not always satisfy the foreign key, drop it. Or set \
                 `on_violation = \"reject\"` in [sink] to keep the row, and reject rows that need \
                 its unique values",
            );
            return Err(Stop::Row(error, Some(key)));
        }
        let message = format!("the row is not deleted and is now stale: {reason}");
        for position in &self.positions {
            batch.reject(*position, "still-referenced", &message)?;
        }
        Ok(())
    }
}

/// Identifies a row of any table, within one statement.
fn row_id(alias: &str) -> String {
    format!("{alias}.tableoid::text || {alias}.ctid::text")
}

/// The condition that the key of a row `t` is neither in `keys` nor in the table `staged`.
fn absent(keys: &KeySet<'_>, staged: Option<&str>, params: &mut Vec<Value>) -> String {
    let staged = staged.map(|name| format!("{name} AS n"));
    let absent = |from: String| keys.table.lacks_key(&from);
    let relations = staged.into_iter().chain([keys.relation(params)]);
    relations.map(absent).collect::<Vec<_>>().join(" AND ")
}
