//! SELECT: finds the objects that it reads and their timestamp. SQLite does the rest.

use std::sync::Arc;

use pgwire::messages::response::TransactionStatus;

use crate::backend::Activity;
use crate::error::{SqlError, quoted};
use crate::faults::Failure;
use crate::feed::too_large;
use crate::hold::Hold;
use crate::lexer::{Kind, Token};
use crate::literal::round_floats;
use crate::lock;
use crate::object::{Content, Object};
use crate::relations::{Answer, Input, View, input_table, render, select, series};
use crate::row::Row;
use crate::session::Session;
use crate::slice::row_size;
use crate::statement::Relation;
use crate::timestamp::{computed_from, no_valid_timestamp};
use crate::wire::Stop;

/// Words that can follow a table and are not an alias.
const NO_ALIAS: &[&str] = &[
    "where",
    "join",
    "left",
    "right",
    "inner",
    "outer",
    "cross",
    "full",
    "on",
    "using",
    "order",
    "group",
    "limit",
    "offset",
    "having",
    "union",
    "except",
    "intersect",
];

/// From Materialize's pull request 38451. No recording has them.
const SPECIFIC_SQLSTATES: [(&str, &str); 6] = [
    ("division by zero", "22012"),
    ("invalid input syntax", "22P02"),
    ("out of range", "22003"),
    ("more than one record", "21000"),
    ("supported", "0A000"),
    ("exceeds max size", "53200"),
];

impl Session {
    pub(crate) async fn select(
        &mut self,
        tokens: Vec<Token>,
        as_of: Option<u64>,
    ) -> Result<(), Stop> {
        let delay = self.world.inner().catalog_delay;
        if !delay.is_zero() && reads_catalog(&tokens) {
            tokio::time::sleep(delay).await;
        }
        let (sql, objects) = self.replace_objects(&tokens)?;
        let failure = self.world.inner().catalog_failure.clone();
        if let Some(failure) = failure
            && reads_catalog(&tokens)
        {
            return Err(failure.error().into());
        }
        if !objects.is_empty() || reads_catalog(&tokens) {
            self.may_read()?;
        }
        let as_of = match self.readable_at(&objects, as_of).await {
            Ok(as_of) => as_of,
            Err(stop) => {
                // These errors come after the description of the columns.
                let empty: Vec<Input> = objects
                    .into_iter()
                    .map(|object| Input { object, as_of: 0 })
                    .collect();
                if let Ok(answer) = self.answer_to(&sql, &empty, 0) {
                    self.wire.describe(&answer.columns);
                }
                return Err(stop);
            }
        };
        let read_at = |object: &Object| read_time(object, as_of);
        let now = objects.iter().map(|o| read_at(o)).min().or(as_of);
        let now = now
            .filter(|now| *now != u64::MAX)
            .unwrap_or_else(|| self.world.inner().now());
        let inputs: Vec<Input> = objects
            .into_iter()
            .map(|object| Input {
                as_of: read_at(&object),
                object,
            })
            .collect();
        let mut answer = self.answer_to(&sql, &inputs, now)?;
        if let Some(digits) = self.variables.lossy_float_digits() {
            let oids: Vec<_> = answer.columns.iter().map(|column| column.oid).collect();
            for row in &mut answer.rows {
                round_floats(row, &oids, digits);
            }
        }
        let printer = self.world.inner().printer;
        printer.print_rows(&mut answer.rows, &answer.columns);
        self.wire.describe(&answer.columns);
        self.send_result(&answer.rows).await
    }

    /// Completes a SELECT, unless its result is too large.
    pub(crate) async fn send_result(&mut self, rows: &[Row]) -> Result<(), Stop> {
        let limit = self.world.inner().max_result_size;
        if rows.iter().map(row_size).sum::<u64>() > limit {
            return Err(self.select_error(too_large("total result", limit)));
        }
        self.answer(rows).await?;
        self.wire.complete(format!("SELECT {}", rows.len()));
        Ok(())
    }

    /// Sets the SQLSTATE that this generation of the server uses.
    fn select_error(&self, mut error: SqlError) -> Stop {
        let mut specific = SPECIFIC_SQLSTATES.into_iter();
        if self.world.inner().specific_sqlstates
            && let Some((_, code)) = specific.find(|(text, _)| error.message.contains(text))
        {
            error.code = code;
        }
        error.into()
    }

    /// Waits until the objects can be read, and returns the timestamp if it is fixed.
    pub(crate) async fn readable_at(
        &mut self,
        objects: &[Arc<Object>],
        as_of: Option<u64>,
    ) -> Result<Option<u64>, Stop> {
        let cluster = self.variables.get("cluster").to_owned();
        for object in objects {
            self.check_privileges(object, &cluster)?;
            self.check_replica(&cluster)?;
        }
        let as_of = match as_of {
            None => self.transaction_timestamp(objects)?,
            given => given,
        };
        for object in objects {
            if let Some(as_of) = as_of {
                no_valid_timestamp(&self.world, object, &cluster, as_of)?;
                self.until_closed(object, as_of).await?;
            }
            let poison = lock(&object.faults).poison.as_ref().map(Failure::error);
            if let Some(error) =
                poison.or_else(|| object.evaluation_error(read_time(object, as_of)))
            {
                return Err(self.select_error(error));
            }
        }
        Ok(as_of)
    }

