//! `ALTER TABLE .. ADD COLUMN`. The table keeps its catalog id, shard and history, and gains a global
//! id. Existing views and subscriptions keep the old columns, so the old version becomes a projection
//! of the new one.

use std::sync::{Arc, Mutex};

use crate::derived::{Derivation, Outputs, Scalar};
use crate::error::{SqlError, quoted};
use crate::ledger::Updates;
use crate::lock;
use crate::object::{Content, Kind, Object, Parts};
use crate::row::SharedChange;
use crate::session::Session;
use crate::types::Column;

impl Session {
    pub(crate) fn add_column(&self, table: &[String], column: Column) -> Result<String, SqlError> {
        let old = self.resolve(table)?;
        let (Kind::Table, Content::Ledger(ledger), true) =
            (old.kind, &old.content, column.nullable)
        else {
            return Err(SqlError::unsupported(
                "adding anything but a nullable column to a table",
            ));
        };
        if old
            .columns
            .iter()
            .any(|existing| existing.name == column.name)
        {
            let text = format!("column {} already exists", quoted(&column.name));
            return Err(SqlError::new("42701", text));
        }
        let mut inner = self.world.inner();
        let pad = |(row, diff): &SharedChange| (Arc::new([&row[..], &[None]].concat()), *diff);
        let history = lock(ledger).derive(None, Updates::default(), |updates| Updates {
            changes: updates.changes.iter().map(pad).collect(),
            errors: Vec::new(),
        });
        let columns = [&old.columns[..], &[column]].concat();
        let mut parts = Parts::writable(Kind::Table, columns, Some(old.retention_ms()));
        parts.content = Some(Content::Ledger(Arc::new(Mutex::new(history))));
        let mut new = Object::new(old.id(), old.name(), parts, old.frontiers().since);
        let mut identity = old.identity();
        identity.global_ids.push(inner.take_id());
        new.identity = Mutex::new(identity);
        new.holds = old.holds.clone();
        let new = Arc::new(new);

        let kept = old.columns.iter().enumerate();
        old.set_derivation(Some(Arc::new(Derivation {
            input: new.clone(),
            filter: None,
            is_empty: false,
            reduce: None,
            union: None,
            outputs: Outputs(
                kept.map(|(at, column)| (Scalar::Column(at), column.oid))
                    .collect(),
            ),
        })));
        inner.queries.push(Arc::downgrade(&old));
        inner.objects.retain(|known| !Arc::ptr_eq(known, &old));
        inner.objects.push(new);
        self.world.catalog_changed(&mut inner);
        Ok("ALTER TABLE".to_owned())
    }
}
