//! Operator commands that rewrite a sink's checkpoint.

use std::sync::atomic::{AtomicBool, Ordering};

use mz_sink_core::admission;
use mz_sink_core::checkpoint::{Checkpoint, StoredPause, ViewIdentity};
use mz_sink_core::other_rows;
use mz_sink_core::session::SessionError;
use mz_sink_core::steer::{self, Operator, SteerError, accept_changes};
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_driver::{CommandFailure, SteerFailure, steer};
use mz_sink_driver::{Source as _, look_up};

use crate::deployment::Deployment;
use crate::escape::one_line;
use crate::failure::Failure;
use crate::last_failure::now_ms;
use crate::random_seed;

/// Requests a new snapshot of `views`, or of all views if empty, with their current columns, keys
/// and settings. Returns a summary.
///
/// # Errors
/// Returns an error if there is no checkpoint or it cannot be written.
pub async fn request_snapshot(
    deployment: &Deployment,
    views: &[String],
) -> Result<String, Failure> {
    const FIRST_AGAIN: &str = "nothing is committed in the target yet, so the sink takes its first \
                               snapshot again when it is started";
    let policy = deployment.spec().schema;
    let guarantee = deployment.inspection.guarantee;
    // If nothing is committed yet, a snapshot is already pending, so succeed without writing. This
    // case must not fail, because error messages recommend requesting a snapshot even if the first
    // snapshot has failed.
    let is_pending = AtomicBool::new(false);
    let is_first = AtomicBool::new(false);
    let asked = update(deployment, |stored, configured| {
        let mut found = parse(deployment, stored)?;
        let ends_sharing = views.is_empty() && other_rows::accept_replace(&mut found, &policy);
        other_rows::admit(&found, &policy)?;
        let restarts_first = found.frontier.is_none() && !ends_sharing;
        let mut requested = match accept_changes(&found, &configured, views, operator()) {
            // An interrupted first snapshot has left rows too.
            Err(SteerError::NothingCommitted) if ends_sharing || policy.has_unknown_writers() => {
                Ok(operator().reclaim(found))
            }
            requested => requested,
        };
        if let Ok(requested) = &mut requested {
            other_rows::allow_replace(requested, views, &policy, guarantee);
        }
        let is_known = |name: &String| configured.iter().any(|view| view.name == *name);
        let is_uncommitted = matches!(requested, Err(SteerError::NothingCommitted));
        is_pending.store(
            is_uncommitted && views.iter().all(is_known),
            Ordering::Relaxed,
        );
        let requested = requested?;
        admission::admit_snapshots(&requested, &policy)?;
        is_first.store(restarts_first, Ordering::Relaxed);
        Ok(requested)
    });
    match asked.await {
        Err(_) if is_pending.load(Ordering::Relaxed) => Ok(FIRST_AGAIN.into()),
        Ok(_) if is_first.load(Ordering::Relaxed) && policy.has_unknown_writers() => {
            Ok(format!("{FIRST_AGAIN}. {}", snapshot_effect(deployment)))
        }
        Ok(_) if is_first.load(Ordering::Relaxed) => Ok(FIRST_AGAIN.into()),
        asked => Ok(snapshot_summary(deployment, &asked?)),
    }
}

/// Moves the sink to the Materialize environment that its configuration connects to, and requests a
/// snapshot of all views there. Returns a summary.
///
/// # Errors
/// Returns an error if there is no checkpoint or it cannot be written.
pub async fn accept_environment(deployment: &Deployment) -> Result<String, Failure> {
    let policy = deployment.spec().schema;
    let guarantee = deployment.inspection.guarantee;
    let asked = update_with(deployment, true, |stored, configured| {
        let found = parse(deployment, stored)?;
        let mut requested = steer::accept_environment(&found, &configured, operator())?;
        other_rows::allow_replace(&mut requested, &[], &policy, guarantee);
        Ok(requested)
    });
    Ok(snapshot_summary(deployment, &asked.await?))
}