    /// The first read of a transaction fixes its timestamp and its time domain: all objects in the
    /// schemas that it names. They stay readable at that timestamp, and no others can be read.
    fn transaction_timestamp(&mut self, objects: &[Arc<Object>]) -> Result<Option<u64>, SqlError> {
        if self.transaction == TransactionStatus::Idle {
            return Ok(None);
        }
        if self.read_at.is_some() {
            let outside = objects
                .iter()
                .find(|object| !self.holds.iter().any(|hold| hold.is_among(&object.holds)));
            return outside.map_or(Ok(self.read_at), |object| Err(outside_time_domain(object)));
        }
        let schema = |object: &Arc<Object>| {
            let name = object.name();
            (name.database, name.schema)
        };
        let schemas: Vec<_> = objects.iter().map(schema).collect();
        // The lock keeps the clock from compacting before the holds exist.
        let inner = self.world.inner();
        if objects.is_empty() {
            return Ok(None);
        }
        let changing = objects.iter().filter_map(|object| object.latest()).min();
        let latest = changing.unwrap_or_else(|| inner.now());
        let domain = inner
            .objects
            .iter()
            .filter(|object| schemas.contains(&schema(object)));
        let time = if self.serializable {
            // It may read a little in the past, if that time is still readable.
            let since = domain.clone().map(|object| object.frontiers().since).max();
            latest
                .saturating_sub(inner.serializable_lag)
                .max(since.unwrap_or(0))
                .min(latest)
        } else {
            changing.and_then(|_| linearize(objects)).unwrap_or(latest)
        };
        // A view without an index is computed from its input, whatever schema that is in.
        let cluster = self.variables.get("cluster");
        let input = |view: &Arc<Object>| computed_from(&inner, view, cluster);
        self.holds = domain
            .flat_map(|object| std::iter::successors(Some(object.clone()), input))
            .map(|object| Hold::new(object.holds.clone(), time))
            .collect();
        drop(inner);
        self.read_at = Some(time);
        self.set_activity(Activity::Hold);
        Ok(self.read_at)
    }

    /// Returns the rows of a query at the latest time.
    pub(crate) fn rows_of(&self, query: &[Token]) -> Result<Vec<Row>, SqlError> {
        let (sql, objects) = self.replace_objects(query)?;
        let inputs: Vec<_> = objects
            .into_iter()
            .map(|object| Input {
                as_of: read_time(&object, None),
                object,
            })
            .collect();
        let now = self.world.inner().now();
        Ok(self.answer_to(&sql, &inputs, now)?.rows)
    }

    fn answer_to(&self, sql: &str, inputs: &[Input], now: u64) -> Result<Answer, SqlError> {
        let database = self.variables.get("database");
        let exists = |schema: &&str| {
            self.world
                .inner()
                .schemas
                .contains(&(database.to_owned(), (*schema).to_owned()))
        };
        let view = View {
            world: &self.world,
            version: self.variables.get("mz_version"),
            user: &self.user,
            pid: self.pid,
            database,
            schemas: self.variables.search_path().filter(exists).collect(),
            now,
            is_stale: self.variables.get("transaction_isolation") == "serializable",
        };
        select(&view, sql, inputs)
    }

    async fn until_closed(&mut self, object: &Object, as_of: u64) -> Result<(), Stop> {
        let mut changed = self.world.changed.subscribe();
        while object.frontiers().upper.is_some_and(|upper| upper <= as_of) {
            tokio::select! {
                () = self.cancel.notified() => {
                    let text = "canceling statement due to user request";
                    return Err(SqlError::new("57014", text).into());
                }
                _ = changed.changed() => {}
                more = self.wire.read_more() => more?,
            }
        }
        Ok(())
    }

