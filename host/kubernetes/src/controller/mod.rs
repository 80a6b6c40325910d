//! Turns the cluster's resources into this pod's assignment, and the supervisor's state into statuses.

mod handover;
mod observe;
mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mz_sink_admin::{Fleet, Name, Record};
use mz_sink_config::tenants::{Serve, SinkName};
use mz_sink_runtime::Failure;
use mz_sink_supervisor::STOP_WITHIN;
use tokio::sync::{mpsc, watch};

use self::handover::Handover;
pub use self::observe::sink_status;
use crate::api::{Change, WatchEvent};
use crate::assignment::{AssignedSink, Assignment, Validation};
use crate::cluster::{Cluster, Key};
use crate::events::EventRecorder;
use crate::lease::Presence;
use crate::mirror::Mirror;
use crate::placement::Role;
use crate::reporter::Reporter;
use crate::status::{FailedVersion, Rejection};

/// How long a pod that was asked to stop waits for others to take over its sinks, by default.
pub const DRAIN_WITHIN: Duration = Duration::from_secs(30);

/// How a pod waits for a successor after it was asked to stop.
#[derive(Clone, Debug)]
pub struct DrainOptions {
    /// How long the pod waits at most.
    pub timeout: Duration,
    /// The pod's Deployment. If it is deleted or scaled to zero, no successor will come.
    pub deployment: Option<String>,
}

/// The least time for which a pod tries to mark its sinks as stopped before it exits.
const REPORT_STOP_WITHIN: Duration = Duration::from_secs(3);

/// How often a pod without a successor checks whether its Deployment will start one.
const DEPLOYMENT_INTERVAL: Duration = Duration::from_secs(2);

/// The shortest time between two passes.
const TICK: Duration = Duration::from_millis(100);

/// A sink for which this pod has a role.
struct LocalSink {
    role: Role,
    handover: Handover,
    admission: Result<SinkName, Rejection>,
    /// The spec that `assigned` was made from.
    spec: Arc<str>,
    assigned: AssignedSink,
    /// The summary of what it reads.
    source: Option<String>,
    events: EventRecorder,
    /// The value of the restart annotation that has been acted on.
    restart: Option<String>,
    /// This pod's last epoch when it last ended a standby. The inner `None` is before any claim.
    reclaimed_after: Option<Option<u64>>,
    /// The last failure of a desired version. The supervisor forgets it if the version that it has
    /// rolled back to fails, too.
    failed: Option<FailedVersion>,
}

/// What the status of a tenant says about the whole cluster.
#[derive(Default)]
struct TenantSummary {
    namespaces: Vec<String>,
    conflict: Option<Rejection>,
    sinks: usize,
}

/// The controller's side of its channels.
pub struct Channels {
    pub events: mpsc::Receiver<WatchEvent>,
    /// Becomes true when the process is asked to stop.
    pub shutdown: watch::Receiver<bool>,
    pub presence: watch::Sender<Presence>,
    /// Stops the supervisor, which drops its receiver when it has ended.
    pub stop: watch::Sender<bool>,
}

pub struct Controller {
    pod: String,
    serve: Serve,
    cluster: Cluster,
    mirror: Mirror,
    reporter: Reporter,
    fleet: Fleet,
    published: watch::Sender<Option<Arc<Assignment>>>,
    assignment: Arc<Assignment>,
    validation: Validation,
    sinks: BTreeMap<Key, LocalSink>,
    /// The tenants whose status this pod writes.
    tenants: BTreeMap<String, TenantSummary>,
    needs_plan: bool,
    /// When the workers' events and dead letters were last checked.
    polled: Instant,
    /// The last failure of a watch.
    watch_error: Option<String>,
    drain_timeout: Duration,
}

impl Controller {
    pub fn new(
        pod: String,
        serve: Serve,
        mirror: Mirror,
        reporter: Reporter,
        fleet: Fleet,
    ) -> Self {
        Self {
            cluster: Cluster::new(pod.clone()),
            pod,
            serve,
            mirror,
            reporter,
            fleet,
            published: watch::Sender::new(None),
            assignment: Arc::default(),
            validation: Validation::default(),
            sinks: BTreeMap::new(),
            tenants: BTreeMap::new(),
            needs_plan: true,
            polled: Instant::now(),
            watch_error: None,
            drain_timeout: DRAIN_WITHIN,
        }
    }

    pub fn assignments(&self) -> watch::Receiver<Option<Arc<Assignment>>> {
        self.published.subscribe()
    }

