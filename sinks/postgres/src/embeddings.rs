//! Writes rows with their embeddings, without waiting for the service inside a transaction.
//!
//! A first pass over the batch collects its vectors in a staging table, from earlier attempts, from
//! the rows that they replace, or from the service. The write then reads them over a second
//! connection, and deletes them in its transaction.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use mz_sink_guest::embeddings::{Embedder, Extended, VectorStore, Vectors, embed_batch};
use mz_sink_guest::postgres::{PostgresError, Statement, Transaction, Value};
use mz_sink_guest::row_loss::Tallied;
use mz_sink_guest::{Batch, Chunk, Error, Result};

use crate::changes::Changes;
use crate::config::Settings;
use crate::lookup::by_hash;
use crate::names::{self, qualified};
use crate::sink::{Host, TableSink, new_tables, of_repeatable};
use crate::table::Table;

const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// Requests to the service: the default of `limits.http_in_flight`.
const IN_FLIGHT: usize = 16;

impl<H: Host> TableSink<H> {
    /// Creates the staging table, if the sink has transforms and the table is missing.
    pub(crate) fn prepare_staging(&self) -> Result {
        if let Some(name) = staging_name(&self.config) {
            let remedy = "shorten `checkpoint_table` in [sink]";
            names::check("the staging table for embeddings", &name, remedy)?;
            if self.look(&name)?.is_none() {
                let sql = qualified(&self.config.schema, &name);
                self.create(&[
                    // Its rows can be computed again, so they need not be replicated.
                    format!(
                        "CREATE UNLOGGED TABLE {sql} (sink_id text, hash text, \
                         vector text NOT NULL, PRIMARY KEY (sink_id, hash))"
                    ),
                    format!("ALTER TABLE {sql} ALTER vector SET STORAGE EXTERNAL"),
                ])?;
            }
        }
        Ok(())
    }

    /// Writes a batch, after computing its embeddings if the sink has transforms.
    pub(crate) fn write_embedded<B: Batch>(
        &mut self,
        batch: &mut B,
        expected: Option<&str>,
        next: &str,
    ) -> Result {
        let name = if batch.info().rows > 0 {
            staging_name(&self.config)
        } else {
            None
        };
        let Some(name) = name else {
            return self.write_rows(batch, expected, next);
        };
        self.check_vector_columns()?;
        // The service's rejections count too.
        let batch = &mut Tallied::new(batch);
        let is_repair = batch.info().is_repair();
        let is_preparation = is_repair && expected == Some(next);
        let staging = EmbeddingStage {
            host: self.host.clone(),
            connection: self.config.connection.clone(),
            sink_id: self.staging_id(is_repair),
            sql: qualified(&self.config.schema, &name),
        };
        let mut pass = FirstPass {
            sink: self,
            staging: &staging,
            expected,
            is_repair,
            is_preparation,
            refused: HashSet::new(),
        };
        let by_view = Vec::from_iter(embedders(&self.tables));
        embed_batch(&self.host, &by_view, IN_FLIGHT, batch, &mut pass)?;
        if is_preparation {
            return Ok(());
        }
        let refused = pass.refused;
        batch.rewind();

        // A write may replace `self.tables`.
        let tables = new_tables(&self.config, &self.views)?;
        let extend = |chunk: Chunk| {
            let mut vectors = Vectors::new(&tables[chunk.view()].embedders, chunk);
            staging.read(&mut vectors, "vector")?;
            vectors.refuse(|hash| refused.contains(hash));
            vectors.into_chunk()
        };
        Extended::new(batch, embedders(&tables), extend)
            .with(|batch| self.write_rows(batch, expected, next))
    }
}

impl<H: Host> TableSink<H> {
    /// A repair stages its vectors under an id of its own, because a worker commits meanwhile.
    fn staging_id(&self, is_repair: bool) -> String {
        let suffix = if is_repair { " (repair)" } else { "" };
        format!("{}{suffix}", self.checkpoint.sink_id)
    }

    /// Deletes the sink's staged vectors, optionally with those of repairs. `None` if it has no transforms.
    pub(crate) fn clear_staging(&self, with_repairs: bool) -> Option<Statement> {
        let sql = qualified(&self.config.schema, &staging_name(&self.config)?);
        let sql = format!("DELETE FROM {sql} WHERE sink_id IN ($1, $2)");
        let delete = Statement::new(sql).param(self.staging_id(false));
        Some(delete.param(self.staging_id(with_repairs)))
    }

