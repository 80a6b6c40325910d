//! Decides which sink may write a table.
//!
//! The owner is [recorded](crate::mark) in the table's comment, by the write whose checkpoint first covers
//! the table. The comment is part of the fingerprint that every transaction compares, so a displaced
//! worker cannot commit again. A table without a record belongs to every sink whose checkpoint covers it:
//! an older release has left none, and a role that does not own the table cannot write one.

use mz_sink_guest::postgres::{Statement, Transaction, Value};
use mz_sink_guest::{Error, Failure, Info, Result, StoredView};

use crate::catalog::Relation;
use crate::checkpoint::{self, OtherSink};
use crate::config::OnExisting;
use crate::names::{literal, qualified, quoted};
use crate::schema_change::{Ddl, name_locked};
use crate::sink::{Host, TableSink};
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{former, mark};

/// The steps with which a write makes the sink the owner of a table.
pub(crate) struct Claim {
    name: String,
    /// The other sinks whose checkpoints covered the table when the claim was checked.
    writers: Vec<String>,
    /// Statements that wait for the open transactions of `writers` and of the recorded owner.
    fences: Vec<Statement>,
    record: Option<Ddl>,
    read_others: Statement,
}

impl Claim {
    /// Runs in the transaction of the write, after its checkpoint is replaced.
    pub fn apply<T: Transaction>(&self, work: &mut Work<T>, schema: &str) -> Result<(), Stop> {
        // This mode excludes other claims, but neither readers nor writers.
        let table = qualified(schema, &self.name);
        let lock = format!("LOCK TABLE ONLY {table} IN SHARE UPDATE EXCLUSIVE MODE");
        work.run(Statement::new(lock))
            .map_err(name_locked(&table))?;
        let others = OtherSink::all(&work.run(self.read_others.clone())?);
        if writers(&others, &self.name).any(|other| !self.writers.contains(&other.identity)) {
            return Err(Stop::Drifted);
        }
        work.extend(self.fences.iter().cloned())?;
        self.record.as_ref().map_or(Ok(()), |ddl| work.alter(ddl))
    }
}

/// The checkpoints of the other sinks in the schema.
pub(crate) struct Neighbors {
    sinks: Vec<OtherSink>,
    query: Statement,
    /// Checkpoint tables that the role may not use.
    hidden: Vec<String>,
}

impl Neighbors {
    /// The sinks that may be writing a table, which this sink (`own`) would have to displace.
    pub fn rivals(&self, own: &str, name: &str, found: &Relation) -> Vec<&OtherSink> {
        match mark::owner(found) {
            Some(owner) if owner == own => Vec::new(),
            Some(owner) => {
                let covers = |view| former::had_table(view, name) != Some(false);
                let sinks = self.sinks.iter().filter(|other| other.identity == owner);
                Vec::from_iter(sinks.filter(|other| other.views.iter().any(covers)))
            }
            None if !found.exists() || mark::creator(found).is_some() => Vec::new(),
            None => writers(&self.sinks, name).collect(),
        }
    }
}

impl<H: Host> TableSink<H> {
    /// Reads every checkpoint table of the schema, because a tenant can choose its own.
    pub(crate) fn neighbors(&self) -> Result<Neighbors> {
        let schema = &self.config.schema;
        let tables = Statement::new(checkpoint::TABLES).param(quoted(schema));
        let mut usable = vec![self.config.checkpoint_table.clone()];
        let mut hidden = Vec::new();
        for row in self.run(tables)?.rows {
            match &row[..] {
                [Value::Text(name), Value::Bool(false)] => hidden.push(name.clone()),
                [Value::Text(name), _] if !usable.contains(name) => usable.push(name.clone()),
                _ => {}
            }
        }
        let query = self.checkpoint.read_others(schema, &usable);
        Ok(Neighbors {
            sinks: OtherSink::all(&self.run(query.clone())?),
            query,
            hidden,
        })
    }

    /// The error for a table that the checkpoint `stored` covers, and that another sink has taken over.
    pub(crate) fn displaced(&self, relations: &[Relation], stored: Option<&str>) -> Option<Error> {
        self.tables
            .iter()
            .zip(relations)
            .find_map(|(table, found)| {
                let owner =
                    mark::owner(found).filter(|owner| *owner != self.checkpoint.identity)?;
                let view = StoredView::find(stored, &table.view)?;
                let message = format!(
                    "the sink {:?} has taken over the table {}, so this sink has stopped writing",
                    checkpoint::sink_id(owner),
                    table.sql
                );
                (former::had_table(&view, &table.name) != Some(false)).then(|| {
                    Error::permanent("table-taken-over", message).advise(
                        "Remove it with `retire`, which keeps that table. To take the table back, \
                         use `retire --keep-data`, and start this sink with `on_existing = \
                         \"replace\"`",
                    )
                })
            })
    }

