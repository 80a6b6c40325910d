//! Checks whether a configured name still refers to the object from which the target's rows were
//! read.

use super::{CatalogError, Object};
use crate::planted::{self, Planted};
use crate::typed::are_same_columns;
use crate::types::{Envelope, View};
use crate::view_identity::ViewIdentity;

/// The changes to an object that the operator allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdentityPolicy {
    /// Whether to take a new snapshot and continue when the configured name refers to a different
    /// object with the same columns.
    pub refollow: bool,
    /// Whether added columns are ignored instead of causing an error.
    pub ignore_new_columns: bool,
}

/// An allowed difference between a view and its record in the checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// The object's definition was replaced in place in Materialize. The object has a new catalog
    /// id but the same storage shard, so the sink can resume.
    Replaced {
        /// The catalog id in the checkpoint.
        from: String,
        /// The current catalog id.
        to: String,
    },
    /// The configured name now refers to a different object, so a new snapshot is needed.
    Refollowed {
        /// The catalog id in the checkpoint.
        from: String,
        /// The current catalog id.
        to: String,
    },
    /// The checkpoint requests a new snapshot of the view.
    SnapshotAsked,
    /// The server runs a different release of Materialize, which may print the view's keys
    /// differently.
    Respelled,
    /// Another view of a leased sink was added again, and its deletes may remove this view's records.
    OtherViewReturned,
    /// The view was added to the sink.
    Added,
    /// The view was added to a sink that omits its first snapshot.
    AddedWithoutSnapshot {
        /// Whether the view starts at the sink's last commit, rather than at the present.
        has_history: bool,
    },
    /// The view was removed from the sink.
    Removed,
    /// The object or its columns changed, and the schema policy lets the sink adopt the change.
    Followed {
        /// A description of the change, for messages.
        difference: String,
        /// Whether the change needs a snapshot. False for an event sink that simply continues with
        /// the changes of the new object.
        takes_snapshot: bool,
    },
    /// The configured name now refers to a different object. The sink receives only the rows that
    /// differ between the old and the new object.
    Swapped {
        /// A description of the change, for messages.
        difference: String,
        /// The rows that the resync sends, as a verb phrase for messages.
        effect: &'static str,
    },
    /// The object has gained columns, which are ignored and do not reach the target.
    NewColumns {
        /// The names of the added columns.
        names: Vec<String>,
    },
}

/// The result of comparing an object with its record in the checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reconciled {
    /// The view that the sink sees.
    pub view: View,
    /// The description of the view that later checkpoints record.
    pub identity: ViewIdentity,
    /// The differences from the checkpoint.
    pub changes: Vec<Change>,
}

impl Reconciled {
    /// Returns whether any of the changes requires a new snapshot.
    pub fn needs_snapshot(&self) -> bool {
        self.changes.iter().any(|change| {
            matches!(
                change,
                Change::Refollowed { .. }
                    | Change::SnapshotAsked
                    | Change::Respelled
                    | Change::OtherViewReturned
                    | Change::Added
                    | Change::AddedWithoutSnapshot { .. }
                    | Change::Followed {
                        takes_snapshot: true,
                        ..
                    }
            )
        })
    }
}

