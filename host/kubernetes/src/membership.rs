//! Decides which pods are alive.
//!
//! A pod is a member while its Lease exists, and any pod deletes a Lease that has expired, so all
//! pods see the same members. Expiry uses neither timestamps nor wall time, but a clock that advances
//! only when this pod sees *its own* renewal arrive through the watch. A pod that was frozen or cut off,
//! or whose API server is down, therefore expires nobody.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const SETTLE: Duration = Duration::from_secs(1);

/// The default of [`PodOptions::lease_duration`](crate::PodOptions::lease_duration).
pub const LEASE_DURATION: Duration = Duration::from_secs(15);

/// How often a Lease of this duration is renewed.
pub fn renew_interval(duration: Duration) -> Duration {
    duration / 8
}

/// A pod's Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Changes with each renewal.
    pub resource_version: String,
    pub duration: Duration,
    pub is_draining: bool,
}

/// The Leases as one pod has observed them.
#[derive(Debug, Default)]
pub struct Membership {
    own_name: String,
    /// Each with the value of `clock` at its last renewal.
    leases: BTreeMap<String, (Lease, Duration)>,
    clock: Duration,
    own_renewal: Option<Instant>,
    /// Whether the set of members or of draining ones has changed since [`Self::take_change`].
    has_changed: bool,
    /// When a pod last joined or began to drain.
    reshaped: Option<Instant>,
}

impl Membership {
    pub fn new(own_name: String) -> Self {
        Self {
            own_name,
            ..Self::default()
        }
    }

    /// Records a Lease. Returns the names and versions of the Leases that should now be deleted.
    pub fn observe(&mut self, name: &str, lease: Lease, now: Instant) -> Vec<(String, String)> {
        let known = self.leases.get(name).map(|(lease, _)| lease);
        if known == Some(&lease) {
            return Vec::new();
        }
        if known.is_none_or(|known| known.is_draining != lease.is_draining) {
            self.has_changed = true;
            self.reshaped = Some(now);
        }
        let is_own = name == self.own_name;
        if is_own && let Some(previous) = self.own_renewal.replace(now) {
            let elapsed = now.saturating_duration_since(previous);
            self.clock += elapsed.min(2 * renew_interval(lease.duration));
        }
        self.leases.insert(name.to_owned(), (lease, self.clock));
        let leases = self.leases.iter();
        leases
            .filter(|(_, (lease, renewed))| is_own && self.clock - *renewed >= lease.duration)
            .map(|(name, (lease, _))| (name.clone(), lease.resource_version.clone()))
            .collect()
    }

    /// Forgets deleted Leases.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        let before = self.leases.len();
        self.leases.retain(|name, _| exists(name));
        self.has_changed |= self.leases.len() != before;
    }

    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Whether more pods may be about to join or drain, as when a Deployment is scaled by several.
    pub fn is_settling(&self, now: Instant) -> bool {
        self.reshaped
            .is_some_and(|at| now.saturating_duration_since(at) < SETTLE)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.leases.contains_key(name)
    }

    /// The members that accept sinks.
    pub fn active(&self) -> impl Iterator<Item = &str> {
        let active = self.leases.iter().filter(|(_, lease)| !lease.0.is_draining);
        active.map(|(name, _)| name.as_str())
    }

    /// Whether this pod is a member, and its view is recent enough to act on.
    pub fn is_current(&self, now: Instant) -> bool {
        let own = self.leases.get(&self.own_name).zip(self.own_renewal);
        own.is_some_and(|((lease, _), at)| now.saturating_duration_since(at) < lease.duration / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The view of pod `a`, with Leases of 16 s that are renewed every 2 s.
    struct View {
        members: Membership,
        start: Instant,
    }

    impl View {
        fn new() -> Self {
            let mut view = Self {
                members: Membership::new("a".into()),
                start: Instant::now(),
            };
            view.renew("a", 0);
            view.renew("b", 0);
            view
        }

        fn at(&self, second: u64) -> Instant {
            self.start + Duration::from_secs(second)
        }

        fn renew(&mut self, pod: &str, second: u64) -> Vec<(String, String)> {
            let lease = Lease {
                resource_version: second.to_string(),
                duration: Duration::from_secs(16),
                is_draining: false,
            };
            self.members.observe(pod, lease, self.at(second))
        }

        /// Renews `a` until a Lease expires.
        fn first_expiry(&mut self, from: u64) -> Option<u64> {
            let mut seconds = (from..from + 100).step_by(2);
            seconds.find(|second| !self.renew("a", *second).is_empty())
        }
    }

    #[test]
    fn a_silent_pod_expires_after_its_lease_duration() {
        let mut view = View::new();
        assert_eq!(view.first_expiry(2), Some(16));
        assert_eq!(view.renew("a", 18), [("b".into(), "0".into())]);
        assert!(view.members.contains("b"), "until the deletion is seen");
    }

    #[test]
    fn a_pod_that_renews_never_expires() {
        let mut view = View::new();
        for second in (2..200).step_by(2) {
            assert_eq!(view.renew("a", second), []);
            assert_eq!(view.renew("b", second), []);
        }
    }

    #[test]
    fn an_outage_or_a_freeze_counts_as_two_renewals() {
        let mut view = View::new();
        assert!(view.members.is_current(view.at(7)));
        assert!(!view.members.is_current(view.at(8)));
        assert_eq!(view.first_expiry(3600), Some(3612));
    }

    #[test]
    fn listing_an_unchanged_lease_again_does_not_renew_it() {
        let mut view = View::new();
        view.renew("a", 2);
        view.renew("b", 0);
        assert_eq!(view.first_expiry(4), Some(16));
    }

    #[test]
    fn only_joining_draining_and_leaving_are_changes() {
        let mut view = View::new();
        assert!(view.members.take_change());
        view.renew("b", 2);
        assert!(!view.members.take_change());
        let draining = Lease {
            resource_version: "3".into(),
            duration: Duration::from_secs(16),
            is_draining: true,
        };
        view.members.observe("b", draining, view.at(3));
        assert!(view.members.take_change());
        assert!(view.members.is_settling(view.at(3)) && !view.members.is_settling(view.at(4)));
        assert_eq!(view.members.active().collect::<Vec<_>>(), ["a"]);
        view.members.retain(|name| name != "a");
        assert!(view.members.take_change());
        assert!(!view.members.is_current(view.at(3)));
    }
}