    /// Checks that the sink may begin to write `object` to a table. Only a write knows the object, so a
    /// dry run passes `None`.
    pub(crate) fn claim(
        &self,
        neighbors: &Neighbors,
        (table, found): (&Table, &Relation),
        object: Option<&String>,
    ) -> Result<Claim> {
        let own = &self.checkpoint.identity;
        let owner = mark::owner(found).filter(|owner| owner != own);
        let rivals = neighbors.rivals(own, &table.name, found);
        let ids = rivals.iter().map(|rival| &*rival.identity).chain(owner);
        for id in ids {
            self.check_tenant(table, id)?;
        }
        let is_hidden = |owner: &&str| {
            let is_in = |name: &String| checkpoint::identity(checkpoint::sink_id(owner), name);
            neighbors.hidden.iter().any(|name| is_in(name) == *owner)
        };
        if let Some(owner) = owner.filter(is_hidden) {
            let problem = format!(
                "belongs to the sink {:?}, whose checkpoint this role may not use",
                checkpoint::sink_id(owner)
            );
            return Err(Error::Permanent(taken(table, &problem)));
        }
        for rival in &rivals {
            let is_successor = object.is_some() && rival.object(&table.name) == object;
            // `replace` allows replacing the rows of another object, but not altering its table.
            if self.config.on_existing == OnExisting::Refuse
                || self.missing.is_some() && object.is_some() && !is_successor
            {
                return Err(Error::Permanent(self.taken_by(table, rival, is_successor)));
            }
        }
        if !found.is_owned && (owner.is_some() || !rivals.is_empty()) {
            let advice = format!(
                "This role does not own the table, so it cannot record a takeover. For that, run \
                 {}",
                mark::set_owner(&table.sql, found, own)
            );
            return Err(Error::Permanent(
                taken(table, "belongs to another sink").advise(advice),
            ));
        }
        if object.is_some() {
            for rival in rivals.iter() {
                let message =
                    "taking over the table of another sink, which stops at its next commit";
                let fields = [("table", &*table.sql), ("other_sink_id", &rival.sink_id)];
                self.warn(message, &fields);
            }
        }
        Ok(self.plan_claim(neighbors, table, found))
    }

    /// Records the sink as the owner of a table that it already writes, unless another one has written it
    /// more recently: then this may be a predecessor that was started by mistake.
    pub(crate) fn claim_unrecorded(
        &self,
        neighbors: &Neighbors,
        (table, found): (&Table, &Relation),
        info: &Info,
    ) -> Option<Claim> {
        let rivals = neighbors.rivals(&self.checkpoint.identity, &table.name, found);
        if let Some(rival) = rivals.iter().find(|rival| rival.frontier >= info.committed) {
            let message = "another sink may write the same table: retire one of them";
            let fields = [("table", &*table.sql), ("other_sink_id", &rival.sink_id)];
            self.warn(message, &fields);
            return None;
        }
        Some(self.plan_claim(neighbors, table, found))
    }

    fn plan_claim(&self, neighbors: &Neighbors, table: &Table, found: &Relation) -> Claim {
        let own = &self.checkpoint.identity;
        let owner = mark::owner(found);
        let writers = writers(&neighbors.sinks, &table.name);
        let writers: Vec<_> = writers.map(|other| other.identity.clone()).collect();
        let is_fenced = |id: &String| writers.contains(id) || owner == Some(id);
        let sinks = neighbors.sinks.iter();
        let fenced = sinks.filter(|other| is_fenced(&other.identity));
        let record = vec![mark::set_owner(&table.sql, found, own)];
        Claim {
            name: table.name.clone(),
            fences: Vec::from_iter(fenced.map(|other| other.fence(&self.config.schema))),
            writers,
            record: (found.is_owned && owner != Some(own))
                .then(|| Ddl::new(&self.config, &table.sql, record)),
            read_others: neighbors.query.clone(),
        }
    }

    /// Whether a table is another sink's, so that this one may neither rename nor drop it.
    pub(crate) fn is_foreign(&self, name: &str, found: &Relation) -> Result<bool> {
        Ok(match mark::owner(found) {
            Some(owner) => owner != self.checkpoint.identity,
            None => writers(&self.neighbors()?.sinks, name).next().is_some(),
        })
    }

    /// A tenant takes tables only from its own sinks. The error does not name the sink of another one.
    pub(crate) fn check_tenant(&self, table: &Table, owner: &str) -> Result {
        let own = tenant(&self.checkpoint.sink_id);
        if own.is_some() && own != tenant(checkpoint::sink_id(owner)) {
            return Err(Error::Permanent(taken(
                table,
                "belongs to a sink of another tenant",
            )));
        }
        Ok(())
    }

    /// The message for a table that `rival` writes. Only a successor is advised to take it over.
    pub(crate) fn taken_by(&self, table: &Table, rival: &OtherSink, is_successor: bool) -> Failure {
        let object = rival.object(&table.name).map_or("a view", String::as_str);
        let problem = format!("is written from {object} by the sink {:?}", rival.sink_id);
        let mut failure = taken(table, &problem);
        let mut views = rival.views.iter();
        if views.any(|view| view.setting_digests.is_none()) {
            failure = failure
                .advise("If that sink has a `name` for its table, start it once with this release");
        }
        if is_successor {
            failure = failure.advise(
                "To take the table over and stop that sink, set `on_existing = \"replace\"`",
            );
        }
        failure.advise(format!(
            "If that sink is no longer used, run DELETE FROM {} WHERE sink_id = {}",
            qualified(&self.config.schema, &rival.table),
            literal(&rival.sink_id)
        ))
    }
}

/// The sinks whose checkpoints cover a table.
fn writers<'a>(sinks: &'a [OtherSink], name: &str) -> impl Iterator<Item = &'a OtherSink> {
    sinks
        .iter()
        .filter(move |other| other.object(name).is_some())
}

/// The sink id of a tenant is `TENANT.NAME`. One without a dot is the operator's.
fn tenant(sink_id: &str) -> Option<&str> {
    Some(sink_id.split_once('.')?.0)
}

fn taken(table: &Table, problem: &str) -> Failure {
    Failure::new("table-taken", format!("the table {} {problem}", table.sql)).advise(format!(
        "set another `name` in [sink.tables.{:?}], or another `schema` in [sink]",
        table.view
    ))
}
