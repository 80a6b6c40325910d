//! Reads a sink's position, and lets an operator replace its checkpoint.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use mz_sink_core::catalog::{self, Frontiers};
use mz_sink_core::checkpoint::{Checkpoint, CheckpointError, StoredPause, ViewIdentity};
use mz_sink_core::owner::Owner;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::statements;
use mz_sink_core::steer::{Operator, SteerError, reset};
use mz_sink_message::Message;

use crate::claim::take;
use crate::command::CommandFailure;
use crate::look_up::run;
use crate::open::{Inspection, inspect, inspect_any_environment, refresh};
use crate::sink::Sink;
use crate::source::Source;
use crate::state::Intent;
use crate::writer::Writer;

/// The position of a sink: its stored checkpoint, and the current identity and frontiers of the
/// objects that it reads in Materialize. Together they show how far behind the sink is, and whether
/// it can resume.
#[derive(Clone, Debug)]
pub struct Standing {
    /// The stored checkpoint in encoded form, which may be damaged. `None` before the sink's first
    /// start.
    pub stored: Option<String>,
    /// The current identities of the configured objects, in configuration order. Empty if any
    /// object is missing.
    pub objects: Vec<ViewIdentity>,
    /// The read and write frontiers of each entry in `objects`.
    pub frontiers: Vec<Frontiers>,
    /// The error of the lookup, if an object is missing.
    pub missing: Option<catalog::CatalogError>,
}

/// Why a checkpoint was not written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SteerFailure {
    /// The connection to Materialize, the object lookup or a call to the sink failed.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The requested change to the checkpoint is invalid.
    #[error(transparent)]
    Steer(#[from] SteerError),
    /// The new checkpoint could not be written to the target.
    #[error(transparent)]
    Write(#[from] CommandFailure),
}

impl SteerFailure {
    /// Returns the error message with its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Session(error) => error.message(),
            Self::Steer(error) => error.message(),
            Self::Write(error) => error.message(),
        }
    }
}

/// Reads a sink's checkpoint and the frontiers of its objects, without disturbing a running worker.
///
/// # Errors
/// Returns an error if Materialize or the sink cannot be reached, or if the sink has never run and
/// one of its objects is missing.
pub async fn standing(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
) -> Result<Standing, SessionError> {
    let standing = async {
        let inspection = inspect(source, &mut Writer::new(sink, None), config).await?;
        let objects = &inspection.objects;
        let ids = objects.iter().flat_map(|found| found.frontier_ids());
        let mut found = BTreeMap::new();
        if !objects.is_empty() {
            found = catalog::frontiers(&run(source, &statements::frontiers(ids)).await?)?;
        }
        let frontiers = objects.iter().map(|resolved| {
            let shape = catalog::CatalogError::Shape("mz_frontiers");
            resolved.frontiers_in(&found).ok_or(shape)
        });
        Ok(Standing {
            stored: inspection.stored.clone(),
            frontiers: frontiers.collect::<Result<_, _>>()?,
            objects: identities(&inspection, config),
            missing: inspection.missing,
        })
    };
    let standing = standing.await;
    sink.close().await;
    source.disconnect().await;
    standing
}

pub(crate) fn identities(inspection: &Inspection, config: &SessionConfig) -> Vec<ViewIdentity> {
    let both = inspection.objects.iter().zip(&inspection.views);
    both.map(|(found, view)| found.object.identity(view, config.envelope))
        .collect()
}

/// Replaces the checkpoint with the one that `decide` computes from the stored checkpoint and the
/// current objects. A running worker continues from the new checkpoint. If the worker commits in
/// between, `decide` is called again, and must use a new nonce each time.
/// With `accepts_environment`, it can move the sink to the Materialize environment of `source`.
///
/// # Errors
/// Returns an error if `decide` fails, or the checkpoint cannot be read or written.
pub async fn steer(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    accepts_environment: bool,
    mut decide: impl FnMut(Option<&str>, Vec<ViewIdentity>) -> Result<Checkpoint, SteerError>,
) -> Result<Checkpoint, SteerFailure> {
    let steered = replace(source, sink, config, accepts_environment, &mut decide).await;
    sink.close().await;
    source.disconnect().await;
    steered
}

