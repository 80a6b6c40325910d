//! Looks for the rows of other writers before a snapshot of a leased sink. Internal to the host;
//! not a stable API.

use mz_sink_compare::verification::{Unrepaired, Verification};
use mz_sink_message::Message;
use mz_sink_protocol::batch::SinkError;
use mz_sink_protocol::evolution::SchemaPolicy;
use mz_sink_protocol::ledger::{Mode, Plan};
use mz_sink_protocol::other_rows::{Objection, OtherRows, advise, objection, views_to_check};
use mz_sink_protocol::session::{SessionError, Write};
use mz_sink_protocol::types::View;

use crate::sink::Sink;

/// Checks whether the target already has rows for views that are about to get their first snapshot.
/// Returns the resulting warnings and refusals. See [`views_to_check`] for `stored` and `claim`.
///
/// # Errors
/// Returns the sink's error if it cannot list the target while `policy.other_rows` is set, because
/// an unreadable target must not be taken for an empty one.
pub async fn objections(
    sink: &mut impl Sink,
    policy: &SchemaPolicy,
    views: &[View],
    stored: Option<&str>,
    claim: Option<&str>,
) -> Result<Vec<Objection>, SinkError> {
    let mut objections = Vec::new();
    for index in views_to_check(policy, views, stored, claim) {
        match sink.occupancy(index).await {
            Ok(found) => objections.extend(objection(policy, &views[index as usize].name, found)),
            Err(error) if policy.other_rows.is_some() => return Err(error),
            // If `other_rows` is not set, ignore the error: a sink's `list` may fail before its
            // first write. Reopen the sink in case it has trapped.
            Err(_) => drop(sink.open(views).await?),
        }
    }
    Ok(objections)
}

/// Fails if the policy is [`OtherRows::Refuse`] and a snapshot in `batch` would delete another
/// writer's rows. `last` is the latest comparison, which shows whether the target has such rows.
pub(crate) fn check_snapshot(
    policy: &SchemaPolicy,
    last: &Verification,
    batch: &Write,
    plan: Option<&Plan>,
) -> Result<(), SessionError> {
    let is_cleared =
        |view| plan.is_none_or(|plan| plan.mode != Mode::Rebuild && !plan.resync_of.contains(view));
    if policy.other_rows == Some(OtherRows::Refuse)
        && last.unrepaired == Some(Unrepaired::OtherRows)
        && batch.info.snapshot_of.iter().any(is_cleared)
    {
        let problem = "a snapshot would delete the extra rows that the last comparison has found";
        let message = advise(Message::new(problem))
            .advise("If those rows are gone by now, one run with \"replace\" is enough");
        return Err(SessionError::OtherRows(message.into()));
    }
    Ok(())
}
