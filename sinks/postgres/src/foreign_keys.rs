//! Which foreign keys the sink can write under, and which ones constrain its deletes.

use crate::catalog::{Action, Reference, Relation};
use crate::config::OnViolation;
use crate::finding::Finding;
use crate::names::{qualified, quoted};
use crate::table::Table;

/// Returns the errors of the foreign keys that refer to the tables, and sets [`Table::children`]. `found` has the
/// relation of each table.
pub(crate) fn check(tables: &mut [Table], found: &[Relation]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let of_sink = |oid: i64| found.iter().position(|found| found.family.contains(&oid));
    for (at, relation) in found.iter().enumerate() {
        let parent = &tables[at];
        let mut children = Vec::new();
        for key in &relation.references {
            let child = of_sink(key.from).map(|at| &tables[at]);
            let referenced = Referenced::of(parent, relation, key);
            findings.extend(child.and_then(|_| check_deferrable(parent, key)));
            findings.extend(check_actions(parent, key, referenced, child.is_some()));
            let Some(child) = child else { continue };
            findings.extend(check_history(parent, child, key));
            let holds_parent = match key.on_delete {
                Action::Cascade | Action::Restrict => true,
                Action::SetNull | Action::SetDefault => {
                    key.from_columns.iter().any(|name| child.writes(name))
                }
                // A stale child would otherwise fail the commit.
                Action::None => {
                    parent.on_violation == OnViolation::Reject
                        && child.keeps_stale_rows
                        && referenced != Referenced::Movable
                }
            };
            // A soft delete sets off no action.
            let holds_parent = holds_parent && parent.soft_delete.is_none();
            children.extend(holds_parent.then(|| Reference {
                is_from_inherited: of_sink(key.from).is_some_and(|at| found[at].is_inherited),
                ..key.clone()
            }));
        }
        let cascades = relation.cascades.iter();
        for (key, child) in cascades
            .filter(|key| of_sink(key.to).is_none())
            .filter_map(|key| Some((key, of_sink(key.from)?)))
        {
            findings.push(
                Finding::misfit(format!(
                    "a change of {} can cascade through tables that the sink does not write, and \
                     from there through the foreign key {:?} into {}, which would then differ \
                     from its view",
                    parent.sql, key.name, tables[child].sql
                ))
                .advise("recreate this foreign key with NO ACTION and DEFERRABLE"),
            );
        }
        tables[at].children = children;
    }
    findings
}

/// The ways in which a batch can change the values that a foreign key refers to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Referenced {
    /// The values stay as long as their row does.
    Fixed,
    /// The values can be updated, but no other row can take them.
    Mutable,
    /// The values can move from one row to another.
    Movable,
}

impl Referenced {
    fn of(table: &Table, found: &Relation, key: &Reference) -> Self {
        let is_from_view = |name: &String| table.affects(found, name);
        let is_mutable = |name| is_from_view(name) && !table.has_in_key(name);
        let has_key = table.is_key_among(&key.columns);
        if table.is_counted || !has_key && key.columns.iter().all(is_from_view) {
            Referenced::Movable
        } else if key.columns.iter().any(is_mutable) {
            Referenced::Mutable
        } else {
            Referenced::Fixed
        }
    }
}

fn subject(parent: &Table, key: &Reference) -> String {
    let from = qualified(&key.schema, &key.table);
    let name = &key.name;
    let parent = &parent.sql;
    format!("the foreign key {name:?} of {from} refers to {parent}")
}

/// Requires that a foreign key between tables of the sink can wait for the end of the transaction.
fn check_deferrable(parent: &Table, key: &Reference) -> Option<Finding> {
    let from = qualified(&key.schema, &key.table);
    let name = quoted(&key.name);
    let problem = format!("{}, and this sink writes both tables", subject(parent, key));
    let fix = format!("ALTER TABLE {from} ALTER CONSTRAINT {name} DEFERRABLE");
    (!key.is_deferrable).then(|| Finding::misfit(problem).fixed_by(fix))
}

/// Warns of a foreign key with which the old versions of a history keep their parents from being deleted.
fn check_history(parent: &Table, child: &Table, key: &Reference) -> Option<Finding> {
    let deletes = parent.soft_delete.is_none() && parent.history.is_none();
    let problem = format!(
        "{}, whose rows cannot be deleted while an old version refers to them",
        subject(parent, key)
    );
    (child.history.is_some() && deletes).then(|| {
        Finding::warning(problem).advise(format!(
            "drop the foreign key, or set `soft_delete_column` in [sink.tables.{:?}]",
            parent.view
        ))
    })
}

/// Refuses actions that could change a row whose parent is still in the view.
fn check_actions(
    parent: &Table,
    key: &Reference,
    referenced: Referenced,
    is_from_sink: bool,
) -> Option<Finding> {
    let is_safe = |action: Action, for_application: &[Action]| {
        action == Action::None || !is_from_sink && for_application.contains(&action)
    };
    let event = if referenced == Referenced::Movable && !is_safe(key.on_delete, &[Action::Restrict])
    {
        "DELETE"
    } else if referenced != Referenced::Fixed
        && !parent.is_counted
        && !is_safe(key.on_update, &[Action::Restrict, Action::Cascade])
    {
        "UPDATE"
    } else {
        return None;
    };
    let (problem, remedy) = if parent.is_counted {
        ("whose view has no key", "give the view a key".into())
    } else {
        let names = parent.key_sql();
        ("but not to its key", format!("refer to ({names})"))
    };
    let subject = subject(parent, key);
    Some(
        Finding::misfit(format!(
            "{subject}, {problem}. Its ON {event} action could affect rows whose parent is still \
             in the view"
        ))
        .advise(format!(
            "recreate it with ON {event} NO ACTION and DEFERRABLE, or {remedy}"
        )),
    )
}