/// Lets a component that was only renamed continue from the checkpoint, without a snapshot.
///
/// # Errors
/// Returns an error if the component's guarantee has changed too, or the checkpoint cannot be
/// written.
pub async fn accept_component(deployment: &Deployment) -> Result<Checkpoint, Failure> {
    let policy = deployment.spec().schema;
    update(deployment, |stored, _| {
        admission::accept_rename(&parse(deployment, stored)?, &policy, operator())
    })
    .await
}

/// Records in the checkpoint that the configured embeddings endpoints serve the same models that
/// produced the stored vectors.
pub async fn accept_endpoint(deployment: &Deployment) -> Result<Checkpoint, Failure> {
    let policy = deployment.spec().schema;
    update(deployment, |stored, _| {
        Ok(admission::accept_endpoints(
            parse(deployment, stored)?,
            &policy,
            operator(),
        ))
    })
    .await
}

/// Claims the sink and releases it without other changes. Used after a sink's checkpoint has moved
/// to a new address: the claim makes the sink adopt its ledger and dead letters there.
pub(crate) async fn reclaim(deployment: &Deployment) -> Result<Checkpoint, Failure> {
    update(deployment, |stored, _| {
        Ok(operator().reclaim(parse(deployment, stored)?))
    })
    .await
}

fn parse(deployment: &Deployment, stored: Option<&str>) -> Result<Checkpoint, SteerError> {
    let stored = stored.ok_or(SteerError::NothingCommitted)?;
    Ok(Checkpoint::parse(stored, &deployment.config.sink_id)?)
}

fn snapshot_summary(deployment: &Deployment, asked: &Checkpoint) -> String {
    let views = asked.views.iter();
    let views = views.filter(|view| view.needs_snapshot || asked.frontier.is_none());
    let views: Vec<_> = views.map(|view| view.name.as_str()).collect();
    format!(
        "a new snapshot of {} starts at the sink's next commit (within commit.idle_interval), or \
         when it is started. {}",
        one_line(&mz_sink_message::names::quoted(views)),
        snapshot_effect(deployment)
    )
}

/// Replaces the sink's checkpoint with the result of `decide`, which receives the stored checkpoint
/// and the configured views.
pub async fn update(
    deployment: &Deployment,
    decide: impl Fn(Option<&str>, Vec<ViewIdentity>) -> Result<Checkpoint, SteerError>,
) -> Result<Checkpoint, Failure> {
    update_with(deployment, false, decide).await
}

async fn update_with(
    deployment: &Deployment,
    accepts_environment: bool,
    decide: impl Fn(Option<&str>, Vec<ViewIdentity>) -> Result<Checkpoint, SteerError>,
) -> Result<Checkpoint, Failure> {
    let mut source = deployment.source();
    let mut sink = deployment.sink()?;
    let session = deployment.session();
    let steered = steer(
        &mut source,
        &mut sink,
        &session,
        accepts_environment,
        decide,
    );
    steered.await.map_err(steer_failure)
}

/// Sets or removes the checkpoint's pause, and returns the checkpoint's epoch, or 0 if there is none.
///
/// # Errors
/// Returns an error if the checkpoint cannot be read or written.
pub async fn store_pause(
    deployment: &Deployment,
    pause: Option<StoredPause>,
) -> Result<u64, Failure> {
    let mut source = deployment.source();
    let mut sink = deployment.sink()?;
    let session = deployment.session();
    let stored = mz_sink_driver::store_pause(&mut source, &mut sink, &session, pause, operator);
    stored.await.map_err(steer_failure)
}

/// Returns the sink's checkpoint, unless it is missing or damaged.
///
/// # Errors
/// Returns an error if the checkpoint cannot be read.
pub async fn read(deployment: &Deployment) -> Result<Option<Checkpoint>, Failure> {
    let mut source = deployment.source();
    let mut sink = deployment.unrecorded_sink()?;
    let standing = mz_sink_driver::standing(&mut source, &mut sink, &deployment.session()).await;
    let stored = standing.map_err(|error| session_failure(&error))?.stored;
    Ok(parse(deployment, stored.as_deref()).ok())
}

