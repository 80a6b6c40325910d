//! Decides which pod runs a sink.
//!
//! The owner is chosen by rendezvous hashing, so a pod that joins or leaves moves only its own share.
//! A move is make-before-break:
//!
//! ```text
//!  old pod:  Owner ──────> HandingOver (fenced, holds history) ──────> Absent
//!  new pod:  Absent ─────> Owner: claims, subscribes, writes status.pod ──^
//! ```

use sha2::{Digest, Sha256};

/// The hash of a name. It must be the same in every version, because two run during an upgrade.
fn hash(name: &str) -> u64 {
    let digest = Sha256::digest(name);
    let bytes = digest.iter().take(8);
    bytes.fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// The hash of a resource. The namespace of a cluster-scoped one is empty.
pub fn resource_hash(namespace: &str, name: &str) -> u64 {
    hash(&format!("{namespace}/{name}"))
}

/// Returns the one of `pods` that runs a `Sink` once all moves have finished.
pub fn preferred_pod<'a>(namespace: &str, name: &str, pods: &[&'a str]) -> Option<&'a str> {
    Placement::new(pods.iter().copied()).preferred(resource_hash(namespace, name))
}

/// The finalizer of SplitMix64. It is far cheaper than a digest of each pair.
fn score(pod: u64, resource: u64) -> u64 {
    let x = pod ^ resource;
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// What all pods know about a sink.
#[derive(Clone, Copy, Debug)]
pub struct Placeable<'a> {
    pub hash: u64,
    /// The pod in its status.
    pub reported_pod: Option<&'a str>,
    /// Whether that pod has something that a move would lose.
    pub is_pinned: bool,
}

/// What a pod has to do with a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It runs the sink and writes its status.
    Owner,
    /// It keeps the sink until the owner has taken over.
    HandingOver,
    Absent,
}

/// The pods that accept sinks.
pub struct Placement<'a>(Vec<(&'a str, u64)>);

impl<'a> Placement<'a> {
    pub fn new(pods: impl Iterator<Item = &'a str>) -> Self {
        Self(pods.map(|pod| (pod, hash(pod))).collect())
    }

    /// The pod with the highest score for a resource.
    pub fn preferred(&self, resource: u64) -> Option<&'a str> {
        let pods = self.0.iter();
        let best = pods.max_by_key(|(name, pod)| (score(*pod, resource), *name));
        best.map(|(name, _)| *name)
    }

    fn owner(&self, sink: Placeable<'_>) -> Option<&'a str> {
        let pinned = if sink.is_pinned {
            sink.reported_pod
        } else {
            None
        };
        let pinned = pinned.and_then(|pinned| self.0.iter().find(|(name, _)| *name == pinned));
        let pinned = pinned.map(|(name, _)| *name);
        pinned.or_else(|| self.preferred(sink.hash))
    }

    /// The role of `pod`. `has_sink` says whether its role so far was another than [`Role::Absent`].
    pub fn role(&self, pod: &str, sink: Placeable<'_>, has_sink: bool) -> Role {
        match self.owner(sink) {
            Some(owner) if owner == pod => Role::Owner,
            Some(owner) if sink.reported_pod == Some(owner) => Role::Absent,
            _ if has_sink => Role::HandingOver,
            _ => Role::Absent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SINKS: usize = 10_000;

    fn owners(pods: &[String]) -> Vec<&str> {
        let placement = Placement::new(pods.iter().map(String::as_str));
        let owner = |sink| placement.preferred(hash(&format!("acme/s{sink}")));
        (0..SINKS).filter_map(owner).collect()
    }

    #[test]
    fn a_new_pod_takes_its_share_and_nothing_else_moves() {
        let pods: Vec<_> = (0..21).map(|pod| format!("pod-{pod}")).collect();
        for count in 2..=pods.len() {
            let before = owners(&pods[..count - 1]);
            let after = owners(&pods[..count]);
            let moved: Vec<_> = before.iter().zip(&after).filter(|(a, b)| a != b).collect();
            assert!(moved.iter().all(|(_, to)| **to == pods[count - 1]));
            let share = (moved.len() * count) as f64 / SINKS as f64;
            assert!((0.7..1.3).contains(&share), "{share} with {count} pods");
        }
    }

    #[test]
    fn placement_is_the_same_in_every_version_and_for_any_order_of_pods() {
        let pods = |names: [&str; 3]| names.map(String::from);
        let sorted = pods(["a", "b", "c"]);
        let shuffled = pods(["c", "a", "b"]);
        assert_eq!(owners(&sorted), owners(&shuffled));
        assert_eq!(owners(&sorted)[..16].concat(), "cbccaabaacccbbab");
    }

    #[test]
    fn the_old_pod_lets_go_only_after_the_new_one_has_reported() {
        use Role::{Absent, HandingOver, Owner};
        let both = Placement::new(["a", "b"].into_iter());
        let of_b = (0..).find(|hash| both.preferred(*hash) == Some("b"));
        for (pods, reported_pod, is_pinned, roles) in [
            (&["a"][..], Some("a"), false, [Owner, Absent]),
            (&["a", "b"], None, false, [HandingOver, Owner]),
            (&["a", "b"], Some("a"), false, [HandingOver, Owner]),
            (&["a", "b"], Some("gone"), true, [HandingOver, Owner]),
            (&["a", "b"], Some("b"), false, [Absent, Owner]),
            (&["a", "b"], Some("a"), true, [Owner, Absent]),
            (&["b"], Some("a"), true, [HandingOver, Owner]),
            (&[], Some("a"), false, [HandingOver, Absent]),
        ] {
            let placement = Placement::new(pods.iter().copied());
            let sink = Placeable {
                hash: of_b.unwrap_or_default(),
                reported_pod,
                is_pinned,
            };
            let found =
                [("a", true), ("b", false)].map(|(pod, has)| placement.role(pod, sink, has));
            assert_eq!(found, roles, "{pods:?} {sink:?}");
        }
    }
}
