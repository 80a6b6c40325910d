//! Protects the rows that other writers have in a sink's target.
//!
//! A leased sink cannot mark its target as its own, so the operator decides with [`SETTING`]. Each
//! worker records that choice and the target when it claims the checkpoint.
//!
//! | `other_rows` | a first start that finds rows | a snapshot | after `resnapshot` |
//! | --- | --- | --- | --- |
//! | unset, `refuse` | stops | spares other rows | clears the target |
//! | `keep` | continues | spares other rows | spares other rows |
//! | `replace` | continues | clears the target | clears the target |
//!
//! A snapshot that *spares* other rows deletes only the keys in the ledger. So does a transactional
//! sink's snapshot of a view whose table that sink reports as shared.

use crate::catalog::CatalogError;
use crate::checkpoint::target::ClaimedTarget;
pub use crate::checkpoint::target::OtherRows;
use mz_sink_message::{Message, assign, command};

use crate::checkpoint::{Annotations, Checkpoint, ViewIdentity};
use crate::evolution::SchemaPolicy;
use crate::types::{Guarantee, View};

pub const SETTING: &str = "target.other_rows";

/// The number of removed views whose rows a checkpoint remembers as the sink's own.
const MAX_REMOVED_VIEWS: usize = 100;

/// Whether the target already has rows for a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupancy {
    Empty,
    HasRows,
    /// The target cannot be inspected, because the sink does not implement `list`.
    Unknown,
}

/// Returns the error for a first snapshot of `view` into a target that has rows.
pub fn refusal(view: &str) -> Message {
    advise(Message::new(format!(
        "the target already has rows for the view {view:?}, so nothing was written"
    )))
}

/// Returns the error for a later snapshot of a view without a key, which would count the target's
/// rows twice unless it cleared them.
pub fn needs_clearing(view: &str) -> Message {
    Message::new(format!(
        "the view {view:?} needs a new snapshot, but without a key the sink cannot tell its own \
         rows from those of other writers, so nothing was written"
    ))
    .advise_with(
        "To delete all rows in the target, run {}, or set {} to allow that for every snapshot",
        [command("resnapshot"), assign(SETTING, "\"replace\"")],
    )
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
    if !policy.has_unknown_writers() {
        return Vec::new();
    }
    let committed = claim
        .and_then(|text| serde_json::from_str::<Checkpoint>(text).ok())
        .filter(|claim| claim.frontier.is_some());
    let is_complete = |name: &str| {
        let mut views = committed.iter().flat_map(|claim| &claim.views);
        views.any(|view| view.name == name && !view.needs_snapshot)
    };
    let annotations = stored.map(Checkpoint::annotations_in).unwrap_or_default();
    let is_claimed = |name: &str| {
        let Some(claimed) = &annotations.target else {
            // An older checkpoint names no target, and its sink has cleared that.
            return policy.other_rows.is_none()
                && committed.is_some()
                && stored.is_some_and(|text| lists(text, name));
        };
        // A claim under another setting may have accepted rows, so it does not prove that they
        // belong to this sink.
        let is_proved = committed.is_some() || claimed.other_rows == policy.other_rows;
        // Any edit of a string or a number changes the target's digest. Once the sink has committed,
        // that matters only to a snapshot that clears the target.
        let is_harmless = committed.is_some()
            && policy.other_rows.is_none()
            && !annotations.may_replace(name, policy);
        let is_same_target = Some(&*claimed.settings) == policy.leased_target();
        is_proved && (is_same_target || is_harmless) && claimed.views.contains(name)
    };
    let is_new = |view: &View| !is_complete(&view.name) && !is_claimed(&view.name);
    let views = views.iter().zip(0..).filter(|(view, _)| is_new(view));
    views.map(|(_, index)| index).collect()
}

/// Returns whether the encoded `checkpoint` lists the view `name`.
fn lists(checkpoint: &str, name: &str) -> bool {
    Checkpoint::origin(checkpoint, name).is_some()
}

/// Returns whether the sink had committed rows of the view `name` when it stored `checkpoint`.
pub fn has_committed_rows(checkpoint: &str, name: &str) -> bool {
    let parsed = serde_json::from_str::<Checkpoint>(checkpoint);
    parsed.is_ok_and(|parsed| parsed.frontier.is_some()) && lists(checkpoint, name)
}

