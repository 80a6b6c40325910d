//! Ends a sink for good, with what it has put into its target.

use mz_sink_core::admission;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::other_rows;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::steer::{self, Operator, SteerError};
use mz_sink_core::types::View;

use crate::command::{TRIES, store};
use crate::open::{Seen, see};
use crate::sink::Retire;
use crate::source::Source;
use crate::state::Intent;
use crate::steer::{SteerFailure, identities};
use crate::writer::Writer;

/// What is in a target.
#[derive(Clone, Debug)]
pub struct Belongings {
    /// What the sink has put there, as texts for people.
    pub things: Vec<String>,
    /// Whether there is a checkpoint.
    pub has_checkpoint: bool,
}

/// What a sink has put into its target. `None` if the sink cannot tell.
///
/// # Errors
/// When Materialize or the sink cannot be reached.
pub async fn belongings(
    source: &mut impl Source,
    sink: &mut impl Retire,
    config: &SessionConfig,
) -> Result<Option<Belongings>, SessionError> {
    let mut writer = Writer::new(sink, None);
    let seen = see(source, &mut writer, config).await;
    let found = match seen {
        Ok(seen) if may_have_other_rows(&writer, &seen, config) => Ok(Some(Belongings {
            things: Vec::new(),
            has_checkpoint: seen.stored.is_some(),
        })),
        Ok(seen) => match sink.belongings().await {
            Ok(things) => Ok(things.map(|things| Belongings {
                things,
                has_checkpoint: seen.stored.is_some(),
            })),
            Err(error) => Err(SessionError::of_sink("belongings", error)),
        },
        Err(error) => Err(error),
    };
    sink.close().await;
    source.disconnect().await;
    found
}

/// Takes the sink from its worker and removes it from its target, also when somebody has deleted its
/// checkpoint.
///
/// # Errors
/// [`SteerFailure`]. The removal can be repeated.
pub async fn retire(
    source: &mut impl Source,
    sink: &mut impl Retire,
    config: &SessionConfig,
    operator: Operator,
    keep_data: bool,
) -> Result<bool, SteerFailure> {
    let retired = attempt(source, sink, config, operator, keep_data).await;
    sink.close().await;
    source.disconnect().await;
    retired
}

async fn attempt(
    source: &mut impl Source,
    sink: &mut impl Retire,
    config: &SessionConfig,
    operator: Operator,
    mut keep_data: bool,
) -> Result<bool, SteerFailure> {
    let writer = &mut Writer::new(sink, None).with_intent(Intent::Remove);
    let mut attempt = 1;
    let held = loop {
        let mut seen = see(source, writer, config).await?;
        keep_data |= may_have_other_rows(writer, &seen, config);
        if let Some(found) = seen.checkpoint(config) {
            omit_new_columns(writer, &found, &seen.views).await?;
            if let Err(error) = admission::admit_removal(&found, &writer.policy())
                && !keep_data
                && writer.has_belongings().await
            {
                return Err(SessionError::from(error).into());
            }
        }
        seen.refresh(writer).await?;
        let mut next = admission::hold(last(&seen, config, operator)?, operator.command, attempt);
        // An interrupted retirement must not leave the target open to another environment.
        if let Some(environment) = &seen.environment {
            next.record_environment(environment, false);
        }
        match store(writer, seen.stored.as_deref(), &mut next).await {
            Err(failure) if failure.is_outdated() && u64::from(attempt) < TRIES => attempt += 1,
            held => break held?,
        }
    };
    let retired = writer.retire(&held, keep_data).await;
    Ok(retired.map_err(|error| SessionError::of_sink("retire", error))?)
}

/// Whether the target of a leased sink is shared, or is one that no worker has claimed, as after a refused
/// first snapshot.
fn may_have_other_rows(
    writer: &Writer<'_, impl Retire>,
    seen: &Seen,
    config: &SessionConfig,
) -> bool {
    let (policy, stored) = (writer.policy(), seen.stored.as_deref());
    policy.shares_target()
        || seen
            .checkpoint(config)
            .as_ref()
            .is_some_and(other_rows::is_shared)
        || !other_rows::views_to_check(&policy, &seen.views, stored, stored).is_empty()
}

/// Opens the sink again without the columns that were added since it has written, because its target does
/// not have them.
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
        .map(|it| as_written(it).unwrap_or_else(|| it.clone()));
    writer.switch_views(&written.collect::<Vec<_>>()).await
}

/// The stored checkpoint, or a substitute for one that was deleted.
fn last(
    seen: &Seen,
    config: &SessionConfig,
    operator: Operator,
) -> Result<Checkpoint, SteerFailure> {
    if let Some(stored) = &seen.stored {
        return Ok(Checkpoint::parse(stored, &config.sink_id).map_err(SteerError::from)?);
    }
    seen.require_objects()?;
    let (component, views) = (&config.component_digest, identities(seen, config));
    Ok(steer::reset(
        None,
        &config.sink_id,
        component,
        views,
        operator,
    ))
}
