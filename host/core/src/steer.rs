//! Builds the checkpoints for operator commands: requesting a new snapshot, importing an exported
//! checkpoint, and resetting a sink. Each has the next epoch, and a running worker continues from
//! it.

use mz_sink_message::{Message, command};

use crate::catalog::{CatalogError, check_identity};
use crate::checkpoint::target::OtherRows;
use crate::checkpoint::{
    Annotations, Checkpoint, CheckpointError, CommandState, Nonce, ViewIdentity,
};
use crate::recovery::check_removals;
use crate::types::{Envelope, Frontier, Guarantee};

/// Why an operator's command cannot produce a checkpoint. Never contains row values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SteerError {
    /// Nothing is committed yet, so the next start takes a snapshot anyway.
    #[error("nothing is committed in the target yet, so the sink takes a snapshot anyway")]
    NothingCommitted,
    /// Another command has the sink, and must not be interrupted.
    #[error("another command has the sink; try again once it has ended")]
    Held,
    /// The requested view is not in the checkpoint.
    #[error("there is no view {name:?}; the views are: {views}")]
    NoView {
        /// The name of the requested view.
        name: String,
        /// The names of the checkpoint's views, separated by commas.
        views: String,
    },
    /// The imported checkpoint has different views than the configuration.
    #[error(
        "the given checkpoint is for the views {given}, but the configuration has {configured}"
    )]
    OtherViews {
        /// The names of the views in the imported checkpoint.
        given: String,
        /// The names of the views in the configuration.
        configured: String,
    },
    /// The imported checkpoint is ahead of the target, so the changes in between would be lost.
    #[error(
        "the given checkpoint has the frontier {given}, but the target is only committed up to \
         {committed}, so the changes in between would never be written"
    )]
    Ahead {
        /// The frontier of the imported checkpoint.
        given: String,
        /// The frontier that is committed in the target.
        committed: String,
    },
    /// A checkpoint is invalid, or belongs to a different sink.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// A difference from the stored checkpoint cannot be accepted without a new snapshot.
    #[error(transparent)]
    Refused(#[from] CatalogError),
    /// The input of an import is not a checkpoint.
    #[error("{}", self.message())]
    NotExported,
    /// A snapshot was requested for only some views, but all views need one because the sink's
    /// component has changed.
    #[error("{}", self.message())]
    NeedsAllViews(CatalogError),
}

impl SteerError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::NotExported => {
                Message::new("the input is not an exported checkpoint; the stored one is unchanged")
                    .advise_with("Pass the output of {}", [command("checkpoint export")])
            }
            Self::NeedsAllViews(error) => error
                .message()
                .after("every view needs a new snapshot, so --view cannot be used: "),
            Self::Checkpoint(error) => error.message(),
            Self::Refused(error) => error.message(),
            other => Message::new(other),
        }
    }
}

/// The random and clock-derived values that an operator's command needs to write a checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct Operator {
    /// An id for the checkpoint's nonce. It must be unique to this command.
    pub command: u64,
    /// The epoch and generation to assume if the stored checkpoint is missing or unreadable.
    /// Callers pass the Unix time in seconds, which exceeds any value that a worker has counted up
    /// to.
    pub beyond: u64,
}

impl Operator {
    /// Advances the checkpoint to the next epoch and marks it as released by an operator command. A
    /// running worker continues from a released checkpoint.
    pub fn reclaim(self, checkpoint: Checkpoint) -> Checkpoint {
        let nonce = checkpoint
            .nonce
            .for_command(CommandState::Released, self.command, 1);
        Checkpoint {
            epoch: checkpoint.epoch + 1,
            nonce,
            ..checkpoint
        }
    }
}

