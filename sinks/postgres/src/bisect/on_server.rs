//! Bisects the puts of a chunk in a PL/pgSQL block, so that a refused row costs no round trip.
//!
//! The block tries the same parts with the same statements as the sink would. It takes no parameters and
//! returns nothing, so the rows, the request and the response are settings of the transaction.
//!
//! The server's messages can quote values, and only the host may remove those. So the block reduces each error
//! to a *signature*, and pauses at a row whose signature is new. The sink attempts that row itself, and uses
//! the resulting [`Cause`] for all later rows with that signature.

use std::collections::BTreeMap;

use mz_sink_guest::postgres::{Refusal, Statement, Transaction, Value};
use mz_sink_guest::{Chunk, Error};
use serde::Deserialize;

use super::Cursor;
use crate::changes::Change;
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{culprit, json, refusal};

const BLOCK: &str = include_str!("on_server.sql");

const MAY_RUN_BLOCKS: &str = "SELECT FROM pg_catalog.pg_language \
     WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE')";

/// Each new signature makes the server parse the chunk again. After this many, the sink bisects by itself.
const MAX_SIGNATURES: usize = 256;

/// Why the database has refused a row.
pub(crate) struct Cause {
    pub refusal: Refusal,
    /// The column whose type refuses its value, if the server does not name it.
    pub column: Option<usize>,
}

/// Writes the puts of one transaction, and finds those that the database refuses.
#[derive(Default)]
pub(crate) struct Bisector {
    /// Whether the role may use PL/pgSQL. `None` until that is needed.
    may_run_blocks: Option<bool>,
    /// The known signatures of each view, with their causes.
    causes: BTreeMap<usize, Vec<(String, Cause)>>,
}

/// The result of one run of the block.
#[derive(Default, Deserialize)]
struct Response {
    done: usize,
    size: usize,
    /// The index of each refused row, and that of its signature.
    refused: Vec<(usize, usize)>,
    status: Status,
    /// The signature of the last refused row.
    signature: Option<String>,
}

/// Why the block has ended.
#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    /// All rows are done, or the time is up.
    Running,
    /// The next row has a new signature.
    Unknown,
    /// The next part needs [`Table::put`], because a trigger may have skipped a row.
    #[default]
    Skipped,
}

impl Bisector {
    /// Writes `rows`, and calls `refused` for each one that fails alone. If `may_stop`, a refusal can end the
    /// write. The host must then have seen that refusal, so the sink makes every attempt itself.
    pub fn put<T: Transaction>(
        &mut self,
        work: &mut Work<T>,
        table: &Table,
        (chunk, rows): (&Chunk, &[Change]),
        may_stop: bool,
        mut refused: impl FnMut(Change, &Cause) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let mut block = if may_stop || rows.len() < 2 || !self.may_run_blocks(work)? {
            None
        } else {
            Block::new(table, chunk, rows)
        };
        let causes = self.causes.entry(chunk.view()).or_default();
        let mut cursor = Cursor::new(rows);
        let mut suspect = None;
        while cursor.done < rows.len() {
            let mut signature = None;
            if let Some(running) = &mut block
                && causes.len() < MAX_SIGNATURES
            {
                let Some(response) = running.run(work, cursor, causes)? else {
                    block = None;
                    continue;
                };
                for (row, cause) in response.refused {
                    refused(rows[row], &causes[cause].1)?;
                }
                cursor.done = response.done;
                cursor.size = response.size;
                match response.status {
                    Status::Running => continue,
                    Status::Unknown => signature = response.signature,
                    Status::Skipped => block = None,
                }
            }
            let part = cursor.part(rows);
            let outcome = work.attempt(|work| table.put(work, chunk, part))?;
            if outcome.is_none() && signature.is_some() {
                // The row has failed only in the block, and so may every other one.
                block = None;
            }
            if let Some((change, refusal)) = cursor.advance(part, outcome) {
                let column = culprit::column(work, table, (chunk, &change), &refusal, suspect)?;
                suspect = column.or(suspect);
                let cause = Cause { refusal, column };
                refused(change, &cause)?;
                causes.extend(signature.map(|signature| (signature, cause)));
            }
        }
        Ok(())
    }

