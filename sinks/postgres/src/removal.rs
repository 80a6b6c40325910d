//! Renames the tables of removed views, so that readers get an error instead of frozen rows. A table
//! that no sink has created is the application's, and stays as it is.

use mz_sink_guest::convergent::digest;
use mz_sink_guest::postgres::Statement;
use mz_sink_guest::{Info, Result, StoredView};

use crate::catalog::Relation;
use crate::config::TABLE_NAME;
use crate::mark;
use crate::names::{qualified, quoted};
use crate::schema_change::Ddl;
use crate::sink::{Host, TableSink};

/// How much of a name fits before the suffix of a removed table, in bytes.
const MAX_STEM: usize = 30;

/// The views that read the table `$1`, directly or through other views.
const DEPENDENT_VIEWS: &str = "
WITH RECURSIVE readers (oid) AS (
  SELECT to_regclass($1)::oid
  UNION SELECT r.ev_class FROM readers
  JOIN pg_catalog.pg_depend d ON d.refobjid = readers.oid
    AND d.refclassid = 'pg_class'::regclass AND d.classid = 'pg_rewrite'::regclass
  JOIN pg_catalog.pg_rewrite r ON r.oid = d.objid AND r.ev_type = '1')
SELECT string_agg(oid::regclass::text, ', ' ORDER BY oid) FROM readers WHERE oid <> to_regclass($1)";

impl<H: Host> TableSink<H> {
    /// The part of a name by which `retire` finds the tables of this sink's removed views.
    pub(crate) fn removed_tag(&self) -> String {
        let table = &self.config.checkpoint_table;
        let sink_id = &self.checkpoint.sink_id;
        let owner = digest(&format!("{table}\0{sink_id}"));
        format!("_removed_{}_", &owner[..8])
    }

    /// The table of a removed view, if it is known. A guess could hit a table of the application.
    pub(crate) fn removed_table<'a>(&'a self, view: &'a StoredView) -> Option<&'a String> {
        let default = (view.had_setting(TABLE_NAME) == Some(false)).then_some(&view.name);
        default.or_else(|| self.config.tables.get(&view.name)?.name.as_ref())
    }

    /// Forgets the cascades out of tables that are about to be removed, because their foreign keys go too.
    pub(crate) fn ignore_removed_cascades(
        &self,
        former: &[StoredView],
        relations: &mut [Relation],
    ) -> Result {
        for view in former {
            if self.views.iter().all(|kept| kept.name != view.name)
                && let Some(name) = self.removed_table(view)
                && let Some(removed) = self.look(name)?
                && mark::creator(&removed).is_some()
            {
                for relation in &mut *relations {
                    let cascades = &mut relation.cascades;
                    cascades.retain(|key| !removed.family.contains(&key.to));
                }
            }
        }
        Ok(())
    }

    /// Plans the DDL for the views that a write removes.
    pub(crate) fn plan_removals(
        &self,
        info: &Info,
        expected: Option<&str>,
        next: &str,
    ) -> Result<Option<Ddl>> {
        // Views are removed by the empty write that takes an epoch.
        if info.upper > info.lower {
            return Ok(None);
        }
        let mut statements = Vec::new();
        let mut renames = Vec::new();
        let mut tables = Vec::new();
        for view in StoredView::removed(expected, next) {
            let Some(name) = self.removed_table(&view) else {
                let message = "a view was removed, and the name of its table is not known: this sink no \
                               longer updates it; drop it unless it has soft-deleted rows, or its comment names another sink as the owner";
                self.warn(message, &[("view", &view.name)]);
                continue;
            };
            if self.tables.iter().any(|table| table.name == *name) {
                continue;
            }
            let Some(removed) = self.look(name)? else {
                continue;
            };
            let from = qualified(&self.config.schema, name);
            if self.is_foreign(name, &removed)? {
                let message =
                    "a view was removed: its table is kept, because it belongs to another sink";
                self.warn(message, &[("table", &from)]);
                continue;
            }
            if mark::creator(&removed).is_none() {
                let message = "a view was removed: its table is kept, because the sink has not created \
                               it; the view's rows in it no longer change, so delete those that you do not need";
                self.warn(message, &[("table", &from)]);
                continue;
            }
            // `retire` will no longer know which columns were those of the view.
            if removed.is_owned && self.user_columns(Some(&view), &removed).next().is_some() {
                statements.extend(mark::remove_creator(&from, &removed));
            }
            let stem = &name[..name.floor_char_boundary(MAX_STEM)];
            let tag = self.removed_tag();
            let number = renames.len() + 1;
            let to = format!("{stem}{tag}{}_{number}", info.epoch);
            if removed.soft_delete_record.is_some() {
                statements.push(self.checkpoint.move_soft_deletes(name, &to));
            }
            let to = quoted(&to);
            let message = if removed.history().is_some() {
                "a view was removed: renaming its history, whose versions exist nowhere else"
            } else if self.has_marked_rows(&from, &removed)? {
                "a view was removed: renaming its table, whose marked rows exist nowhere else"
            } else {
                "a view was removed: renaming its table, which you can drop"
            };
            self.warn(message, &[("table", &from), ("to", &to)]);
            let views = self.run(Statement::new(DEPENDENT_VIEWS).param(from.as_str()))?;
            if let Some(views) = views.text() {
                let message = "views read the table of a removed view, and now return stale rows: drop or \
                               replace them";
                self.warn(message, &[("table", &from), ("views", views)]);
            }
            statements.extend(self.detach(&removed));
            renames.push(format!("ALTER TABLE IF EXISTS {from} RENAME TO {to}"));
            tables.push(from);
        }
        statements.append(&mut renames);
        let ddl = Ddl::new(&self.config, &tables.join(" or "), statements);
        Ok((!ddl.statements.is_empty()).then_some(ddl))
    }

    /// Drops the foreign keys between a removed table and the live ones. A frozen child blocks deletes or
    /// passes them on, and a frozen parent refuses new rows.
    fn detach(&self, removed: &Relation) -> Vec<String> {
        let mut statements = Vec::new();
        for live in &self.relations {
            for (child, parent) in [(removed, live), (live, removed)] {
                let keys = parent.references.iter();
                for key in keys.filter(|key| child.family.contains(&key.from)) {
                    let table = qualified(&key.schema, &key.table);
                    let name = quoted(&key.name);
                    let message = "dropping a foreign key between a removed table and a live one";
                    self.warn(message, &[("table", &table), ("constraint", &name)]);
                    let drop = format!("ALTER TABLE {table} DROP CONSTRAINT IF EXISTS {name}");
                    statements.push(drop);
                }
            }
        }
        statements
    }
}