/// Returns whether a worker has claimed the sink with `checkpoint`, but has committed no snapshot.
pub fn is_first_load(checkpoint: &str) -> bool {
    serde_json::from_str::<Checkpoint>(checkpoint).is_ok_and(|parsed| parsed.frontier.is_none())
}

/// Returns the record of the target that a worker stores when it claims the checkpoint, or `None`
/// if the sink is not leased. If the sink `continues`, at least one view resumes without a snapshot.
/// The `earlier` settings digest is then kept: changed settings may point to a different target, and
/// a new target is checked for existing rows only when all views take a snapshot.
pub(crate) fn claim(
    policy: &SchemaPolicy,
    views: &[ViewIdentity],
    earlier: Option<ClaimedTarget>,
    continues: bool,
) -> Option<ClaimedTarget> {
    let mut claimed = ClaimedTarget {
        other_rows: policy.other_rows,
        settings: policy.leased_target()?.into(),
        views: views.iter().map(|view| view.name.clone()).collect(),
    };
    if let Some(earlier) = earlier
        && (continues || earlier.settings == claimed.settings)
    {
        // A removed view's rows stay in the target, and are still the sink's own if it returns.
        let removed = earlier.views.difference(&claimed.views).cloned();
        let removed: Vec<_> = removed.take(MAX_REMOVED_VIEWS).collect();
        claimed.views.extend(removed);
        claimed.settings = earlier.settings;
    }
    Some(claimed)
}

impl Annotations {
    /// Returns whether an operator has allowed the next snapshot of `view` to delete the rows of
    /// other writers from the target that `policy` describes.
    pub(crate) fn may_replace(&self, view: &str, policy: &SchemaPolicy) -> bool {
        let allowed = self.replace.get(view);
        allowed.is_some_and(|location| *location == policy.settings.digest_of_location())
    }
}

/// Records that the next snapshots of `views`, or of all views if it is empty, may delete the rows of
/// other writers. The caller must have told the operator so.
pub fn allow_replace(
    checkpoint: &mut Checkpoint,
    views: &[String],
    policy: &SchemaPolicy,
    guarantee: Guarantee,
) {
    let has_ledger = checkpoint.annotations().ledger.is_some();
    if !(policy.has_unknown_writers() || (guarantee == Guarantee::Transactional && has_ledger)) {
        return;
    }
    let location = policy.settings.digest_of_location();
    let names = checkpoint.views.iter().map(|view| view.name.clone());
    let selected = names.filter(|name| views.is_empty() || views.contains(name));
    let allowed: Vec<_> = selected.map(|name| (name, location.clone())).collect();
    checkpoint.annotate(|annotations| annotations.replace.extend(allowed));
}

/// Returns whether a checkpoint records [`OtherRows::Keep`].
pub fn is_shared(checkpoint: &Checkpoint) -> bool {
    let target = checkpoint.annotations().target.as_ref();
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
    let target = stored.annotations().target.as_ref();
    let claimed = target.map(|target| target.settings.as_str());
    match error {
        CatalogError::SettingsChanged { .. } | CatalogError::SettingsChangedInViews { .. }
            if policy.has_unknown_writers() && claimed != policy.leased_target() =>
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
        let mut policy = SchemaPolicy::declared(
            Default::default(),
            &crate::declaration::Declaration::parse("{}"),
            &json!({ "table": table }),
        );
        policy.settings.bind_to_target(Default::default());
        policy.other_rows = other_rows;
        policy
    }

    /// A checkpoint whose worker has claimed the view `v` in table 1, and has not finished its
    /// snapshot.
    fn claimed(other_rows: Option<OtherRows>) -> Checkpoint {
        let mut checkpoint = steer::reset(None, "s", "", Vec::new(), OPERATOR);
        let mut target = claim(&policy(other_rows, 1), &[], None, false).unwrap();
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
                "accepted rows",
                Some(claimed(Some(OtherRows::Replace))),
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
            let mut stored = claimed(Some(OtherRows::Keep));
            let policy = policy(other_rows, 1);
            assert_eq!(admit(&stored, &policy), Err(CatalogError::SharedTarget));
            accept_replace(&mut stored, &policy);
            let is_replace = other_rows == Some(OtherRows::Replace);
            assert_eq!(admit(&stored, &policy).is_ok(), is_replace);
        }
    }
}