/// Sets or removes the checkpoint's pause, and returns the checkpoint's epoch, or 0 if the sink has none.
/// Unlike [`steer`], this accepts no change of the sink, and an unfinished load can continue afterwards.
///
/// # Errors
/// Returns an error if a command may not write to the sink, another command has it, or the write fails.
pub async fn store_pause(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    pause: Option<StoredPause>,
    operator: impl Fn() -> Operator,
) -> Result<u64, SteerFailure> {
    let stored = async {
        let writer = &mut Writer::new(sink, None);
        let inspection = inspect_any_environment(source, writer, config).await?;
        let Some(stored) = &inspection.stored else {
            return Ok(0);
        };
        let found = inspection.checkpoint(config);
        if let Some(found) = found.filter(|found| found.pause() == pause.as_ref()) {
            return Ok(found.epoch);
        }
        let plan = |writer: &Writer<'_, _>, stored: Option<&str>, _| {
            let stored = stored.ok_or(SessionError::CheckpointLost)?;
            let found = inspection.admit(stored, &writer.policy, config)?.found;
            if found.is_held() {
                return Err(SteerError::Held.into());
            }
            Ok::<_, SteerFailure>(found.with_pause(pause.clone(), operator()))
        };
        let next = plan(writer, Some(stored), 0)?;
        Ok(take(writer, Some(stored.clone()), next, plan).await?.epoch)
    };
    let stored = stored.await;
    sink.close().await;
    source.disconnect().await;
    stored
}

async fn replace(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    accepts_environment: bool,
    decide: &mut impl FnMut(Option<&str>, Vec<ViewIdentity>) -> Result<Checkpoint, SteerError>,
) -> Result<Checkpoint, SteerFailure> {
    let writer = &mut Writer::new(sink, None).with_intent(Intent::Steer);
    let mut inspection = inspect_any_environment(source, writer, config).await?;
    refresh(writer, &mut inspection.stored).await?;
    let views = identities(&inspection, config);
    let environment = &inspection.environment;
    let environment = environment.as_deref();
    let mut plan = |stored: Option<&str>, replaces_component: bool| {
        // A damaged checkpoint may be replaced, but an intact checkpoint of another sink may not.
        match stored.map(|stored| Checkpoint::parse(stored, &config.sink_id)) {
            Some(Err(error @ CheckpointError::OtherSink { .. })) => {
                return Err(SessionError::from(error).into());
            }
            Some(Ok(found)) if !accepts_environment => {
                let checked = found.check_environment(environment);
                checked.map_err(SessionError::from)?;
            }
            _ => {}
        }
        // This component replaces another one, and cannot see the old component's checkpoint. Create a
        // fresh checkpoint if `decide` needs one, for example to request a snapshot.
        let mut fresh = None;
        if stored.is_none()
            && replaces_component
            && let Err(SteerError::NothingCommitted) = decide(None, views.clone())
        {
            let beyond = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
            let operator = Operator { command: 0, beyond };
            let id = &config.sink_id;
            let digest = &config.component_digest;
            let first = reset(None, id, digest, views.clone(), operator);
            fresh = Some(first.encode().map_err(SteerError::from)?);
        }
        let mut next = decide(stored.or(fresh.as_deref()), views.clone())?;
        if let Some(environment) = environment {
            next.record_environment(environment, accepts_environment);
        }
        // Check the new checkpoint too, because an imported one may come from another environment.
        next.check_environment(environment)
            .map_err(SessionError::from)?;
        Ok::<_, SteerFailure>(next)
    };
    let stored = inspection.stored.clone();
    let next = plan(stored.as_deref(), writer.replaces_component())?;
    let text = next.encode().map_err(SteerError::from)?;
    if stored.is_none() && Owner::of(&text).is_some() {
        // Importing a checkpoint moves its sink to this target, so select the ledger and dead
        // letters of the owner that is named in the checkpoint.
        let found = writer.find_state(&mut Some(text)).await;
        found.map_err(|error| error.during("checkpoint"))?;
    }
    take(writer, stored, next, |writer, stored, _| {
        plan(stored, writer.replaces_component())
    })
    .await
}
