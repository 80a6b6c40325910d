//! Retires a sink: permanently removes its checkpoint and the data that it has written to its
//! target.

use mz_sink_core::admission;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::other_rows;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::steer::{self, Operator, SteerError};
use mz_sink_core::types::View;

use crate::claim::{encode, take};
use crate::open::{Inspection, inspect, refresh};
use crate::sink::Retire;
use crate::source::Source;
use crate::state::Intent;
use crate::steer::{SteerFailure, identities};
use crate::writer::Writer;

/// What a sink owns in its target, which retiring it would remove.
#[derive(Clone, Debug)]
pub struct Belongings {
    /// A human-readable description of each object that the sink has created, such as a table.
    pub things: Vec<String>,
    /// Whether the sink has a stored checkpoint.
    pub has_checkpoint: bool,
}

/// Lists what a sink owns in its target. Returns `None` if the sink does not support this.
///
/// # Errors
/// Returns an error if Materialize or the sink cannot be reached.
pub async fn belongings(
    source: &mut impl Source,
    sink: &mut impl Retire,
    config: &SessionConfig,
) -> Result<Option<Belongings>, SessionError> {
    let found = async {
        let writer = &mut Writer::new(sink, None);
        let inspection = inspect(source, writer, config).await?;
        let stored = inspection.stored.as_deref();
        let things = if may_have_other_rows(writer, &inspection, stored, config) {
            Some(Vec::new())
        } else {
            let things = sink.belongings().await;
            things.map_err(|error| SessionError::of_sink("belongings", error))?
        };
        Ok(things.map(|things| Belongings {
            things,
            has_checkpoint: stored.is_some(),
        }))
    };
    let found = found.await;
    sink.close().await;
    source.disconnect().await;
    found
}

/// Fences the sink's worker and removes the sink's checkpoint. Also removes the sink's data, unless
/// `keep_data` is true. Works even if the checkpoint was deleted. Returns false if the sink does
/// not support retirement.
///
/// # Errors
/// Returns an error if the sink cannot be claimed or removed. Retrying is safe.
pub async fn retire(
    source: &mut impl Source,
    sink: &mut impl Retire,
    config: &SessionConfig,
    operator: Operator,
    keep_data: bool,
) -> Result<bool, SteerFailure> {
    let retired = remove(source, sink, config, operator, keep_data).await;
    sink.close().await;
    source.disconnect().await;
    retired
}

async fn remove<S: Retire>(
    source: &mut impl Source,
    sink: &mut S,
    config: &SessionConfig,
    operator: Operator,
    mut keep_data: bool,
) -> Result<bool, SteerFailure> {
    let writer = &mut Writer::new(sink, None).with_intent(Intent::Remove);
    let mut inspection = inspect(source, writer, config).await?;
    let mut has_belongings = true;
    if let Some(found) = inspection.checkpoint(config) {
        omit_new_columns(writer, &found, &inspection.views).await?;
        if !keep_data && admission::admit_removal(&found, &writer.policy).is_err() {
            has_belongings = writer.has_belongings().await;
        }
    }
    refresh(writer, &mut inspection.stored).await?;
    let mut plan = |writer: &Writer<'_, S>, stored: Option<&str>, attempt| {
        keep_data |= may_have_other_rows(writer, &inspection, stored, config);
        let last = last(&inspection, stored, config, operator)?;
        if stored.is_some() && has_belongings && !keep_data {
            admission::admit_removal(&last, &writer.policy).map_err(SessionError::from)?;
        }
        let mut next = admission::hold(last, operator.command, attempt);
        // Record the environment, so that no other environment can use the target if the retirement
        // is interrupted.
        if let Some(environment) = &inspection.environment {
            next.check_environment(Some(environment))
                .map_err(SessionError::from)?;
            next.record_environment(environment, false);
        }
        Ok::<_, SteerFailure>(next)
    };
    let first = plan(writer, inspection.stored.as_deref(), 1)?;
    let held = encode(&take(writer, inspection.stored.clone(), first, plan).await?)?;
    let retired = writer.retire(&held, keep_data).await;
    Ok(retired.map_err(|error| SessionError::of_sink("retire", error))?)
}

/// Whether the target of a leased sink may hold other writers' rows. It may if it is shared, or if
/// no worker has claimed it yet, for example because the first snapshot was refused.
fn may_have_other_rows(
    writer: &Writer<'_, impl Retire>,
    inspection: &Inspection,
    stored: Option<&str>,
    config: &SessionConfig,
) -> bool {
    let policy = &writer.policy;
    let found = stored.and_then(|stored| Checkpoint::parse(stored, &config.sink_id).ok());
    policy.shares_target()
        || found.as_ref().is_some_and(other_rows::is_shared)
        || !other_rows::views_to_check(policy, &inspection.views, stored, stored).is_empty()
}

/// Reopens the sink without the columns that were added since its last write, because the target
/// does not have them.
async fn omit_new_columns(
    writer: &mut Writer<'_, impl Retire>,
    found: &Checkpoint,
    views: &[View],
) -> Result<(), SessionError> {
    let as_written = |view: &View| {
        let then = found.views.iter().find(|then| then.name == view.name)?;
        let mut columns = view.columns.clone();
        columns.retain(|column| then.columns.iter().any(|(name, _)| *name == column.name));
        View::with_key(&view.name, columns, &view.key_names())
    };
    let written = views
        .iter()
        .map(|view| as_written(view).unwrap_or_else(|| view.clone()));
    writer.switch_views(&written.collect::<Vec<_>>()).await
}

/// Returns the stored checkpoint, or builds a fresh one if it was deleted.
fn last(
    inspection: &Inspection,
    stored: Option<&str>,
    config: &SessionConfig,
    operator: Operator,
) -> Result<Checkpoint, SteerFailure> {
    if let Some(stored) = stored {
        return Ok(Checkpoint::parse(stored, &config.sink_id).map_err(SteerError::from)?);
    }
    if let Some(error) = inspection.missing.clone() {
        return Err(SessionError::from(error).into());
    }
    let component = &config.component_digest;
    let views = identities(inspection, config);
    Ok(steer::reset(
        None,
        &config.sink_id,
        component,
        views,
        operator,
    ))
}