/// Returns a checkpoint that requests a new snapshot of `views`, or of all views if `views` is
/// empty.
///
/// # Errors
/// Returns [`SteerError::NothingCommitted`] if `found` has no frontier, and [`SteerError::NoView`]
/// if one of `views` is unknown.
pub fn ask_for_snapshot(
    found: &Checkpoint,
    views: &[String],
    operator: Operator,
) -> Result<Checkpoint, SteerError> {
    // Without this command, the next start would continue an unfinished first load.
    if found.frontier.is_none() && found.annotations().load.is_none() {
        return Err(SteerError::NothingCommitted);
    }
    let mut next = found.clone();
    for view in &mut next.views {
        let is_selected = views.is_empty() || views.contains(&view.name);
        view.needs_snapshot |= is_selected && found.frontier.is_some();
    }
    let is_unknown = |name: &&String| found.views.iter().all(|view| view.name != **name);
    if let Some(name) = views.iter().find(is_unknown) {
        let name = name.clone();
        let views = names(&found.views);
        return Err(SteerError::NoView { name, views });
    }
    Ok(operator.reclaim(next))
}

/// Like [`ask_for_snapshot`], but also accepts the differences between the `configured` views and
/// the checkpoint. Only the Materialize objects in `configured` are accepted, not an object that
/// replaces one of them later.
///
/// # Errors
/// Returns [`SteerError::NothingCommitted`] if nothing is committed and nothing differs,
/// [`SteerError::NoView`] if one of `views` is unknown, and [`SteerError::Refused`] if the removal of a view
/// would lose changes that the snapshots do not make up for.
pub fn accept_changes(
    found: &Checkpoint,
    configured: &[ViewIdentity],
    views: &[String],
    operator: Operator,
) -> Result<Checkpoint, SteerError> {
    let mut annotations = found.annotations().clone();
    let mut next = found.clone();
    next.views.clear();
    let mut differs = found.views.len() != configured.len();
    for now in configured {
        let then = found.views.iter().find(|then| then.name == now.name);
        let is_selected = views.is_empty() || views.contains(&now.name);
        let mut view = then.unwrap_or(now).clone();
        if then.is_none() || (is_selected && check_identity(&view, now).is_err()) {
            annotations.accept(now);
            view.needs_snapshot = true;
            differs = true;
        }
        if !is_selected && !view.needs_snapshot {
            check_removals(found, configured, &now.name)?;
        }
        next.views.push(view);
    }
    annotations.record_removed(Some(found), configured);
    next.nonce = next.nonce.with_annotations(annotations);
    if differs && found.frontier.is_none() {
        return Ok(operator.reclaim(next));
    }
    ask_for_snapshot(&next, views, operator)
}

/// Like [`accept_changes`] for all views, when the objects are in a different Materialize
/// environment.
///
/// # Errors
/// Fails like [`accept_changes`], except that it succeeds if nothing is committed.
pub fn accept_environment(
    found: &Checkpoint,
    configured: &[ViewIdentity],
    operator: Operator,
) -> Result<Checkpoint, SteerError> {
    match accept_changes(found, configured, &[], operator) {
        Err(SteerError::NothingCommitted) => Ok(operator.reclaim(found.clone())),
        accepted => accepted,
    }
}

/// The contents of the target into which a checkpoint is imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetContents {
    /// The target receives events, so it has no rows that a snapshot could rewrite.
    Events,
    /// The target has the rows that its stored checkpoint describes.
    Rows,
    /// The operator asserts that the target has the rows that the imported checkpoint describes.
    CopiedRows,
}

/// Returns a checkpoint that continues from the exported checkpoint `given`.
///
/// `stored` is the target's checkpoint, which may be damaged, and `views` are the configured views.
/// `counts_rows` says that the target stores rows rather than events. A view then gets a new
/// snapshot if the target may lack some of its rows, or would count changes twice.
///
/// # Errors
/// Returns an error if `given` is not a checkpoint, belongs to a different sink or different views,
/// or is ahead of the target.
pub fn import(
    stored: Option<&str>,
    given: &str,
    sink_id: &str,
    views: &[ViewIdentity],
    counts_rows: bool,
    operator: Operator,
) -> Result<Checkpoint, SteerError> {
    let contents = if counts_rows {
        TargetContents::Rows
    } else {
        TargetContents::Events
    };
    import_into(stored, given, sink_id, views, contents, operator)
}

