//! Reconciles the open holds with the leases.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::hold::{Assignment, Demand, Hold, HoldTarget, MAX_HOLDS};
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::session::Event;
use mz_sink_core::statements;
use tokio::time::Instant;

use super::transaction::Opener;
use super::{LeaseState, Registry};
use crate::source::Source;

/// How often frontiers, ages and closed sockets are checked. This sends nothing to the server.
const TICK: Duration = Duration::from_millis(500);

/// How often a hold's connection is pinged, to detect a silent disconnect and to keep proxies from
/// closing it.
const PING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct HoldTask<S> {
    registry: Arc<Registry>,
    opener: Opener<S>,
    start: Instant,
    /// The open holds, oldest first. `connections[i]` is the connection of `holds[i]`.
    holds: Vec<Hold>,
    connections: Vec<S>,
    ping_at: Instant,
    retry_at: Instant,
    failures: u32,
}

impl<S: Source> HoldTask<S> {
    pub(super) fn new(registry: Arc<Registry>, opener: Opener<S>) -> Self {
        let start = Instant::now();
        Self {
            registry,
            opener,
            start,
            holds: Vec::new(),
            connections: Vec::new(),
            ping_at: start,
            retry_at: start,
            failures: 0,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let is_unused = self.holds.is_empty() && self.registry.leases().is_empty();
            tokio::select! {
                biased;
                () = self.registry.requested.notified() => {}
                () = tokio::time::sleep(TICK), if !is_unused => {}
            }
            self.accept_requests();
            self.release_unusable().await;
            self.open_if_needed().await;
            self.report();
        }
    }

    /// Schedules an immediate ping and retry if a lease has a new request. The ping is needed
    /// because a session repeats its request after reconnecting, and the holds may have lost their
    /// connections at the same time.
    fn accept_requests(&mut self) {
        for lease in self.registry.leases().values_mut() {
            if std::mem::take(&mut lease.is_new) {
                self.ping_at = self.start;
                self.retry_at = self.start;
                self.opener.readmit(&lease.targets);
            }
        }
    }

    fn assign(&self, lease: &LeaseState, target: &HoldTarget) -> Assignment {
        let is_running = !lease.events.is_closed();
        let mut demand = Demand {
            shard: &target.shard,
            resume: lease.resume,
            limit: lease.limit,
        };
        demand.resume.is_loading &= is_running;
        let assignment = demand.assign(&self.holds, self.start.elapsed());
        if is_running {
            assignment
        } else {
            Assignment {
                floor: assignment.floor,
                ..Assignment::default()
            }
        }
    }

    async fn release_unusable(&mut self) {
        let mut needed = BTreeSet::new();
        for lease in self.registry.leases().values() {
            for target in &lease.targets {
                let Assignment { floor, next, .. } = self.assign(lease, target);
                needed.extend(floor.into_iter().chain(next));
            }
        }
        let pings = self.ping_at <= Instant::now();
        if pings {
            self.ping_at = Instant::now() + PING_INTERVAL;
        }
        for at in (0..self.holds.len()).rev() {
            let connection = &mut self.connections[at];
            if needed.contains(&at) {
                let is_lost = connection.is_closed()
                    || (pings && connection.run(&statements::held_timestamp()).await.is_err());
                if !is_lost {
                    continue;
                }
                tracing::info!("the connection of a history hold was lost");
            }
            self.holds.remove(at);
            self.connections.remove(at).disconnect().await;
        }
    }

    /// Returns the objects of all running workers if any of them needs a new hold, and otherwise
    /// `None`.
    fn targets_for_new_hold(&self) -> Option<Vec<HoldTarget>> {
        let leases = self.registry.leases();
        let running = leases.values().filter(|lease| !lease.events.is_closed());
        let targets = || running.clone().flat_map(|lease| &lease.targets);
        let readable = self.opener.representatives(targets());
        let wants = |lease: &LeaseState| {
            lease.targets.iter().any(|target| {
                self.assign(lease, target).wants_new
                    && readable.contains_key(&target.full_name[..2])
            })
        };
        let is_needed = running.clone().any(wants);
        is_needed.then(|| targets().cloned().collect())
    }

    async fn open_if_needed(&mut self) {
        while self.holds.len() < MAX_HOLDS && self.retry_at <= Instant::now() {
            let Some(targets) = self.targets_for_new_hold() else {
                return;
            };
            match self.opener.open(&targets, self.start).await {
                Ok(Some((hold, connection))) => {
                    tracing::debug!(as_of = hold.time, "opened a history hold");
                    self.holds.push(hold);
                    self.connections.push(connection);
                    self.failures = 0;
                    return;
                }
                Ok(None) => {}
                Err(error) => {
                    if self.failures == 0 {
                        tracing::warn!(code = %error.code(), "cannot open a history hold; retrying");
                    }
                    self.retry_at =
                        Instant::now() + RetryPolicy::default().backoff(self.failures, 1.0);
                    self.failures = self.failures.saturating_add(1);
                }
            }
        }
    }

    fn report(&self) {
        let mut leases = self.registry.leases();
        for lease in leases.values_mut().filter(|lease| !lease.is_new) {
            let oldest = |target| {
                let Assignment { floor, next, .. } = self.assign(lease, target);
                Some(&self.holds[floor.or(next)?])
            };
            let holds: Option<Vec<_>> = lease.targets.iter().map(oldest).collect();
            let holds = holds.unwrap_or_default();
            let opened = holds.iter().map(|hold| self.start + hold.opened).min();
            lease.progress.set_hold(opened);
            let time = holds.iter().map(|hold| hold.time).max();
            if lease.reported.replace(time) != Some(time) {
                // A send error only means that the worker has ended.
                let _ = lease.events.send(Event::HistoryHeld(time));
            }
        }
    }
}