impl Object {
    /// Compares the object with `then`, the checkpoint's record of the object from which the
    /// target's rows were read.
    ///
    /// # Errors
    /// Returns an error if the object has changed in a way that `policy` does not allow.
    pub fn reconcile(
        &self,
        then: &ViewIdentity,
        mut view: View,
        envelope: Envelope,
        policy: IdentityPolicy,
    ) -> Result<Reconciled, CatalogError> {
        let mut identity = self.identity(&view, envelope);
        let mut changes = Vec::new();
        if planted::is(Planted::IdentityIgnored) {
            return Ok(Reconciled {
                view,
                identity,
                changes,
            });
        }
        if policy.ignore_new_columns && then.columns != identity.columns {
            let is_known = |name: &str| then.columns.iter().any(|(known, _)| known == name);
            let key = view.key_names();
            let added = view.columns.extract_if(.., |c| !is_known(&c.name));
            let names: Vec<_> = added.map(|column| column.name).collect();
            identity.columns.retain(|(name, _)| is_known(name));
            view.key = key
                .iter()
                .filter_map(|name| view.columns.iter().position(|c| c.name == *name))
                .collect();
            if !names.is_empty() {
                changes.push(Change::NewColumns { names });
            }
        }
        let from = then.id.clone();
        let to = identity.id.clone();
        match check_identity(then, &identity) {
            Err(CatalogError::Replaced { .. }) if policy.refollow => {
                changes.push(Change::Refollowed { from, to });
            }
            Err(error) => return Err(error),
            Ok(()) if from != to => changes.push(Change::Replaced { from, to }),
            Ok(()) => {}
        }
        if then.needs_snapshot {
            changes.push(Change::SnapshotAsked);
        }
        Ok(Reconciled {
            view,
            identity,
            changes,
        })
    }
}

/// Compares a view's current identity with the identity in the checkpoint. A different catalog id
/// with the same shard is accepted, because it means that the object's definition was replaced in
/// place.
///
/// # Errors
/// Returns an error if the name, object, envelope, key, columns or shard differ.
pub fn check_identity(then: &ViewIdentity, now: &ViewIdentity) -> Result<(), CatalogError> {
    let changed = |setting, now: String, then: String| {
        Err(CatalogError::ConfigurationChanged { setting, now, then })
    };
    if then.name != now.name {
        return changed("source.name", now.name.clone(), then.name.clone());
    }
    if then.object != now.object {
        return changed("source.object", now.object.clone(), then.object.clone());
    }
    if then.envelope != now.envelope {
        return changed(
            "source.envelope",
            format!("{:?}", now.envelope).to_lowercase(),
            format!("{:?}", then.envelope).to_lowercase(),
        );
    }
    if then.outgrew_constant_key(now) {
        return Err(CatalogError::SchemaMismatch {
            object: now.object.clone(),
            difference: format!("the key is now {:?} instead of {:?}", now.key, then.key),
        });
    }
    if then.own_key() != now.own_key() {
        return changed(
            "source.key",
            format!("{:?}", now.own_key()),
            format!("{:?}", then.own_key()),
        );
    }
    if then.key != now.key {
        let added = now.key.iter().find(|column| !then.key.contains(column));
        return Err(CatalogError::RoutingChanged {
            view: now.name.clone(),
            added: added.cloned(),
        });
    }
    if !are_same_columns(&then.columns, &now.columns) {
        let show = |only: &[(String, String)], not: &[(String, String)]| {
            let list: Vec<_> = only
                .iter()
                .filter(|c| !not.contains(c))
                .map(|(name, ty)| format!("{name:?} {ty}"))
                .collect();
            list.join(", ")
        };
        let gone = show(&then.columns, &now.columns);
        let new = show(&now.columns, &then.columns);
        return Err(CatalogError::SchemaMismatch {
            object: now.object.clone(),
            difference: if gone == new {
                "their order changed".into()
            } else if gone.is_empty() {
                format!("added {new}")
            } else if new.is_empty() {
                format!("removed {gone}")
            } else {
                format!("was {gone}, is now {new}")
            },
        });
    }
    // Older releases stored no shard if the catalog did not list the shard yet. Accept such a
    // checkpoint as long as the catalog id is the same.
    let was_unlisted = then.shard.is_none() && then.id == now.id;
    if then.shard != now.shard && !was_unlisted {
        let show = |shard: &Option<String>| shard.clone().unwrap_or_else(|| "none".into());
        return Err(CatalogError::Replaced {
            object: now.object.clone(),
            from: show(&then.shard),
            to: show(&now.shard),
        });
    }
    Ok(())
}
