//! Clears the columns that the sink no longer writes, so that live rows serve no outdated values.
//!
//! The [planner](crate::ddl) finds these columns. They are cleared after the snapshot's rows are
//! written, so that the rows which it marks as deleted keep their values.

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Batch, Error, Info, Level, StoredView};

use crate::catalog::Relation;
use crate::config::{OnRemovedColumn, Settings};
use crate::finding::Finding;
use crate::names::quoted;
use crate::pull::CHUNK_BYTES;
use crate::sink::{Host, TableSink};
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{former, mark, refusal, validate};

/// The advice for a user who needs the values of a removed column.
pub(crate) const KEEP_ADVICE: &str = "set `on_removed_column = \"keep\"` in [sink]";

/// The prefix of the column with the hash of an embedded text. The name of the vector column follows it.
const HASH_PREFIX: &str = "mz_hash_";

/// The path of the setting that names the vector columns.
const ATTRIBUTES: &str = "transforms/*/attribute";

impl<H: Host> TableSink<H> {
    /// Sets the removed columns of the sink's live rows to NULL.
    pub(crate) fn clear_removed_columns<T: Transaction>(
        &self,
        work: &mut Work<T>,
        batch: &mut impl Batch,
    ) -> Result<(), Stop> {
        if self.config.on_removed_column != OnRemovedColumn::Clear {
            return Ok(());
        }
        for (view, table) in self.tables.iter().enumerate() {
            if table.removed_columns.is_empty() {
                continue;
            }
            // A refusal of the rows must not be mistaken for one of NULL.
            work.send()?;
            match clear(work, batch, table, view) {
                Err(Stop::Refused(refused)) if refusal::is_about_rows(&refused) => {
                    let message = format!(
                        "{} of the table {} left the view, but NULL is refused there by {}, so \
                         the sink has left the table unchanged",
                        listed(table),
                        table.sql,
                        refusal::reason(&refused)
                    );
                    return Err(Error::permanent("ddl-refused", message)
                        .advise(format!(
                            "Allow NULL there, or to keep the last values, {KEEP_ADVICE}"
                        ))
                        .into());
                }
                cleared => cleared?,
            }
            let columns = table.removed_columns.join(", ");
            let fields = [("table", table.sql.as_str()), ("columns", &columns)];
            let message = "setting the columns that have left a view to NULL in the transaction of its snapshot";
            self.host.log(Level::Info, message, &fields);
        }
        Ok(())
    }

    /// The statements that mark the columns of one table which a changed `rename` or a removed transform
    /// leaves behind. The checkpoint `next` forgets the old settings before the snapshot needs them.
    pub(crate) fn next_abandoned_columns(
        &self,
        info: &Info,
        expected: Option<&str>,
        next: &str,
    ) -> Option<(usize, Vec<String>)> {
        let is_ordinary = info.upper > info.lower && info.snapshot_of.is_empty();
        if is_ordinary || self.config.on_removed_column != OnRemovedColumn::Clear {
            return None;
        }
        let mut tables = self.tables.iter().zip(&self.relations).enumerate();
        tables.find_map(|(view, (table, found))| {
            let then = StoredView::find(expected, &table.view)?;
            let now = StoredView::find(Some(next), &table.view)?;
            let is_same_table = former::had_table(&then, &table.name) == Some(true);
            if then.setting_digests == now.setting_digests || !is_same_table || !found.is_owned {
                return None;
            }
            let mut names = self.renamed_away(table, found, &then);
            if attributes_digest(&then).is_some_and(|old| Some(old) != attributes_digest(&now)) {
                names.extend(embedding_columns(found));
            }
            let abandoned = found.columns.iter().filter(|column| {
                names.contains(&column.name)
                    && !table.writes(&column.name)
                    && !mark::is_abandoned(column)
            });
            let statements = abandoned.map(|column| mark::set_abandoned(&table.sql, column));
            let statements = Vec::from_iter(statements);
            (!statements.is_empty()).then_some((view, statements))
        })
    }

    /// The columns that the `rename` of the `stored` view named.
    fn renamed_away(&self, table: &Table, found: &Relation, stored: &StoredView) -> Vec<String> {
        let names = found.columns.iter().map(|column| &column.name);
        let unwritten = Vec::from_iter(names.filter(|name| !table.writes(name)));
        let current = self.config.table(&table.view).rename;
        let old = former::rename(stored, &current, &unwritten).unwrap_or_default();
        old.into_values().collect()
    }
}

fn attributes_digest(view: &StoredView) -> Option<&String> {
    view.setting_digests.as_ref()?.get(ATTRIBUTES)
}

/// The hash and vector columns of transforms, except those that an earlier snapshot has dealt with.
fn embedding_columns(found: &Relation) -> Vec<String> {
    let mut names = Vec::new();
    for column in &found.columns {
        if let Some(vector) = column.name.strip_prefix(HASH_PREFIX)
            && mark::written_type(column).is_none()
        {
            names.extend([vector.to_owned(), column.name.clone()]);
        }
    }
    names
}

fn clear<T: Transaction>(
    work: &mut Work<T>,
    batch: &mut impl Batch,
    table: &Table,
    view: usize,
) -> Result<(), Stop> {
    let names = Vec::from_iter(table.removed_columns.iter().map(|name| quoted(name)));
    let set = format!("SET {} = NULL", names.join(" = NULL, "));
    let has_values = format!(" AND num_nonnulls(t.{}) > 0", names.join(", t."));
    let condition = table.and_is_live() + &has_values;
    if !batch.is_resync(view) {
        let rows = &table.own_rows;
        let update = format!("UPDATE {rows} AS t {set} WHERE true{condition}");
        return work.run(Statement::new(update)).map(drop);
    }
    // The table also has rows of the application, so only the keys of the view are cleared.
    batch.rewind();
    while let Some(chunk) = batch.next(CHUNK_BYTES)? {
        if chunk.view() == view {
            let changes = validate::changes(work, table, &chunk, 0..chunk.len(), true)?;
            let rows = [changes.puts, changes.stale].concat();
            work.extend(table.change(&chunk, &rows, &set, &condition))?;
        }
    }
    work.send().map(drop)
}

/// Announces what the next snapshot does with the values of a table's removed columns.
pub(crate) fn finding(config: &Settings, table: &Table) -> Option<Finding> {
    if table.removed_columns.is_empty() {
        return None;
    }
    let (effect, remedy) = match config.on_removed_column {
        OnRemovedColumn::Clear => (
            "so a run replaces the values of its live rows there by NULL",
            format!("to keep the last values, {KEEP_ADVICE}"),
        ),
        OnRemovedColumn::Keep => (
            "but `on_removed_column = \"keep\"` keeps the last values there, which no longer \
             change",
            "remove that setting to replace them by NULL".into(),
        ),
        // The planned statements show the drop.
        OnRemovedColumn::Drop => return None,
    };
    let message = format!(
        "{} of the table {} left the view, {effect}",
        listed(table),
        table.sql
    );
    Some(Finding::warning(message).advise(remedy))
}

fn listed(table: &Table) -> String {
    let names = Vec::from_iter(table.removed_columns.iter().map(|name| quoted(name)));
    let noun = if names.len() == 1 {
        "column"
    } else {
        "columns"
    };
    format!("the {noun} {}", names.join(", "))
}
