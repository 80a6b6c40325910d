//! Reduces a custom or recorded scenario to the declared columns, as the host does with a view.

use std::collections::HashMap;

use super::{DeclaredTable, sorted_view};
use crate::materialize::{Change, Column};
use crate::scenario::{Scenario, Step, ViewSpec};

/// A view of the scenario as it is written, and as the sink gets it.
struct Projection {
    original: ViewSpec,
    spec: ViewSpec,
}

impl Projection {
    fn new(tables: &[DeclaredTable], view: &ViewSpec) -> Result<Self, String> {
        let applies =
            |table: &&DeclaredTable| table.declared.name.is_none() || table.name == view.name;
        let table = tables.iter().find(applies);
        let table = table.ok_or_else(|| format!("the sink has no view {:?}", view.name))?;
        let mut columns = Vec::from_iter(view.key.iter().map(|at| view.columns[*at].clone()));
        let key: Vec<_> = columns.iter().map(|column| column.name.clone()).collect();
        columns.retain(|column| table.declared.column(&column.name).is_none());
        for declared in &table.declared.columns {
            let fits =
                |column: &&Column| column.name == declared.name && declared.accepts(&column.ty);
            let column = view.columns.iter().find(fits).ok_or_else(|| {
                format!(
                    "{:?} needs the column {:?} of the type {}",
                    view.name, declared.name, declared.sql_type
                )
            })?;
            columns.push(Column {
                ty: declared.sql_type.clone(),
                ..column.clone()
            });
        }
        Ok(Self {
            original: view.clone(),
            spec: sorted_view(&view.name, columns, &key),
        })
    }

    fn apply(&self, change: &Change) -> Change {
        let ViewSpec { columns, key, .. } = &self.original;
        let is_whole = change.row.len() == columns.len();
        let value = |column: &Column| {
            let at = columns.iter().position(|own| own.name == column.name)?;
            let at = if is_whole {
                at
            } else {
                key.iter().position(|key| *key == at)?
            };
            change.row[at].clone()
        };
        let row: Vec<_> = self.spec.columns.iter().map(value).collect();
        if is_whole {
            self.spec.change(change.op, row)
        } else {
            self.spec.deletion(row)
        }
    }
}

pub(super) fn project(tables: &[DeclaredTable], scenario: &Scenario) -> Result<Scenario, String> {
    let mut scenario = scenario.clone();
    let mut projections = HashMap::new();
    let reduce = |view: &mut ViewSpec| {
        let projection = Projection::new(tables, view)?;
        view.clone_from(&projection.spec);
        Ok::<_, String>([(view.name.clone(), projection)])
    };
    for view in &mut scenario.views {
        projections.extend(reduce(view)?);
    }
    for step in &mut scenario.steps {
        match step {
            Step::Swap(view) | Step::AddView(view) => projections.extend(reduce(view)?),
            Step::AddColumn(..) => *step = Step::Restart,
            Step::Batch(times) => {
                for change in times.iter_mut().flatten() {
                    *change = projections[&change.view].apply(change);
                }
            }
            _ => {}
        }
    }
    Ok(scenario)
}
