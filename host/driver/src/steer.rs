//! Shows where a sink is, and lets an operator write its checkpoint.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use mz_sink_core::catalog::{self, Frontiers};
use mz_sink_core::checkpoint::{Checkpoint, CheckpointError, ViewIdentity};
use mz_sink_core::message::Message;
use mz_sink_core::owner::Owner;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::statements;
use mz_sink_core::steer::{Operator, SteerError, reset};

use crate::command::{CommandFailure, TRIES, store};
use crate::look_up::run;
use crate::open::{Seen, see, see_any_environment};
use crate::sink::Sink;
use crate::source::Source;
use crate::state::Intent;
use crate::writer::Writer;

/// Where a sink is, as its target and Materialize say.
#[derive(Clone, Debug)]
pub struct Standing {
    /// The text of the checkpoint, which may be damaged. `None` before the first start.
    pub stored: Option<String>,
    /// The objects of the configuration as they are now, in its order. Empty if one of them is missing.
    pub objects: Vec<ViewIdentity>,
    /// From when to when each of them can be read, in the same order.
    pub frontiers: Vec<Frontiers>,
}

/// Why a checkpoint was not written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SteerFailure {
    /// Materialize, the object or the sink.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The operator asks for something impossible.
    #[error(transparent)]
    Steer(#[from] SteerError),
    /// The target.
    #[error(transparent)]
    Write(#[from] CommandFailure),
}

impl SteerFailure {
    /// What is wrong, and what to do. Internal.
    #[doc(hidden)]
    pub fn message(&self) -> Message {
        match self {
            Self::Session(error) => error.message(),
            Self::Steer(error) => error.message(),
            Self::Write(error) => error.message(),
        }
    }
}

/// Reads where a sink is. A running worker does not notice it.
///
/// # Errors
/// When Materialize or the sink cannot be reached, or an object of a sink that has never run is missing.
pub async fn standing(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
) -> Result<Standing, SessionError> {
    Ok(standing_with_cause(source, sink, config).await?.0)
}

/// [`standing`], and why it has no objects if a view is missing. Internal.
///
/// # Errors
/// As [`standing`].
#[doc(hidden)]
pub async fn standing_with_cause(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
) -> Result<(Standing, Option<catalog::CatalogError>), SessionError> {
    let seen = see(source, &mut Writer::new(sink, None), config).await;
    let standing = match seen {
        Ok(seen) => of_seen(source, &seen, config)
            .await
            .map(|standing| (standing, seen.missing)),
        Err(error) => Err(error),
    };
    sink.close().await;
    source.disconnect().await;
    standing
}

async fn of_seen(
    source: &mut impl Source,
    seen: &Seen,
    config: &SessionConfig,
) -> Result<Standing, SessionError> {
    let ids = seen.objects.iter().flat_map(|found| found.frontier_ids());
    let mut found = BTreeMap::new();
    if !seen.objects.is_empty() {
        found = catalog::frontiers(&run(source, &statements::frontiers(ids)).await?)?;
    }
    let frontiers = seen.objects.iter().map(|resolved| {
        let shape = catalog::CatalogError::Shape("mz_frontiers");
        resolved.frontiers_in(&found).ok_or(shape)
    });
    Ok(Standing {
        stored: seen.stored.clone(),
        frontiers: frontiers.collect::<Result<_, _>>()?,
        objects: identities(seen, config),
    })
}

pub(crate) fn identities(seen: &Seen, config: &SessionConfig) -> Vec<ViewIdentity> {
    let both = seen.objects.iter().zip(&seen.views);
    both.map(|(found, view)| found.object.identity(view, config.envelope))
        .collect()
}

/// Replaces the checkpoint by what `decide` makes of the stored text and the objects. A running
/// worker goes on from it. If it commits in between, this decides again, and the new checkpoint must
/// have another nonce.
///
/// # Errors
/// [`SteerFailure`].
pub async fn steer(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    decide: impl FnMut(Option<&str>, Vec<ViewIdentity>) -> Result<Checkpoint, SteerError>,
) -> Result<Checkpoint, SteerFailure> {
    steer_with(source, sink, config, false, decide).await
}

/// [`steer`] that can move the sink to the environment of `source`. Internal.
///
/// # Errors
/// [`SteerFailure`].
#[doc(hidden)]
pub async fn steer_with(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    accepts_environment: bool,
    mut decide: impl FnMut(Option<&str>, Vec<ViewIdentity>) -> Result<Checkpoint, SteerError>,
) -> Result<Checkpoint, SteerFailure> {
    let mut steered = attempt(source, sink, config, accepts_environment, &mut decide).await;
    for _ in 1..TRIES {
        match &steered {
            Err(SteerFailure::Write(failure)) if failure.is_outdated() => {}
            _ => break,
        }
        steered = attempt(source, sink, config, accepts_environment, &mut decide).await;
    }
    sink.close().await;
    source.disconnect().await;
    steered
}

async fn attempt(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    accepts_environment: bool,
    decide: &mut impl FnMut(Option<&str>, Vec<ViewIdentity>) -> Result<Checkpoint, SteerError>,
) -> Result<Checkpoint, SteerFailure> {
    let writer = &mut Writer::new(sink, None).with_intent(Intent::Steer);
    let mut seen = see_any_environment(source, writer, config).await?;
    seen.refresh(writer).await?;
    // A damaged checkpoint may be replaced, but not the intact one of another sink.
    if let Some(stored) = &seen.stored
        && let Err(error @ CheckpointError::OtherSink { .. }) =
            Checkpoint::parse(stored, &config.sink_id)
    {
        return Err(SessionError::from(error).into());
    }
    if !accepts_environment {
        seen.check_environment(config).map_err(SessionError::from)?;
    }
    let views = identities(&seen, config);
    let mut found = seen.stored.clone();
    // The former component keeps its checkpoint elsewhere, but a request for snapshots needs one.
    if found.is_none() && writer.replaces_component() {
        let beyond = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let operator = Operator { command: 0, beyond };
        let (id, digest) = (&config.sink_id, &config.component_digest);
        found = match decide(None, views.clone()) {
            Err(SteerError::NothingCommitted) => {
                let first = reset(None, id, digest, views.clone(), operator);
                Some(first.encode().map_err(SteerError::from)?)
            }
            _ => None,
        };
    }
    let mut next = decide(found.as_deref(), views)?;
    if let Some(environment) = seen.environment.as_deref() {
        next.record_environment(environment, accepts_environment);
    }
    // An imported checkpoint can be from another environment, too.
    next.check_environment(seen.environment.as_deref())
        .map_err(SessionError::from)?;
    let text = next.encode().map_err(SteerError::from)?;
    if seen.stored.is_none() && Owner::of(&text).is_some() {
        // An import moves the sink here, with its state.
        let found = writer.find_state(&mut Some(text)).await;
        found.map_err(|error| error.during("checkpoint"))?;
    }
    store(writer, seen.stored.as_deref(), &mut next).await?;
    Ok(next)
}
