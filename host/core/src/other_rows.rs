//! Protects the rows that other writers have in the target of a leased sink. Internal to the host;
//! not a stable API.
//!
//! A leased sink cannot mark its target as its own, so the operator decides with [`SETTING`]. Each
//! worker records that choice and the target when it claims the checkpoint.

use crate::catalog::CatalogError;
use crate::checkpoint::target::ClaimedTarget;
pub use crate::checkpoint::target::OtherRows;
use mz_sink_message::{Message, assign};

use crate::checkpoint::{Checkpoint, ViewIdentity};
use crate::evolution::SchemaPolicy;
use crate::types::View;

pub const SETTING: &str = "target.other_rows";

/// Whether the target already has rows for a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupancy {
    Empty,
    HasRows,
    /// The target cannot be inspected, because the sink does not implement `list`.
    Unknown {
        can_clear: bool,
    },
}

/// A warning or refusal that is raised because a first snapshot may delete rows that other writers
/// put in the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    Warning(Message),
    Refusal(Message),
}

/// Returns the warning or refusal for the first snapshot of `view`, or `None` if there is no
/// concern.
pub fn objection(policy: &SchemaPolicy, view: &str, found: Occupancy) -> Option<Objection> {
    use Objection::{Refusal, Warning};
    let advised = |problem: String| advise(Message::new(problem));
    Some(match (policy.other_rows, found) {
        (Some(OtherRows::Refuse), Occupancy::HasRows) => Refusal(advised(format!(
            "the target already has rows for the view {view:?}, so nothing was written"
        ))),
        (None, Occupancy::HasRows) => Warning(advised(format!(
            "the target already has rows for the view {view:?}, which the first snapshot deletes if \
             the sink has `clear`"
        ))),
        (Some(OtherRows::Refuse), Occupancy::Unknown { can_clear }) => {
            let message = advised(format!(
                "the sink has no `list`, so it is unknown whether the target already has rows for the \
                 view {view:?}"
            ));
            if can_clear {
                Refusal(message)
            } else {
                Warning(message)
            }
        }
        _ => return None,
    })
}

/// Adds a remedy to `message` that suggests setting [`SETTING`] to `"keep"` or `"replace"`. Both
/// values accept a target with existing rows.
pub fn advise(message: Message) -> Message {
    message.advise_with(
        "set {} if the target is shared, or {} to let the sink delete all other rows",
        [assign(SETTING, "\"keep\""), assign(SETTING, "\"replace\"")],
    )
}

/// Returns the indexes of the views that must be checked for existing rows, because their first
/// snapshot into this target is about to start. The list is empty if `target.other_rows` is `keep`
/// or `replace`. `claim` is the encoded checkpoint that says which snapshots are pending.
pub fn views_to_check(
    policy: &SchemaPolicy,
    views: &[View],
    stored: Option<&str>,
    claim: Option<&str>,
) -> Vec<u32> {
    let (Some(target), None | Some(OtherRows::Refuse)) =
        (policy.leased_target(), policy.other_rows)
    else {
        return Vec::new();
    };
    let committed = claim
        .and_then(|text| serde_json::from_str::<Checkpoint>(text).ok())
        .filter(|claim| claim.frontier.is_some());
    let is_complete = |name: &str| {
        let mut views = committed.iter().flat_map(|claim| &claim.views);
        views.any(|view| view.name == name && !view.needs_snapshot)
    };
    let claimed = stored.and_then(|text| Checkpoint::annotations_in(text).target);
    // Ignore the earlier claim if nothing was committed and its `other_rows` setting was different.
    // The worker that made the claim may have found existing rows and only warned about them, so
    // the claim does not prove that the rows belong to this sink.
    let claimed = claimed.filter(|claimed| {
        claimed.settings == target
            && (committed.is_some() || claimed.other_rows == policy.other_rows)
    });
    let claimed = claimed.unwrap_or_default().views;
    let is_new = |view: &View| !is_complete(&view.name) && !claimed.contains(&view.name);
    let views = views.iter().zip(0..).filter(|(view, _)| is_new(view));
    views.map(|(_, index)| index).collect()
}

/// Returns the record of the target that a worker stores when it claims the checkpoint, or `None`
/// if the sink is not leased. `continued` is the previous record, if at least one view resumes
/// without a snapshot. Its settings digest is then kept: changed settings may point to a different
/// target, and a new target is checked for existing rows only when all views take a snapshot.
pub(crate) fn claim(
    policy: &SchemaPolicy,
    views: &[ViewIdentity],
    continued: Option<ClaimedTarget>,
) -> Option<ClaimedTarget> {
    let settings = policy.leased_target()?;
    Some(ClaimedTarget {
        other_rows: policy.other_rows,
        settings: continued.map_or_else(|| settings.into(), |earlier| earlier.settings),
        views: views.iter().map(|view| view.name.clone()).collect(),
    })
}