    /// Refuses to overwrite a column that has values, unless a hash column shows that it is the
    /// sink's.
    fn check_vector_columns(&self) -> Result {
        for (table, found) in self.tables.iter().zip(&self.relations) {
            for (vector, hash) in table.embedding_columns() {
                let Some(column) = found.column(&vector.name) else {
                    continue;
                };
                if found.column(&hash.name).is_some() {
                    continue;
                }
                let name = &vector.sql;
                let sql = &table.sql;
                if self.has_values(sql, column)? {
                    let message = format!(
                        "the column {name} of the table {sql} has values that no transform wrote"
                    );
                    return Err(Error::permanent("column-taken", message).advise(format!(
                        "To keep them, choose another `attribute`. To replace them, run ALTER \
                         TABLE {sql} ADD COLUMN {} text",
                        hash.sql
                    )));
                }
            }
        }
        Ok(())
    }
}

fn staging_name(config: &Settings) -> Option<String> {
    (!config.transforms.is_empty()).then(|| format!("{}_embeddings", config.checkpoint_table))
}

fn embedders(tables: &[Table]) -> impl Iterator<Item = &[Embedder]> {
    tables.iter().map(|table| table.embedders.as_slice())
}

/// Stages the vectors of a batch. Each statement commits by itself.
struct FirstPass<'a, H> {
    sink: &'a TableSink<H>,
    staging: &'a EmbeddingStage<H>,
    expected: Option<&'a str>,
    is_repair: bool,
    /// Whether the pass precedes the repair's claim, so that a worker may commit meanwhile.
    is_preparation: bool,
    /// The hashes of the texts that the service rejects.
    refused: HashSet<String>,
}

impl<H: Host> VectorStore for FirstPass<'_, H> {
    type Error = Error;

    /// A vector that is staged already is added as an empty string.
    fn look_up(&mut self, vectors: &mut Vectors) -> Result {
        let table = &self.sink.tables[vectors.chunk().view()];
        self.staging.copy_stored(table, vectors, self.is_repair)?;
        self.staging.read(vectors, "''")
    }

    fn check_not_fenced(&mut self) -> Result {
        let stored = self.sink.read_checkpoint()?;
        if stored.as_deref() != self.expected && !self.is_preparation {
            return Err(Error::Conflict(stored));
        }
        Ok(())
    }

    fn store(&mut self, vectors: &Vectors, rows: Vec<u32>, batch: &mut impl Batch) -> Result {
        self.refused.extend(vectors.refused().cloned());
        self.staging.insert(vectors, &rows)?;
        // For a transactional sink, this only restarts the host's idle timeout.
        batch.acknowledge(vectors.chunk().position(rows[0] as usize), 1);
        Ok(())
    }

    fn keep_partial(&mut self, vectors: &Vectors, rows: &[u32]) -> Result {
        self.staging.insert(vectors, rows)
    }

    fn settle(&mut self, _: &mut impl Batch) -> Result {
        Ok(())
    }
}

/// One sink's part of the staging table.
struct EmbeddingStage<H> {
    host: H,
    connection: String,
    sink_id: String,
    sql: String,
}

impl<H: Host> EmbeddingStage<H> {
    /// Stages the computed vectors of some rows.
    fn insert(&self, vectors: &Vectors, rows: &[u32]) -> Result {
        let all = rows.iter().flat_map(|row| vectors.of_row(*row as usize));
        let vectors = BTreeMap::from_iter(all.filter(|(_, vector)| !vector.is_empty()));
        if vectors.is_empty() {
            return Ok(());
        }
        let (hashes, vectors): (Vec<_>, Vec<_>) = vectors.into_iter().unzip();
        let insert = Statement::new(format!(
            "INSERT INTO {} SELECT $1::text, unnest(string_to_array($2, ' ')), \
             unnest(string_to_array($3, ' ')) ON CONFLICT DO NOTHING",
            self.sql
        ));
        let insert = insert.param(self.sink_id.as_str()).param(hashes.join(" "));
        let insert = insert.param(vectors.join(" "));
        let inserted = self.host.run(&self.connection, insert);
        inserted.map(drop).map_err(of_repeatable)
    }