/// Like [`import`], but `contents` can also declare that the rows were copied into a target that
/// has no checkpoint.
///
/// # Errors
/// Fails in the same cases as [`import`].
pub fn import_into(
    stored: Option<&str>,
    given: &str,
    sink_id: &str,
    views: &[ViewIdentity],
    contents: TargetContents,
    operator: Operator,
) -> Result<Checkpoint, SteerError> {
    let mut given = Checkpoint::parse(given.trim(), sink_id).map_err(|error| match error {
        CheckpointError::Unreadable(_) | CheckpointError::TooLong(_) => SteerError::NotExported,
        error => error.into(),
    })?;
    if given.views.len() != views.len() || names(&given.views) != names(views) {
        let given = names(&given.views);
        let configured = names(views);
        return Err(SteerError::OtherViews { given, configured });
    }
    let (epoch, generation, committed) = stored_counters(stored, sink_id, operator);
    if let Some(committed) = committed
        && given.frontier > committed
    {
        let text = |frontier: Option<Frontier>| frontier.map_or("0".into(), |f| f.to_string());
        return Err(SteerError::Ahead {
            given: text(given.frontier),
            committed: text(committed),
        });
    }
    let repeats = committed != Some(given.frontier);
    let found = stored.and_then(|text| Checkpoint::parse(text, sink_id).ok());
    // A damaged checkpoint still shows that the sink has written to this target, so only a missing
    // checkpoint implies missing rows.
    let lacks_rows = |name: &str| match &found {
        Some(found) => {
            let mut complete = found.views.iter().filter(|view| !view.needs_snapshot);
            !complete.any(|view| view.name == name)
        }
        None => stored.is_none(),
    };
    if given.frontier.is_some() {
        for view in given.views.iter_mut() {
            let counts_twice = repeats && view.envelope == Envelope::Diff;
            view.needs_snapshot |= match contents {
                TargetContents::Events => false,
                TargetContents::Rows => counts_twice || lacks_rows(&view.name),
                TargetContents::CopiedRows => counts_twice,
            };
        }
    }
    // Drop the imported checkpoint's ledger annotation, because the ledger matches the target's
    // stored checkpoint instead. The stored checkpoint's resync annotations are kept below, because
    // a resync that has begun must be completed.
    let mut annotations = given.annotations().clone();
    annotations.ledger = None;
    annotations.record_removed(found.as_ref(), views);
    let of_target = stored.map(Checkpoint::annotations_in).unwrap_or_default();
    // The stored checkpoint records which component and settings wrote the target's rows, so copy
    // that information. Skip this while a snapshot is pending, because the information does not
    // describe the rows yet.
    if found.is_some_and(|found| found.views.iter().all(|view| !view.needs_snapshot)) {
        annotations.inherit_writer(&of_target);
        annotations.templates = of_target.templates;
    }
    annotations.target = of_target.target.or(annotations.target);
    annotations.resync.extend(of_target.resync);
    annotations.snapshots.extend(of_target.snapshots);
    annotations.replayed.extend(of_target.replayed);
    given.nonce = given.nonce.with_annotations(annotations);
    Ok(operator.reclaim(Checkpoint {
        epoch: epoch.max(given.epoch),
        generation: generation.max(given.generation),
        ..given
    }))
}

/// A placeholder for the frontier of a missing or unreadable checkpoint. No subscription resumes
/// from it, because every view gets a new snapshot.
const UNKNOWN: Frontier = 1;

