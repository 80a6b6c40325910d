//! Starts the tasks of one pod.

use std::path::PathBuf;
use std::time::Duration;

use mz_sink_config::tenants::{self, Serve};
use mz_sink_runtime::Failure;
use mz_sink_supervisor::{Launch, SupervisorOptions, supervise};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::api::{ApiServer, Kind};
use crate::assignment::AssignmentSource;
use crate::controller::{Channels, Controller, DrainOptions};
use crate::events;
use crate::lease::{self, Presence};
use crate::mirror::Mirror;
use crate::reporter::Reporter;

/// Events that wait for the controller. Beyond this, the watches wait.
const EVENT_BUFFER: usize = 1024;

/// How long an exiting pod keeps sending its queued Events.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

/// The settings of one pod.
#[derive(Clone, Debug)]
pub struct PodOptions {
    /// Its name, which no other running pod may have.
    pub name: String,
    /// The directory with `serve.toml`. Without it, state goes to a temporary directory.
    pub config_dir: Option<PathBuf>,
    /// How long it may be silent before others take over its sinks, in whole seconds.
    pub lease_duration: Duration,
}

/// Runs this pod's share of the cluster's sinks until `shutdown` becomes true or its sender is dropped,
/// and then hands them over. Connects with `KUBECONFIG`, or else with the pod's service account.
///
/// # Errors
/// Returns an error if the resources cannot be read or the Lease cannot be created at the start, and
/// as [`supervise`]. Later failures of the API server are only logged.
pub async fn serve(
    pod: PodOptions,
    drain: DrainOptions,
    options: SupervisorOptions,
    shutdown: watch::Receiver<bool>,
) -> Result<(), Failure> {
    check_name("pod", "--pod-name", &pod.name)?;
    if let Some(deployment) = &drain.deployment {
        check_name("Deployment", "--deployment", deployment)?;
    }
    let mirror = Mirror::create(&std::env::temp_dir()).map_err(|error| {
        let message = format!("cannot create a temporary directory: {error}");
        Failure::usage("config", message).advise("set TMPDIR")
    })?;
    let config_dir = std::path::absolute(pod.config_dir.as_deref().unwrap_or(mirror.root()))
        .map_err(|error| Failure::usage("arguments", format!("--config-dir: {error}")))?;
    let mut serve = tenants::read_serve(&config_dir, |name| std::env::var(name).ok())?;
    // Being fenced is a normal part of a move, and must never wait for an operator.
    serve.take_over_after = serve.take_over_after.or(Serve::default().take_over_after);
    let api = ApiServer::from_environment().await.map_err(|error| {
        Failure::usage("kubernetes", "cannot find an API server")
            .advise(format!("run in a pod, or set KUBECONFIG: {error}"))
    })?;
    let _published = Launch::Serve(mirror.root().to_owned()).publish();

    let (sender, events) = mpsc::channel(EVENT_BUFFER);
    let mut watches = JoinSet::new();
    for kind in Kind::ALL {
        watches.spawn(api.clone().watch(kind, sender.clone()));
    }
    let (presence, announced) = watch::channel(Presence::Starting);
    let lease = lease::hold(api.clone(), pod.name.clone(), pod.lease_duration, announced);
    let lease = tokio::spawn(lease);
    let fleet = options.fleet.clone();
    let (event_sender, event_writer) = events::channel(api.clone(), pod.name.clone());
    let event_writer = tokio::spawn(event_writer);
    let reporter = Reporter::new(api, event_sender);
    let controller = Controller::new(pod.name, serve, mirror, reporter, fleet);
    let source = AssignmentSource(controller.assignments());
    let (stop, stopped) = watch::channel(false);
    let channels = Channels {
        events,
        shutdown,
        presence,
        stop,
    };
    let controller = tokio::spawn(controller.run(channels, 2 * pod.lease_duration, drain));

    let supervised = supervise(source, options, stopped).await;
    let controlled = controller.await;
    // The controller has dropped `presence`, so this task deletes the Lease and ends.
    let released = lease.await;
    let _ = tokio::time::timeout(FLUSH_WITHIN, event_writer).await;
    let controlled = released.and(controlled);
    controlled.map_err(|error| Failure::failed("panicked", error.to_string()))??;
    supervised
}

fn check_name(kind: &str, option: &str, name: &str) -> Result<(), Failure> {
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_label = |label: &str| {
        label.starts_with(is_edge)
            && label.ends_with(is_edge)
            && label.chars().all(|c| is_edge(c) || c == '-')
    };
    if name.len() <= 253 && name.split('.').all(is_label) {
        return Ok(());
    }
    let message =
        format!("{option} must be a valid {kind} name: up to 253 characters from a-z 0-9 - and .");
    Err(Failure::usage("arguments", message))
}
