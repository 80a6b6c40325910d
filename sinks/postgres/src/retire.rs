//! Removes the tables of the sink, when it ends for good.

use mz_sink_guest::postgres::{Postgres, Statement, Transaction};
use mz_sink_guest::{Error, Log, Retire, StoredView};

use crate::names::qualified;
use crate::sink::TableSink;

impl<H: Postgres + Log> Retire for TableSink<H> {
    fn belongings(&mut self) -> Result<Vec<String>, Error> {
        let tables = self.own_tables()?.into_iter();
        Ok(tables.map(|table| format!("table {table}")).collect())
    }

    /// Removes everything in one transaction.
    fn retire(&mut self, expected: &str, keep_data: bool) -> Result<(), Error> {
        let tables = self.own_tables()?;
        let transaction = self.host.begin(&self.config.connection)?;
        let removed = transaction.run(self.checkpoint.remove(expected))?;
        if removed.rows.is_empty() {
            transaction.rollback()?;
            return Err(Error::Conflict(mz_sink_guest::Sink::checkpoint(self)?));
        }
        for view in &self.recreated {
            transaction.run(self.checkpoint.unmark(&self.tables[*view].name))?;
        }
        if !keep_data && !tables.is_empty() {
            // All at once, because they can refer to each other.
            let drop = format!("DROP TABLE IF EXISTS {}", tables.join(", "));
            transaction.run(Statement::new(drop))?;
        }
        Ok(transaction.commit()?)
    }
}

impl<H: Postgres + Log> TableSink<H> {
    /// The tables of current and removed views, in SQL, except those that another sink fills from another object.
    fn own_tables(&self) -> Result<Vec<String>, Error> {
        let schema = self.config.schema.as_str();
        let sql = "SELECT json_agg(tablename)::text FROM pg_catalog.pg_tables \
                   WHERE schemaname = $1::text AND tablename ~ ($2::text || '[0-9]+_[0-9]+$')";
        let outcome = self.run(Statement::new(sql).param(schema).param(self.removed_tag()))?;
        let removed: Vec<String> = serde_json::from_str(outcome.text().unwrap_or("[]"))?;
        let stored = self.run(self.checkpoint.read())?;
        let mut names = Vec::new();
        for table in &self.tables {
            let object = StoredView::find(stored.text(), &table.view).map(|view| view.object);
            let others = self.other_writers(table)?;
            if others
                .iter()
                .all(|other| Some(&other.view.object) == object.as_ref())
            {
                names.push(&table.name);
            }
        }
        let names = names.into_iter().chain(&removed);
        Ok(names.map(|name| qualified(schema, name)).collect())
    }
}