/// Returns a checkpoint that restarts every view with a snapshot, which replaces the target's rows.
/// `stored` is the target's checkpoint, which may be damaged.
pub fn reset(
    stored: Option<&str>,
    sink_id: &str,
    component: &str,
    mut views: Vec<ViewIdentity>,
    operator: Operator,
) -> Checkpoint {
    let (epoch, generation, committed) = stored_counters(stored, sink_id, operator);
    let frontier = committed.unwrap_or(Some(UNKNOWN));
    for view in &mut views {
        view.needs_snapshot = frontier.is_some();
    }
    // Keep the record of whether the target is shared, so that a reset does not let the sink delete
    // other writers' rows.
    let mut annotations = Annotations::default();
    let earlier = stored.map(Checkpoint::annotations_in).unwrap_or_default();
    let other_rows = earlier.target.as_ref().map(|target| target.other_rows);
    if matches!(other_rows, Some(None | Some(OtherRows::Refuse))) {
        // The snapshot leaves the earlier rows in place, so their settings still count.
        annotations.inherit_writer(&earlier);
    }
    // The ledger is the only proof of which rows the snapshot may delete.
    let guarantee = earlier.component.as_ref().map(|writer| writer.guarantee);
    if other_rows.is_some_and(|choice| choice != Some(OtherRows::Replace))
        || guarantee == Some(Guarantee::Transactional)
    {
        annotations.ledger = earlier.ledger;
    }
    annotations.target = earlier.target;
    annotations.endpoints = earlier.endpoints;
    let found = stored.and_then(|text| Checkpoint::parse(text, sink_id).ok());
    annotations.record_removed(found.as_ref(), &views);
    operator.reclaim(Checkpoint {
        format: 1,
        sink_id: sink_id.into(),
        epoch,
        nonce: Nonce::default().with_annotations(annotations),
        generation,
        frontier,
        component: component.into(),
        views,
    })
}

/// Returns the epoch, generation and frontier of the stored checkpoint. If the checkpoint is
/// missing or unreadable, returns upper bounds for the first two, and `None` for the frontier.
fn stored_counters(
    stored: Option<&str>,
    sink_id: &str,
    operator: Operator,
) -> (u64, u64, Option<Option<Frontier>>) {
    match stored.map(|text| Checkpoint::parse(text, sink_id)) {
        Some(Ok(found)) => (found.epoch, found.generation, Some(found.frontier)),
        // The checkpoint may have been deleted while the target still has rows with its epoch and
        // generation, so counting must not restart at zero.
        None | Some(Err(_)) => (operator.beyond, operator.beyond, None),
    }
}