    /// Replaces every user object in the SQL with the table of its contents. Also returns these
    /// objects.
    fn replace_objects(&self, tokens: &[Token]) -> Result<(String, Vec<Arc<Object>>), SqlError> {
        let tokens = &self.to_sqlite(tokens)[..];
        let mut sql = String::new();
        let mut after_table = None;
        let mut objects: Vec<Arc<Object>> = Vec::new();
        let mut done = 0;
        let mut at = 0;
        while at < tokens.len() {
            let is_operand =
                at == 0 || tokens[at - 1].is_word("union") || tokens[at - 1].is_word("all");
            if is_operand && tokens[at].is_symbol("(") {
                // SQLite allows no parentheses around the operands of a UNION.
                sql.push_str(&render(&tokens[done..at]));
                sql.push_str(" SELECT * FROM");
                done = at;
            }
            let starts =
                precedes_table(&tokens[at]) || after_table == Some(at) && tokens[at].is_symbol(",");
            at += 1;
            if !starts {
                continue;
            }
            if let Some((series, length)) = series(&tokens[at..]) {
                sql.push_str(&render(&tokens[done..at]));
                sql.push_str(&series);
                at += length;
                done = at;
                continue;
            }
            let Some((object, end)) = self.object_at(tokens, at)? else {
                continue;
            };
            sql.push_str(&render(&tokens[done..at]));
            sql.push_str(&format!(" {}", input_table(&object)));
            let aliased = tokens.get(end).is_some_and(is_alias);
            // A comma at this position continues the list of tables.
            let has_as = tokens.get(end).is_some_and(|next| next.is_word("as"));
            after_table = Some(end + usize::from(aliased) + usize::from(has_as));
            if !aliased {
                sql.push_str(&format!(
                    " AS \"{}\"",
                    object.name().item.replace('"', "\"\"")
                ));
            }
            if !objects.iter().any(|known| known.id() == object.id()) {
                objects.push(object);
            }
            done = end;
            at = end;
        }
        sql.push_str(&render(&tokens[done..]));
        Ok((sql, objects))
    }

    /// Returns the user object that is named at position `at`, and the position after its name.
    fn object_at(
        &self,
        tokens: &[Token],
        at: usize,
    ) -> Result<Option<(Arc<Object>, usize)>, SqlError> {
        if let [open, id, ..] = &tokens[at..]
            && open.is_symbol("[")
        {
            let object = self.relation(&Relation::Id(id.text.clone()))?;
            return Ok(Some((
                object,
                (name_at(tokens, at + 3).1 + 1).min(tokens.len()),
            )));
        }
        let (parts, end) = name_at(tokens, at);
        match self.resolve(&parts) {
            Ok(object) => Ok(Some((object, end))),
            Err(error) if parts.len() == 3 => Err(error),
            // It may be a catalog relation or a subquery.
            Err(_) => Ok(None),
        }
    }

    /// Returns the object of `FROM object [AS] alias`.
    pub(crate) fn aliased_object(&self, tokens: &[Token], alias: &str) -> Option<Arc<Object>> {
        let mut starts = (0..tokens.len()).filter(|at| precedes_table(&tokens[*at]));
        starts.find_map(|at| {
            let (object, end) = self.object_at(tokens, at + 1).ok()??;
            let next = tokens[end..].iter().find(|token| !token.is_word("as"))?;
            (is_alias(next) && next.text == alias).then_some(object)
        })
    }
}

fn precedes_table(token: &Token) -> bool {
    token.is_word("from") || token.is_word("join")
}

/// Whether the token after a table is its alias.
pub(crate) fn is_alias(token: &Token) -> bool {
    token.is_name() && !(token.kind == Kind::Word && NO_ALIAS.contains(&token.text.as_str()))
}

pub(crate) fn read_time(object: &Object, as_of: Option<u64>) -> u64 {
    as_of.or_else(|| object.latest()).unwrap_or(u64::MAX)
}

/// Closes and returns a time that includes every write to the objects. `None` if one of them is
/// recorded or generated, and so has its own clock.
fn linearize(objects: &[Arc<Object>]) -> Option<u64> {
    let ledgers = objects.iter().map(|object| match &object.content {
        Content::Ledger(ledger) => Some(ledger),
        _ => None,
    });
    let ledgers: Vec<_> = ledgers.collect::<Option<_>>()?;
    let upper = ledgers.iter().map(|ledger| lock(ledger).reached()).max()?;
    for ledger in ledgers {
        lock(ledger).advance(upper);
    }
    Some(upper - 1)
}

fn outside_time_domain(object: &Object) -> SqlError {
    let text = "Transactions can only reference objects in the same timedomain. \
                See https://materialize.com/docs/sql/begin/#same-timedomain-error";
    SqlError::new("25000", text).detail(format!(
        "The following relations in the query are outside the transaction's time domain:\n{}",
        quoted(&object.name().to_string())
    ))
}

/// Whether the query reads a relation of the server itself.
fn reads_catalog(tokens: &[Token]) -> bool {
    tokens
        .windows(2)
        .any(|pair| precedes_table(&pair[0]) && pair[1].text.starts_with("mz_"))
}

/// Returns the parts of the name at position `at`, and the position after it.
fn name_at(tokens: &[Token], mut at: usize) -> (Vec<String>, usize) {
    let mut parts = Vec::new();
    while let Some(token) = tokens.get(at).filter(|token| token.is_name()) {
        parts.push(token.text.clone());
        at += 1;
        if !tokens.get(at).is_some_and(|token| token.is_symbol(".")) {
            break;
        }
        at += 1;
    }
    (parts, at)
}
