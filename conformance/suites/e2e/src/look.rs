//! Reads the target with the frontier, as the README of the turbopuffer sink describes, and checks
//! the result.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::target::{CONTROL, PAGE};
use crate::{Host, Table, Target, Wait, World, proof};

/// The result of one read. The frontier was read first, and separates the documents.
#[derive(Clone, Debug)]
pub struct Look {
    /// The committed frontier, in milliseconds since the epoch. The target has all changes before
    /// it.
    pub frontier: u64,
    /// Live documents whose timestamp is before the frontier.
    pub rows: Vec<Value>,
    /// Ids of all other documents, including deleted ones.
    pub newer: BTreeSet<String>,
}

impl Target {
    /// Reads the target once. The view may have at most 10,000 documents.
    ///
    /// # Errors
    /// When nothing is committed, or the target returns an unexpected response.
    pub async fn look(&self) -> anyhow::Result<Look> {
        let control = json!({
            "rank_by": ["id", "asc"],
            "filters": ["id", "Eq", "e2e"],
            "limit": 1,
            "include_attributes": ["active", "frontier"],
        });
        let control = self.ask(CONTROL, &control).await?;
        let control = &control.context("there is no control namespace")?["rows"][0];
        let frontier = control["frontier"].as_u64().context("no frontier")?;
        let namespace = control["active"].as_str().context("no active namespace")?;
        let queries = json!({ "queries": [
            {
                "rank_by": ["id", "asc"],
                "filters": ["And", [["deleted", "Eq", false], ["mz_timestamp", "Lt", frontier]]],
                "limit": PAGE,
                "include_attributes": true,
            },
            { "rank_by": ["id", "asc"], "filters": ["mz_timestamp", "Gte", frontier], "limit": PAGE },
        ]});
        let answer = self.ask(namespace, &queries).await?;
        let mut answer = answer.with_context(|| format!("{namespace} does not exist"))?;
        let mut rows = |query: usize| match answer["results"][query]["rows"].take() {
            Value::Array(rows) => Ok(rows),
            _ => Err(anyhow::anyhow!("a query was answered without rows")),
        };
        let newer = rows(1)?;
        let rows = rows(0)?;
        let id = |document: &Value| match &document["id"] {
            Value::String(id) => id.clone(),
            id => id.to_string(),
        };
        Ok(Look {
            frontier,
            rows,
            newer: newer.iter().map(id).collect(),
        })
    }
}

impl Look {
    /// Compares the documents with the rows that the table had just before the frontier. Returns
    /// the differences, one per line. Rows that have changed since then must be missing, and no
    /// others. The first column is the key.
    #[must_use]
    pub fn differences(&self, table: &Table, rows: &[Vec<Option<String>>]) -> Vec<String> {
        let has_changed = |row: &&Vec<Option<String>>| {
            let key = row.first().and_then(Option::as_ref);
            key.is_some_and(|key| self.newer.contains(key))
        };
        let unchanged: Vec<_> = rows.iter().filter(|r| !has_changed(r)).cloned().collect();
        proof::differences(&table.columns, &unchanged, &self.rows)
    }
}

impl World {
    /// Reads the target once, and compares it with the table AS OF the frontier - 1.
    ///
    /// # Errors
    /// When there are differences.
    pub async fn look(&self, table: &Table) -> anyhow::Result<Look> {
        let look = self.target.look().await?;
        let as_of = look.frontier - 1;
        let sql = format!("SELECT * FROM {} AS OF {as_of}", table.name);
        let differences = look.differences(table, &self.sql(&[&sql]).await?);
        let newer = &look.newer;
        ensure!(
            differences.is_empty(),
            "AS OF {as_of}, with {newer:?} newer:\n{}",
            differences.join("\n")
        );
        Ok(look)
    }

    /// Reads the target until everything written so far is committed and there are no newer
    /// documents. Then a reader sees exactly the table AS OF the frontier - 1. All reads before
    /// that are compared, too.
    ///
    /// # Errors
    /// When there are differences, when it takes too long, or when the program ends.
    pub async fn exact_look(&self, table: &Table, host: &mut Host) -> anyhow::Result<Look> {
        let written = self.read_time(table).await?;
        self.committed(written, host).await?;
        let mut wait = Wait::new("a look without newer documents");
        loop {
            let look = self.look(table).await?;
            if look.newer.is_empty() {
                return Ok(look);
            }
            wait.pending_on(host, (look.frontier, look.newer)).await?;
        }
    }
}
