//! Connects to Materialize and looks up catalog objects outside of a worker's run loop.

use mz_sink_core::catalog::{
    BatchLookUp, CatalogError, LookUpResult, Object, ObjectName, ResolvedObject, Table,
};
use mz_sink_core::classify::{ErrorClass, Phase, classify, view_error};
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::server_error::ServerError;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::spelling;
use mz_sink_core::statements;
use mz_sink_core::types::{Envelope, View};

use crate::source::Source;

/// The maximum number of retries of a lookup while the catalog lists no storage for a newly created
/// object.
const STORAGE_RETRIES: u32 = 4;

/// Classifies a server error that occurred in `phase`. If the error comes from evaluating a view,
/// any row values in it are redacted.
pub fn server_error(phase: Phase, error: ServerError) -> SessionError {
    let class = classify(phase, error.code.as_deref(), &error.message);
    let error = view_error::redact(error);
    SessionError::Server { class, error }
}

/// Runs one statement on a connection that has not subscribed yet, and returns its rows.
///
/// # Errors
/// Returns [`SessionError::Server`] if the statement fails.
pub async fn run(source: &mut impl Source, sql: &str) -> Result<Table, SessionError> {
    let response = source.run(sql).await;
    response.map_err(|error| server_error(Phase::SetUp, error))
}

/// Connects, applies the settings that every session needs, and returns the cluster of the session.
///
/// # Errors
/// Returns [`SessionError::Unreachable`] if the connection fails transiently, and
/// [`SessionError::Server`] for other failures.
pub async fn connect(
    source: &mut impl Source,
    cluster: Option<&str>,
) -> Result<String, SessionError> {
    let connected = log_in(source, cluster).await;
    connected.map_err(|error| match server_error(Phase::SetUp, error) {
        SessionError::Server {
            class: ErrorClass::Transient,
            error,
        } => SessionError::Unreachable(error),
        other => other,
    })?;
    show_cluster(source)
        .await
        .map_err(|error| server_error(Phase::SetUp, error))
}

/// Connects and applies the settings that every session needs.
pub(crate) async fn log_in(
    source: &mut impl Source,
    cluster: Option<&str>,
) -> Result<(), ServerError> {
    source.connect().await?;
    let settings = statements::session_settings(cluster);
    for (at, statement) in settings.iter().enumerate() {
        source.run_pipelined(statement, &settings[at + 1..]).await?;
    }
    Ok(())
}

pub(crate) async fn show_cluster(source: &mut impl Source) -> Result<String, ServerError> {
    let shown = source.run("SHOW cluster").await?;
    let name = shown.rows.first().and_then(|row| row.first().cloned());
    Ok(name.flatten().unwrap_or_default())
}

/// Looks up one object in the catalog, and returns it with its SQL kind, such as `table`.
///
/// # Errors
/// Returns an error if the object cannot be subscribed to, or the server does not respond.
pub async fn look_up(
    source: &mut impl Source,
    object: &str,
    cluster: &str,
) -> Result<(Object, String), SessionError> {
    let mut results = look_up_all(source, &[ObjectName::parse(object)?], cluster).await?;
    let found = results.remove(0)?;
    Ok((found.object, found.kind))
}

/// Looks up several objects together, and returns a result for each.
///
/// # Errors
/// Returns [`SessionError::Server`] if a catalog query fails.
pub async fn look_up_all(
    source: &mut impl Source,
    names: &[ObjectName],
    cluster: &str,
) -> Result<Vec<LookUpResult>, SessionError> {
    let mut failures = 0;
    loop {
        let results = run_batch(source, names.to_vec(), cluster).await;
        let results = results.map_err(|error| server_error(Phase::SetUp, error))?;
        let is_too_new = results
            .iter()
            .any(|result| result.as_ref().is_err_and(CatalogError::is_temporary));
        if !is_too_new || failures == STORAGE_RETRIES {
            let restrict = |result: LookUpResult| result?.restrict(source.allowed_objects());
            return Ok(results.into_iter().map(restrict).collect());
        }
        tokio::time::sleep(RetryPolicy::default().backoff(failures, 0.5)).await;
        failures += 1;
    }
}

pub(crate) async fn run_batch(
    source: &mut impl Source,
    names: Vec<ObjectName>,
    cluster: &str,
) -> Result<Vec<LookUpResult>, ServerError> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let mut look_up = BatchLookUp::new(names);
    loop {
        let query = look_up.query();
        let next = look_up.next_queries();
        let response = match source.run_pipelined(&query, &next).await {
            Err(error) if look_up.handle_error(&error) => Table::default(),
            response => response?,
        };
        if let Some(mut results) = look_up.handle(&response, cluster) {
            let release = source.server_version().and_then(spelling::release);
            for found in results.iter_mut().flatten() {
                found.release = release;
            }
            return Ok(results);
        }
    }
}

/// Asks Materialize which unique keys it can prove for the object, and stores them in `found`.
///
/// # Errors
/// Returns [`SessionError::Server`] if the query fails.
pub async fn prove_keys(
    source: &mut impl Source,
    found: &mut ResolvedObject,
) -> Result<(), SessionError> {
    let plan = run(source, &found.keys_query()).await?;
    found.set_keys(&plan);
    Ok(())
}

/// Connects, looks up the objects in `names`, and returns them with the views that the sink gets.
pub async fn views(
    source: &mut impl Source,
    names: &[ObjectName],
    config: &SessionConfig,
) -> Result<(Vec<ResolvedObject>, Vec<View>), SessionError> {
    let cluster = connect(source, config.cluster.as_deref()).await?;
    let is_known = knows_objects(source).await?;
    let results = if is_known {
        source.known_objects().iter().cloned().map(Ok).collect()
    } else {
        look_up_all(source, names, &cluster).await?
    };
    let mut objects = Vec::new();
    let mut views = Vec::new();
    for (view, result) in config.views.iter().zip(results) {
        let mut found = result?;
        if config.envelope == Envelope::Upsert && view.key.is_empty() && !is_known {
            prove_keys(source, &mut found).await?;
        }
        views.push(found.view(view.name.as_deref(), &view.key, config.envelope)?);
        objects.push(found);
    }
    Ok((objects, views))
}

/// Whether the objects in [`Source::known_objects`] are valid for this connection, so that they
/// need not be looked up again.
async fn knows_objects(source: &mut impl Source) -> Result<bool, SessionError> {
    let known = source.known_objects();
    if known.is_empty() || !known.iter().all(ResolvedObject::follows_clock) {
        return Ok(false);
    }
    let first = known[0].clone();
    is_server_of(source, &first).await
}

/// Whether `source` is connected to the same server on which `object` was looked up.
pub(crate) async fn is_server_of(
    source: &mut impl Source,
    object: &ResolvedObject,
) -> Result<bool, SessionError> {
    let environment = run(source, statements::ENVIRONMENT).await?;
    let release = source.server_version().and_then(spelling::release);
    Ok(object.is_from_server(&environment, release))
}