    /// Stages the vectors of the rows whose text has not changed. Whoever has edited a stored text may
    /// have edited its vector too, so a repair compares the text itself and not only its hash.
    fn copy_stored(&self, table: &Table, vectors: &Vectors, is_repair: bool) -> Result {
        let chunk = vectors.chunk();
        let hashes = missing_hashes(vectors);
        if hashes.is_empty() {
            return Ok(());
        }
        let rows = Changes::new(table, chunk, 0..chunk.len()).puts;
        for ((vector, hash), embedder) in table.embedding_columns().zip(&table.embedders) {
            let key = format!("(t.{} || '{}')", hash.sql, embedder.scope());
            let mut columns = BTreeSet::from_iter(table.key.clone());
            if is_repair {
                columns.extend(embedder.source_columns());
            }
            let Statement { sql, params } = table.relation(columns, chunk, &rows);
            // A table that awaits its new key has no index on it.
            let (plan, matches) = if table.index.order.is_empty() {
                (by_hash(), table.joins().swap_remove(0))
            } else {
                (table.by_key(0), table.matches(0))
            };
            let mut sql = format!(", {sql} WHERE {matches}");
            if is_repair {
                for at in embedder.source_columns() {
                    let name = &table.columns[at].sql;
                    let ty = &table.columns[at].declared_type;
                    sql += &format!(" AND t.{name}::text IS NOT DISTINCT FROM n.c{at}::{ty}::text");
                }
                // A column without dimensions accepts any length, and `real[]` also NULL and NaN.
                let numbers = format!("translate(t.{}::text, '[]', '{{}}')::real[]", vector.sql);
                sql += &format!(
                    " AND array_dims({numbers}) = '[1:{}]' AND {numbers}::text !~ '[NI]'",
                    embedder.settings.dimensions
                );
            }
            let vector = &vector.sql;
            let last = params.len();
            let sql = format!(
                "INSERT INTO {} SELECT ${}::text, {key}, \
                 translate(t.{vector}::text, '[]', '{{}}') FROM {} AS t {sql} \
                 AND {key} = ANY (string_to_array(${}, ' ')) AND t.{vector} IS NOT NULL \
                 ON CONFLICT DO NOTHING",
                self.sql,
                last + 1,
                table.own_rows,
                last + 2
            );
            let copy = Statement { sql, params }.param(self.sink_id.as_str());
            let copied = self.host.begin(&self.connection).and_then(|transaction| {
                transaction.run_all(vec![plan, copy.param(hashes.as_str())])?;
                transaction.commit()
            });
            match copied {
                // The table awaits its columns or its new key, or it cannot hold one of the keys.
                Err(PostgresError::Refused(refusal))
                    if refusal.code != INSUFFICIENT_PRIVILEGE
                        && ["22", "42"]
                            .iter()
                            .any(|class| refusal.code.starts_with(class)) => {}
                copied => copied.map_err(of_repeatable)?,
            }
        }
        Ok(())
    }

    /// Adds the staged vectors that are missing, each as the expression `value`.
    fn read(&self, vectors: &mut Vectors, value: &str) -> Result {
        let hashes = missing_hashes(vectors);
        if hashes.is_empty() {
            return Ok(());
        }
        let select = Statement::new(format!(
            "SELECT hash, {value}::text FROM {} \
             WHERE sink_id = $1 AND hash = ANY (string_to_array($2, ' '))",
            self.sql
        ));
        let select = select.param(self.sink_id.as_str()).param(hashes);
        let found = self.host.run(&self.connection, select);
        for row in found.map_err(of_repeatable)?.rows {
            if let Ok([Value::Text(hash), Value::Text(vector)]) = <[Value; 2]>::try_from(row) {
                vectors.insert(hash, vector);
            }
        }
        Ok(())
    }
}

/// The distinct hashes that have no vector yet, separated by spaces.
fn missing_hashes(vectors: &Vectors) -> String {
    let hashes = BTreeSet::from_iter(vectors.missing().map(|(.., hash)| hash));
    Vec::from_iter(hashes).join(" ")
}
