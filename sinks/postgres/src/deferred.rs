//! Finds the rows that violate a deferred unique constraint, which the server does not name.

use mz_sink_guest::Chunk;
use mz_sink_guest::postgres::{Statement, Transaction};

use crate::catalog::Relation;
use crate::changes::Change;
use crate::json;
use crate::key_set::KeySet;
use crate::lookup::RESTORE;
use crate::names::quoted;
use crate::table::Table;
use crate::work::{Stop, Work};

/// A deferrable unique or exclusion constraint.
#[derive(Debug)]
pub(crate) struct Deferred {
    sql: String,
    /// The condition that the rows `t` and `o` collide, if `=` decides that.
    collision: Option<String>,
}

impl Deferred {
    /// The deferrable constraints of a table and its partitions.
    pub fn all(found: &Relation) -> Vec<Self> {
        // A domain over an enum has no operators of its own.
        let is_domain = |name: &String| found.column(name).is_some_and(|there| there.ty.is_domain);
        let equal = |name: &String| format!("o.{0} = t.{0}", quoted(name));
        let deferrable = found.indexes.iter().filter(|index| index.is_deferrable);
        Vec::from_iter(deferrable.map(|index| {
            Deferred {
                sql: index.sql.clone(),
                collision: (index.is_plain
                    && !index.is_on_partition
                    && !index.columns.iter().any(is_domain))
                .then(|| Vec::from_iter(index.columns.iter().map(equal)).join(" AND ")),
            }
        }))
    }

    /// Checks the constraint now, and after each further statement.
    pub fn enforce(&self) -> Statement {
        Statement::new(format!("SET CONSTRAINTS {} IMMEDIATE", self.sql))
    }

    /// The positions of the written `rows` that are known to collide with another row.
    pub fn collisions<T: Transaction>(
        &self,
        work: &mut Work<T>,
        table: &Table,
        chunk: &Chunk,
        rows: &[Change],
    ) -> Result<Vec<u64>, Stop> {
        let Some(collision) = &self.collision else {
            return Ok(Vec::new());
        };
        let name = &table.own_rows;
        let mut positions = Vec::new();
        for (nulls, rows) in table.by_pattern(chunk, rows) {
            let mut keys = KeySet::new(table, chunk.view());
            let mut params = Vec::new();
            keys.extend(chunk, &rows);
            let sql = format!(
                "SELECT json_agg(n.pos)::text FROM {} JOIN {name} AS t ON {} WHERE {RESTORE} AND EXISTS ( \
                 SELECT FROM {name} AS o WHERE {collision} AND o.ctid <> t.ctid OFFSET 0)",
                keys.relation(&mut params),
                table.matches(nulls)
            );
            work.push(table.by_key(nulls))?;
            positions.append(&mut json::parse(&work.run(Statement { sql, params })?)?);
        }
        Ok(positions)
    }
}
