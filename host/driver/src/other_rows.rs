//! Protects the rows of other writers before a snapshot of a leased sink, and reports the leftovers of
//! a snapshot that could not tell which rows are the sink's own.

use std::sync::Arc;

use mz_sink_compare::verification::{Unrepaired, Verification};
use mz_sink_core::batch::SinkError;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::ledger::{Mode, Plan};
use mz_sink_core::other_rows::{self, Occupancy, OtherRows, advise, views_to_check};
use mz_sink_core::session::{SessionError, Write};
use mz_sink_core::types::View;
use mz_sink_message::Message;

use crate::disk::blocking;
use crate::progress::Progress;
use crate::sink::Sink;
use crate::state::SinkState;

/// Checks whether the target already has rows for views that are about to get their first snapshot.
/// Returns the error for each view that has. See [`views_to_check`] for `stored` and `claim`. If another
/// sink id is known to have written the target, `has_predecessor` decides for a sink without `list`.
///
/// # Errors
/// Returns the sink's error if it cannot list the target, because an unreadable target must not be
/// taken for an empty one.
pub async fn refusals(
    sink: &mut impl Sink,
    policy: &SchemaPolicy,
    views: &[View],
    stored: Option<&str>,
    claim: Option<&str>,
    has_predecessor: bool,
) -> Result<Vec<Message>, SinkError> {
    let mut refusals = Vec::new();
    for index in views_to_check(policy, views, stored, claim) {
        match sink.occupancy(index).await {
            Ok(Occupancy::Empty) => {}
            Ok(Occupancy::Unknown) if !has_predecessor => {
                tracing::info!(
                    view = views[index as usize].name,
                    "the sink has no `list`, so its first snapshot leaves any earlier rows in the \
                     target; `target.other_rows = \"replace\"` would clear them"
                );
            }
            Ok(Occupancy::HasRows | Occupancy::Unknown) => {
                refusals.push(other_rows::refusal(&views[index as usize].name));
            }
            Err(error @ (SinkError::Retryable(_) | SinkError::Unknown(_))) => return Err(error),
            Err(error) if policy.other_rows.is_some() => return Err(error),
            // A sink's `list` may fail before its first write, and the snapshot deletes nothing.
            // Reopen the sink in case it has trapped.
            Err(_) => drop(sink.open(views).await?),
        }
    }
    Ok(refusals)
}

/// Returns the views whose snapshots in `batch` replace all rows in the target.
pub(crate) fn cleared_views<'a>(
    batch: &'a Write,
    plan: Option<&'a Plan>,
) -> impl Iterator<Item = &'a View> {
    let is_written = move |view: &u32| {
        plan.is_none_or(|plan| plan.mode != Mode::Rebuild && !plan.resync_of.contains(view))
    };
    let views = batch.info.snapshot_of.iter();
    views
        .filter(move |view| is_written(view) && !batch.spared.contains(view))
        .map(|view| &batch.views[*view as usize])
}

/// Fails if the policy is [`OtherRows::Refuse`] and a snapshot in `batch` would delete another
/// writer's rows. `last` is the latest comparison, which shows whether the target has such rows.
pub(crate) fn check_snapshot(
    policy: &SchemaPolicy,
    last: &Verification,
    batch: &Write,
    plan: Option<&Plan>,
) -> Result<(), SessionError> {
    if policy.other_rows == Some(OtherRows::Refuse)
        && last.unrepaired == Some(Unrepaired::OtherRows)
        && last.leftovers.is_empty()
        && cleared_views(batch, plan).next().is_some()
    {
        let problem = "a snapshot would delete the extra rows that the last comparison has found";
        let message = advise(Message::new(problem))
            .advise("If those rows are gone by now, one run with \"replace\" is enough");
        return Err(SessionError::OtherRows(message.into()));
    }
    Ok(())
}

/// The record of the views that may have leftovers. It is part of the last comparison's result, so
/// that the sink's health shows it until a comparison matches.
pub(crate) struct Leftovers<'a> {
    pub(crate) state: Option<&'a dyn SinkState>,
    pub(crate) progress: &'a Progress,
}

impl Leftovers<'_> {
    /// Records that the target may have rows that have left `views`.
    pub(crate) fn add(&self, views: Vec<String>) {
        if views.is_empty() {
            return;
        }
        let last = self.last().unwrap_or_default();
        if views.iter().all(|view| last.leftovers.contains(view)) {
            return self.progress.set_verification(Some(last));
        }
        let result = last.with_leftovers(views);
        tracing::warn!(message = result.message().logged());
        self.store(Some(result));
    }

    /// Forgets the leftovers of `views`.
    pub(crate) fn remove<'v>(&self, views: impl IntoIterator<Item = &'v View>) {
        let mut views = views.into_iter().peekable();
        if views.peek().is_none() {
            return;
        }
        let Some(mut last) = self.last().filter(|last| !last.leftovers.is_empty()) else {
            return;
        };
        for view in views {
            last.leftovers.remove(&view.name);
        }
        self.store(Some(last).filter(|last| !last.leftovers.is_empty()));
    }

    fn last(&self) -> Option<Verification> {
        let stored = blocking(|| self.state?.last_comparison());
        stored.or_else(|| self.progress.verification().map(Arc::unwrap_or_clone))
    }

    fn store(&self, result: Option<Verification>) {
        if let Some(state) = self.state {
            blocking(|| state.store_comparison(result.as_ref()));
        }
        self.progress.set_verification(result);
    }
}