fn steer_failure(error: SteerFailure) -> Failure {
    match &error {
        SteerFailure::Session(cause) => session_failure(cause),
        SteerFailure::Steer(SteerError::Refused(cause)) => session_failure(&cause.clone().into()),
        SteerFailure::Steer(SteerError::NeedsAllViews(_)) => {
            Failure::failed("component-changed", error.message())
        }
        SteerFailure::Steer(SteerError::NothingCommitted) => {
            Failure::failed("checkpoint", error.message()).advise("start the sink")
        }
        SteerFailure::Write(cause) => write_failure(cause),
        _ => Failure::failed("checkpoint", error.message()),
    }
}

/// Returns an explanation, for the operator, of what `resnapshot` does to the target.
pub fn snapshot_effect(deployment: &Deployment) -> &'static str {
    match deployment.inspection.guarantee {
        Guarantee::AtLeastOnce
            if deployment.spec().keeps_ledger()
                && (deployment.session().envelope == Envelope::Upsert
                    || deployment.pairs_rows()) =>
        {
            "This sink sends events: it resends every current row, and sends a delete for every \
             other key in its ledger. It cannot send those deletes for a view whose name or key \
             has changed; source.name keeps the earlier name."
        }
        Guarantee::AtLeastOnce => {
            "This sink sends events: it resends every current row, but sends no deletes for rows \
             deleted since the last commit."
        }
        _ if deployment.shares_target() => {
            "The target is shared: the sink writes every row again, and deletes only those of its own \
             rows that have left the view."
        }
        _ if deployment.mode().is_leased() => {
            "If the sink has `clear`, this first deletes every row in the target, including the rows \
             of other writers. The target is incomplete until the snapshot finishes."
        }
        Guarantee::Transactional => {
            "Its rows replace all rows in the target, including the rows of other writers. The old \
             rows remain until the snapshot finishes."
        }
        _ => "Its rows replace those in the target, which remain until the snapshot finishes.",
    }
}

/// Like [`snapshot_effect`], for `checkpoint reset`.
pub fn reset_effect(deployment: &Deployment) -> &'static str {
    if deployment.has_unknown_writers() {
        "The sink writes every row again, and deletes only those of its own rows that have left the \
         view."
    } else if deployment.inspection.guarantee == Guarantee::Transactional {
        "Its rows replace those in the target, which remain until the snapshot finishes."
    } else {
        snapshot_effect(deployment)
    }
}

/// Returns the identity under which an operator command writes the checkpoint.
pub fn operator() -> Operator {
    Operator {
        command: random_seed(),
        beyond: now_ms() / 1000,
    }
}

/// Converts a session error to a [`Failure`] with the same code.
pub fn session_failure(error: &SessionError) -> Failure {
    Failure::of_session(error)
}

/// Converts the error from an operator command's write to a [`Failure`].
pub fn write_failure(error: &CommandFailure) -> Failure {
    match error {
        CommandFailure::Session(cause) => session_failure(cause),
        _ => Failure::needs_operator("conflict", error.message()),
    }
}

/// Returns how many milliseconds the sink could be stopped and still resume from `committed`. Uses
/// the same calculation as a worker. The result is negative if history is already lost. Otherwise
/// it is `None` if every object relies on a running worker's hold to keep its history.
///
/// # Errors
/// Returns an error if the catalog cannot be read.
pub async fn history_left(
    deployment: &Deployment,
    standing: &mz_sink_driver::Standing,
    committed: u64,
) -> Result<Option<i128>, SessionError> {
    let mut source = deployment.source();
    let session = deployment.session();
    let cluster = look_up::connect(&mut source, session.cluster.as_deref()).await?;
    let names = deployment.spec().object_names()?;
    let objects = look_up::look_up_all(&mut source, &names, &cluster).await?;
    source.disconnect().await;
    let mut margins = Vec::new();
    for (found, frontiers) in objects.into_iter().zip(&standing.frontiers) {
        let found = found?;
        let left = found.object.history_left(*frontiers, committed);
        if left < 0 || !deployment.spec().holds(&found, &session) {
            margins.push(left);
        }
    }
    Ok(margins.into_iter().min())
}