fn names(views: &[ViewIdentity]) -> String {
    let mut names: Vec<_> = views.iter().map(|view| view.name.as_str()).collect();
    names.sort_unstable();
    mz_sink_message::names::quoted(names)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const OPERATOR: Operator = Operator {
        command: 7,
        beyond: 1_000_000,
    };

    fn view(name: &str) -> ViewIdentity {
        ViewIdentity {
            name: name.into(),
            object: format!("materialize.public.{name}"),
            id: "u1".into(),
            shard: None,
            envelope: Envelope::Upsert,
            key: vec!["k".into()],
            columns: vec![("k".into(), "integer".into())],
            needs_snapshot: false,
            joined: 0,
        }
    }

    fn checkpoint(epoch: u64, frontier: Option<Frontier>) -> Checkpoint {
        Checkpoint {
            format: 1,
            sink_id: "s".into(),
            epoch,
            nonce: "0-1".into(),
            generation: 2,
            frontier,
            component: "sha256:0".into(),
            views: vec![view("a"), view("b")],
        }
    }

    #[test]
    fn every_command_records_the_views_that_it_removes_and_keeps_earlier_ones() {
        let mut found = checkpoint(3, Some(100));
        found.annotate(|annotations| annotations.removed = ["a".into(), "earlier".into()].into());
        let stored = found.encode().unwrap();
        let views = vec![view("a")];
        let mut given = checkpoint(1, Some(50));
        given.views.clone_from(&views);
        let given = given.encode().unwrap();
        for next in [
            accept_changes(&found, &views, &[], OPERATOR).unwrap(),
            import(Some(&stored), &given, "s", &views, false, OPERATOR).unwrap(),
            reset(Some(&stored), "s", "sha256:0", views.clone(), OPERATOR),
        ] {
            assert_eq!(
                Vec::from_iter(&next.annotations().removed),
                ["b", "earlier"]
            );
        }
    }

    #[test]
    fn a_snapshot_can_be_requested_for_some_views_or_all() {
        let found = checkpoint(3, Some(100));
        let marked = |views: &[&str]| {
            let views: Vec<_> = views.iter().map(|name| (*name).to_owned()).collect();
            let next = ask_for_snapshot(&found, &views, OPERATOR)?;
            assert_eq!((next.epoch, next.frontier), (4, Some(100)));
            assert!(next.is_released());
            Ok::<_, SteerError>([0, 1].map(|view| next.views[view].needs_snapshot))
        };
        assert_eq!(marked(&["b"]), Ok([false, true]));
        assert_eq!(marked(&[]), Ok([true, true]));
        assert!(matches!(marked(&["c"]), Err(SteerError::NoView { .. })));
        let fresh = checkpoint(3, None);
        let refused = ask_for_snapshot(&fresh, &[], OPERATOR);
        assert_eq!(refused, Err(SteerError::NothingCommitted));
    }

    #[test]
    fn only_a_checkpoint_of_the_same_sink_that_is_not_ahead_can_be_imported() {
        let import = |stored: Option<&str>, given: &Checkpoint| {
            let given = given.encode().unwrap();
            let views = [view("b"), view("a")];
            import(stored, &given, "s", &views, true, OPERATOR)
        };
        let stored = checkpoint(9, Some(100)).encode().unwrap();
        let next = import(Some(&stored), &checkpoint(3, Some(50))).unwrap();
        assert_eq!((next.epoch, next.frontier), (10, Some(50)));
        let garbage = super::import(Some(&stored), "garbage", "s", &[], true, OPERATOR);
        assert_eq!(garbage, Err(SteerError::NotExported));
        assert!(!next.views[0].needs_snapshot);
        let mut counted = checkpoint(3, Some(50));
        counted.views[0].envelope = Envelope::Diff;
        let again = import(Some(&stored), &counted).unwrap();
        assert!(
            again.views[0].needs_snapshot,
            "changes must not count twice"
        );
        counted.frontier = Some(100);
        assert!(!import(Some(&stored), &counted).unwrap().views[0].needs_snapshot);
        let ahead = import(Some(&stored), &checkpoint(3, Some(101)));
        assert!(matches!(ahead, Err(SteerError::Ahead { .. })), "{ahead:?}");
        let damaged = import(Some("{"), &checkpoint(3, Some(101))).unwrap();
        assert_eq!(damaged.epoch, 1_000_001);
        let other = Checkpoint {
            views: vec![view("a")],
            ..checkpoint(3, Some(50))
        };
        let other = import(Some(&stored), &other);
        assert!(matches!(other, Err(SteerError::OtherViews { .. })));
    }

    #[test]
    fn an_import_takes_a_snapshot_of_the_views_whose_rows_the_target_may_lack() {
        use TargetContents::{CopiedRows, Events, Rows};
        let whole = checkpoint(9, Some(100));
        let mut pending = whole.clone();
        let mut without = whole.clone();
        pending.views[1].needs_snapshot = true;
        without.views.pop();
        let [whole, pending, without] =
            [whole, pending, without].map(|stored| stored.encode().unwrap());
        for (stored, contents, expected) in [
            (None, Rows, [true, true]),
            (None, CopiedRows, [false, false]),
            (None, Events, [false, false]),
            (Some("{"), Rows, [false, false]),
            (Some(&*whole), Rows, [false, false]),
            (Some(&*pending), Rows, [false, true]),
            (Some(&*pending), CopiedRows, [false, false]),
            (Some(&*without), Rows, [false, true]),
        ] {
            let views = [view("a"), view("b")];
            let next = import_into(stored, &whole, "s", &views, contents, OPERATOR).unwrap();
            let found = [0, 1].map(|view| next.views[view].needs_snapshot);
            assert_eq!(found, expected, "{stored:?} {contents:?}");
        }
    }

    #[test]
    fn a_reset_continues_from_the_stored_epoch_and_generation() {
        let stored = checkpoint(9, Some(100)).encode().unwrap();
        let reset = |stored| reset(stored, "s", "sha256:1", vec![view("a")], OPERATOR);
        let next = reset(Some(&stored));
        assert_eq!((next.epoch, next.generation), (10, 2));
        assert_eq!(next.frontier, Some(100));
        let damaged = reset(Some("?"));
        assert_eq!(damaged.generation, 1_000_000);
        assert!(next.views[0].needs_snapshot && damaged.views[0].needs_snapshot);
        let fresh = checkpoint(9, None).encode().unwrap();
        assert!(!reset(Some(&fresh)).views[0].needs_snapshot);
    }
}