    fn may_run_blocks<T: Transaction>(&mut self, work: &mut Work<T>) -> Result<bool, Stop> {
        if self.may_run_blocks.is_none() {
            self.may_run_blocks = Some(work.run(Statement::new(MAY_RUN_BLOCKS))?.affected > 0);
        }
        Ok(self.may_run_blocks == Some(true))
    }
}

/// The block for the rows of one chunk.
struct Block<'t> {
    table: &'t Table,
    total: usize,
    /// The SQL that writes a part, whose parameters are its columns.
    statements: Vec<String>,
    /// The statement that stores the rows on the server, until it is sent.
    upload: Option<Statement>,
}

impl<'t> Block<'t> {
    /// Returns `None` if different parts of `rows` need different statements.
    fn new(table: &'t Table, chunk: &Chunk, rows: &[Change]) -> Option<Self> {
        let nulls = table.shared_put_pattern(chunk, rows)?;
        let Statement { sql, params } = table.relation(0..table.columns.len(), chunk, rows);
        let settings = (1..=params.len()).map(|n| format!("('mz_wasm_sink.c{n}', ${n}::text)"));
        let settings = Vec::from_iter(settings).join(", ");
        let upload = format!(
            "SELECT count(set_config(name, value, true))::int FROM (VALUES {settings}) AS settings (name, value)"
        );
        Some(Self {
            table,
            total: rows.len(),
            statements: table.put_statements(&sql, nulls),
            upload: Some(Statement {
                sql: upload,
                params,
            }),
        })
    }

    /// Continues the bisection from `cursor`. Returns `None`, and writes nothing, if the server refuses the
    /// upload, as it does a character that its encoding lacks.
    fn run<T: Transaction>(
        &mut self,
        work: &mut Work<T>,
        cursor: Cursor,
        causes: &[(String, Cause)],
    ) -> Result<Option<Response>, Stop> {
        let table = self.table;
        let request = serde_json::json!({
            "total": self.total,
            "done": cursor.done,
            "size": cursor.size,
            "statements": self.statements,
            "counts_rows": table.detects_skipped_rows(),
            "probes": Vec::from_iter(table.columns.iter().map(culprit::probe)),
            "fatal_classes": refusal::classes_without_rows(),
            "signatures": Vec::from_iter(causes.iter().map(|(signature, _)| signature)),
        });
        let request = Value::Text(serde_json::to_string(&request).map_err(Error::from)?);
        let mut response = None;
        let refusal = work.attempt(|work| {
            work.extend(self.upload.take())?;
            let set = "SELECT set_config('mz_wasm_sink.request', $1::text, true) IS NULL";
            work.push(Statement::new(set).param(request))?;
            work.push(Statement::new(block_sql(table.columns.len())))?;
            let get = Statement::new("SELECT current_setting('mz_wasm_sink.response')");
            response = Some(json::parse(&work.run(get)?)?);
            Ok(())
        })?;
        Ok(if refusal.is_none() { response } else { None })
    }
}

/// The block for a table with so many `columns`. It has an array `cN` and a window `wN` for each.
fn block_sql(columns: usize) -> String {
    let each = |template: &str, separator: &str| {
        let filled = (1..=columns).map(|number| template.replace('#', &number.to_string()));
        Vec::from_iter(filled).join(separator)
    };
    let declare = "c# text[] := current_setting('mz_wasm_sink.c#')::text[]; w# text[];";
    let fill = "w# := c#[done + 1:done + window_size];";
    BLOCK
        .replace("{DECLARE_COLUMNS}", &each(declare, " "))
        .replace("{FILL_WINDOWS}", &each(fill, " "))
        .replace("{PARTS}", &each("w#[low:high]::text", ", "))
        .replace("{VALUES}", &each("w#[low]", ", "))
}
