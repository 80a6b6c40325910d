//! Keys from any number of chunks, for use in one statement.

use std::collections::BTreeSet;

use mz_sink_guest::Chunk;
use mz_sink_guest::postgres::{Statement, Transaction, Value};

use crate::cell::Cells;
use crate::changes::Change;
use crate::lookup::NullPattern;
use crate::relation;
use crate::table::Table;
use crate::work::{Stop, Work};

/// Keys beyond this size go into a temporary table. Small batches must not create one, because that
/// bloats the catalog.
const MAX_BYTES: usize = 1 << 20;

/// Keys of one table, with the positions of their rows in the batch.
pub(crate) struct KeySet<'t> {
    pub table: &'t Table,
    /// The elements of an array for each key column, and of one for the positions.
    arrays: Vec<Vec<u8>>,
    pub null_patterns: BTreeSet<NullPattern>,
    spill_table: String,
    has_spilled: bool,
}

impl<'t> KeySet<'t> {
    /// An empty set. A transaction can have one for each view.
    pub fn new(table: &'t Table, view: usize) -> Self {
        KeySet {
            table,
            arrays: vec![Vec::new(); table.key.len() + 1],
            null_patterns: BTreeSet::new(),
            spill_table: format!("pg_temp.mz_wasm_sink_keys_{view}"),
            has_spilled: false,
        }
    }

    /// Adds the keys of these rows.
    pub fn extend(&mut self, chunk: &Chunk, rows: &[Change]) {
        self.null_patterns
            .extend(self.table.by_pattern(chunk, rows).into_keys());
        for (column, out) in self.table.key.iter().zip(&mut self.arrays) {
            relation::append(&mut Cells::new(self.table, chunk), *column, rows, out);
        }
        let out = &mut self.arrays[self.table.key.len()];
        for change in rows {
            let position = chunk.position(change.row);
            out.extend((!out.is_empty()).then_some(b','));
            out.extend(itoa::Buffer::new().format(position).bytes());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.null_patterns.is_empty()
    }

    /// Whether the keys take too much memory.
    pub fn is_full(&self) -> bool {
        self.arrays.iter().map(Vec::len).sum::<usize>() >= MAX_BYTES
    }

    /// Moves the keys to the server if they take too much memory.
    pub fn spill<T: Transaction>(&mut self, work: &mut Work<T>) -> Result<(), Stop> {
        if !self.is_full() {
            return Ok(());
        }
        let mut params = Vec::new();
        let name = &self.spill_table;
        let keys = self.in_memory(&mut params);
        let sql = if self.has_spilled {
            format!("INSERT INTO {name} {keys}")
        } else {
            format!("CREATE TEMPORARY TABLE {name} ON COMMIT DROP AS {keys}")
        };
        work.push(Statement { sql, params })?;
        work.extend((!self.has_spilled).then(|| Statement::new(format!("ANALYZE {name}"))))?;
        self.has_spilled = true;
        self.arrays.iter_mut().for_each(Vec::clear);
        Ok(())
    }

    /// A [relation](Table::relation) `n` with the key columns and `pos`. Appends its parameters.
    pub fn relation(&self, params: &mut Vec<Value>) -> String {
        let keys = self.in_memory(params);
        if self.has_spilled {
            format!("({keys} UNION ALL TABLE {}) AS n", self.spill_table)
        } else {
            format!("({keys}) AS n")
        }
    }

    fn in_memory(&self, params: &mut Vec<Value>) -> String {
        let mut select = Vec::new();
        for (index, elements) in self.arrays.iter().enumerate() {
            params.push(relation::literal(elements).into());
            let number = params.len();
            select.push(match self.table.key.get(index) {
                Some(at) => {
                    let ty = &self.table.columns[*at].sql_type;
                    format!("unnest(${number}::text[])::{ty} AS c{at}")
                }
                None => format!("unnest(${number}::bigint[]) AS pos"),
            });
        }
        format!("SELECT {}", select.join(", "))
    }
}