    /// Joins the other pods, runs until shutdown, hands over, and stops the supervisor.
    ///
    /// # Errors
    /// Returns an error if joining keeps failing for `join_within`.
    pub async fn run(
        mut self,
        mut io: Channels,
        join_within: Duration,
        drain: DrainOptions,
    ) -> Result<(), Failure> {
        let is_ending = |io: &Channels| {
            *io.shutdown.borrow() || io.shutdown.has_changed().is_err() || io.stop.is_closed()
        };
        self.drain_timeout = drain.timeout;
        let mut deadline = Instant::now() + join_within;
        while !self.cluster.members.is_current(Instant::now()) || !self.cluster.is_complete() {
            if is_ending(&io) {
                return Ok(());
            }
            if self.cluster.is_complete() && *io.presence.borrow() == Presence::Starting {
                io.presence.send_replace(Presence::Active);
                deadline = Instant::now() + join_within;
            }
            // Listing a large cluster may take longer, so only errors end the wait for it.
            if Instant::now() > deadline
                && (self.cluster.is_complete() || self.watch_error.is_some())
            {
                return Err(self.join_failure());
            }
            self.receive(&mut io.events, TICK).await;
        }
        // A Lease that an earlier container of this pod has left can end the loop before it is set.
        io.presence.send_replace(Presence::Active);
        while !is_ending(&io) {
            self = self.pass(&mut io.events).await?;
        }

        io.presence.send_replace(Presence::Draining);
        self = self.drain(&mut io, drain).await?;
        io.stop.send_replace(true);
        let stop_deadline = Instant::now() + STOP_WITHIN;
        while !io.stop.is_closed() {
            self.receive(&mut io.events, TICK).await;
        }
        // The writes are throttled, so many sinks need the time that stopping has left over.
        let deadline = stop_deadline.max(Instant::now() + REPORT_STOP_WITHIN);
        while self.report_stopped() && Instant::now() < deadline {
            self.receive(&mut io.events, TICK).await;
        }
        Ok(())
    }

    /// Keeps the sinks running, and their history held, until other pods have taken them over.
    async fn drain(mut self, io: &mut Channels, options: DrainOptions) -> Result<Self, Failure> {
        let deadline = Instant::now() + options.timeout;
        let mut checked: Option<Instant> = None;
        while self.can_hand_over() && !io.stop.is_closed() {
            if Instant::now() >= deadline {
                let sinks = self.assignment.sinks.len();
                tracing::warn!(sinks, "stopping sinks that no other pod has taken over");
                break;
            }
            if !self.has_successor() && checked.is_none_or(|at| at.elapsed() > DEPLOYMENT_INTERVAL)
            {
                if let Some(deployment) = &options.deployment
                    && self.reporter.api.wants_no_pods(deployment).await
                {
                    tracing::info!(
                        "the Deployment is deleted or scaled to zero, so the sinks stop"
                    );
                    break;
                }
                if checked.replace(Instant::now()).is_none() {
                    let timeout = options.timeout;
                    tracing::info!("waiting up to {timeout:?} for a successor; sinks continue");
                }
            }
            self = self.pass(&mut io.events).await?;
        }
        Ok(self)
    }

    fn join_failure(&self) -> Failure {
        let cause = match &self.watch_error {
            Some(error) if !self.cluster.is_complete() => error,
            _ => "cannot renew its Lease",
        };
        Failure::failed("kubernetes", format!("this pod {cause}")).advise(
            "check that the API server is reachable, and that the chart's CRDs and roles are installed",
        )
    }

    fn has_successor(&self) -> bool {
        self.cluster.members.active().any(|pod| pod != self.pod)
    }

    fn can_hand_over(&self) -> bool {
        !self.assignment.sinks.is_empty() && self.cluster.members.is_current(Instant::now())
    }

    /// Plans and reports, and then collects events.
    async fn pass(mut self, events: &mut mpsc::Receiver<WatchEvent>) -> Result<Self, Failure> {
        let started = Instant::now();
        let pass = tokio::task::spawn_blocking(move || {
            if self.cluster.take_change() | std::mem::take(&mut self.needs_plan) {
                self.plan();
            }
            self.poll_workers();
            self.observe();
            self
        });
        let mut controller = pass
            .await
            .map_err(|e| Failure::failed("panicked", e.to_string()))?;
        // In a large cluster, this keeps planning below a fifth of a core.
        let pause = TICK.max(4 * started.elapsed());
        controller.receive(events, pause).await;
        Ok(controller)
    }

    /// Applies the events that arrive within `duration`.
    async fn receive(&mut self, events: &mut mpsc::Receiver<WatchEvent>, duration: Duration) {
        let timer = tokio::time::sleep(duration);
        tokio::pin!(timer);
        loop {
            let (kind, change, at) = tokio::select! {
                () = &mut timer => return,
                Some(event) = events.recv() => event,
            };
            if let Change::Failed(error) = &change {
                let error = format!("cannot watch {}: {error}", kind.resource().plural);
                self.reporter
                    .warn(&format!("{error}; running sinks continue"));
                self.watch_error = Some(error);
                continue;
            }
            self.cluster.update(kind, change, at);
            for (pod, version) in std::mem::take(&mut self.cluster.expired) {
                self.reporter.expire(pod, version);
            }
        }
    }
}

fn record(fleet: &Fleet, name: &SinkName) -> Option<Arc<Record>> {
    let SinkName { tenant, sink } = name.clone();
    fleet.get(&Name { tenant, sink })
}