/// Returns whether a checkpoint records [`OtherRows::Keep`].
pub fn is_shared(checkpoint: &Checkpoint) -> bool {
    let target = checkpoint.annotations().target;
    target.is_some_and(|target| target.other_rows == Some(OtherRows::Keep))
}

/// Checks that a leased sink does not treat a shared target as its own. If `stored` records the
/// target as shared, `policy` must do so too.
///
/// # Errors
/// Returns [`CatalogError::SharedTarget`].
pub fn admit(stored: &Checkpoint, policy: &SchemaPolicy) -> Result<(), CatalogError> {
    if policy.leased_target().is_some() && !policy.shares_target() && is_shared(stored) {
        return Err(CatalogError::SharedTarget);
    }
    Ok(())
}

/// Extends an error about changed settings if the snapshot that it advises would refuse the sink's own
/// rows.
pub(crate) fn explain_change(
    error: CatalogError,
    stored: &Checkpoint,
    policy: &SchemaPolicy,
) -> CatalogError {
    let claimed = stored.annotations().target.map(|target| target.settings);
    match error {
        CatalogError::SettingsChanged { .. } | CatalogError::SettingsChangedInViews { .. }
            if policy.other_rows == Some(OtherRows::Refuse)
                && claimed.as_deref() != policy.leased_target() =>
        {
            CatalogError::TargetMayDiffer(error.into())
        }
        error => error,
    }
}

/// Switches the checkpoint from [`OtherRows::Keep`] to [`OtherRows::Replace`] if the latter is
/// configured. The caller must have the operator's confirmation. Returns whether the checkpoint has
/// changed.
pub fn accept_replace(checkpoint: &mut Checkpoint, policy: &SchemaPolicy) -> bool {
    let is_accepted = policy.other_rows == Some(OtherRows::Replace) && is_shared(checkpoint);
    if is_accepted {
        checkpoint.annotate(|annotations| {
            annotations.target.get_or_insert_default().other_rows = policy.other_rows;
        });
    }
    is_accepted
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;
    use crate::steer::{self, Operator};

    const OPERATOR: Operator = Operator {
        command: 1,
        beyond: 1,
    };

    fn policy(other_rows: Option<OtherRows>, table: u32) -> SchemaPolicy {
        let mut policy =
            SchemaPolicy::declared(Default::default(), "{}", &json!({ "table": table }));
        policy.settings.bind_to_target(Default::default());
        policy.other_rows = other_rows;
        policy
    }

    /// A checkpoint whose worker has claimed the view `v` in table 1, and has not finished its
    /// snapshot.
    fn claimed(other_rows: Option<OtherRows>) -> Checkpoint {
        let mut checkpoint = steer::reset(None, "s", "", Vec::new(), OPERATOR);
        let mut target = claim(&policy(other_rows, 1), &[], None).unwrap();
        target.views.insert("v".into());
        checkpoint.frontier = None;
        checkpoint.annotate(|annotations| annotations.target = Some(target));
        checkpoint
    }

    #[test]
    fn only_a_view_that_is_new_to_its_target_is_checked() {
        let refuse = Some(OtherRows::Refuse);
        let views = ["v", "added"].map(|name| View::with_key(name, Vec::new(), &[]).unwrap());
        for (case, stored, now, expected) in [
            ("first start", None, policy(refuse, 1), &[0, 1][..]),
            ("accepted", None, policy(Some(OtherRows::Replace), 1), &[]),
            (
                "interrupted",
                Some(claimed(refuse)),
                policy(refuse, 1),
                &[1],
            ),
            (
                "only warned",
                Some(claimed(None)),
                policy(refuse, 1),
                &[0, 1],
            ),
            ("moved", Some(claimed(refuse)), policy(refuse, 2), &[0, 1]),
        ] {
            let stored = stored.map(|checkpoint| checkpoint.encode().unwrap());
            let found = views_to_check(&now, &views, stored.as_deref(), stored.as_deref());
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn only_a_confirmed_replace_ends_keep() {
        for other_rows in [None, Some(OtherRows::Refuse), Some(OtherRows::Replace)] {
            let (mut stored, policy) = (claimed(Some(OtherRows::Keep)), policy(other_rows, 1));
            assert_eq!(admit(&stored, &policy), Err(CatalogError::SharedTarget));
            accept_replace(&mut stored, &policy);
            let is_replace = other_rows == Some(OtherRows::Replace);
            assert_eq!(admit(&stored, &policy).is_ok(), is_replace);
        }
    }
}
